//! Follows the advice of `kcctl replicate` and `kcctl verify` for tables whose topics collide, and for damaged copies.

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until_eq};

use super::{NO_COMMITS, Postgres, TIMEOUT, succeeds};
use crate::cluster::Cluster;
use crate::sequence_load::unique_name;

/// Runs kcctl, which must exit with 1, and returns its output.
pub(super) async fn fails(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, stdout, stderr) = cluster.kcctl(arguments).await;
    assert_eq!(code, Some(1), "{stdout}{stderr}");
    stdout + &stderr
}

/// The arguments of the advice in backticks that starts with `start`.
pub(super) fn advised<'a>(output: &'a str, start: &str) -> Vec<&'a str> {
    let advice = output
        .split('`')
        .find(|text| text.starts_with(start))
        .expect(output);
    advice
        .trim_start_matches("kcctl ")
        .split(' ')
        .map(|word| word.trim_matches('\''))
        .collect()
}

pub(super) async fn create_tables(database: &Postgres<'_>, tables: &[&str]) {
    for table in tables {
        let sql = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, v text); INSERT INTO {table} VALUES (1, '{table}'), (2, '[1, 2]')"
        );
        assert_eq!(database.sql(&sql).await, "");
    }
}

pub(super) async fn await_equal(copy: &Postgres<'_>, source: &Postgres<'_>, tables: &[&str]) {
    let expected = source.digest(tables).await;
    wait_until_eq("the copy", TIMEOUT, expected, || copy.digest(tables))
        .await
        .unwrap();
}

pub(super) async fn await_verdict(cluster: &Cluster, connector: &str, verdict: &str) {
    let path = format!("/connectors/{connector}/health");
    let read = || async { cluster.rest.get(&path).await["verdict"].clone() };
    wait_until_eq("the verdict", TIMEOUT, json!(verdict), read)
        .await
        .unwrap();
}

