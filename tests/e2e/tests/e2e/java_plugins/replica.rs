//! Replicates a table from MariaDB to PostgreSQL through Debezium's source and either Debezium's JDBC sink or the
//! native one.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until_eq};

use super::probe::{offset, request, worker_command};
use super::{TIMEOUT, start_with, until};
use crate::cluster::Cluster;
use crate::jdbc_sink;
use crate::news_database::merge;
use crate::sequence_load::{connector, unique_name};

fn source(services: &Services, kafka: &str, name: &str) -> Value {
    let mariadb = services.mariadb();
    json!({
        "connector.class": "io.debezium.connector.mariadb.MariaDbConnector",
        "java.host": "shared",
        "database.hostname": mariadb.host,
        "database.port": mariadb.port.to_string(),
        "database.user": "cdc",
        "database.password": mariadb.password,
        "database.server.id": (towpath_testkit::process_tag() + 1).to_string(),
        "database.include.list": name,
        "topic.prefix": name,
        "schema.history.internal.kafka.bootstrap.servers": kafka,
        "schema.history.internal.kafka.topic": format!("{name}-history"),
        "snapshot.locking.mode": "none",
        "include.schema.changes": "false",
        "schema.history.internal.store.only.captured.databases.ddl": "true",
        "schema.history.internal.store.only.captured.tables.ddl": "true",
        "schema.history.internal.skip.unparseable.ddl": "true",
    })
}

fn sink(services: &Services, name: &str) -> Value {
    let postgres = services.postgres();
    json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "java.host": "shared",
        "topics": format!("{name}.{name}.items"),
        "connection.url": format!("jdbc:postgresql://{}:{}/{name}", postgres.host, postgres.port),
        "connection.username": postgres.user,
        "connection.password": postgres.password,
        "collection.name.format": "items",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "delete.enabled": "true",
        "schema.evolution": "basic",
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": format!("{name}-letters"),
        "errors.deadletterqueue.topic.replication.factor": "1",
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn table_replication_survives_a_task_restart_and_a_worker_drain() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    // Debezium decodes every table's rows in the binlog, and fails on the invalid dates that other tests write.
    let mariadb = Services::private(&[Service::MariaDb]).await.unwrap();
    let name = unique_name("java_replica").replace('-', "_");
    let create = format!("CREATE DATABASE {name}");
    mariadb.tool(Service::MariaDb, &["-e", &create]).await.unwrap();
    services
        .tool(Service::Postgres, &["-d", "app", "-c", &create])
        .await
        .unwrap();
    let change = async |sql: &str| mariadb.tool(Service::MariaDb, &[&name, "-e", sql]).await.unwrap();
    let wait_rows = async |cluster: &Cluster, wanted: &str| {
        let query = ["-d", &name, "-t", "-A", "-c", "SELECT * FROM items ORDER BY id"];
        let rows = || async { services.tool(Service::Postgres, &query).await.unwrap_or_default() };
        let waited = wait_until_eq("the replica", TIMEOUT, wanted.to_owned(), rows).await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    };
    change(
        "CREATE TABLE items (id int PRIMARY KEY, label text); INSERT INTO items VALUES (1, 'a'), (2, 'b')",
    )
    .await;
    let mut cluster = start_with(&services, &["debezium-mariadb", "debezium-jdbc"], "").await;
    let copy = format!("{name}-copy");
    cluster
        .rest
        .create(&name, source(&mariadb, services.kafka_bootstrap(), &name))
        .await;
    cluster.rest.create(&copy, sink(&services, &name)).await;
    wait_rows(&cluster, "1|a\n2|b\n").await;

    change("ALTER TABLE items ADD size int; UPDATE items SET size = 7 WHERE id = 1").await;
    wait_rows(&cluster, "1|a|7\n2|b|\n").await;
    a_bad_record_becomes_a_dead_letter(&cluster, &name).await;
    let is_streaming = || async { offset(&cluster, &name).await["row"] == 1 };
    until(&cluster, "the offset of the update", is_streaming).await;

    request(
        &cluster,
        Method::POST,
        &format!("/connectors/{name}/tasks/0/restart"),
    )
    .await;
    change("DELETE FROM items WHERE id = 2; INSERT INTO items VALUES (3, 'c', 8)").await;
    wait_rows(&cluster, "1|a|7\n3|c|8\n").await;

    cluster.add_worker().await;
    worker_command(&cluster, "drain", "worker-0:8083").await;
    change("UPDATE items SET label = 'd' WHERE id = 3").await;
    wait_rows(&cluster, "1|a|7\n3|d|8\n").await;
    let snapshots = cluster.logs().matches("Exporting data from table").count();
    assert_eq!(
        snapshots, 1,
        "later runs take the table's schema from the history"
    );
}

