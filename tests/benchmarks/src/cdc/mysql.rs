//! The MySQL tables that are captured. MySQL has no replication slots, so each run writes its own backlog while its
//! connector is stopped.

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use super::Table;
use crate::Outcome;
use crate::report::note;

/// Server options for larger InnoDB buffers, because the tests' server is too small for a million rows.
pub(crate) const OPTIONS: &str = "--innodb-buffer-pool-size=512M --innodb-redo-log-capacity=1G";
pub(crate) const DATABASE: &str = "app";
const COLUMNS: &str = "id bigint PRIMARY KEY, customer varchar(40), city varchar(40), quantity int, \
                       price numeric(10,2), gift boolean, note text, created datetime(6)";
const ROW: &str = "id, concat('Customer ', id), 'Rotterdam', id % 90, id % 900 + 0.25, false, NULL, now(6)";

pub(crate) struct MySql<'s>(pub(crate) &'s Services);

impl MySql<'_> {
    /// Executes SQL statements, which are separated by `//`.
    pub(crate) async fn execute(&self, sql: &str) -> Outcome<()> {
        let sql = format!("CREATE DATABASE IF NOT EXISTS {DATABASE}// USE {DATABASE}// {sql}");
        self.0
            .tool(Service::MySql, &["--delimiter=//", "-e", &sql])
            .await?;
        Ok(())
    }

    /// Runs `body` in the server for each `low` from 1 to `last`.
    pub(crate) async fn repeat(&self, last: u32, step: u32, body: &str) -> Outcome<()> {
        self.execute(&format!(
            "SET cte_max_recursion_depth = {step}// \
             CREATE PROCEDURE work() BEGIN DECLARE low bigint DEFAULT 1; \
               WHILE low <= {last} DO {body}; SET low = low + {step}; END WHILE; \
             END// CALL work()// DROP PROCEDURE work"
        ))
        .await
    }

    pub(crate) async fn recreate(&self, name: &str) -> Outcome<()> {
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
        let name = table.name;
        let rows = table.rows;
        let step = table.transaction_rows.unwrap_or(1);
        self.insert_series(name, ROW, rows, step).await
    }

    /// Inserts `rows` rows in transactions of `step`. `row` computes the values from `id`, which counts from 1.
    pub(crate) async fn insert_series(&self, name: &str, row: &str, rows: u32, step: u32) -> Outcome<()> {
        note(&format!("inserting {rows} rows into {name}"));
        let body = format!(
            "INSERT INTO {name} WITH RECURSIVE ids (id) AS \
               (SELECT low UNION ALL SELECT id + 1 FROM ids WHERE id < least(low + {step} - 1, {rows})) \
             SELECT {row} FROM ids"
        );
        self.repeat(rows, step, &body).await
    }

    pub(crate) async fn insert(&self, name: &str, id: i64) -> Outcome<()> {
        self.execute(&format!(
            "INSERT INTO {name} SELECT {ROW} FROM (SELECT {id} AS id) one"
        ))
        .await
    }

    /// Returns the connector's configuration. It captures every table, but its snapshot reads the rows of only the
    /// tables that match `pattern`.
    pub(crate) fn config(&self, connector: &str, pattern: &str) -> Value {
        let server = self.0.mysql();
        json!({
            "connector.class": "io.debezium.connector.mysql.MySqlConnector",
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": server.user, "database.password": server.password, "database.server.id": "100",
            "database.include.list": DATABASE,
            "snapshot.include.collection.list": format!("{DATABASE}.{pattern}"),
            "schema.history.internal.kafka.bootstrap.servers": self.0.kafka_bootstrap(),
            "schema.history.internal.kafka.topic": format!("{connector}_history"),
        })
    }
}
