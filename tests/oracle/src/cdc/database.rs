//! The PostgreSQL database of one group of cases.

use bytes::Bytes;
use futures::SinkExt;
use tokio::task::JoinSet;
use tokio_postgres::{Client, Config, NoTls};
use towpath_testkit::services::Database as Server;
use towpath_testkit::wait_until;

use super::TIMEOUT;
use super::case::COPY_DATA;
use crate::Outcome;

/// The superuser of `tests/services`. Extensions and publications for all tables need one.
pub(super) const USER: &str = "postgres";

pub(super) struct Database {
    client: Client,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
}

impl Database {
    pub(super) async fn connect(server: &Server, name: &str) -> Outcome<Self> {
        let mut config = Config::new();
        config.host(&server.host).port(server.port).dbname(name);
        config.user(USER).password(&server.password);
        let (client, driver) = config.connect(NoTls).await?;
        let mut connection = JoinSet::new();
        connection.spawn(driver);
        Ok(Self {
            client,
            _connection: connection,
        })
    }

    pub(super) async fn execute(&self, sql: &str) -> Outcome<()> {
        let result = match sql.split_once(COPY_DATA) {
            Some((start, rows)) => self.copy(start, rows).await,
            None => self.client.batch_execute(sql).await,
        };
        result.map_err(|error| match error.as_db_error() {
            Some(cause) => format!("{cause}\n  in: {sql}").into(),
            None => error.into(),
        })
    }

    async fn copy(&self, start: &str, rows: &str) -> Result<(), tokio_postgres::Error> {
        // The client loses its connection if the server rejects a COPY before its data, so check the names first.
        if let Some((table, columns)) = start.trim_start_matches("COPY").split_once(" (") {
            let query = format!("SELECT ROW({columns} FROM {table} LIMIT 0");
            self.client.batch_execute(&query).await?;
        }
        let mut sink = std::pin::pin!(self.client.copy_in(&format!("{start} FROM STDIN")).await?);
        sink.send(Bytes::from(rows.to_owned())).await?;
        sink.finish().await.map(drop)
    }

    /// Runs statements in one transaction, which is rolled back if one of them fails.
    pub(super) async fn transaction(&self, statements: &[String]) -> Outcome<()> {
        self.execute("BEGIN").await?;
        for statement in statements {
            if let Err(error) = self.execute(statement).await {
                self.execute("ROLLBACK").await?;
                return Err(error);
            }
        }
        self.execute("COMMIT").await
    }

    /// Whether a client is receiving changes from the slot.
    pub(super) async fn is_streaming(&self, slot: &str) -> Outcome<bool> {
        let query = "SELECT 1 FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid \
                     WHERE slot_name = $1 AND state IN ('catchup', 'streaming')";
        Ok(!self.client.query(query, &[&slot]).await?.is_empty())
    }

    /// Drops another database. Its slots are dropped with it, once their clients have disconnected.
    pub(super) async fn drop_database(&self, name: &str) -> Outcome<()> {
        let sql = format!("DROP DATABASE {name} WITH (FORCE)");
        Ok(wait_until("the slots to be released", TIMEOUT, || self.execute(&sql)).await?)
    }
}