async fn a_bad_record_becomes_a_dead_letter(cluster: &Cluster, name: &str) {
    let bad = "{ \"half\":  ü\n";
    let (input, output) = (cluster.file("bad.txt"), cluster.file("letters.txt"));
    std::fs::write(&input, bad).unwrap();
    let (topic, letters) = (format!("{name}.{name}.items"), format!("{name}-letters"));
    cluster
        .rest
        .create(
            "java-bad",
            connector("FileStreamSource", &input, ("topic", &topic)),
        )
        .await;
    cluster
        .rest
        .create(
            &letters,
            connector("FileStreamSink", &output, ("topics", &letters)),
        )
        .await;
    let is_kept = || async { std::fs::read_to_string(&output).unwrap_or_default() == bad };
    until(cluster, "the dead letter", is_kept).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn native_sink_keeps_replica_tables_in_sync_across_database_restarts() {
    let shared = Services::require(&[Service::Kafka]).await.unwrap();
    let databases = Services::private(&[Service::MariaDb, Service::Postgres])
        .await
        .unwrap();
    let name = unique_name("native_replica").replace('-', "_");
    let mariadb = async |sql: &str| {
        let sql = format!("CREATE DATABASE IF NOT EXISTS {name}; USE {name}; {sql}");
        databases.tool(Service::MariaDb, &["-Ne", &sql]).await.unwrap()
    };
    mariadb(
        "CREATE TABLE items (id int PRIMARY KEY, label text, price decimal(8,2)); \
         INSERT INTO items SELECT seq, concat('Zoë''s ', seq), seq / 4 FROM seq_1_to_500",
    )
    .await;
    let cluster = start_with(&shared, &["debezium-mariadb"], "").await;
    let mut source = source(&databases, shared.kafka_bootstrap(), &name);
    merge(
        &mut source,
        json!({ "retriable.restart.connector.wait.ms": "1000", "connect.keep.alive.interval.ms": "3000" }),
    );
    cluster.rest.create(&name, source).await;
    let as_rows = json!({
        "transforms": "row", "transforms.row.type": "io.debezium.transforms.ExtractNewRecordState",
        "transforms.row.delete.tombstone.handling.mode": "tombstone",
    });
    for (table, mut how) in [("from_events", json!({})), ("from_rows", as_rows)] {
        let by_key = json!({ "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true", "auto.evolve": "true" });
        merge(&mut how, by_key);
        let sink = jdbc_sink::sink(&databases, &format!("{name}.{name}.items"), table, how);
        cluster.rest.create(&format!("{name}-{table}"), sink).await;
    }
    let wait_equal = async |columns: &str| {
        let query = |table| format!("SELECT concat_ws('|', {columns}) FROM {table} ORDER BY id");
        let wanted = mariadb(&query("items")).await;
        for table in ["from_events", "from_rows"] {
            let query = query(table);
            let rows = || async {
                databases
                    .tool(Service::Postgres, &["-Atc", &query])
                    .await
                    .unwrap_or_default()
            };
            wait_until_eq(table, TIMEOUT, wanted.clone(), rows).await.unwrap();
        }
    };
    wait_equal("id, label, price").await;
    // Debezium repeats a snapshot that is interrupted, and would then miss the deletes.
    mariadb("DELETE FROM items WHERE id = 1").await;
    let is_streaming = || async { offset(&cluster, &name).await["row"] == 1 };
    until(&cluster, "the offset of the delete", is_streaming).await;

    databases.stop(Service::Postgres).await.unwrap();
    mariadb("UPDATE items SET label = NULL WHERE id % 3 = 0; DELETE FROM items WHERE id % 5 = 0").await;
    databases.restart(Service::MariaDb).await.unwrap();
    mariadb(
        "ALTER TABLE items ADD size int; UPDATE items SET size = id, id = id + 1000 WHERE id % 7 = 0; \
         INSERT INTO items VALUES (5, 'back', 0.10, 1)",
    )
    .await;
    databases.start(Service::Postgres).await.unwrap();
    wait_equal("id, label, price, size").await;
}
