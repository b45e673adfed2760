//! `kcctl delete pipeline` in both formats.

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services};

use super::{Pipeline, Postgres, await_verdict};

const TABLE: &str = "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2)";
const RESOURCES: &str = "SELECT count(*) FROM (SELECT FROM pg_replication_slots WHERE database = current_database() \
    UNION ALL SELECT FROM pg_publication) found";

#[tokio::test(flavor = "multi_thread")]
async fn deletion_can_be_repeated_or_forced_and_frees_the_name() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::prepare(&services, Vec::new(), TABLE).await;
    let Pipeline {
        cluster,
        source,
        copy,
        name,
        ..
    } = &pipeline;
    let (topics, to) = (services.topics(), copy.url());
    let [table, foreign] = ["public.orders", "public.foreign"].map(|end| format!("{name}.{end}"));
    pipeline
        .kcctl(&[
            "replicate",
            name,
            "--from",
            &pipeline.from,
            "--to",
            &to,
            "--topic-per-table",
            "--wait",
        ])
        .await;

    allow_connections(&pipeline, false).await;
    let plan = pipeline.kcctl(&["delete", "pipeline", name, "--dry-run"]).await;
    assert!(
        plan.contains(&table) && plan.contains("replication slot"),
        "{plan}"
    );
    cluster.rest.wait_running(&pipeline.sink_name, 1).await;
    let delete = ["delete", "pipeline", name, "--yes"];
    let (code, _, stderr) = cluster.kcctl(&delete).await;
    assert!(
        code == Some(1) && stderr.contains("not currently accepting connections"),
        "{stderr}"
    );
    assert!(topics.end_offset(&table).await.unwrap() > 0);

    // Without active topics, only their records tell the two table topics apart.
    let reset = format!("/connectors/{name}-source/topics/reset");
    let (status, _) = cluster.rest.call(Method::PUT, &reset, None).await;
    assert!(status.is_success());
    topics.create(&foreign, 1, "delete").await.unwrap();
    topics.write(&foreign, &[("key".to_owned(), None)]).await.unwrap();
    allow_connections(&pipeline, true).await;
    pipeline.kcctl(&delete).await;
    assert_eq!(source.sql(RESOURCES).await.trim(), "0");
    assert_eq!(topics.end_offset(&table).await.unwrap(), 0);
    assert_eq!(topics.end_offset(&foreign).await.unwrap(), 1);
    assert!(!cluster.logs().contains("was not dropped"));
    pipeline.await_rows("TABLE orders ORDER BY id").await;

    copy.run("DROP TABLE orders, towpath_offsets").await;
    let (code, stdout, stderr) = pipeline.replicate(&[]).await;
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    for connector in [&pipeline.source_name, &pipeline.sink_name] {
        await_verdict(cluster, connector, "healthy").await;
    }
    force_and_follow_the_advice(&pipeline).await;
    assert_eq!(topics.end_offset(&format!("{name}.ordered")).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_says_how_to_remove_an_administrators_publication_and_trigger() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::prepare(&services, Vec::new(), TABLE).await;
    let Pipeline {
        source, name, from, ..
    } = &pipeline;
    let to = pipeline.copy.url();
    let trigger = "--source-config=publication.identity.trigger=true";
    let replicate = [
        "replicate",
        name,
        "--from",
        from,
        "--to",
        &to,
        "--topic-per-table",
        "--wait",
        trigger,
    ];
    let (code, script, stderr) = pipeline.cluster.kcctl(&replicate).await;
    assert_eq!(code, Some(1), "{script}{stderr}");
    source.run_as("postgres", &script).await;
    pipeline.kcctl(&replicate).await;
    let publication = source.sql("SELECT pubname FROM pg_publication").await;
    source
        .run_as(
            "postgres",
            &format!("ALTER PUBLICATION {publication} OWNER TO postgres"),
        )
        .await;

    let output = pipeline.kcctl(&["delete", "pipeline", name, "--yes"]).await;
    for sql in output.split('`').filter(|text| text.starts_with("DROP ")) {
        source.run_as("postgres", sql).await;
    }
    for count in [RESOURCES, "SELECT count(*) FROM pg_event_trigger"] {
        assert_eq!(source.sql(count).await.trim(), "0", "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn added_table_overwrites_the_copy_of_a_deleted_pipeline_only_with_adopt() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::start(&services, TABLE, &[]).await;
    let name = &pipeline.name;
    pipeline.kcctl(&["delete", "pipeline", name, "--yes"]).await;
    pipeline
        .source
        .run("DELETE FROM orders WHERE id = 1; CREATE TABLE items (id int PRIMARY KEY)")
        .await;
    let (code, stdout, stderr) = pipeline.replicate(&["--tables=items"]).await;
    assert_eq!(code, Some(0), "{stdout}{stderr}");

    let add = ["patch", "pipeline", name, "--add-tables=orders", "--wait"];
    let (code, _, stderr) = pipeline.cluster.kcctl(&add).await;
    assert!(code == Some(1) && stderr.contains("`--adopt`"), "{stderr}");
    assert_eq!(pipeline.copy.sql("SELECT count(*) FROM orders").await, "2\n");
    pipeline.kcctl(&[&add[..], &["--adopt"]].concat()).await;
    pipeline.assert_equal().await;
    pipeline.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn same_command_adopts_only_its_own_copy() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let mut pipeline = Pipeline::start(&services, TABLE, &[]).await;
    let name = pipeline.name.clone();
    let delete = ["delete", "pipeline", &name, "--yes"];
    pipeline.kcctl(&delete).await;

    let other = Postgres::create(&services, &format!("other{}", pipeline.cluster.grpc_port)).await;
    other.run(TABLE).await;
    pipeline.from = other.url();
    let (code, _, stderr) = pipeline.replicate(&[]).await;
    assert!(code == Some(1) && stderr.contains("already exists"), "{stderr}");

    pipeline.from = pipeline.source.url();
    pipeline.source.run("UPDATE orders SET id = 3 WHERE id = 1").await;
    let (code, _, stderr) = pipeline.replicate(&[]).await;
    assert!(code == Some(1) && stderr.contains("`--adopt`"), "{stderr}");
    let (code, _, stderr) = pipeline.replicate(&["--adopt"]).await;
    assert!(code == Some(0) && stderr.contains("adopts its"), "{stderr}");
    pipeline.assert_equal().await;

    pipeline.kcctl(&delete).await;
    pipeline.copy.run(&format!("DROP TABLE orders; {TABLE}")).await;
    let (code, _, stderr) = pipeline.replicate(&[]).await;
    assert!(code == Some(1) && stderr.contains("already exists"), "{stderr}");
}

async fn force_and_follow_the_advice(pipeline: &Pipeline<'_>) {
    let (cluster, source, name) = (&pipeline.cluster, &pipeline.source, &pipeline.name);
    allow_connections(pipeline, false).await;
    let path = format!("/pipelines/{name}?force=true");
    let (_, response) = cluster.rest.call(Method::DELETE, &path, None).await;
    assert_eq!(cluster.rest.get("/connectors").await, json!([]), "{response}");
    allow_connections(pipeline, true).await;
    let resources = response["resources"].as_array().unwrap();
    for failed in resources.iter().filter(|one| one["state"] == "FAILED") {
        source
            .run(failed["note"].as_str().unwrap().rsplit('`').nth(1).unwrap())
            .await;
    }
    assert_eq!(source.sql(RESOURCES).await.trim(), "0");
    pipeline.assert_equal().await;
}

async fn allow_connections(pipeline: &Pipeline<'_>, is_allowed: bool) {
    let sql = format!(
        "ALTER DATABASE {} ALLOW_CONNECTIONS {is_allowed}",
        pipeline.source.name
    );
    pipeline.copy.run(&sql).await;
}
