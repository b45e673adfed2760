//! The MySQL or MariaDB server of one group of cases. Each group has its own, because a connector reads the DDL of the
//! whole server, and because the server's options vary.

mod ddl;
mod dml;
mod tables;
mod types;

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, Row};
use rand::rngs::StdRng;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;
use towpath_testkit::services::Database as Server;
use towpath_testkit::{Service, Services};

use super::case::Case;
use super::database::Database;
use super::settings::{SERVER_PREFIX, Settings};
use super::{Dialect, Group, read_table};
use crate::Outcome;

/// Sets up the session and the databases. Strict mode is off, so that the server accepts zero dates, and adjusts other
/// invalid values. Every database has a table, because Debezium does not read the character set of an empty one, and
/// then garbles text.
const DEFINITIONS: &str = "\
    SET NAMES utf8mb4; SET sql_mode = '', time_zone = '+00:00';
    CREATE DATABASE public; CREATE DATABASE sales CHARACTER SET latin1;
    CREATE DATABASE `Odd Schema` COLLATE utf8mb4_bin; USE public;
    CREATE TABLE sales.orders (id int); CREATE TABLE `Odd Schema`.orders (id int)";

pub(super) fn cases(
    rng: &mut StdRng,
    dialect: Dialect,
    settings: &Settings,
    numbers: Range<usize>,
) -> Outcome<Vec<Case>> {
    let entries = read_table("cdc-mysql-types.jsonl")?;
    let types = types::available(&entries, dialect, settings);
    let case = |number| tables::case(rng, &types, dialect, settings, number);
    Ok(numbers.map(case).collect())
}

pub(super) struct MySql {
    is_mariadb: bool,
    server: Server,
    connection: Mutex<Conn>,
    next_server_id: AtomicU32,
    services: Services,
}

impl MySql {
    pub(super) async fn start(group: &Group) -> Outcome<Self> {
        let is_mariadb = group.dialect == Dialect::MariaDb;
        let service = if is_mariadb {
            Service::MariaDb
        } else {
            Service::MySql
        };

        let options = group
            .settings
            .iter()
            .filter_map(|(key, value)| Some(format!("--{}={value} ", key.strip_prefix(SERVER_PREFIX)?)));
        let mut options: String = options.collect();
        if is_mariadb {
            // Otherwise MariaDB 11.4 omits the positions inside a transaction, which only Towpath computes.
            options.push_str("--loose-binlog-legacy-event-pos=ON");
        }

        let services = Services::private_mysql(&[service], &options).await?;
        let server = if is_mariadb {
            services.mariadb()
        } else {
            services.mysql()
        };

        let options = OptsBuilder::default()
            .ip_or_hostname(server.host.clone())
            .tcp_port(server.port)
            .prefer_socket(false)
            .user(Some("root"));
        let database = Self {
            is_mariadb,
            server,
            connection: Mutex::new(Conn::new(options).await?),
            next_server_id: AtomicU32::new(100),
            services,
        };
        database.execute(DEFINITIONS).await?;
        Ok(database)
    }

    async fn first_row(&self, sql: &str) -> Outcome<Option<Row>> {
        Ok(self.connection.lock().await.query_first(sql).await?)
    }
}

#[async_trait]
impl Database for MySql {
    async fn execute(&self, sql: &str) -> Outcome<()> {
        let result = self.connection.lock().await.query_drop(sql).await;
        result.map_err(|error| format!("{error}\n  in: {sql}").into())
    }

    /// Creates a separate user for each connector, so that its connections can be identified.
    async fn admit(&self, name: &str, _group: &Group) -> Outcome<Json> {
        let server = &self.server;
        self.execute(&format!(
            "CREATE USER {name} IDENTIFIED BY '{}';
             GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {name}",
            server.password
        ))
        .await?;
        let class = match self.is_mariadb {
            true => "io.debezium.connector.mariadb.MariaDbConnector",
            false => "io.debezium.connector.mysql.MySqlConnector",
        };
        Ok(json!({
            "connector.class": class,
            "database.hostname": server.host, "database.port": server.port.to_string(),
            "database.user": name, "database.password": server.password,
            "database.server.id": self.next_server_id.fetch_add(1, Ordering::Relaxed).to_string(),
        }))
    }

    async fn is_streaming(&self, name: &str) -> Outcome<bool> {
        let sessions: Vec<Row> = self.connection.lock().await.query("SHOW PROCESSLIST").await?;
        Ok(sessions.iter().any(|session| {
            let text = |column: &str| session.get::<String, _>(column).unwrap_or_default();
            text("User") == name && text("Command").starts_with("Binlog Dump")
        }))
    }

    async fn end_offset(&self) -> Outcome<Option<Json>> {
        let (status, gtids) = match self.is_mariadb {
            true => ("SHOW MASTER STATUS", "SELECT @@gtid_binlog_pos"),
            false => ("SHOW BINARY LOG STATUS", "SELECT @@gtid_executed"),
        };
        let status = self.first_row(status).await?.ok_or("the binary log is off")?;
        let gtids = self
            .first_row(gtids)
            .await?
            .and_then(|row| row.get::<String, _>(0));
        Ok(Some(json!({
            "file": status.get::<String, _>(0), "pos": status.get::<u64, _>(1),
            "gtids": gtids.filter(|gtids| !gtids.is_empty()),
        })))
    }

    async fn discard(self: Box<Self>) -> Outcome<()> {
        let Self {
            connection, services, ..
        } = *self;
        connection.into_inner().disconnect().await?;
        Ok(tokio::task::spawn_blocking(|| drop(services)).await?)
    }
}
