//! Tests the web UI's views of the whole cluster: the connector list, the topology and the workers.

use std::time::Duration;

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until_eq};

use super::{MARKUP, file_source, start, unique};
use crate::browser::{Browser, ENTER};
use crate::cluster::Cluster;
use crate::sequence_load::connector;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Creates a throttled source and two sinks on one topic, and a scheduled source on another. The sink `broken` fails
/// until the folder `missing` exists. Returns the first topic.
async fn create_pipeline(cluster: &Cluster) -> String {
    let (topic, input) = (format!("{}-orders", unique(cluster)), cluster.file("in.txt"));
    std::fs::write(&input, "line\n".repeat(1_000)).unwrap();
    let mut source = connector("FileStreamSource", &input, ("topic", &topic));
    source["record.rate.limit"] = json!("2");
    cluster.rest.create(MARKUP, source).await;
    for (name, file) in [("healthy", "out.txt"), ("broken", "missing/out.txt")] {
        let mut sink = connector("FileStreamSink", &cluster.file(file), ("topics", &topic));
        sink["restart.policy"] = json!("none");
        sink["consumer.override.group.id"] = json!(format!("{topic}-{name}"));
        cluster.rest.create(name, sink).await;
    }
    let mut nightly = file_source(cluster);
    nightly["run.schedule"] = json!("0 0 29 2 *");
    cluster.rest.create("nightly", nightly).await;
    topic
}

/// Waits until the elements that match the selector have exactly these texts.
async fn sees_only(browser: &Browser, selector: &str, texts: &[&str]) {
    let script = "return [...document.querySelectorAll(arguments[0])].map((e) => e.textContent)";
    let shown = || async { browser.run(script, &[selector]).await };
    wait_until_eq(selector, TIMEOUT, json!(texts), shown)
        .await
        .unwrap();
}

async fn follow_the_failing_verdict(browser: &Browser) {
    browser.sees("[data-key=broken] .first-reason", "").await;
    browser.sees("[data-key=healthy] td.health", "Healthy").await;
    browser.click("Failing 1").await;
    sees_only(browser, "[aria-label=Connectors] tbody th a", &["broken"]).await;
    browser.click("broken").await;
    sees_only(
        browser,
        ".title .badge:first-child, .title .verdict",
        &["Failed", "Failing"],
    )
    .await;
    browser.click("Offsets").await;
    browser.sees("[aria-current]", "Offsets").await;
    browser.sees("[aria-label=Health]", "missing/out.txt").await;
    browser.click("‹ Cluster").await;
    browser.click("All 4").await;
}

