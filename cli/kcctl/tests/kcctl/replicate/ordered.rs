//! `--wait` for an ordered copy, after `replicate`, `patch pipeline` and `resync`.

use std::io::{BufRead as _, BufReader};

use serde_json::json;
use towpath_wire::v1;

use super::{CREATE, Cluster, DESCRIBE, FROM, STORED, TO, assert_reports, pipeline, plan, table};
use crate::kcctl::{Kcctl, interrupt};

const STATUS: &str = "GET /connectors/shop-sink/copy";

fn running() -> Cluster {
    let (cluster, mut stored) = (Cluster::with(CREATE, 200, &plan(["KEEP"; 2])), json!({}));
    for (name, key, value) in [
        ("shop-source", "topic.prefix", "shop"),
        ("shop-sink", "copy.source", "shop-source"),
    ] {
        let config = json!({"copy.ordered": "true", key: value});
        stored[name] = json!({"info": {"name": name, "config": config}, "target_state": "RUNNING"});
        let status = json!({"name": name, "connector": {"state": "RUNNING"}});
        cluster.answer(&format!("GET /connectors/{name}/status"), 200, &status);
    }
    cluster.answer(STORED, 200, &stored);
    cluster
}

fn report(tables: Vec<v1::CopyTable>) -> v1::CopyStatus {
    v1::CopyStatus {
        is_reported: true,
        has_all_tables: true,
        tables,
        ..Default::default()
    }
}

/// The status with `public.orders` in this state, and another table parked.
fn status(resync_id: u64, state: &str, rows: u64) -> v1::CopyStatus {
    v1::CopyStatus {
        resync_id,
        ..report(vec![table("orders", state, rows), table("prices", "PARKED", 0)])
    }
}

/// A pipeline with these tables, whose change selects only `public.orders`. Its first report is from before the change.
fn changing(tables: Vec<v1::CopyTable>) -> Cluster {
    let cluster = running();
    cluster
        .answer(DESCRIBE, 200, &pipeline(tables.clone()))
        .answer("PATCH /pipelines/shop", 200, &plan(["UPDATE", "KEEP"]))
        .answer(STATUS, 200, &report(tables));
    cluster
}

#[test]
fn patch_wait_ignores_reports_from_before_the_change() {
    for (option, before) in [
        ("--add-tables=orders", Vec::new()),
        (
            "--remove-tables=log",
            vec![table("log", "LIVE", 1), table("orders", "LIVE", 3)],
        ),
    ] {
        let cluster = changing(before);
        cluster.answer(STATUS, 200, &report(vec![table("orders", "LIVE", 5)]));
        cluster.run(&format!("patch pipeline shop --wait {option}")).succeeds(
            "Updated connector shop-source\nConnector shop-sink is unchanged\nCopied table public.orders (5 rows)\n",
        );
    }
}

#[test]
fn patch_wait_for_a_rule_does_not_report_earlier_loads() {
    changing(vec![table("orders", "LIVE", 3)])
        .run("patch pipeline shop --wait --remove-where=notes")
        .succeeds(
            "Updated connector shop-source\nConnector shop-sink is unchanged\nTable public.orders is live\n",
        );
}

#[test]
fn patch_wait_names_a_table_that_never_appears() {
    let output = changing(Vec::new()).run("patch pipeline shop --add-tables=orders --wait --timeout=2s");
    assert_reports(&output, 1, &["has not added or removed public.orders"]);
}

#[test]
fn ordered_wait_ignores_live_tables_of_a_replayed_history() {
    let cluster = running();
    for (lag_ms, rows) in [(86_400_000, 3), (0, 5)] {
        let mut status = report(vec![table("orders", "LIVE", rows)]);
        status.lag_ms = Some(lag_ms);
        cluster.answer(STATUS, 200, &status);
    }
    let output = cluster.replicate("--ordered --wait");
    assert!(
        output.code == 0 && output.stdout.contains("public.orders (5 rows)"),
        "{output:?}"
    );
}

#[test]
fn ordered_wait_outlasts_a_postponed_reload_but_not_a_failing_source() {
    let cluster = running();
    let mut status = report(vec![table("orders", "LIVE", 3)]);
    status.lag_ms = Some(86_400_000);
    cluster.answer(STATUS, 200, &status);
    // The checks are a second apart, so the third comes after the timeout.
    let postponed = ("degraded", "waits for another reload");
    for (severity, message) in [postponed, postponed, postponed, ("failing", "lost transactions")] {
        let reason = json!({"code": "incomplete-copy", "severity": severity, "message": message, "fix": "", "tasks": []});
        let health =
            json!({"name": "shop-source", "verdict": severity, "reasons": [reason], "is_partial": false});
        cluster.answer("GET /connectors/shop-source/health", 200, &health);
    }
    let output = cluster.replicate("--ordered --wait --timeout=2s");
    assert_reports(&output, 1, &["lost transactions"]);
}

