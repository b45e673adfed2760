//! `replicate --wait`.

use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::wait_until_eq;

use super::{Cluster, FROM, NEXT_STEP, TAP, TO, assert_reports, load, tapped};
use crate::kcctl::{Kcctl, interrupt};

/// A cluster whose new pipeline has sent 5 records to the sink, and committed none.
fn uncommitted_copy() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.answer("GET /load", 200, &load(5, &Value::Null));
    cluster.answer(
        "GET /connectors/shop-source/diagnostics",
        200,
        &json!({"name": "", "units": []}),
    );
    cluster
        .answer(TAP, 200, &tapped(""))
        .answer(TAP, 200, &tapped("shop.public.orders:0=5"));
    cluster
        .is_running("shop-source")
        .has_status("shop-sink", "STOPPED", None);
    cluster.is_running("shop-sink").is_running("shop-sink");
    cluster
}

#[test]
fn wait_uses_counters_and_an_early_commit_instead_of_the_flush_interval() {
    let mut cluster = uncommitted_copy();
    cluster
        .has_status("shop-sink", "PAUSED", None)
        .is_running("shop-sink");
    // The offsets are read twice before the sink starts.
    for _ in 0..2 {
        cluster.answer("GET /connectors/shop-sink/offsets", 200, &json!({"offsets": []}));
    }
    cluster.has_committed(0).has_committed(5);
    let output = cluster.run(FROM, TO, &["--wait"]);
    assert_reports(&output, 0, &[]);
    let copied = "Table public.empty is empty; its first row will create its copy\nCopied table public.orders (5 records)\n";
    assert!(
        output.stdout.ends_with(&format!("{copied}{NEXT_STEP}")),
        "{output:?}"
    );
    let flush = [
        "PUT /connectors/shop-sink/pause",
        "PUT /connectors/shop-sink/resume",
    ];
    assert_eq!(cluster.0.changes()[5..], flush);
}

#[tokio::test]
async fn wait_resumes_the_sink_before_it_ends_on_ctrl_c() {
    let mut cluster = uncommitted_copy();
    cluster.add_defaults();
    let kcctl = Kcctl::for_server(&cluster.0);
    let child = kcctl.spawn(
        &["replicate", "shop", "--from", FROM, "--to", TO, "--wait"],
        "",
        &[],
    );
    let last_change = || std::future::ready(cluster.0.changes().pop());
    let pause = Some("PUT /connectors/shop-sink/pause".to_owned());
    wait_until_eq("the last change", Duration::from_secs(60), pause, last_change)
        .await
        .unwrap();
    interrupt(&child);
    cluster.has_status("shop-sink", "PAUSED", None);
    assert_reports(&kcctl.output_of(child), 1, &["interrupted"]);
    assert_eq!(
        cluster.0.changes().pop().unwrap(),
        "PUT /connectors/shop-sink/resume"
    );
}

#[test]
fn wait_includes_the_rows_of_a_backfill_or_a_withheld_table() {
    let running = json!({"id": 0, "state": "RUNNING"});
    let withheld = json!({"id": 0, "state": "RUNNING", "trace": "table public.orders has no key"});
    let preparing = json!({"tables_done": 0, "tables": 0, "rows_done": 0, "estimated_rows": 0});
    for (task, offset, snapshot) in [
        (&running, json!({"towpath_incremental_cursor": "{}"}), Value::Null),
        (&running, json!({"towpath_withheld_tables": "{}"}), Value::Null),
        (&withheld, json!({"lsn": 7}), Value::Null),
        (&running, json!({"lsn": 7}), preparing),
    ] {
        let mut cluster = Cluster::with_pipeline();
        // The third poll finds the unfinished table, after the second has taken 5 as its goal.
        for _ in 0..2 {
            cluster
                .is_running("shop-source")
                .has_source_offset(&json!({"lsn": 7}));
            cluster.answer("GET /load", 200, &load(4, &Value::Null));
        }
        cluster.has_status("shop-source", "RUNNING", Some(task.clone()));
        cluster
            .has_source_offset(&offset)
            .answer("GET /load", 200, &load(4, &snapshot));
        cluster.is_running("shop-source").is_running("shop-sink");
        cluster
            .has_source_offset(&json!({"lsn": 8}))
            .answer("GET /load", 200, &load(4, &Value::Null));
        cluster.answer(TAP, 200, &tapped("shop.public.orders:0=5"));
        cluster.answer(TAP, 200, &tapped("shop.public.orders:0=9"));
        cluster.has_committed(0).has_committed(9);
        let output = cluster.run(FROM, TO, &["--wait"]);
        assert!(
            output.code == 0 && output.stdout.ends_with(&format!("(9 records)\n{NEXT_STEP}")),
            "{output:?}"
        );
    }
}

