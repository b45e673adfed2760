//! Tests a connector's limits, placement, runs, history and charts, and the log levels, in the web UI.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use super::unique;
use crate::browser::{Browser, ENTER};
use crate::cluster::Cluster;
use crate::sequence_load::connector;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn open(cluster: &Cluster, browser: &Browser, view: &str) {
    browser.open(&format!("{}/ui#/{view}", cluster.rest.base)).await;
}

async fn charts_start_before_the_page_opens(cluster: &Cluster, browser: &Browser, name: &str) {
    let has_samples = || async {
        let history = cluster
            .rest
            .get(&format!("/connectors/{name}/load/history"))
            .await;
        let samples = history["samples"].as_array().unwrap().iter();
        samples.filter(|sample| sample["source_rate"].is_number()).count() >= 5
    };
    wait_until("five samples", TIMEOUT, has_samples).await.unwrap();
    open(cluster, browser, &format!("connectors/{name}/tasks")).await;
    let has_more_points_than_polls = "
        const polls = performance.getEntriesByType('resource').filter((e) => e.name.endsWith('/load')).length;
        return document.querySelector('.charts .line')?.getAttribute('d').split('L').length > polls + 2";
    browser.until(has_more_points_than_polls, &[]).await;
}

async fn change_the_rate_limit(browser: &Browser) {
    browser.sees("[aria-label=Tasks]", "Throttled").await;
    browser.click("Change limits").await;
    browser.fill("Records per second", &format!("many{ENTER}")).await;
    browser.sees("dialog [role=alert]", "record.rate.limit").await;
    browser.fill("Records per second", &format!("12345{ENTER}")).await;
    browser.sees(".facts", "12,345").await;
}

async fn move_and_unpin_a_task(cluster: &Cluster, browser: &Browser, name: &str) {
    let status = cluster.rest.get(&format!("/connectors/{name}/status")).await;
    let other = ["worker-0:8083", "worker-1:8083"]
        .into_iter()
        .find(|worker| status["tasks"][0]["worker_id"] != *worker)
        .unwrap();
    browser.press("Move task 0", ENTER).await;
    browser.click(other).await;
    browser.click("Move and pin").await;
    browser
        .sees("[data-key='Task 0']", &format!("{other} Pinned"))
        .await;
    browser.press("Unpin task 0", ENTER).await;
    let is_unpinned =
        "return !document.querySelector('table[aria-label=Placement]').innerText.includes('Pinned')";
    browser.until(is_unpinned, &[]).await;
    let focused = browser.run("return document.activeElement.ariaLabel", &[]).await;
    assert_eq!(focused, "Move task 0");
}

async fn roll_back(cluster: &Cluster, browser: &Browser, name: &str) {
    let path = format!("/connectors/{name}/config");
    let mut wanted = cluster.rest.get(&path).await;
    let history = cluster.rest.get(&format!("/connectors/{name}/history")).await;
    let revision = &history.as_array().unwrap().last().unwrap()["revision"];
    let change = json!({
        "batch.size": "7", "db.password": "s3cret", "db.url": "pg://me:s3cret@db", "kcctl.source": "git",
        "note": "<b>x</b>", "record.rate.limit": null,
    });
    cluster.rest.call(Method::PATCH, &path, Some(&change)).await;
    browser.click("History").await;
    browser.sees("ins", "<b>x</b>").await;
    browser.click(&format!("Roll back to revision {revision}")).await;
    browser.sees("dialog ins", "12345").await;
    browser.sees("dialog [data-key='db.url']", "[hidden]").await;
    let markup = browser.run("return document.body.outerHTML", &[]).await;
    assert!(!markup.to_string().contains("s3cret"));
    browser.click("Roll back").await;
    browser.sees("#notice", "Rolled back").await;
    wanted["kcctl.source"] = json!("git");
    assert_eq!(cluster.rest.get(&path).await, wanted);
}

async fn run_once(browser: &Browser) {
    browser.click("Runs").await;
    browser.sees("main", "No runs yet").await;
    browser.click("Run now").await;
    browser.click("Run and stop").await;
    browser.sees("table[aria-label=Runs]", "Succeeded").await;
    browser.sees("[role=status]", "Stopped").await;
}

async fn restart_a_failed_task(cluster: &Cluster, browser: &Browser, topic: &str) {
    let name = format!("{topic}-sink");
    let mut sink = connector(
        "FileStreamSink",
        &cluster.file("later/out.txt"),
        ("topics", topic),
    );
    for (key, value) in [
        ("restart.policy", "none"),
        ("autoscale.min.tasks", "1"),
        ("tasks.max", "3"),
    ] {
        sink[key] = json!(value);
    }
    cluster.rest.create(&name, sink).await;
    open(cluster, browser, &format!("connectors/{name}/tasks")).await;
    browser.sees(".facts", "1 to 3").await;
    browser.sees("[aria-label=Tasks]", "Failed").await;
    std::fs::create_dir(cluster.file("later")).unwrap();
    browser.click("Restart failed").await;
    browser.sees("[aria-label=Tasks]", "Running").await;
    assert!(!browser.offers("Restart failed").await);
}

async fn set_a_log_level(cluster: &Cluster, browser: &Browser) {
    open(cluster, browser, "loggers").await;
    browser.click("Set a level").await;
    browser.fill("Logger", "com.example/<b>").await;
    browser.click("WARN").await;
    browser.click("Set level").await;
    browser.sees("[data-key='com.example/<b>']", "WARN").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_controls_limits_placement_runs_rollback_and_log_levels() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (cluster, browser) = tokio::join!(
        Cluster::start_with(services.kafka_bootstrap(), 2, &["--load-interval-ms", "200"]),
        Browser::start()
    );
    let (name, file) = (unique(&cluster), cluster.file("in.txt"));
    std::fs::write(&file, "line\n".repeat(500)).unwrap();
    let mut source = connector("FileStreamSource", &file, ("topic", &name));
    source["record.rate.limit"] = json!("2");
    source["run.idle.ms"] = json!("500");
    cluster.rest.create(&name, source).await;

    charts_start_before_the_page_opens(&cluster, &browser, &name).await;
    change_the_rate_limit(&browser).await;
    move_and_unpin_a_task(&cluster, &browser, &name).await;
    // The tasks are older than the configuration here, because a change of the limit does not replace them.
    run_once(&browser).await;
    roll_back(&cluster, &browser, &name).await;
    restart_a_failed_task(&cluster, &browser, &name).await;
    set_a_log_level(&cluster, &browser).await;
    browser.assert_no_faults().await;
}
