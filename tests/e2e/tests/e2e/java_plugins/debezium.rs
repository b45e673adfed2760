//! Tests Debezium's PostgreSQL connector: the initial snapshot, then streamed changes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, free_port};

use super::probe::offset;
use super::{STRING, kill_java, start, until};
use crate::cluster::Cluster;
use crate::sequence_load::unique_name;

pub(crate) const ROWS: usize = 1000;

/// A table in a database of its own.
pub(crate) struct Shop<'s> {
    services: &'s Services,
    pub(crate) database: String,
}

impl<'s> Shop<'s> {
    pub(crate) async fn create(services: &'s Services, name: &str) -> Self {
        let database = unique_name(name).replace('-', "_");
        let create = format!("CREATE DATABASE {database}");
        let arguments = ["-d", "app", "-c", &create];
        services.tool(Service::Postgres, &arguments).await.unwrap();
        let shop = Self { services, database };
        shop.sql(&format!(
            "CREATE TABLE orders (id int PRIMARY KEY, customer text, total numeric(10,2), \
                                  at timestamptz DEFAULT '2026-01-01T00:00Z'); \
             INSERT INTO orders SELECT id, 'customer ' || id, id / 4.0 FROM generate_series(1, {ROWS}) id"
        ))
        .await;
        shop
    }

    pub(crate) async fn sql(&self, statement: &str) -> String {
        let arguments = ["-d", &self.database, "-q", "-t", "-A", "-c", statement];
        self.services.tool(Service::Postgres, &arguments).await.unwrap()
    }

    /// The source configuration, following Debezium's documentation.
    pub(crate) fn source(&self) -> Value {
        let postgres = self.services.postgres();
        json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "java.host": "shared",
            "database.hostname": postgres.host,
            "database.port": postgres.port.to_string(),
            "database.user": postgres.user,
            "database.password": postgres.password,
            "database.dbname": self.database,
            "topic.prefix": self.database,
            "table.include.list": "public.orders",
            "plugin.name": "pgoutput",
            "slot.name": self.database,
            "publication.autocreate.mode": "filtered",
            "tombstones.on.delete": "false",
            "decimal.handling.mode": "string",
            // The version selects the JAR's transform over the native one.
            "transforms": "zone",
            "transforms.zone.type": "io.debezium.transforms.TimezoneConverter",
            "transforms.zone.plugin.version": "3.7.1.Final",
            "transforms.zone.converted.timezone": "+02:00",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": "false",
        })
    }

    /// Like [`Self::source`], for the native connector and without transforms.
    pub(crate) fn native_source(&self) -> Value {
        let mut source = self.source();
        let keys = source.as_object_mut().unwrap();
        keys.retain(|key, _| key != "java.host" && !key.starts_with("transforms"));
        source
    }
}

