//! Tests the page of a pipeline with two targets while a copy differs, a target is down, or a deletion has failed.

use serde_json::json;
use towpath_testkit::{Service, Services};

use crate::browser::Browser;
use crate::cluster::Cluster;
use crate::replicate::{Postgres, succeeds};
use crate::sequence_load::unique_name;

const ORDERS: &str =
    "CREATE TABLE orders (id int PRIMARY KEY, total int); INSERT INTO orders VALUES (1, 10), (2, 20)";
/// Resolves to the verdicts that the pipeline has during eight seconds.
const VERDICTS: &str = "return (async () => {
    const seen = new Set();
    for (const end = Date.now() + 8000; Date.now() < end; await new Promise((wake) => setTimeout(wake, 100)))
        seen.add((await (await fetch(`pipelines/${arguments[0]}`)).json()).verdict);
    return [...seen];
})()";

fn card(sink: &str) -> String {
    format!("[aria-label='Target of {sink}']")
}

async fn verify(browser: &Browser, sink: &str, table: &str, expected: &str) {
    browser.click("Verify…").await;
    let select = "document.querySelector('dialog select').value = arguments[0]";
    browser.sees("dialog", "Start verification").await;
    browser.run(select, &[sink]).await;
    browser.fill("Tables (optional, one per line)", table).await;
    browser.click("Start verification").await;
    browser
        .sees(&format!("{} .verification", card(sink)), expected)
        .await;
}

async fn repair(browser: &Browser, name: &str, [sink, other]: [&str; 2], copy: &Postgres<'_>) {
    let damage = "UPDATE orders SET total = 0 WHERE id = 2; INSERT INTO orders VALUES (3, 30)";
    assert_eq!(copy.sql(damage).await, "");
    verify(browser, sink, "absent", "public.absent").await;
    verify(browser, sink, "orders", "Different").await;
    verify(browser, other, "orders", "Equal").await;

    let open = "document.querySelector(arguments[0]).click()";
    browser
        .run(open, &[&format!("{} .verification", card(sink))])
        .await;
    browser.sees("[aria-label=Differences]", "id=3").await;
    assert!(browser.offers("Repair…").await);
    browser.click(&format!("Pipeline {name}")).await;

    browser.sees(&card(sink), "Repair…").await;
    browser.click("Repair…").await;
    browser.sees("dialog", "found 1 extra key").await;
    browser.click("Verify and repair").await;
    browser.sees("dialog [role=alert]", "cannot be repaired").await;
    browser.click("Also delete extra keys").await;
    browser.click("Verify and repair").await;
    browser
        .sees(&format!("{} .verification", card(sink)), "Equal")
        .await;
    assert_eq!(copy.sql("TABLE orders ORDER BY id").await.trim(), "1|10\n2|20");
}

/// Ends the sessions of `database`, and refuses new ones. The statements run in `other`.
async fn take_down(database: &Postgres<'_>, other: &Postgres<'_>) -> String {
    let name = database.sql("SELECT current_database()").await.trim().to_owned();
    let allow = format!("ALTER DATABASE {name} ALLOW_CONNECTIONS");
    assert_eq!(other.sql(&format!("{allow} false")).await, "");
    let end = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}' AND usename = user"
    );
    other.sql(&end).await;
    format!("{allow} true")
}

#[tokio::test(flavor = "multi_thread")]
async fn page_offers_a_repair_and_shows_no_good_state_during_an_outage() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let (cluster, browser, source, first, second) = tokio::join!(
        Cluster::start(services.kafka_bootstrap(), 1),
        Browser::start(),
        Postgres::create(&services, "ui_source"),
        Postgres::create(&services, "ui_first"),
        Postgres::create(&services, "ui_second")
    );
    assert_eq!(source.sql(ORDERS).await, "");
    let name = unique_name("problems");
    let [from, one, two] = [&source, &first, &second].map(Postgres::url);
    let command = [
        "replicate",
        &name,
        "--ordered",
        "--wait",
        "--from",
        &from,
        "--to",
        &one,
        "--to",
        &two,
    ];
    succeeds(&cluster, &command).await;
    let pipeline = cluster.rest.get(&format!("/pipelines/{name}")).await;
    let sinks = [0, 1].map(|at| pipeline["targets"][at]["sink"].as_str().unwrap());
    browser
        .open(&format!("{}/ui#/pipelines/{name}", cluster.rest.base))
        .await;

    repair(&browser, &name, sinks, &first).await;

    let restore = take_down(&first, &second).await;
    browser.sees(&card(sinks[0]), "Unknown 1").await;
    browser.sees(&card(sinks[1]), "Live 1").await;
    browser.click("Restart").await;
    assert_eq!(browser.run(VERDICTS, &[&name]).await, json!(["FAILING"]));
    assert_eq!(second.sql(&restore).await, "");
    browser.sees(".title", "Following changes").await;

    let restore = take_down(&source, &second).await;
    browser.click("Delete…").await;
    browser.click("Delete pipeline").await;
    browser
        .sees("dialog [role=alert]", "could not remove replication slot")
        .await;
    browser
        .sees("dialog [role=alert] strong", "Delete the connectors even if")
        .await;
    browser.sees(".title", "Degraded").await;
    browser.sees("[aria-label=Health]", "retains all new WAL").await;
    assert_eq!(second.sql(&restore).await, "");
    browser.click("Delete pipeline").await;
    browser.sees("main", "No pipelines yet").await;
    browser.assert_no_faults().await;
}
