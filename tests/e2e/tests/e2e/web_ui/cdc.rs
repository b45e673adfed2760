//! Tests the table picker, the backfill, the formatted records and the Verify tab with PostgreSQL CDC.

use reqwest::{Method, StatusCode};
use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use super::MARKUP;
use crate::browser::{Browser, ENTER};
use crate::cdc::TIMEOUT;
use crate::cluster::Cluster;
use crate::postgres_cdc::ledger::Ledger;

const TABLES: &str = "table.include.list";
/// WebDriver's key code for the down arrow.
const DOWN: &str = "\u{e015}";

/// Generates JSON documents and table names from a seed, and returns those that the UI's parsers change.
const ROUND_TRIPS: &str = r#"
    const modules = ['json-view', 'table-patterns'].map((name) => import(`${location.origin}/ui/${name}.js`));
    return Promise.all(modules).then(([{ parseJson, compact }, { escapeName, entriesOf, matcherOf }]) => {
        let seed = 48;
        const pick = (choices) => choices[(seed = (seed * 48271) % 2147483647) % choices.length];
        const some = (make) => Array.from({ length: pick([0, 1, 2, 3, 4]) }, make);
        const text = () => some(() => pick([...'a1 ,.:\\"$*+?|^()[]{}\n\té😀'])).join('');
        const value = (depth) => pick([
            () => JSON.stringify(text()),
            () => pick(['9007199254740993', '-0', '1.10', '1E+400', 'true', 'null']),
            () => `[${depth ? some(() => value(depth - 1)) : ''}]`,
            () => `{${depth ? some(() => `${JSON.stringify(text())}:${value(depth - 1)}`) : ''}}`,
        ])();
        const documents = Array.from({ length: 500 }, () => value(3)).filter((json) => compact(parseJson(json)) !== json);
        const lists = Array.from({ length: 500 }, () => [`${text()}.${text()}`, `${text()}.t`]).filter((names) => {
            const matchers = entriesOf(names.map(escapeName).join(',')).map(matcherOf);
            return matchers.length !== 2 || names.some((name, i) => !matchers[i](name) || matchers[i](name.replace('.', 'x')));
        });
        return [...documents, ...lists];
    });"#;

/// Runs `sql`, starts a connector named `cdc` for `tables`, and opens one of its tabs.
async fn start(sql: &str, tables: &str, tab: &str) -> (Cluster, Browser, Ledger) {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let name = format!("ui_{tab}");
    let (cluster, browser, mut ledger) = tokio::join!(
        Cluster::start(services.kafka_bootstrap(), 1),
        Browser::start(),
        Ledger::create(&services, &name, 1)
    );
    ledger.sql(sql).await;
    ledger
        .sql("GRANT SELECT ON ALL TABLES IN SCHEMA public TO app")
        .await;
    ledger.source[TABLES] = tables.into();
    cluster.rest.create("cdc", ledger.source.clone()).await;
    let url = format!("{}/ui#/connectors/cdc/{tab}", cluster.rest.base);
    browser.open(&url).await;
    (cluster, browser, ledger)
}

