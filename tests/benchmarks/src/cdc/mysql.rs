//! The MySQL tables that are captured. MySQL has no replication slots, so each run writes its own backlog while its
//! connector is stopped.

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use super::Table;
use crate::Outcome;
use crate::report::note;

/// The server of the tests is too small for a million rows.
pub(super) const OPTIONS: &str = "--innodb-buffer-pool-size=512M --innodb-redo-log-capacity=1G";
pub(super) const DATABASE: &str = "app";
const COLUMNS: &str = "id bigint PRIMARY KEY, customer varchar(40), city varchar(40), quantity int, \
                       price numeric(10,2), gift boolean, note text, created datetime(6)";
const ROW: &str = "id, concat('Customer ', id), 'Rotterdam', id % 90, id % 900 + 0.25, false, NULL, now(6)";

pub(super) struct MySql<'s>(pub(super) &'s Services);

impl MySql<'_> {
    /// Statements are separated by `//`.
    async fn execute(&self, sql: &str) -> Outcome<()> {
        let sql = format!("CREATE DATABASE IF NOT EXISTS {DATABASE}// USE {DATABASE}// {sql}");
        self.0
            .tool(Service::MySql, &["--delimiter=//", "-e", &sql])
            .await?;
        Ok(())
    }

    /// Runs `body` in the server for each `low` from 1 to `last`.
    async fn repeat(&self, last: u32, step: u32, body: &str) -> Outcome<()> {
        self.execute(&format!(
            "SET cte_max_recursion_depth = {step}// \
             CREATE PROCEDURE work() BEGIN DECLARE low bigint DEFAULT 1; \
               WHILE low <= {last} DO {body}; SET low = low + {step}; END WHILE; \
             END// CALL work()// DROP PROCEDURE work"
        ))
        .await
    }

    pub(super) async fn recreate(&self, table: Table) -> Outcome<()> {
        let name = table.name;
        self.execute(&format!(
            "DROP TABLE IF EXISTS {name}// CREATE TABLE {name} ({COLUMNS})"
        ))
        .await
    }

    /// Creates empty tables, unless they exist.
    pub(super) async fn create_tables(&self, count: u32) -> Outcome<()> {
        note(&format!("creating {count} tables"));
        let body = format!(
            "SET @statement = concat('CREATE TABLE IF NOT EXISTS empty_', low, ' ({COLUMNS})'); \
             PREPARE creation FROM @statement; EXECUTE creation"
        );
        self.repeat(count, 1, &body).await
    }

    /// Inserts the rows with IDs from 1.
    pub(super) async fn fill(&self, table: Table) -> Outcome<()> {
        let (name, rows, step) = (table.name, table.rows, table.transaction_rows.unwrap_or(1));
        note(&format!("inserting {rows} rows into {name}"));
        let body = format!(
            "INSERT INTO {name} WITH RECURSIVE ids (id) AS \
               (SELECT low UNION ALL SELECT id + 1 FROM ids WHERE id < least(low + {step} - 1, {rows})) \
             SELECT {ROW} FROM ids"
        );
        self.repeat(rows, step, &body).await
    }

    pub(super) async fn insert(&self, table: Table, id: i64) -> Outcome<()> {
        self.execute(&format!(
            "INSERT INTO {} SELECT {ROW} FROM (SELECT {id} AS id) one",
            table.name
        ))
        .await
    }

    /// The connector captures every table, but its snapshot reads the rows of only this one.
    pub(super) fn config(&self, connector: &str, table: Table) -> Value {
        let server = self.0.mysql();
        json!({
            "connector.class": "io.debezium.connector.mysql.MySqlConnector",
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": server.user, "database.password": server.password, "database.server.id": "100",
            "database.include.list": DATABASE,
            "snapshot.include.collection.list": format!("{DATABASE}.{}", table.name),
            "schema.history.internal.kafka.bootstrap.servers": self.0.kafka_bootstrap(),
            "schema.history.internal.kafka.topic": format!("{connector}_history"),
        })
    }
}
