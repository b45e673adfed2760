//! Tests the web UI at `/ui` in a real browser. Logins and roles are covered in `security/web_ui.rs`.

mod cdc;
mod edits;
mod form;
mod letters;
mod operations;
mod overview;
mod pipeline_problems;
mod pipelines;
mod preview;
mod without_kafka;

use std::process::Command;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, free_port};

use crate::browser::{Browser, ENTER};
use crate::cluster::Cluster;
use crate::sequence_load::connector;
use crate::tap_and_replay::Pipeline;

const MARKUP: &str = "<b>x</b>";
const MARKUP_PATH: &str = "/connectors/%3Cb%3Ex%3C%2Fb%3E";

const MAKE_TABLE: &str = "
import sqlite3, sys
with sqlite3.connect(sys.argv[1]) as db:
    db.execute('create table articles (id integer primary key not null)')
    db.executemany('insert into articles values (?)', [(n + 1,) for n in range(321)])";

async fn start() -> (Cluster, Browser) {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    tokio::join!(Cluster::start(services.kafka_bootstrap(), 1), Browser::start())
}

/// A name unique to this test, because tests share the broker.
fn unique(cluster: &Cluster) -> String {
    format!("page{}", cluster.folder.path().file_name().unwrap().display())
}

fn file_source(cluster: &Cluster) -> Value {
    let file = cluster.file("empty.txt");
    std::fs::write(&file, "").unwrap();
    json!({"connector.class": "FileStreamSource", "file": file, "topic": unique(cluster)})
}

/// Creates a SQLite database with the table `articles`, and returns its JDBC URL.
fn create_database(cluster: &Cluster) -> String {
    let database = cluster.file("articles.db");
    let created = Command::new("python3")
        .args(["-c", MAKE_TABLE])
        .arg(&database)
        .status();
    assert!(created.unwrap().success());
    format!("jdbc:sqlite:{}", database.display())
}

/// As in `towpath dev --demo`: a SQLite table, a topic, a file.
async fn watch_the_demos_pipeline(cluster: &Cluster, browser: &Browser) {
    let name = unique(cluster);
    let source = json!({
        "connector.class": "JdbcSourceConnector", "connection.url": create_database(cluster),
        "table.whitelist": "articles", "mode": "incrementing", "incrementing.column.name": "id", "topic.prefix": name,
    });
    cluster.rest.create(&format!("{name}-source"), source).await;
    let sink = json!({
        "connector.class": "FileStreamSink", "topics": format!("{name}articles"), "file": cluster.file("articles.txt"),
    });
    cluster.rest.create(&name, sink).await;
    browser.sees("button", "Running 2").await;
    browser
        .until(
            "return document.querySelector('.reading strong').innerText > 0",
            &[],
        )
        .await;
    browser.click(&name).await;
    browser.sees("[aria-label=Tasks] td", "321").await;
    browser.click("Errors").await;
    browser.sees("main", "No recent errors").await;
    browser.click("‹ Cluster").await;
}

async fn create_with_a_typo(cluster: &Cluster, browser: &Browser) {
    browser.press("New connector", ENTER).await;
    browser.press("File source", ENTER).await;
    browser.fill("name", MARKUP).await;
    browser.fill("topic", &unique(cluster)).await;
    browser
        .fill("file", file_source(cluster)["file"].as_str().unwrap())
        .await;
    browser.fill("Find or name a key", "batch").await;
    browser.press("Add batch.size", ENTER).await;
    browser.fill("batch.size", "1o0").await;
    browser
        .sees(".field:has([aria-invalid=true]:focus)", "Invalid value 1o0")
        .await;
    browser.fill("batch.size", "100").await;
    browser.sees("footer", "is valid").await;
    for (key, kind) in [("db.apiKey", "[type=password]"), ("db.token.url", ":not([type])")] {
        browser.fill("Find or name a key", key).await;
        browser.press(&format!("Add {key}"), ENTER).await;
        browser.sees(&format!(".field:has(input{kind})"), key).await;
    }
    browser.fill("Find or name a key", "task.max").await;
    browser.press("Add task.max", ENTER).await;
    browser.fill("task.max", "2").await;
    browser.sees(".field .warn", "did you mean tasks.max?").await;
    browser.press("Create", ENTER).await;
    browser.sees("[aria-label=Tasks]", "Running").await;
    browser
        .sees("[aria-label=Health]", "did you mean tasks.max?")
        .await;
}

