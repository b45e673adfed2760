//! Benchmarks upserts into a database with the native JDBC sink and with Debezium's.

use std::path::Path;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use crate::Outcome;
use crate::case::merge;
use crate::structured::FIRST_ID;
use crate::systems::System;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Database {
    Postgres,
    MariaDb,
}

/// Installs Debezium's sink as a Kafka Connect plugin, without its bundled Jackson, which conflicts with a Kafka 4
/// module.
pub(crate) async fn install(services: &Services, plugin_path: &Path) -> Outcome<()> {
    const PLUGIN: &str = "debezium-jdbc";
    let fetched = services.tool(Service::JavaPlugins, &["plugins", PLUGIN]).await?;
    std::fs::create_dir(plugin_path.join(PLUGIN))?;
    for jar in std::fs::read_dir(Path::new(fetched.trim()).join(PLUGIN))? {
        let jar = jar?;
        if !jar.file_name().to_string_lossy().starts_with("jackson-") {
            std::fs::copy(jar.path(), plugin_path.join(PLUGIN).join(jar.file_name()))?;
        }
    }
    Ok(())
}

impl Database {
    pub(crate) async fn empty_table(self, services: &Services) -> Outcome<()> {
        let statements = "CREATE SCHEMA IF NOT EXISTS bench; DROP TABLE IF EXISTS bench.orders; \
            CREATE TABLE bench.orders (id bigint PRIMARY KEY, customer text, city text, quantity int, \
            price double precision, gift boolean, note text, created bigint)";
        self.sql(services, statements).await.map(drop)
    }

    /// Derives the row count from the highest ID. Rows arrive in ID order, and counting them would slow the database
    /// down.
    pub(crate) async fn rows(self, services: &Services) -> Outcome<u64> {
        let query = format!("SELECT coalesce(max(id) - {FIRST_ID} + 1, 0) FROM bench.orders");
        Ok(self.sql(services, &query).await?.trim().parse()?)
    }

    /// The sink configuration. Both sinks use the same batch size, and the Java drivers use their fastest batching
    /// mode.
    pub(crate) fn config(self, services: &Services, system: System, topic: &str) -> Value {
        let (server, scheme, name, table, batching) = match self {
            Self::Postgres => (
                services.postgres(),
                "postgresql",
                "app",
                "bench.orders",
                "reWriteBatchedInserts",
            ),
            Self::MariaDb => (services.mariadb(), "mariadb", "bench", "orders", "useBulkStmts"),
        };

        let url = format!("jdbc:{scheme}://{}:{}/{name}", server.host, server.port);
        let mut config = if system == System::Towpath {
            json!({
                "connector.class": "JdbcSink", "connection.url": url, "connection.user": server.user,
                "table.name.format": table, "pk.mode": "record_value", "pk.fields": "id",
            })
        } else {
            json!({
                "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
                "connection.url": format!("{url}?{batching}=true"), "connection.username": server.user,
                "collection.name.format": table, "primary.key.mode": "record_value", "primary.key.fields": "id",
            })
        };

        let shared = json!({
            "topics": topic, "connection.password": server.password, "insert.mode": "upsert",
            "batch.size": "3000", "consumer.override.max.poll.records": "3000",
        });
        merge(&mut config, shared);
        config
    }

    async fn sql(self, services: &Services, sql: &str) -> Outcome<String> {
        Ok(match self {
            Self::Postgres => {
                services
                    .tool(Service::Postgres, &["-d", "app", "-Atc", sql])
                    .await?
            }
            Self::MariaDb => services.tool(Service::MariaDb, &["-Ne", sql]).await?,
        })
    }
}
