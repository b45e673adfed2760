//! Tests the Pipelines page: a copy's whole life on PostgreSQL, and 2,000 tables with canned responses.

use serde_json::json;
use towpath_testkit::{Service, Services};

use super::MARKUP;
use crate::browser::{Browser, ENTER};
use crate::cluster::Cluster;
use crate::replicate::Postgres;
use crate::sequence_load::unique_name;

/// As an unescaped glob, the third name would also match `orders`.
const TABLES: &str = r#"
    CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 1234);
    CREATE SCHEMA sales; CREATE TABLE sales."<b>x</b>" (id int PRIMARY KEY);
    CREATE TABLE "a,o*" (id int PRIMARY KEY)"#;

/// Answers for a pipeline with 2,000 tables, on whose sink the user has fewer rights than on its source.
const MANY_TABLES: &str = "
    const names = Array.from({ length: 2000 }, (_, n) => `public.t${n}`);
    window.tables = names.map((name) => ({ name, state: 'LIVE', changed_values: [] }));
    Object.assign(tables[1998], { state: 'LOADING', load: 'RECEIVING', loaded_rows: 250, estimated_rows: 900, remaining_ms: 180000 });
    Object.assign(tables[1999], { state: 'PARKED', reason: arguments[0], fix: 'add a cast rule' });
    const real = fetch;
    window.fetch = async (url, options) => {
        if (url === 'permissions?connector=many-sink') return Response.json({ actions: ['connector.resync'] });
        if (!url.startsWith('pipelines/many')) return real(url, options);
        if (options.body) window.sent = JSON.parse(options.body);
        return Response.json(options.body ? { is_valid: true, findings: [], tables: names } : {
            name: 'many', source: 'many-source', state: 'RUNNING', verdict: 'DEGRADED', reasons: [],
            targets: [{ sink: 'many-sink', tables }],
        });
    };";

async fn fill_form(browser: &Browser, name: &str, [from, to]: [&str; 2]) {
    browser.sees("h1", "Pipelines").await;
    browser.click("New pipeline").await;
    browser.fill("Name", name).await;
    browser.fill("Source URL", from).await;
    browser.fill("Target URL", to).await;
}

async fn create(browser: &Browser, name: &str, source: &Postgres<'_>, copy: &Postgres<'_>) {
    fill_form(browser, name, ["no URL", &format!("{}_absent", copy.url())]).await;
    browser.click("Check").await;
    // The server's message names `--from`.
    browser.sees("[aria-label=Findings] p strong", "Source URL").await;
    browser.fill("Source URL", &source.url()).await;
    browser.click("Start pipeline").await;
    browser.sees("[aria-label=Findings]", "does not exist").await;
    browser.sees("[aria-label=Findings] .detail", "Target URL").await;
    browser.sees("label:has([aria-invalid=true])", "Target URL").await;
    browser.fill("Target URL", &copy.url()).await;
    for label in ["Row conditions", "Target schemas", "Embedded rows"] {
        browser.fill(label, "orders").await;
        browser.click("Start pipeline").await;
        browser.sees("label:has([aria-invalid=true])", label).await;
        browser.fill(label, " ").await;
    }
    browser.press("Choose tables…", ENTER).await;
    browser.sees("dialog", "2 of 3 tables selected").await;
    browser.click("public.a,o*").await;
    browser.click("All in sales").await;
    browser.click("Use these tables").await;
    browser.press("Name", ENTER).await;
    browser.sees("form", "The checks passed for 2 tables").await;
    browser.click("Start pipeline").await;
    browser.sees(".title", "Following changes").await;
    browser.sees("th", &format!("sales.{MARKUP}")).await;
    assert_eq!(copy.sql("SELECT count(*) FROM orders").await.trim(), "1234");
}

/// A rate is a sum over at most a minute, so 1,234 rows give at least 20 a second. Their batches would give about one.
async fn see_rows_and_lag(browser: &Browser, name: &str) {
    let has_row_peak = "return /Peak ([\\d.]+K|[2-9]\\d|\\d{3})/.test(document.querySelector('figure:has(.rowRate)')?.innerText)";
    browser.until(has_row_peak, &[]).await;
    browser.sees("figure:has(.lagSeconds)", "Peak").await;
    let has_history = "return fetch('load/history').then((answer) => answer.json())
        .then(({ samples }) => samples.some((one) => one.row_rate >= 20) && samples.some((one) => one.lag_ms >= 0))";
    browser.until(has_history, &[]).await;
    browser.click("Cluster").await;
    browser.sees("[aria-label=Connectors] td", "rows/s").await;
    browser.until(has_row_peak, &[]).await;
    browser.click("Pipelines").await;
    browser.sees("td", "s behind").await;
    browser.click(name).await;
}

async fn verify_and_add_a_table(browser: &Browser) {
    browser.click("Verify…").await;
    browser.click("Start verification").await;
    browser.sees(".verification", "Equal").await;
    browser.click("Add tables…").await;
    browser.click("public.a,o*").await;
    browser.click("Add tables").await;
    browser.sees("button", "Live 3").await;
}

async fn pause_and_resume(browser: &Browser, name: &str) {
    let all_are = "return fetch('overview').then((answer) => answer.json())
        .then(({ connectors }) => connectors.every(({ state }) => state === arguments[0]))";
    browser.press("Pause…", ENTER).await;
    browser.click("Pause pipeline").await;
    browser.until(all_are, &["PAUSED"]).await;
    browser.press("Events", ENTER).await;
    browser.sees(".timeline", "Paused").await;
    browser.click(&format!("Pipeline {name}")).await;
    browser.sees("h2", "Target").await;
    browser.press("Resume", ENTER).await;
    browser.until(all_are, &["RUNNING"]).await;
    browser.sees(".title", "Following changes").await;
}