async fn edit_a_dead_letter(cluster: &Cluster, browser: &Browser) {
    let name = format!("{}-letters", unique(cluster));
    let pipeline = Pipeline::start(cluster, &name, &[MARKUP]).await;
    pipeline.expect_dead_letters(&[1]).await;
    browser.click(&name).await;
    browser.click("Dead letters").await;
    browser.sees("h2", "Value converter: 1 letter").await;
    browser.click("Open letter 0:0").await;
    browser.sees("pre", &format!("value {MARKUP}")).await;
    browser.fill("Value as text", r#"{"n": 7}"#).await;
    browser.click("Send again").await;
    browser.click("Send").await;
    browser.sees("#notice", "Sent 1").await;
    pipeline.expect_delivered(&[7]).await;
    browser.click("Records").await;
    browser.sees(".timeline", r#""n": 7"#).await;

    // The topic has the letter's record and its replay.
    browser.click("Offsets").await;
    browser.click("Stop").await;
    browser.click("Alter").await;
    browser
        .sees("[aria-label='Offsets in the topics'] td:last-child", "2")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_manages_the_connector_lifecycle_and_escapes_markup_in_names() {
    let (cluster, browser) = start().await;
    browser.open(&format!("{}/ui/", cluster.rest.base)).await;
    watch_the_demos_pipeline(&cluster, &browser).await;
    create_with_a_typo(&cluster, &browser).await;
    browser.sees("h1", MARKUP).await;
    for (button, state) in [("Pause", "Paused"), ("Resume", "Running")] {
        browser.click(button).await;
        browser.sees("[aria-label=Tasks]", state).await;
    }
    browser.click("Restart").await;
    browser.click("Events").await;
    browser.sees(".timeline", "Restarted").await;
    browser.click("Log").await;
    browser.sees(".timeline", "INFO").await;

    // Another client changes a different key while the form is open.
    browser.click("Configuration").await;
    browser.fill("batch.size", "7").await;
    let path = format!("{MARKUP_PATH}/config");
    cluster
        .rest
        .call(Method::PATCH, &path, Some(&json!({"errors.tolerance": "all"})))
        .await;
    browser.click("Save").await;
    browser.click("Save changes").await;
    browser.sees("#notice", "Saved").await;
    let config = cluster.rest.get(&path).await;
    assert_eq!([&config["batch.size"], &config["errors.tolerance"]], ["7", "all"]);

    browser.click("‹ Cluster").await;
    browser.sees("th", MARKUP).await;
    browser.click(MARKUP).await;
    browser.click("Delete").await;
    browser.sees("dialog", MARKUP).await;
    browser.click("Delete connector").await;
    browser.sees("button", "All 2").await;
    edit_a_dead_letter(&cluster, &browser).await;
    browser.assert_no_faults().await;
    let write_markup = "try { document.body.innerHTML = arguments[0] } catch (error) { return error.name }";
    assert_eq!(
        browser.run(write_markup, &[MARKUP]).await,
        "TypeError",
        "the policy is in force"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_restored_at_full_precision_after_a_reset_and_reload() {
    let (mut cluster, browser) = start().await;
    let name = unique(&cluster);
    cluster.rest.create(&name, file_source(&cluster)).await;
    let url = format!("{}/ui#/connectors/{name}/offsets", cluster.rest.base);
    browser.open(&url).await;
    browser.click("Stop").await;
    let offsets =
        |file| json!({"offsets": [{"partition": {"filename": file}, "offset": {"position": i64::MAX - 2}}]});
    let alter = async |file| {
        browser.click("Alter").await;
        browser.fill("Offsets as JSON", &offsets(file).to_string()).await;
        browser.click("Save offsets").await;
        browser
            .until("return !document.querySelector('textarea')", &[])
            .await;
        browser.sees("table", file).await;
    };
    alter("first").await;
    browser.click("Reset").await;
    browser.click("Reset offsets").await;
    browser.sees("main", "No offsets are committed").await;
    alter("second").await;

    browser.open("about:blank").await;
    browser.open(&url).await;
    let before_reset = browser
        .until(
            "return document.querySelector('li:nth-child(2) button')?.ariaLabel",
            &[],
        )
        .await;
    browser.click(before_reset.as_str().unwrap()).await;
    browser.click("Restore offsets").await;
    browser.sees("table", "first").await;
    assert_eq!(
        cluster.rest.get(&format!("/connectors/{name}/offsets")).await,
        offsets("first")
    );

    cluster.lose_control_plane();
    browser.sees("[role=alert]", "does not answer").await;
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_connector_shows_the_reason() {
    let (cluster, browser) = start().await;
    let (name, mut config) = (unique(&cluster), file_source(&cluster));
    config["worker.selector"] = json!("zone=nowhere");
    cluster.rest.create(&name, config).await;
    browser
        .open(&format!("{}/ui#/connectors/{name}/tasks", cluster.rest.base))
        .await;
    browser.sees("h2", "Connector is waiting").await;
    browser.sees("pre", "zone=nowhere").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_without_kafka_is_listed_as_waiting_and_has_no_lag() {
    let (cluster, browser) = start().await;
    let mut sink = connector("FileStreamSink", &cluster.file("out.txt"), ("topics", "none"));
    sink["consumer.override.bootstrap.servers"] = json!(format!("127.0.0.1:{}", free_port().unwrap()));
    cluster.rest.create(&unique(&cluster), sink).await;
    browser.open(&format!("{}/ui", cluster.rest.base)).await;
    browser.sees("td .badge", "Waiting").await;
    let (_, overview) = cluster.rest.call(Method::GET, "/overview", None).await;
    assert_eq!(overview["connectors"][0].get("lag"), Some(&Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_responses_stay_small_with_500_connectors() {
    let (cluster, browser) = start().await;
    let config = file_source(&cluster);
    for number in 0..500 {
        // Create the connectors stopped, so that 500 producers do not slow down the other tests.
        let body = json!({"name": format!("warehouse-orders-{number}"), "config": config, "initial_state": "STOPPED"});
        assert_eq!(
            cluster
                .rest
                .call(Method::POST, "/connectors", Some(&body))
                .await
                .0,
            StatusCode::CREATED
        );
    }
    browser.open(&format!("{}/ui", cluster.rest.base)).await;
    browser.sees("main", "Showing 25 of 500").await;
    println!(
        "first view: {} ms",
        browser.run("return Math.round(performance.now())", &[]).await
    );
    browser.fill("Search", "499").await;
    let largest_after_three_polls = "
        const all = performance.getEntriesByType('resource');
        return all.filter((e) => e.name.includes('/overview?')).length >= 3 && Math.max(...all.map((e) => e.transferSize))";
    let bytes = browser
        .until(largest_after_three_polls, &[])
        .await
        .as_u64()
        .unwrap();
    println!("largest answer: {bytes} bytes");
    assert!((1..100_000).contains(&bytes));
    browser.sees("th", "warehouse-orders-499").await;
    assert_eq!(
        browser.run("return document.activeElement.value", &[]).await,
        "499",
        "updates keep the focus"
    );
    browser.click("Topology").await;
    browser.sees("button", "496 more writers").await;
    browser.fill("Search", "orders-499").await;
    browser
        .sees("[aria-label='Written by']", "warehouse-orders-499")
        .await;
}
