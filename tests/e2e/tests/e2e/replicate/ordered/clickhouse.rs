//! A PostgreSQL database copied to ClickHouse with the least privileges, from the checks to the removal.

use towpath_testkit::{Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::replicate::advice::{await_verdict, fails};
use crate::replicate::{NO_COMMITS, Postgres, TIMEOUT, succeeds};

const TABLES: &str =
    "CREATE TABLE orders (id int PRIMARY KEY, total numeric(8, 2), paid timestamptz, note text);
    ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
    INSERT INTO orders VALUES (1, 1.50, NULL, repeat('x', 9000)), (2, 2, now(), NULL);
    CREATE TABLE visits (page text, score float8, tags int[]);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    INSERT INTO visits VALUES ('a', 'NaN', '{1}'), ('a', 'NaN', '{1}'), ('hidden', 0, NULL)";
const CHANGES: &str = "UPDATE orders SET id = 3 WHERE id = 1;
    DELETE FROM orders WHERE id = 2;
    DELETE FROM visits WHERE ctid = '(0,1)';
    ALTER TABLE orders ADD state text NOT NULL DEFAULT 'open'";

#[tokio::test(flavor = "multi_thread")]
async fn clickhouse_copy_follows_changes_is_verified_and_can_be_adopted() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::ClickHouse])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "analytics").await;
    source.run(TABLES).await;
    let name = source.name.as_str();
    let database = format!("limited_{name}");
    let from = source.url();
    let server = services
        .clickhouse_url()
        .replace("http://", "clickhouse://limited:secret@");
    let [forbidden, to] = [name, &database].map(|database| format!("{server}/{database}"));
    let condition = "--where=visits: page = 'a'";
    let replicate = |to| {
        [
            "replicate",
            name,
            "--ordered",
            "--wait",
            condition,
            "--from",
            &from,
            "--to",
            to,
        ]
    };
    let clickhouse = async |sql: &str| services.tool(Service::ClickHouse, &[sql]).await.unwrap();

    let refusal = fails(&cluster, &replicate(&forbidden)).await;
    assert!(refusal.contains("GRANT SELECT, INSERT"), "{refusal}");
    succeeds(&cluster, &replicate(&to)).await;
    source.run(CHANGES).await;
    let query = format!("SELECT * REPLACE length(note) AS note FROM {database}.orders, {database}.visits");
    let expected = "3\t1.5\t\\N\t9000\topen\ta\tnan\t[1]\n";
    wait_until_eq("the changes", TIMEOUT, expected.to_owned(), || clickhouse(&query))
        .await
        .unwrap();
    succeeds(&cluster, &["verify", name]).await;
    await_verdict(&cluster, &format!("{name}-sink"), "healthy").await;

    let storage = format!("`{database}_towpath_{name}-sink`.orders");
    clickhouse(&format!(
        "ALTER TABLE {storage} UPDATE total = 7 WHERE true SETTINGS mutations_sync = 1"
    ))
    .await;
    let differences = fails(&cluster, &["verify", name]).await;
    assert!(differences.contains("total"), "{differences}");

    let delete = ["delete", "pipeline", name, "--yes"];
    let (stdout, stderr) = succeeds(&cluster, &delete).await;
    assert!((stdout + &stderr).contains(&format!("*_towpath_{name}-sink")));
    succeeds(&cluster, &replicate(&to)).await;
    assert_eq!(clickhouse(&query).await, expected);
    succeeds(&cluster, &delete).await;
}
