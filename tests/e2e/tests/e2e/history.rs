//! `kcctl history`, `diff` and `rollback` on a real cluster.

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use crate::cluster::Cluster;
use crate::sequence_load::{connector, unique_name};

async fn output(cluster: &Cluster, expected_code: i32, line: &str) -> String {
    let (code, stdout, stderr) = cluster.kcctl(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(code, Some(expected_code), "{line}: {stdout}{stderr}");
    stdout + stderr.as_str()
}

#[tokio::test(flavor = "multi_thread")]
async fn config_history_survives_a_crash_and_rollback_keeps_the_new_password() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let mut config = connector(
        "FileStreamSource",
        &cluster.file("in.txt"),
        ("topic", &unique_name("undone")),
    );
    config["db.password"] = "s3cret".repeat(50).into();
    let file = cluster.folder.path().join("orders.json");
    std::fs::write(&file, json!({"name": "orders", "config": config}).to_string()).unwrap();
    let against_file = format!("diff --exit-code -f {}", file.display());
    assert!(output(&cluster, 1, &against_file).await.contains("absent → file"));
    cluster.rest.create("orders", config).await;
    assert!(
        output(&cluster, 1, "rollback orders")
            .await
            .contains("no configuration from before")
    );

    output(
        &cluster,
        0,
        "patch connector orders -s db.password=other -s batch.size=7",
    )
    .await;
    cluster.kill_control_plane().await;
    cluster.rest.wait_running("orders", 1).await;
    let changes = output(&cluster, 0, "diff orders").await;
    assert!(
        changes.ends_with("    ~ db.password: [hidden] → [hidden]\n    + batch.size: 7\n"),
        "{changes}"
    );
    assert!(
        output(&cluster, 0, "diff orders --show-secrets")
            .await
            .contains("[hidden] → other")
    );
    assert!(
        output(&cluster, 1, &against_file)
            .await
            .contains("- batch.size: 7")
    );
    let table = output(&cluster, 0, "history orders").await;
    assert!(
        table.contains("kcctl/") && table.contains("batch.size"),
        "{table}"
    );

    output(&cluster, 0, "rollback orders").await;
    let remaining = output(&cluster, 1, &against_file).await;
    assert!(
        remaining.contains("db.password") && !remaining.contains("batch.size"),
        "{remaining}"
    );
    assert_eq!(
        cluster.rest.get("/connectors/orders/config").await["db.password"],
        "other"
    );
    let stored = cluster.rest.get("/connectors/orders/history").await;
    assert!(!stored.to_string().contains("s3cret"), "{stored}");
    let listed = output(&cluster, 0, "history orders -o json").await;
    assert!(!listed.contains("s3cret"), "{listed}");
    let over_rest = format!("history orders -o json --cluster {}", cluster.rest.base);
    assert_eq!(output(&cluster, 0, &over_rest).await, listed);
    let [first, second, _]: [Value; 3] = serde_json::from_str(&listed).unwrap();
    let back_to = |kept: &Value| format!("rollback orders --to {}", kept["revision"]);
    assert!(
        output(&cluster, 0, &back_to(&first))
            .await
            .contains("only in its passwords")
    );
    output(&cluster, 0, &back_to(&second)).await;
    assert!(
        output(&cluster, 1, &against_file)
            .await
            .contains("- batch.size: 7")
    );
    assert!(
        output(&cluster, 1, "rollback orders --to 0")
            .await
            .contains("choose one of")
    );
    output(&cluster, 2, "diff unknown --exit-code").await;

    for url in ["pg://me:first@old", "pg://me:second@new"] {
        output(&cluster, 0, &format!("patch connector orders -s db.url={url}")).await;
    }
    let refusal = output(&cluster, 1, "rollback orders").await;
    assert!(refusal.contains("`db.url` had a password"), "{refusal}");

    declared_passwords_are_hidden(&cluster).await;
}

async fn declared_passwords_are_hidden(cluster: &Cluster) {
    let file = cluster.folder.path().join("db.json");
    // Only the plugin knows that this key is a password.
    let jdbc = json!({"name": "db", "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector", "query.masked": "select 1", "mode": "bulk"});
    std::fs::write(&file, jdbc.to_string()).unwrap();
    let changes = output(cluster, 0, &format!("diff -f {}", file.display())).await;
    assert!(
        changes.contains("+ query.masked: [hidden]\n    + mode: bulk"),
        "{changes}"
    );
}