async fn wait_for_value(browser: &Browser, key: &str, expected: &str) {
    let script = "return document.getElementById(`key-${arguments[0]}`)?.value === arguments[1]";
    browser.until(script, &[key, expected]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn table_picker_escapes_names_and_keeps_hand_written_patterns() {
    let sql = format!(
        r#"CREATE TABLE log_1 (); CREATE TABLE log_2 (); CREATE TABLE "a,b (c)\" (); CREATE TABLE "{MARKUP}" ();
           CREATE TABLE "Case" (); CREATE TABLE "case" ()"#
    );
    let (_cluster, browser, _ledger) =
        start(&sql, "public.t,public.log_.*,public.future", "configuration").await;
    browser.press("Choose tables…", ENTER).await;
    browser.sees("dialog", "3 of 9 tables selected").await;
    browser.sees(".checklist", MARKUP).await;
    browser.click("public.case").await;
    browser.fill("Find a table", &format!("a,b{DOWN}{DOWN} ")).await;
    browser.click("Use these tables").await;
    let added = r"public\.a\,b \(c\)\u005c,(?-i)public\.case";
    wait_for_value(
        &browser,
        TABLES,
        &format!("public.t,public.log_.*,public.future,{added}"),
    )
    .await;

    browser.press("Choose tables…", ENTER).await;
    browser.sees("dialog", "5 of 9 tables selected").await;
    browser.click("public.log_2").await;
    browser.click("Use these tables").await;
    browser
        .sees("dialog [role=alert]", "A pattern does not fit")
        .await;
    browser.click("Replace with names").await;
    browser.click("Use these tables").await;
    wait_for_value(
        &browser,
        TABLES,
        &format!(r"public.t,public.future,{added},public\.log_1"),
    )
    .await;

    browser.press(&format!("Remove {TABLES}"), ENTER).await;
    browser.fill("Find or name a key", "table.exclude.list").await;
    browser.press("Add table.exclude.list", ENTER).await;
    browser.fill("table.exclude.list", ".*log.*").await;
    browser.press("Choose tables…", ENTER).await;
    browser.click("public.other").await;
    browser.click("Use these tables").await;
    wait_for_value(&browser, "table.exclude.list", r".*log.*,public\.other").await;
    assert_eq!(browser.run(ROUND_TRIPS, &[]).await, json!([]));
    browser.assert_no_faults().await;
}

/// Disconnects while the connector is stopped. Each check of the request waits at a gate, because PostgreSQL evaluates an
/// immutable function when it plans the query. The gate holds the ID of the process that may pass, or 0 for all.
async fn abandon_a_backfill_request(cluster: &Cluster, ledger: &Ledger) {
    let gate = "CREATE SEQUENCE gate MINVALUE -1; GRANT SELECT ON gate TO app; \
        CREATE FUNCTION pass() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN \
        WHILE (SELECT last_value FROM public.gate) NOT IN (0, pg_backend_pid()) \
        LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN true; END $$";
    ledger.sql(gate).await;
    let body = json!({"tables": ["public.t"], "condition": "public.pass()"});
    let is_stopped = || async {
        cluster
            .rest
            .states("cdc")
            .await
            .filter(|(state, _)| state == "STOPPED")
    };
    let pass_first_check = "DO $$ BEGIN LOOP \
        PERFORM setval('gate', pid) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'; \
        EXIT WHEN FOUND; PERFORM pg_sleep(0.05), pg_stat_clear_snapshot(); END LOOP; END $$";
    let stop = async {
        ledger.sql(pass_first_check).await;
        wait_until("the connector to stop", TIMEOUT, is_stopped).await
    };
    tokio::select! {
        answer = cluster.rest.call(Method::POST, "/connectors/cdc/backfill", Some(&body)) => panic!("{answer:?}"),
        stopped = stop => drop(stopped.unwrap()),
    }
    ledger.sql("SELECT setval('gate', 0)").await;
    cluster.rest.wait_running("cdc", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_button_reads_an_added_table_and_never_leaves_the_connector_stopped() {
    let sql = "CREATE TABLE added (id int PRIMARY KEY); INSERT INTO added VALUES (1), (2), (3); \
        ALTER PUBLICATION dbz_publication ADD TABLE added";
    let (cluster, browser, ledger) = start(sql, "public.t", "records").await;
    browser.sees(".records", "Snapshot").await;
    ledger.sql("INSERT INTO t VALUES (2)").await;
    browser.sees(".records", "Insert").await;
    let both = json!({TABLES: "public.t,public.added", "auto.backfill": "false"});
    let changed = cluster
        .rest
        .call(Method::PATCH, "/connectors/cdc/config", Some(&both));
    assert_eq!(changed.await.0, StatusCode::OK);

    let condition = "Only rows where (optional SQL condition)";
    browser.click("Backfill these tables…").await;
    browser.sees("dialog", "1 of 2 tables selected").await;
    browser.fill(condition, "no_such_column > 1").await;
    browser.click("Start backfill").await;
    browser.sees("dialog [role=alert]", "no_such_column").await;
    cluster.rest.wait_running("cdc", 1).await;
    browser.fill(condition, "id > 1").await;
    browser.click("Start backfill").await;
    browser.sees("[aria-label=Backfill]", "Backfill ended").await;
    let path = format!("/connectors/cdc/records?topic={}.public.added", ledger.name);
    let tapped = cluster.rest.get(&path).await;
    assert_eq!(tapped["records"].as_array().unwrap().len(), 2, "{tapped}");

    abandon_a_backfill_request(&cluster, &ledger).await;
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_tab_formats_change_events_exactly_and_filters_them() {
    let sql = "ALTER PUBLICATION dbz_publication ADD TABLE other; INSERT INTO other VALUES (7)";
    let (_cluster, browser, ledger) = start(sql, "public.t,public.other", "records").await;
    browser.sees("main", "2 loaded records").await;
    let changes = format!("UPDATE t SET v = 9007199254740993, filler = '{MARKUP}'; DELETE FROM t");
    ledger.sql(&changes).await;
    browser.sees(".changed ins", "9007199254740993").await;
    browser.sees(".changed ins", MARKUP).await;
    browser.sees(".records", "Tombstone").await;
    let changed = "return [...document.querySelectorAll('.changed th')].map((cell) => cell.innerText)";
    assert_eq!(browser.run(changed, &[]).await, json!(["v", "filler"]));

    browser.fill("Filter the loaded records", "update <B>").await;
    browser.sees("main", "matches 1 of 5 loaded records").await;
    browser.click("Raw text").await;
    browser.sees(".records", r#""v":9007199254740993"#).await;
    browser.click(&format!("{}.public.other", ledger.name)).await;
    browser.sees("main", "matches 0 of 1 loaded record.").await;
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_tab_finds_a_lost_update_and_repairs_it_after_confirmation() {
    let (cluster, browser, ledger) = start("SELECT 1", "public.t", "verify").await;
    cluster.rest.wait_running("cdc", 1).await;
    browser.click("Verify…").await;
    browser.fill("Tables (optional, one per line)", "public.t").await;
    browser.click("Start verification").await;
    browser.sees("[aria-label='Verified tables']", "Equal").await;
    assert!(!browser.offers("Repair…").await);

    // The publication omits this update, and the lock keeps the next verification in progress.
    for sql in [
        "ALTER PUBLICATION dbz_publication SET (publish = 'insert')",
        "UPDATE t SET filler = 'lost'",
        "ALTER PUBLICATION dbz_publication SET (publish = 'insert, update, delete, truncate')",
        "BEGIN; LOCK t",
    ] {
        ledger.sql(sql).await;
    }
    browser.click("Verify…").await;
    browser.click("Start verification").await;
    browser.click("Cancel verification").await;
    browser.sees(".card [role=status]", "Cancelled").await;
    ledger.sql("COMMIT").await;

    browser.click("Verify…").await;
    browser.click("Start verification").await;
    for text in ["id=1", "Changed in the topic", "Source", "filler"] {
        browser.sees("[aria-label=Differences]", text).await;
    }
    browser.click("Repair…").await;
    browser.sees("dialog", "Every consumer of the topics").await;
    browser.click("Verify and repair").await;
    browser.sees("[aria-label=Differences]", "Repaired").await;
    browser
        .sees("[aria-label='Earlier verifications']", "Different")
        .await;
    browser.assert_no_faults().await;
}