/// Deletes a pipeline, and drops its slot, and an ordered copy's publication, with the printed SQL.
pub(super) async fn remove(cluster: &Cluster, name: &str, source: &Postgres<'_>) {
    let [source_name, sink] = ["source", "sink"].map(|side| format!("{name}-{side}"));
    let (_, warning) = succeeds(cluster, &["delete", "connector", &source_name, &sink]).await;
    let sql = warning.split('`').nth(1).expect(&warning);
    let dropped = || async { source.sql(sql).await.trim().to_owned() };
    wait_until_eq("the slot's removal", TIMEOUT, String::new(), dropped)
        .await
        .unwrap();
    for sql in warning
        .split('`')
        .filter(|text| text.starts_with("DROP PUBLICATION"))
    {
        let arguments = ["-d", &source.name, "-U", "postgres", "-c", sql];
        source.services.tool(Service::Postgres, &arguments).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicate_gives_each_table_a_topic_that_kafka_accepts() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let lines = format!("{NO_COMMITS}producer.max.request.size=1000000\n");
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let source = Postgres::create(&services, "colliding").await;
    let copy = Postgres::create(&services, "colliding_copy").await;
    assert_eq!(source.sql("CREATE SCHEMA public_eu").await, "");
    create_tables(&source, &["订单", "eu_orders", "public_eu.orders"]).await;
    let (name, from, to) = (unique_name("names"), source.url(), copy.url());
    let command = [
        "replicate",
        &name,
        "--from",
        &from,
        "--to",
        &to,
        "--tables=public*.*",
        "--topic-per-table",
        "--wait",
    ];

    let refused = [
        "--source-config=topic.naming.unique=false",
        "--source-config=topic.creation.default.replication.factor=9",
    ];
    let output = fails(&cluster, &[&command[..], &refused].concat()).await;
    assert!(
        output.contains("collide") && output.contains("replication.factor=9"),
        "{output}"
    );

    let (stdout, _) = succeeds(&cluster, &command).await;
    assert!(stdout.contains("Copied table public.订单 ("), "{stdout}");
    create_tables(&source, &["客户"]).await;
    await_equal(&copy, &source, &["订单", "客户", "eu_orders"]).await;
    let (source_name, sink) = (format!("{name}-source"), format!("{name}-sink"));
    succeeds(&cluster, &["verify", &source_name, "--sink", &sink]).await;
    let topics = cluster
        .rest
        .get(&format!("/connectors/{source_name}/topics"))
        .await;
    let topics = topics[&source_name]["topics"].as_array().unwrap();
    assert!(
        topics.len() == 4 && topics.contains(&json!(format!("{name}.public_eu.orders"))),
        "{topics:?}"
    );
    let config = cluster
        .rest
        .get(&format!("/connectors/{source_name}/config"))
        .await;
    assert!(config["producer.override.max.request.size"].is_null(), "{config}");

    let slot = config["slot.name"].as_str().unwrap();
    reset_after_lost_slot(&cluster, &name, slot, &source, &copy).await;
    remove(&cluster, &name, &source).await;
}

/// After a lost slot, a reset empties the copy, or with `snapshot.truncate=false` reports the deleted row.
async fn reset_after_lost_slot(
    cluster: &Cluster,
    name: &str,
    slot: &str,
    source: &Postgres<'_>,
    copy: &Postgres<'_>,
) {
    let (source_name, sink) = (format!("{name}-source"), format!("{name}-sink"));
    for (id, truncates) in [(2, true), (1, false)] {
        succeeds(cluster, &["stop", "connector", &source_name]).await;
        if !truncates {
            succeeds(
                cluster,
                &[
                    "patch",
                    "connector",
                    &source_name,
                    "--set",
                    "snapshot.truncate=false",
                ],
            )
            .await;
        }
        succeeds(cluster, &["reset", "offsets", &source_name]).await;
        let sql = format!("SELECT pg_drop_replication_slot('{slot}'); DELETE FROM eu_orders WHERE id = {id}");
        assert_eq!(source.sql(&sql).await.trim(), "");
        succeeds(cluster, &["resume", "connector", &source_name]).await;
        cluster.rest.wait_running(&source_name, 1).await;
        if !truncates {
            await_verdict(cluster, &source_name, "degraded").await;
            let health = cluster
                .rest
                .get(&format!("/connectors/{source_name}/health"))
                .await;
            succeeds(cluster, &advised(&health.to_string(), "kcctl verify")).await;
        } else {
            succeeds(cluster, &["verify", &source_name, "--sink", &sink]).await;
        }
        await_equal(copy, source, &["eu_orders"]).await;
        await_verdict(cluster, &source_name, "healthy").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_advice_repairs_tables_that_share_a_topic_but_spares_other_writers() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "sharing").await;
    let copy = Postgres::create(&services, "sharing_copy").await;
    let tables = ["订单", "客户", "items"];
    create_tables(&source, &tables).await;
    let (name, from, to) = (unique_name("shared"), source.url(), copy.url());
    let shared = "--source-config=topic.naming.unique=false";
    succeeds(
        &cluster,
        &[
            "replicate",
            &name,
            "--from",
            &from,
            "--to",
            &to,
            shared,
            "--topic-per-table",
            "--wait",
        ],
    )
    .await;
    let (source_name, sink) = (format!("{name}-source"), format!("{name}-sink"));
    let verify = ["verify", &source_name, "--sink", &sink];
    assert_eq!(
        source
            .sql("TRUNCATE 订单; INSERT INTO 订单 VALUES (1, 'new'), (3, 'own')")
            .await,
        ""
    );
    succeeds(&cluster, &["pause", "connector", &sink]).await;
    let (_, _, refusal) = cluster.kcctl(&verify).await;
    succeeds(&cluster, &advised(&refusal, "kcctl resume")).await;
    succeeds(&cluster, &verify).await;
    succeeds(&cluster, &[&verify[..], &["public.客户"]].concat()).await;

    // A dropped table, reformatted text, and more extra rows than a repair deletes by default.
    let damage = "DROP TABLE items; UPDATE 客户 SET v = '[1,2]' WHERE id = 2; INSERT INTO 客户 SELECT generate_series(3, 103)";
    assert_eq!(copy.sql(damage).await, "");
    await_verdict(&cluster, &sink, "degraded").await;
    let output = fails(&cluster, &verify).await;
    let repair = advised(&output, "kcctl verify");
    succeeds(&cluster, &repair).await;
    assert_eq!(copy.digest(&tables).await, source.digest(&tables).await);

    let mut other = cluster.rest.get(&format!("/connectors/{sink}/config")).await;
    other
        .as_object_mut()
        .unwrap()
        .retain(|key, _| key.starts_with("connect"));
    (other["topics"], other["table.name.format"]) = (json!(format!("{name}-other")), json!("items"));
    assert_eq!(copy.sql("INSERT INTO items VALUES (9, 'other')").await, "");
    let url = other["connection.url"].as_str().unwrap().to_owned();
    let (_, rest) = url.split_once("//127.0.0.1").unwrap();
    // Only the server can tell that the second address is its own.
    for host in ["localhost", "127.1"] {
        other["connection.url"] = json!(format!("jdbc:postgresql://{host}{rest}"));
        cluster.rest.create("other", other.clone()).await;
        let output = fails(&cluster, &repair).await;
        assert!(output.contains("rows of another sink"), "{output}");
        assert_eq!(copy.sql("SELECT v FROM items WHERE id = 9").await.trim(), "other");
        succeeds(&cluster, &["delete", "connector", "other"]).await;
    }
    succeeds(&cluster, &repair).await;
    assert_eq!(source.sql("INSERT INTO items VALUES (4, 'later')").await, "");
    await_equal(&copy, &source, &tables).await;
    for connector in [&source_name, &sink] {
        await_verdict(&cluster, connector, "healthy").await;
    }
    remove(&cluster, &name, &source).await;
}
