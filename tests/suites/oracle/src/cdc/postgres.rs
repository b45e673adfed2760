//! The PostgreSQL database of one group of cases. All groups share one server.

mod tables;
mod types;

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures::SinkExt;
use rand::rngs::StdRng;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;
use tokio_postgres::{Client, Config, NoTls};
use towpath_testkit::services::Database as Server;
use towpath_testkit::{Service, Services, wait_until};

use super::case::{COPY_DATA, Case};
use super::database::Database;
use super::settings::Settings;
use super::{Group, TIMEOUT, read_table};
use crate::Outcome;

/// The superuser of `tests/services`. Extensions and publications for all tables need one.
const USER: &str = "postgres";

pub(super) fn cases(rng: &mut StdRng, settings: &Settings, numbers: Range<usize>) -> Outcome<Vec<Case>> {
    let entries = read_table("cdc-postgres-types.jsonl")?;
    let types = types::available(&entries, settings);
    Ok(numbers.map(|number| tables::case(rng, &types, number)).collect())
}

pub(super) struct Postgres {
    server: Server,
    name: String,
    client: Client,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
}

impl Postgres {
    pub(super) async fn create(name: &str) -> Outcome<Self> {
        let server = Services::require(&[Service::Postgres]).await?.postgres();
        let admin = Self::connect(&server, "postgres").await?;
        admin.execute(&format!("CREATE DATABASE {name}")).await?;
        let database = Self::connect(&server, name).await?;
        database.execute(types::DEFINITIONS).await?;
        Ok(database)
    }

    async fn connect(server: &Server, name: &str) -> Outcome<Self> {
        let mut config = Config::new();
        config.host(&server.host).port(server.port).dbname(name);
        config.user(USER).password(&server.password);
        let (client, driver) = config.connect(NoTls).await?;
        let mut connection = JoinSet::new();
        connection.spawn(driver);
        Ok(Self {
            server: server.clone(),
            name: name.to_owned(),
            client,
            _connection: connection,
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
}

#[async_trait]
impl Database for Postgres {
    async fn execute(&self, sql: &str) -> Outcome<()> {
        let result = match sql.split_once(COPY_DATA) {
            Some((start, rows)) => self.copy(start, rows).await,
            None => self.client.batch_execute(sql).await,
        };
        result.map_err(|error| match error.as_db_error() {
            Some(cause) => format!("{cause}\n  in: {sql}").into(),
            None => error.into(),
        })
    }

    async fn admit(&self, name: &str, group: &Group) -> Outcome<Json> {
        // Debezium would omit skipped operations from the publication that it creates, and so lose key changes. Towpath
        // does not, so in that case both get an existing publication.
        let skipped = group.settings.get("skipped.operations");
        if skipped.is_some_and(|skipped| skipped != "none") {
            let is_via_root = group.settings.contains_key("publish.via.partition.root");
            let options = format!("FOR ALL TABLES WITH (publish_via_partition_root = {is_via_root})");
            self.execute(&format!("CREATE PUBLICATION {name} {options}"))
                .await?;
        }
        let server = &self.server;
        Ok(json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": USER, "database.password": server.password, "database.dbname": self.name,
            "plugin.name": "pgoutput", "slot.name": name, "publication.name": name,
        }))
    }

    async fn is_streaming(&self, name: &str) -> Outcome<bool> {
        let query = "SELECT 1 FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid \
                     WHERE slot_name = $1 AND state IN ('catchup', 'streaming')";
        Ok(!self.client.query(query, &[&name]).await?.is_empty())
    }

    async fn end_offset(&self) -> Outcome<Option<Json>> {
        Ok(None)
    }

    /// Drops the database, and with it the slots, once their clients have disconnected.
    async fn discard(self: Box<Self>) -> Outcome<()> {
        let admin = Self::connect(&self.server, "postgres").await?;
        let sql = format!("DROP DATABASE {} WITH (FORCE)", self.name);
        Ok(wait_until("the slots to be released", TIMEOUT, || admin.execute(&sql)).await?)
    }
}