#[test]
fn wait_does_not_trust_an_offset_that_was_committed_before_a_backfill() {
    let mut cluster = Cluster::with_pipeline();
    cluster.is_running("shop-source").is_running("shop-sink");
    let backfill = json!({"tables_done": 0, "tables": 1, "rows_done": 2, "estimated_rows": 0});
    cluster.answer("GET /load", 200, &load(4, &backfill));
    cluster.answer("GET /load", 200, &load(4, &Value::Null));
    for lsn in [7, 7, 7, 8] {
        cluster.has_source_offset(&json!({"lsn": lsn}));
    }
    assert_reports(&cluster.run(FROM, TO, &["--wait"]), 0, &[]);
    let asked = cluster.0.asked();
    assert_eq!(
        asked.iter().filter(|asked| asked.request == "GET /load").count(),
        4
    );
}

#[test]
fn wait_for_an_existing_pipeline_follows_committed_offsets_and_changes_nothing() {
    let mut cluster = Cluster::with_pipeline();
    cluster.is_running("shop-source").is_running("shop-sink");
    cluster.has_source_offset(&json!({"snapshot": "INITIAL", "snapshot_completed": false}));
    cluster.has_source_offset(&json!({"lsn": 7}));
    // The last offset is a transaction marker.
    cluster.answer(TAP, 200, &tapped("shop.public.orders:0=6"));
    let mut newest = tapped("");
    newest["records"] =
        json!([{"topic": "shop.public.orders", "partition": 0, "offset": 4, "headers": [], "problems": []}]);
    cluster.answer(&TAP.replace("topic=", "topic=shop.public.orders"), 200, &newest);
    cluster.has_committed(3).has_committed(5);
    assert_reports(&cluster.run(FROM, TO, &["--wait", "-o", "json"]), 0, &[]);
    let asked = cluster.0.asked();
    let count = |request: &str| asked.iter().filter(|asked| asked.request == request).count();
    assert_eq!(count("GET /connectors/shop-source/offsets"), 3);
    assert_eq!(count("GET /connectors/shop-sink/offsets"), 2);
    assert!(cluster.0.changes().is_empty());
}

#[test]
fn wait_fails_with_the_trace_of_a_failed_task() {
    let mut cluster = Cluster::with_pipeline();
    let task = json!({"id": 0, "state": "FAILED", "trace": "no login with hunter@2\nCaused by: refused"});
    cluster
        .is_running("shop-source")
        .has_status("shop-sink", "RUNNING", Some(task));
    let parts = [
        "task 0 of connector \"shop-sink\" has failed",
        "Caused by: refused",
    ];
    assert_reports(&cluster.run(FROM, TO, &["--wait"]), 1, &parts);
}

#[test]
fn wait_does_not_succeed_while_a_table_is_withheld() {
    let mut cluster = Cluster::with_pipeline();
    let task = json!({"id": 0, "state": "RUNNING", "trace": "table public.log has no key"});
    cluster
        .has_status("shop-source", "RUNNING", Some(task))
        .is_running("shop-sink");
    cluster.has_source_offset(&json!({"lsn": 7}));
    let output = cluster.run(FROM, TO, &["--wait", "--timeout", "2s"]);
    assert_reports(&output, 1, &["the copy is not complete", "public.log has no key"]);
}

#[test]
fn wait_outlasts_the_timeout_while_a_reload_waits_for_a_running_backfill() {
    let mut cluster = Cluster::with_pipeline();
    let task = json!({"id": 0, "state": "RUNNING", "trace": "the reload of public.log is waiting"});
    for rows in 1..=7 {
        let backfill = json!({"tables_done": 0, "tables": 2, "rows_done": rows, "estimated_rows": 0});
        cluster
            .has_status("shop-source", "RUNNING", Some(task.clone()))
            .has_source_offset(&json!({"lsn": 7}))
            .answer("GET /load", 200, &load(4, &backfill));
    }
    cluster.is_running("shop-source").is_running("shop-sink");
    cluster
        .has_source_offset(&json!({"lsn": 8}))
        .answer("GET /load", 200, &load(4, &Value::Null));
    assert_reports(&cluster.run(FROM, TO, &["--wait", "--timeout", "2s"]), 0, &[]);
}