#[test]
fn resync_waits_for_the_other_sinks_after_one_has_failed() {
    let cluster = running();
    let accepted = json!({"id": 7, "target_state": "RUNNING", "sinks": ["shop-sink", "gone"]});
    cluster.answer("POST /connectors/shop-source/resync", 202, &accepted);
    cluster.answer(
        "GET /connectors/gone/copy",
        404,
        &json!({"message": "Connector gone not found"}),
    );
    cluster
        .answer(STATUS, 200, &status(7, "LOADING", 4))
        .answer(STATUS, 200, &status(7, "LIVE", 5));
    let output = cluster.run("resync shop orders --wait");
    assert_reports(&output, 1, &["gone"]);
    assert!(
        output.stdout.contains("public.orders in shop-sink (5 rows)"),
        "{output:?}"
    );
}

#[test]
fn ordered_wait_fails_with_the_fix_of_a_parked_table() {
    let cluster = running();
    cluster.answer(STATUS, 200, &status(0, "LIVE", 3));
    let output = cluster.replicate("--ordered --wait --timeout=2s");
    assert_reports(
        &output,
        1,
        &["  table public.prices is parked: a view uses it; drop the view"],
    );
    assert!(output.stdout.contains("Copied table public.orders"), "{output:?}");
}

#[test]
fn resync_waits_for_its_own_request_and_tables() {
    let cluster = running();
    let accepted = json!({"id": 7, "target_state": "RUNNING", "sinks": ["shop-sink"]});
    cluster.answer("POST /connectors/shop-source/resync", 202, &accepted);
    for (id, state, rows) in [(6, "LIVE", 3), (7, "LOADING", 4), (7, "LIVE", 5)] {
        cluster.answer(STATUS, 200, &status(id, state, rows));
    }
    for name in ["shop", "shop-source", "shop-sink"] {
        let output = cluster.run(&format!("resync {name} orders --wait"));
        output.succeeds("Requested a resync of public.orders\nCopied table public.orders (5 rows)\n");
    }
}

#[test]
fn interrupted_wait_says_that_the_pipeline_continues() {
    let cluster = running();
    cluster.answer(STATUS, 200, &status(0, "LIVE", 5));
    let kcctl = Kcctl::for_server(&cluster.0);
    let command = [
        "replicate",
        "shop",
        "--from",
        FROM,
        "--to",
        TO,
        "--ordered",
        "--wait",
    ];
    let mut child = kcctl.spawn(&command, "", &[]);
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("Copied table")));
    interrupt(&child);
    assert_reports(&kcctl.output_of(child), 130, &["continue to run"]);
}

/// Returns the requests that kcctl sends, with a local password, if the first gets this error about the source.
fn requests_after_source_error(code: &str, message: &str, url: &str) -> Vec<serde_json::Value> {
    let refusal = v1::PipelineFinding {
        field: "source_url".into(),
        ..super::finding("ERROR", code, "shop-source", message, "")
    };
    let cluster = Cluster::with(CREATE, 200, &super::invalid(vec![refusal]));
    cluster.answer(CREATE, 200, &plan(["KEEP"; 2]));

    let command = ["replicate", "shop", "--from", url, "--to", url];
    let output = Kcctl::for_server(&cluster.0).run_with(&command, "", &[("PGPASSWORD", "hunter")]);

    let bodies = cluster.bodies(CREATE);
    if bodies.len() > 1 {
        assert_reports(&output, 0, &["PGPASSWORD for `--from`"]);
    }
    bodies
}

#[test]
fn local_password_is_sent_only_for_a_login_that_needs_one() {
    const TEXT: &str = "the server asks for a password; set the password in `source_url`";
    let url = "postgresql://app@db/shop";
    let bodies = requests_after_source_error("needs-password", "reworded", url);
    assert_eq!(bodies[0]["source_url"], url);
    assert_eq!(bodies[1]["source_url"], format!("{url}?password=hunter"));
    assert_eq!(bodies[1]["target_urls"], json!([url]));

    for (code, message) in [
        ("check", "cannot read public.password_resets"),
        ("no-table", TEXT),
    ] {
        assert_eq!(
            requests_after_source_error(code, message, url).len(),
            1,
            "{message}"
        );
    }
}