/// Replays the change events in the sink's file into rows by ID. The result matches the table if no event is missing.
fn rows(cluster: &Cluster) -> BTreeMap<i64, [String; 3]> {
    let events = std::fs::read_to_string(cluster.file("events.txt")).unwrap_or_default();
    // The last line may be half written.
    let events = events
        .lines()
        .map_while(|line| serde_json::from_str::<Value>(line).ok());
    let mut rows = BTreeMap::new();
    for event in events {
        let (before, after) = (&event["before"], &event["after"]);
        match after["id"].as_i64() {
            Some(id) => {
                let text = |name: &str| after[name].as_str().unwrap_or_default().to_owned();
                rows.insert(id, ["customer", "total", "at"].map(text));
            }
            None => {
                rows.remove(&before["id"].as_i64().unwrap());
            }
        }
    }
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_streams_snapshot_then_changes_and_advances_the_slot() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let shop = Shop::create(&services, "java_debezium").await;
    let database = shop.database.clone();

    let admin = format!("127.0.0.1:{}", free_port().unwrap());
    let cluster = start(&services, &format!("worker.admin.listener={admin}\n")).await;
    cluster.rest.create("orders", shop.source()).await;
    let sink = json!({
        "connector.class": "FileStreamSink",
        "file": cluster.file("events.txt"),
        "topics": format!("{database}.public.orders"),
        "value.converter": STRING,
        "consumer.override.metadata.max.age.ms": "1000",
    });
    cluster.rest.create("events", sink).await;
    until(&cluster, "the rows of the snapshot", || async {
        rows(&cluster).len() == ROWS
    })
    .await;
    assert_eq!(
        rows(&cluster)[&3],
        ["customer 3", "0.75", "2026-01-01T02:00:00+02:00"]
    );
    the_dashboards_have_data(&cluster, &admin, &database).await;

    let change = "INSERT INTO orders VALUES (5000, 'new', 1); UPDATE orders SET total = 7 WHERE id = 3; \
                  DELETE FROM orders WHERE id = 4";
    shop.sql(change).await;
    let changed = || async {
        let rows = rows(&cluster);
        rows.contains_key(&5000) && rows[&3][1] == "7.00" && !rows.contains_key(&4)
    };
    until(&cluster, "the changes", changed).await;

    // Keep changing the table while the JVM is down. No change may be lost.
    kill_java(&cluster.workers[0]);
    shop.sql("INSERT INTO orders SELECT id, 'late', 2 FROM generate_series(6001, 6100) id")
        .await;
    until(&cluster, "the rows inserted after the kill", || async {
        rows(&cluster).len() == ROWS + 100
    })
    .await;

    the_database_is_told(&cluster, &shop).await;
    the_slot_is_free_when_the_connector_is_gone(&cluster, &shop).await;
    assert!(!cluster.logs().contains("secret"), "the password is in a log");
}

async fn the_dashboards_have_data(cluster: &Cluster, admin: &str, prefix: &str) {
    let labels = format!(r#"name="{prefix}",plugin="postgres""#);
    for sample in [
        format!(r#"debezium_metrics_Connected{{context="streaming",{labels}}} 1"#),
        format!(
            r#"debezium_metrics_RowsScanned{{context="snapshot",{labels},table="public.orders"}} {ROWS}"#
        ),
    ] {
        let is_served = || async {
            let answer = towpath_testkit::http::get(format!("http://{admin}/metrics"))
                .await
                .unwrap();
            answer.text().await.unwrap().contains(&sample)
        };
        until(cluster, &sample, is_served).await;
    }
}

async fn the_database_is_told(cluster: &Cluster, shop: &Shop<'_>) {
    let (slot, here) = (&shop.database, shop.sql("SELECT pg_current_wal_lsn()").await);
    let behind = format!(
        "SELECT confirmed_flush_lsn < '{}' FROM pg_replication_slots WHERE slot_name = '{slot}'",
        here.trim()
    );
    let confirmed =
        format!("SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = '{slot}'");
    // Debezium confirms a transaction to the database only once the next transaction has arrived.
    let moves_on = || async {
        shop.sql("UPDATE orders SET total = total + 1 WHERE id = 1").await;
        let has_moved = shop.sql(&behind).await.trim() == "f";
        // Read the slot before the offset. Both only increase, so this order keeps the comparison valid.
        let confirmed: i64 = shop.sql(&confirmed).await.trim().parse().unwrap();
        let durable = offset(cluster, "orders").await;
        assert!(
            !has_moved || Some(confirmed) <= durable["lsn"].as_i64(),
            "the slot is at {confirmed}, beyond {durable}"
        );
        has_moved
    };
    until(cluster, "the slot to move on", moves_on).await;
}

async fn the_slot_is_free_when_the_connector_is_gone(cluster: &Cluster, shop: &Shop<'_>) {
    let deleted = cluster
        .rest
        .call(reqwest::Method::DELETE, "/connectors/orders", None)
        .await;
    assert_eq!(deleted.0, 204);
    let slot = &shop.database;
    let drop = format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{slot}' AND NOT active"
    );
    let gone = || async {
        shop.sql(&drop).await;
        shop.sql(&format!(
            "SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{slot}'"
        ))
        .await
        .trim()
            == "0"
    };
    until(cluster, "the slot to be free when the connector is gone", gone).await;
}