async fn search_the_list_and_the_topology(browser: &Browser, topic: &str) {
    const NAMES: &str = "[aria-label=Connectors] tbody th a";
    const WRITERS: &str = "[aria-label='Written by'] a";
    sees_only(
        browser,
        "[aria-label=Connectors] .badge",
        &["Failed", "Throttled", "Running", "Scheduled"],
    )
    .await;
    browser.sees("[data-key=nightly]", "Next run").await;
    for (search, names) in [
        ("streamsource", &[MARKUP, "nightly"][..]),
        ("-ORDERS", &["broken", MARKUP, "healthy"]),
        ("topic:-orders class:sink", &["broken", "healthy"]),
        ("name:-orders", &[]),
        ("<b>", &[MARKUP]),
    ] {
        browser.fill("Search", search).await;
        sees_only(browser, NAMES, names).await;
    }
    browser.press(&format!("Topic {topic}"), ENTER).await;
    browser.sees("main", "Written by 1 connector, read by 2").await;
    sees_only(browser, WRITERS, &[MARKUP]).await;
    sees_only(browser, "[aria-label='Read by'] a", &["broken", "healthy"]).await;
    browser.sees("[aria-label='Written by']", "records/s").await;
    browser.click("‹ Topology").await;
    sees_only(browser, WRITERS, &[MARKUP, "nightly"]).await;
    // A search for a sink keeps the source of its topic in the picture.
    browser.fill("Search", "healthy").await;
    sees_only(browser, WRITERS, &[MARKUP]).await;
    browser.click("Cluster").await;
    browser.sees("h1", "Cluster").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_are_found_by_class_and_topic_and_changed_in_bulk() {
    let (cluster, browser) = start().await;
    let topic = create_pipeline(&cluster).await;
    browser.open(&format!("{}/ui", cluster.rest.base)).await;
    follow_the_failing_verdict(&browser).await;
    search_the_list_and_the_topology(&browser, &topic).await;

    browser.fill("Search", "sink").await;
    browser.press("Select all matching connectors", " ").await;
    browser.sees(".bulk", "2 selected").await;
    std::fs::create_dir(cluster.file("missing")).unwrap();
    browser.press("Restart failed tasks", ENTER).await;
    browser.sees("#notice", "the failed tasks of 2 connectors").await;
    cluster.rest.wait_running("broken", 1).await;
    for (name, is_restarted) in [("broken", true), ("healthy", false)] {
        let events = cluster.rest.get(&format!("/connectors/{name}/events")).await;
        assert_eq!(events.to_string().contains("RESTARTED"), is_restarted, "{events}");
    }
    for (button, state) in [("Pause", "Paused"), ("Stop", "Stopped")] {
        browser.click(button).await;
        sees_only(&browser, "[aria-label=Connectors] .badge", &[state, state]).await;
    }

    browser.click("Select healthy").await;
    browser.fill("Search", "<b>").await;
    browser.click(&format!("Select {MARKUP}")).await;
    browser.sees(".bulk", "2 selected, 1 hidden by the filter").await;
    browser.click("Pause").await;
    browser.sees("dialog", "broken (hidden by the filter)").await;
    browser.click("Pause 2 connectors").await;
    browser.sees("button", "Paused 2").await;
    browser.click("Delete").await;
    browser.click("Cancel").await;
    browser.sees("button", "All 4").await;
    browser.click("Delete").await;
    browser.sees("dialog", MARKUP).await;
    browser.click("Delete 2 connectors").await;
    browser.sees("button", "All 2").await;
    assert_eq!(
        cluster.rest.get("/connectors").await,
        json!(["healthy", "nightly"])
    );
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_view_shows_zone_and_budget_and_can_drain_and_undrain() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let lines = "worker.memory.budget.bytes=4000000000".to_owned();
    let arguments = &["--zone-label", "number"];
    let (mut cluster, browser) = tokio::join!(
        Cluster::launch_in(Vec::new(), services.kafka_bootstrap(), 1, arguments, lines),
        Browser::start()
    );
    cluster.rest.create("orders", file_source(&cluster)).await;
    browser.open(&format!("{}/ui", cluster.rest.base)).await;
    browser.press("Workers", ENTER).await;
    let first = "[data-key='worker-0:8083']";
    for text in ["number=0", "1 task", "of 4\u{a0}GB"] {
        browser.sees(first, text).await;
    }
    browser.sees("thead", "Zone").await;

    browser.click("Drain worker-0:8083").await;
    browser.sees("dialog", "No other worker is live").await;
    browser.click("Drain worker").await;
    browser.sees(first, "Cannot finish draining").await;
    cluster.add_worker().await;
    browser.sees(first, "Drained").await;
    browser.sees("[data-key='worker-1:8083']", "1 task").await;
    browser.click("By load").await;
    browser.click("Preview").await;
    browser.sees("main", "Balancing by load would move nothing").await;
    browser.click("Undrain worker-0:8083").await;
    browser.sees(first, "Live").await;

    cluster.lose_worker(1);
    browser.sees("[data-key='worker-1:8083']:has(time)", "Lost").await;
    browser.click("Cluster events").await;
    browser.click("Problems 1").await;
    browser.sees(".timeline li:only-child", "Worker lost").await;
    browser.assert_no_faults().await;
}