async fn adopt_only_with_consent(browser: &Browser, name: &str, source: &Postgres<'_>, copy: &Postgres<'_>) {
    assert_eq!(copy.sql("INSERT INTO orders VALUES (0)").await, "");
    fill_form(browser, name, [&source.url(), &copy.url()]).await;
    browser.click("Start pipeline").await;
    browser.sees("[aria-label=Findings]", "a removed pipeline").await;
    assert_eq!(copy.sql("SELECT min(id) FROM orders").await.trim(), "0");

    browser.click("Adopt and overwrite the earlier copy").await;
    browser.click("Start pipeline").await;
    browser.click("Close").await;
    browser.sees(".title", "Following changes").await;

    browser.click("Pipelines").await;
    fill_form(browser, name, [&source.url(), &format!("{}_other", copy.url())]).await;
    browser.click("Start pipeline").await;
    browser.sees("form", &format!("Pipeline {name} exists")).await;

    browser
        .run(
            "document.querySelector('form').removeAttribute('data-unsaved')",
            &[],
        )
        .await;
    browser.click("Pipelines").await;
    browser.click(name).await;
    browser.click("Delete…").await;
    browser.click("Delete pipeline").await;
    browser.sees("main", "No pipelines yet").await;
}

async fn assert_sql_is_unaltered(browser: &Browser) {
    let show = "return import('./ui/messages.js').then(({ withCode }) =>
        withCode(arguments[0]).map((part) => (part.tagName ? `<${part.textContent}>` : part)).join(''))";
    // Angle brackets stand for the backticks that are markup.
    for expected in [
        "set <topic.creation.> or <tasks.max>",
        "in the target, run <GRANT SELECT, DROP ON `my-copy`.* TO `lim`@`%`>",
        "run <GRANT SELECT ON `a`.`b c` TO 'u'@'%';>, or change <--tables>",
        "run in the source: GRANT LOCK TABLES ON `shop`.* TO `u`@`%`;",
        "run `GRANT SELECT ON `a``b`.* TO 'u'@'%';`",
    ] {
        let text = expected.replace(['<', '>'], "`");
        assert_eq!(browser.run(show, &[&text]).await, expected);
    }
}

async fn handle_2000_tables(browser: &Browser, urls: [&str; 2]) {
    browser.run(MANY_TABLES, &[MARKUP]).await;
    fill_form(browser, "many", urls).await;
    browser.click("Choose tables…").await;
    browser.fill("Find a table", "t1500").await;
    browser.click("public.t1500").await;
    browser.click("Use these tables").await;
    browser.click("Start pipeline").await;
    browser.sees("main", "Showing 50 of 2,000 tables").await;
    let globs = browser
        .run("return [sent.tables, sent.exclude_tables]", &[])
        .await;
    assert_eq!(globs, json!([["public.*"], ["public.t1500"]]));
    for text in [
        MARKUP,
        "Fix: add a cast rule",
        "250 of about 900 rows, 3 min left",
    ] {
        browser.sees("td", text).await;
    }
    for label in ["Delete…", "Pause…", "Log"] {
        assert!(!browser.offers(label).await, "{label}");
    }

    browser.fill("Search tables", "t1998").await;
    browser.sees("main", "Showing 1 of 1 table").await;
    let finish_load = "tables[1998].state = 'LIVE'; dispatchEvent(new Event('refresh'))";
    browser.run(finish_load, &[]).await;
    browser.sees("td", "Live").await;
    assert_eq!(
        browser.run("return document.activeElement.value", &[]).await,
        "t1998"
    );

    browser.click("Resync…").await;
    browser.fill("Find a table", "t1999").await;
    browser.click("Select all").await;
    browser.click("Start resync").await;
    assert_eq!(
        browser.run("return sent", &[]).await,
        json!({"tables": ["public.t1999"]})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelines_page_creates_follows_and_deletes_a_copy() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let (cluster, browser, source, copy) = tokio::join!(
        Cluster::start_with(services.kafka_bootstrap(), 1, &["--load-interval-ms", "1000"]),
        Browser::start(),
        Postgres::create(&services, "ui_original"),
        Postgres::create(&services, "ui_copy")
    );
    assert_eq!(source.sql(TABLES).await, "");
    let name = unique_name("ui");
    browser.open(&format!("{}/ui", cluster.rest.base)).await;
    browser.click("Pipelines").await;
    create(&browser, &name, &source, &copy).await;
    let kept =
        "return JSON.stringify([location.href, localStorage, sessionStorage, document.body.innerHTML])";
    let password = format!(":{}@", services.postgres().password);
    assert!(!browser.run(kept, &[]).await.to_string().contains(&password));

    see_rows_and_lag(&browser, &name).await;
    verify_and_add_a_table(&browser).await;
    pause_and_resume(&browser, &name).await;

    browser.click("Delete…").await;
    browser
        .sees("[aria-label='Will be removed']", "Replication slot")
        .await;
    browser.click("Delete pipeline").await;
    browser.sees("main", "No pipelines yet").await;
    let leftovers = "SELECT pubname FROM pg_publication \
        UNION SELECT slot_name FROM pg_replication_slots WHERE database = current_database()";
    assert_eq!(source.sql(leftovers).await, "");
    assert_eq!(copy.digest(&["orders"]).await, source.digest(&["orders"]).await);

    adopt_only_with_consent(&browser, &name, &source, &copy).await;
    assert_sql_is_unaltered(&browser).await;
    handle_2000_tables(&browser, [&source.url(), &copy.url()]).await;
    browser.assert_no_faults().await;
}
