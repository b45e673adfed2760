//! Tests a JDBC source that resumes from offsets written by Kafka Connect.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use super::{Machine, TIMEOUT};

/// Writes offset records in the format of Confluent's connector, given as one `KEY|VALUE` per line.
fn write_offsets(topic: &str, records: &str) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../services"));
    command.args(["kafka-tool", "ConsoleProducer", "--topic", topic]);
    command.args([
        "--reader-property",
        "parse.key=true",
        "--reader-property",
        "key.separator=|",
    ]);
    let mut producer = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = producer.stdin.take().unwrap();
    input.write_all(records.as_bytes()).unwrap();
    drop(input);
    assert!(producer.wait().unwrap().success());
}

/// Some versions of the connector prefix the table name with the database name, following their driver.
#[tokio::test(flavor = "multi_thread")]
async fn tables_are_copied_from_the_rows_on_that_kafka_connect_has_not_read() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let name = format!("moving_tables_{}", std::process::id());
    let [orders, customers] = ["orders", "customers"].map(|table| format!("{name}_{table}"));
    for table in [&orders, &customers] {
        let sql = format!("CREATE TABLE {table} AS SELECT id FROM generate_series(1, 5) AS id");
        services.tool(Service::Postgres, &["-c", &sql]).await.unwrap();
    }
    let offsets = format!("{name}-offsets");
    let mut topic = vec!["TopicCommand", "--create", "--topic", &offsets];
    topic.extend(["--partitions", "5", "--config", "cleanup.policy=compact"]);
    services.tool(Service::Kafka, &topic).await.unwrap();
    write_offsets(
        &offsets,
        &format!(
            "[\"{name}\",{{\"protocol\":\"1\",\"table\":\"public.{orders}\"}}]|{{\"incrementing\":3}}\n\
             [\"{name}\",{{\"protocol\":\"1\",\"table\":\"app.public.{customers}\"}}]|{{\"incrementing\":4}}\n"
        ),
    );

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
    for (table, expected) in [(&orders, "4\n5\n"), (&customers, "5\n")] {
        let arguments = ["ReadTopic", table];
        let copied = || async {
            let seen = services.tool(Service::Kafka, &arguments).await;
            seen.is_ok_and(|seen| seen == expected)
        };
        let waited = wait_until("the rows that were not read yet", TIMEOUT, copied).await;
        if let Err(error) = waited {
            panic!("{table}: {error}\n{}", machine.logs());
        }
    }
    machine.stop().await;
}
