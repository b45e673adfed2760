//! The PostgreSQL tables that are captured, and the server's own clients. Each table has a publication and a replication
//! slot of the same name. The slot holds all of its inserts.

use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::{Client, Config, NoTls};
use towpath_testkit::services::Database as Server;

use super::Table;
use crate::Outcome;
use crate::report::note;

pub(crate) const DATABASE: &str = "app";
/// The timeout for a statement or a client program.
const TIMEOUT: Duration = Duration::from_secs(600);
pub(crate) const COLUMNS: &str = "id bigint PRIMARY KEY, customer text, city text, quantity int, price numeric(10,2), \
                       gift boolean, note text, created timestamp";
pub(crate) const ROW: &str =
    "id, 'Customer ' || id, 'Rotterdam', id % 90, id % 900 + 0.25, false, NULL, now()";

pub(crate) struct Postgres {
    server: Server,
    pub(crate) client: Client,
    /// The tables that exist, each with the log position after its last insert.
    tables: Vec<(&'static str, String)>,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
}

impl Postgres {
    pub(crate) async fn connect(server: Server) -> Outcome<Self> {
        Self::connect_to(server, DATABASE).await
    }

    /// Connects to the server. Only statements run in `database`; connectors and client programs use the default
    /// database.
    pub(crate) async fn connect_to(server: Server, database: &str) -> Outcome<Self> {
        let mut config = Config::new();
        config.host(&server.host).port(server.port).dbname(database);
        config.user(&server.user).password(&server.password);
        let (client, driver) = config.connect(NoTls).await?;
        let mut connection = JoinSet::new();
        connection.spawn(driver);
        Ok(Self {
            server,
            client,
            tables: Vec::new(),
            _connection: connection,
        })
    }

    pub(crate) async fn execute(&self, sql: &str) -> Outcome<()> {
        let result = timeout(TIMEOUT, self.client.batch_execute(sql)).await;
        Ok(result.map_err(|_| format!("timed out: {sql}"))??)
    }

    /// Runs a query that returns one text value.
    pub(crate) async fn text(&self, sql: &str) -> Outcome<String> {
        let result = timeout(TIMEOUT, self.client.query_one(sql, &[])).await;
        Ok(result.map_err(|_| format!("timed out: {sql}"))??.try_get(0)?)
    }

    /// Describes a table's rows, whatever their order.
    pub(crate) async fn checksum(&self, table: &str) -> Outcome<String> {
        let select = "SELECT concat(count(*), ' rows with checksum ', sum(hashtextextended(t::text, 0)))";
        self.text(&format!("{select} FROM {table} t")).await
    }

    pub(crate) async fn log_position(&self) -> Outcome<String> {
        self.text("SELECT pg_current_wal_insert_lsn()::text").await
    }

    /// Creates and fills the table, unless it exists.
    pub(super) async fn prepare(&mut self, table: Table) -> Outcome<()> {
        let Table { name, rows, .. } = table;
        if self.tables.iter().any(|(existing, _)| *existing == name) {
            return Ok(());
        }

        let create = format!("CREATE TABLE {name} ({COLUMNS}); CREATE PUBLICATION {name} FOR TABLE {name}");
        self.execute(&create).await?;
        self.execute(&format!(
            "SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"
        ))
        .await?;

        if let Some(step) = table.transaction_rows {
            note(&format!("inserting {rows} rows into {name}"));
            self.execute(&format!(
                "DO $$ BEGIN FOR low IN 1..{rows} BY {step} LOOP \
                   INSERT INTO {name} SELECT {ROW} FROM generate_series(low, least(low + {step} - 1, {rows})) id; \
                   COMMIT; \
                 END LOOP; END $$"
            ))
            .await?;
        }

        let end = self.log_position().await?;
        self.tables.push((name, end));
        // Vacuum now. Otherwise the first reader would pay for setting hint bits, and autovacuum would start during a
        // run.
        self.execute(&format!("VACUUM ANALYZE {name}")).await
    }

    /// Creates a slot for one run: at the table's first insert, or at the current position if it is filled later.
    pub(super) async fn create_slot(&self, table: Table, slot: &str) -> Outcome<()> {
        self.execute(&match table.transaction_rows {
            Some(_) => format!(
                "SELECT pg_copy_logical_replication_slot('{}', '{slot}')",
                table.name
            ),
            None => format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')"),
        })
        .await
    }

    pub(super) async fn truncate(&self, table: Table) -> Outcome<()> {
        self.execute(&format!("TRUNCATE {}", table.name)).await
    }

    pub(super) async fn insert(&self, table: Table, id: usize) -> Outcome<()> {
        self.execute(&format!(
            "INSERT INTO {} SELECT {ROW} FROM (SELECT {id} AS id) new",
            table.name
        ))
        .await
    }

    pub(super) fn config(&self, slot: &str, table: Table, takes_snapshot: bool) -> Value {
        let mut config = self.streaming_config(slot, table.name);
        config["table.include.list"] = format!("public.{}", table.name).into();
        if takes_snapshot {
            config["snapshot.mode"] = "initial".into();
        }
        config
    }

    pub(crate) fn streaming_config(&self, slot: &str, publication: &str) -> Value {
        let server = &self.server;
        json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": server.user, "database.password": server.password, "database.dbname": DATABASE,
            "plugin.name": "pgoutput", "slot.name": slot,
            "publication.name": publication, "publication.autocreate.mode": "disabled",
            "snapshot.mode": "no_data",
        })
    }

    /// Fails while the slot is in use.
    pub(crate) async fn drop_slot(&self, slot: &str) -> Outcome<()> {
        let sql = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
        self.execute(&format!("{sql} WHERE slot_name = '{slot}'")).await
    }

    pub(super) async fn discard_rows(&self, table: Table) -> Outcome<()> {
        self.run("psql", &["-X", "-c", &format!("COPY {} TO STDOUT", table.name)])
            .await
    }

    pub(super) async fn discard_changes(&self, table: Table, slot: &str) -> Outcome<()> {
        let known = self.tables.iter().find(|(name, _)| *name == table.name);
        let (_, end) = known.ok_or("the table was not prepared")?;
        self.decode(slot, table.name, end).await
    }

    /// Reads a slot up to the log position `end`, and discards the changes.
    pub(crate) async fn decode(&self, slot: &str, publication: &str, end: &str) -> Outcome<()> {
        let publication = format!("publication_names={publication}");
        let options = ["-S", slot, "-E", end, "-o", "proto_version=1", "-o", &publication];
        self.run(
            "pg_recvlogical",
            &[&["--start", "--no-loop", "-f", "-"], &options[..]].concat(),
        )
        .await
    }

    /// Runs a client program, and discards its output.
    pub(crate) async fn run(&self, program: &str, arguments: &[&str]) -> Outcome<()> {
        let Server {
            host,
            port,
            user,
            password,
        } = &self.server;
        let path = towpath_testkit::Services::postgres_client(program).await?;
        let mut command = Command::new(path);
        command.args(["-h", host, "-p", &port.to_string(), "-U", user, "-d", DATABASE]);
        command.args(arguments).env("PGPASSWORD", password);
        let status = command.stdout(Stdio::null()).kill_on_drop(true).status();
        let status = timeout(TIMEOUT, status)
            .await
            .map_err(|_| format!("{program} timed out"))?;
        match status.map_err(|error| format!("cannot run {program}: {error}"))? {
            status if status.success() => Ok(()),
            status => Err(format!("{program} failed: {status}").into()),
        }
    }
}
