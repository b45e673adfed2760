//! Tests a JDBC source that resumes from offsets written by Kafka Connect.

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use super::{Machine, TIMEOUT};

/// Some versions of the connector prefix the table name with the database name, following their driver.
#[tokio::test(flavor = "multi_thread")]
async fn jdbc_source_resumes_from_kafka_connect_offsets() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let name = format!("moving_tables_{}", towpath_testkit::process_tag());
    let [orders, customers] = ["orders", "customers"].map(|table| format!("{name}_{table}"));
    for table in [&orders, &customers] {
        let sql = format!("CREATE TABLE {table} AS SELECT id FROM generate_series(1, 5) AS id");
        services.tool(Service::Postgres, &["-c", &sql]).await.unwrap();
    }
    let offsets = format!("{name}-offsets");
    services.topics().create(&offsets, 5, "compact").await.unwrap();
    // Offset records in the format of Confluent's connector.
    let records = [
        (format!("public.{orders}"), 3),
        (format!("app.public.{customers}"), 4),
    ]
    .map(|(table, id)| {
        let key = json!([name, {"protocol": "1", "table": table}]);
        (key.to_string(), Some(json!({"incrementing": id}).to_string()))
    });
    services.topics().write(&offsets, &records).await.unwrap();

    let mut machine = Machine::new(services.kafka_bootstrap(), &name);
    machine.start_towpath().await;
    let database = services.postgres();
    let config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "connection.url": format!("jdbc:postgresql://{}:{}/app", database.host, database.port),
        "connection.user": database.user, "connection.password": database.password,
        "table.whitelist": format!("{orders},{customers}"), "mode": "incrementing", "incrementing.column.name": "id",
        "validate.non.null": "false", "topic.prefix": "", "poll.interval.ms": "100", "tasks.max": "2",
        "transforms": "id", "transforms.id.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
        "transforms.id.field": "id", "topic.creation.default.partitions": "1",
        "topic.creation.default.replication.factor": "1",
    });
    machine.rest.create(&name, config).await;
    for (table, expected) in [(&orders, &["4", "5"][..]), (&customers, &["5"])] {
        let copied = || async {
            let seen = services.topics().values(table).await;
            seen.is_ok_and(|seen| seen == expected)
        };
        let waited = wait_until("the rows that were not read yet", TIMEOUT, copied).await;
        if let Err(error) = waited {
            panic!("{table}: {error}\n{}", machine.logs());
        }
    }
    machine.stop().await;
}
