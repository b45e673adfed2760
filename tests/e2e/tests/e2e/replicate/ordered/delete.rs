//! `kcctl delete pipeline` in both formats.

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services};

use super::{Pipeline, await_verdict};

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
        .kcctl(&["replicate", name, "--from", &pipeline.from, "--to", &to, "--wait"])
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
