//! Tests that the web UI neither hides nor loses a change: concurrent edits, rejected offsets, and validation results.

use reqwest::Method;
use serde_json::json;

use super::{create_database, file_source, start, unique};
use crate::browser::Browser;
use crate::cluster::Cluster;

async fn sees_value(browser: &Browser, key: &str, value: &str) {
    let script = "return document.getElementById(`key-${arguments[0]}`)?.value === arguments[1]";
    browser.until(script, &[key, value]).await;
}

async fn save(browser: &Browser) {
    browser.click("Save").await;
    browser.click("Save changes").await;
    browser
        .until("return !document.querySelector('[data-unsaved]')", &[])
        .await;
}

async fn follow_concurrent_changes(cluster: &Cluster, browser: &Browser) {
    let path = "/connectors/first/config";
    let topic = unique(cluster);
    let [mine, theirs] = ["mine", "theirs"].map(|suffix| format!("{topic}-{suffix}"));
    let change = async |patch| cluster.rest.call(Method::PATCH, path, Some(&patch)).await;
    browser.click("first").await;
    browser.click("Configuration").await;
    browser.fill("topic", &mine).await;
    save(browser).await;

    browser.fill("batch.size", "7").await;
    change(json!({"topic": theirs, "batch.size": "8"})).await;
    sees_value(browser, "topic", &theirs).await;
    sees_value(browser, "batch.size", "7").await;
    browser.sees(".warn", "has changed topic. The form shows").await;
    browser
        .sees(".warn", "has changed batch.size. Saving overwrites")
        .await;
    save(browser).await;

    browser.fill("topic", &mine).await;
    save(browser).await;
    let stored = cluster.rest.get(path).await;
    assert_eq!([&stored["topic"], &stored["batch.size"]], [mine.as_str(), "7"]);
}

async fn go_back_from_a_deletion(browser: &Browser) {
    browser.click("‹ Cluster").await;
    browser.click("Select second").await;
    browser.click("first").await;
    browser.click("Delete").await;
    browser.sees("dialog", "Delete first?").await;
    browser.run("history.back()", &[]).await;
    browser.sees(".bulk", "1 selected").await;
    browser
        .until("return !document.querySelector('dialog')", &[])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn form_follows_concurrent_changes_and_dialogs_end_with_their_view() {
    let (cluster, browser) = start().await;
    let mut config = file_source(&cluster);
    config["batch.size"] = json!("100");
    for name in ["first", "second"] {
        cluster.rest.create(name, config.clone()).await;
    }
    browser.open(&format!("{}/ui", cluster.rest.base)).await;
    follow_concurrent_changes(&cluster, &browser).await;
    go_back_from_a_deletion(&browser).await;
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn form_is_valid_only_if_its_name_file_table_and_column_are() {
    let (mut cluster, browser) = start().await;
    cluster.rest.create("taken", file_source(&cluster)).await;
    let mut file = file_source(&cluster);
    file["name"] = json!("new");
    let jdbc = json!({
        "name": "new", "connector.class": "JdbcSourceConnector", "connection.url": create_database(&cluster),
        "table.whitelist": "articles", "mode": "incrementing", "incrementing.column.name": "id", "topic.prefix": "db-",
    });
    browser.open(&format!("{}/ui#/new/json", cluster.rest.base)).await;
    let enter = async |config: &serde_json::Value| {
        browser
            .fill("Configuration as JSON", &format!("{config}\t"))
            .await;
    };

    let absent = cluster.file("absent/in.txt");
    for (valid, key, value, expected) in [
        (&file, "name", "taken", "with this name exists"),
        (&file, "name", "new ", "must not start or end with a space"),
        (
            &file,
            "file",
            absent.to_str().unwrap(),
            "directory does not exist",
        ),
        (
            &file,
            "connector.class",
            "FileStraemSource",
            "class. Did you mean FileStreamSource?",
        ),
        (&jdbc, "table.whitelist", "artikles", "no table matches artikles"),
        (
            &jdbc,
            "incrementing.column.name",
            "idd",
            r#"has no column "idd"; it has id"#,
        ),
        (&jdbc, "mode", "bluk", "must be one of: bulk, timestamp"),
    ] {
        let mut config = valid.clone();
        config[key] = json!(value);
        enter(&config).await;
        browser.sees("main :is(.bad, .warn)", expected).await;
        browser.sees("footer :is(.bad, .warn)", "").await;
    }
    enter(&jdbc).await;
    browser.sees("footer", "is valid").await;

    cluster.lose_control_plane();
    enter(&file).await;
    browser.sees("footer", "does not answer").await;
    cluster.start_control_plane().await;
    browser.sees("footer", "is valid").await;
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_offset_change_is_explained_and_saves_no_version() {
    let (cluster, browser) = start().await;
    let topic = unique(&cluster);
    let source = file_source(&cluster);
    std::fs::write(source["file"].as_str().unwrap(), "line\n").unwrap();
    cluster.rest.create("source", source).await;
    let sink = json!({"connector.class": "FileStreamSink", "topics": topic, "file": cluster.file("out.txt")});
    cluster.rest.create(&topic, sink).await;
    let base = format!("{}/ui#/connectors", cluster.rest.base);
    browser.open(&format!("{base}/{topic}/offsets")).await;
    browser.sees("table", "kafka_offset").await;

    let in_kafka = |topic: &str, partition| json!({"partition": {"kafka_topic": topic, "kafka_partition": partition}, "offset": {"kafka_offset": 0}});
    // A connector's own rejection has the status 500, as in Kafka Connect.
    let in_file = json!({"partition": {"filename": "a"}, "offset": {"position": -1}});
    browser.run("window.confirm = () => true", &[]).await;
    for (name, offset, expected) in [
        (
            topic.as_str(),
            in_kafka(&format!("{topic}-typo"), 0),
            "does not exist",
        ),
        (&topic, in_kafka(&topic, 99), "has no partition 99"),
        ("source", in_file, "non-negative"),
    ] {
        let stop = format!("/connectors/{name}/stop");
        cluster.rest.call(Method::PUT, &stop, None).await;
        browser.open(&format!("{base}/{name}/offsets")).await;
        browser.sees("h1", name).await;
        browser.click("Alter").await;
        browser
            .fill("Offsets as JSON", &json!({"offsets": [offset]}).to_string())
            .await;
        browser.click("Save offsets").await;
        browser.sees("dialog", expected).await;
        browser.click("Close").await;

        let versions = "return Object.values(localStorage).flatMap((text) => JSON.parse(text))";
        assert_eq!(browser.run(versions, &[]).await, json!([]), "{expected}");
    }
    browser.assert_no_faults().await;
}
