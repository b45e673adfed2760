//! Tests the web UI of `towpath replicate`, which has neither Kafka nor settings that the API may change.

use towpath_testkit::{Process, Service, Services};

use crate::browser::Browser;
use crate::programs::program;
use crate::replicate::Postgres;
use crate::sequence_load::unique_name;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

async fn assert_omits(browser: &Browser, texts: &[&str]) {
    let page = browser.run("return document.body.innerText", &[]).await;
    for text in texts {
        assert!(!page.as_str().unwrap().contains(text), "{text}: {page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ui_offers_only_what_works_and_restarts_a_failing_sink() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "ui_local").await;
    let copy = Postgres::create(&services, "ui_local_copy").await;
    source.sql("CREATE TABLE orders (id int PRIMARY KEY)").await;
    let folder = tempfile::tempdir().unwrap();
    let name = unique_name("shop");
    let mut command = program("towpath");
    command
        .args(["replicate", &name, "--from", &source.url(), "--to", &copy.url()])
        .args(["--rest-port=0", "--data-dir"])
        .arg(folder.path().join("data"));
    let mut process = Process::spawn(command, folder.path().join("output")).unwrap();
    let line = process.wait_for_line("Web UI", TIMEOUT).await.unwrap();
    let browser = Browser::start().await;

    browser.open(line.split_whitespace().last().unwrap()).await;
    browser.sees("#login", "data/api-token").await;
    let token = std::fs::read_to_string(folder.path().join("data/api-token")).unwrap();
    browser.fill("Token", token.lines().next().unwrap()).await;
    browser.click("Use this token").await;
    browser.sees("td", "Following changes").await;
    assert_omits(
        &browser,
        &["New connector", "New pipeline", "Workers", "Topology"],
    )
    .await;
    browser.click(&name).await;
    browser.sees("main", "Retained WAL").await;
    assert_omits(&browser, &["Restart", "Add tables", "Remove tables", "Delete"]).await;

    let database = copy.sql("SELECT current_database()").await;
    let database = database.trim();
    let allow = format!("ALTER DATABASE {database} ALLOW_CONNECTIONS");
    source.sql(&format!("{allow} false")).await;
    let sessions = format!("pg_stat_activity WHERE datname = '{database}'");
    source
        .sql(&format!(
            "SELECT pg_terminate_backend(pid) FROM {sessions}; INSERT INTO orders VALUES (1)"
        ))
        .await;
    browser.sees(".title", "Waiting").await;
    // The restarted sink cannot read its state from the target, so it reports no tables.
    browser.click("Restart").await;
    browser.sees(".table-states tr:has(th) .badge", "Unknown").await;
    browser.sees(".table-states", "public.orders").await;

    browser.click(&format!("{name}-sink")).await;
    browser.sees("h2", "Rate limits").await;
    assert_omits(
        &browser,
        &[
            "Move",
            "Autoscaling",
            "Dead letters",
            "Topics",
            "Change limits",
            "Exception",
        ],
    )
    .await;

    source.sql(&format!("{allow} true")).await;
    browser.click(&format!("Pipeline {name}")).await;
    browser.sees(".title", "Following changes").await;
    browser.assert_no_faults().await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());
}
