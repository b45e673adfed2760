//! `get pipelines`, and `describe`, `patch`, `delete` and `resync` of a pipeline.

use std::process::Command;

use serde_json::json;
use towpath_wire::v1;

use super::{Cluster, DESCRIBE, STORED, assert_reports, finding, pipeline, plan, table};

const PREVIEW: &str = "DELETE /pipelines/shop?dry_run=true&force=false";
const DELETE: &str = "DELETE /pipelines/shop?dry_run=false&force=false";

#[test]
fn server_without_pipelines_is_distinguished_from_an_unknown_pipeline() {
    let cluster = Cluster::with(DESCRIBE, 404, &json!({"message": "Pipeline shop not found"}));
    cluster
        .run("describe pipeline shop")
        .fails(1, "error: Pipeline shop not found\n");
    for output in [cluster.replicate(""), cluster.run("get pipelines")] {
        assert_reports(&output, 1, &["an older Towpath", "hint: upgrade"]);
    }
}

#[test]
fn get_pipelines_marks_an_unknown_lag_and_an_incomplete_copy() {
    let pipelines =
        [(Some(1250), true), (Some(0), false), (None, false)].map(|(lag_ms, is_complete)| v1::Pipeline {
            lag_ms,
            is_complete,
            ..pipeline(Vec::new())
        });
    let cluster = Cluster::with("GET /pipelines", 200, &json!({"pipelines": pipelines}));
    cluster.run("get pipelines").succeeds(
        "
 NAME   FORMAT    STATE     HEALTH     BEHIND               FROM                   TO
 shop   ordered   RUNNING   degraded   1.2 s                postgresql://db/shop   mysql://db/copy
 shop   ordered   RUNNING   degraded   0.0 s (incomplete)   postgresql://db/shop   mysql://db/copy
 shop   ordered   RUNNING   degraded   unknown              postgresql://db/shop   mysql://db/copy

",
    );
}

#[test]
fn describe_pipeline_puts_problems_before_thousands_of_live_tables() {
    let mut tables = Vec::from_iter((0..2000).map(|number| table(&format!("t{number:04}"), "LIVE", 1)));
    tables[1999] = table("t1999", "PARKED", 0);
    tables[1999].behind_since_ms = Some(86_400_500);
    tables[1000] = v1::CopyTable {
        load: "RECEIVING".into(),
        estimated_rows: Some(900),
        remaining_ms: Some(200_000),
        restarts: Some(2),
        restart_reason: Some("its key has changed".into()),
        ..table("t1000", "LOADING", 300)
    };
    let mut pipeline = pipeline(tables);
    pipeline.reasons = vec![finding(
        "DEGRADED",
        "parked",
        "shop-sink",
        "\u{7}parked",
        "see below",
    )];
    pipeline.targets[0].last_verification = Some(v1::Verification {
        request: Some(v1::StartVerificationRequest {
            tables: vec!["public.t0000".into()],
            ..Default::default()
        }),
        result: Some(v1::VerificationResult {
            state: "EQUAL".into(),
            ..Default::default()
        }),
        ..Default::default()
    });
    let cluster = Cluster::with(DESCRIBE, 200, &pipeline);
    let stdout = cluster.run("describe pipeline shop").stdout;
    let expected = r"Health:  degraded
  degraded: shop-sink: \u{7}parked
    Fix:  see below
Target:
  To:            mysql://db/copy
  Sink:          shop-sink
  Behind:        unknown
  Verification:  1970-01-01T00:00:00.000Z  Equal: 0 row(s) were compared (only public.t0000)
  Tables:        1 parked, 1 loading, 1998 live
    public.t1999:  PARKED  parked since 1970-01-02T00:00:00Z  a view uses it; drop the view
    public.t1000:  LOADING  300/~900 rows  about 3 min left  started over 2 times: its key has changed
    public.t0000:  LIVE
";
    assert!(stdout.contains(expected), "{stdout}");
    assert!(stdout.ends_with("and 1950 live; `--all-tables` lists them\n"));
    for option in ["--all-tables", "-o json"] {
        let output = cluster.run(&format!("describe pipeline shop {option}"));
        assert_eq!(output.stdout.matches("LIVE").count(), 1998);
    }
}

#[test]
fn patch_pipeline_needs_a_change_and_can_preview_it() {
    let (cluster, patch) = (
        Cluster::with(DESCRIBE, 200, &pipeline(Vec::new())),
        "PATCH /pipelines/shop",
    );
    cluster.answer(patch, 200, &plan(["UPDATE", "KEEP"]));
    assert_reports(&cluster.run("patch pipeline shop"), 2, &["--add-tables"]);
    cluster.run("patch pipeline shop --remove-tables log --dry-run").succeeds(
        "Would update connector shop-source\nConnector shop-sink is unchanged\nWould copy public.orders\n",
    );
    assert_eq!(cluster.bodies(patch)[0]["dry_run"], true);
}

#[test]
fn resync_finds_a_default_format_pipeline_by_any_of_its_names() {
    let other = json!({"info": {"name": "other", "config": {}}, "target_state": "RUNNING"});
    let cluster = Cluster::with(STORED, 200, &json!({"other": other}));
    let accepted = json!({"id": 0, "target_state": "RUNNING", "sinks": ["shop-sink"]});
    let pipeline = v1::Pipeline {
        ordered: false,
        ..pipeline(Vec::new())
    };
    cluster
        .answer("GET /pipelines", 200, &json!({"pipelines": [pipeline]}))
        .answer("POST /pipelines/shop/resync", 202, &accepted);
    for name in ["shop", "shop-source", "shop-sink"] {
        cluster
            .run(&format!("resync {name} public.t"))
            .succeeds("Requested a resync of public.t\n");
    }
    assert_reports(&cluster.run("resync other"), 1, &["kcctl backfill"]);
}

/// A pipeline with 2,000 topics, whose slot ends in this state.
fn deletable(request: &str, slot_state: &str) -> Cluster {
    let response = |state: &str, slot_state: &str| {
        let resource =
            |kind, name: &str, state, note| json!({"kind": kind, "name": name, "state": state, "note": note});
        let mut all =
            Vec::from_iter((0..2000).map(|number| resource("topic", &format!("t{number}"), state, "")));
        all.insert(1000, resource("topic", "shared", "KEPT", "audit reads it"));
        all.push(resource("replication slot", "s", slot_state, ""));
        json!({"resources": all})
    };
    let cluster = Cluster::with(PREVIEW, 200, &response("PLANNED", "PLANNED"));
    cluster.answer(request, 200, &response("REMOVED", slot_state));
    cluster
}

#[test]
fn delete_pipeline_without_a_terminal_needs_yes() {
    let cluster = deletable(DELETE, "REMOVED");
    assert_reports(
        &cluster.run("delete pipeline shop"),
        2,
        &["Would remove replication slot s", "add `--yes`"],
    );
    let stdout = cluster.run("delete pipeline shop --dry-run --yes").stdout;
    let end = "Would remove topic t9\n  and 1990 more\nWould keep topic shared: audit reads it\n";
    assert!(stdout.ends_with(end), "{stdout}");
    cluster.run("delete pipeline shop --yes --quiet").succeeds("");
    assert_eq!(cluster.0.changes(), [PREVIEW, PREVIEW, DELETE]);
}

#[test]
fn forced_deletion_lists_what_is_left_even_if_quiet() {
    let cluster = deletable("DELETE /pipelines/shop?dry_run=false&force=true", "FAILED");
    let output = cluster.run("delete pipeline shop --yes --force --quiet");
    assert!(
        output.stdout.ends_with("Could not remove replication slot s\n"),
        "{output:?}"
    );
}

#[test]
fn deletion_lists_a_kept_slot_even_if_quiet() {
    let output = deletable(DELETE, "KEPT").run("delete pipeline shop --yes --quiet");
    assert!(output.stdout.contains("Kept replication slot s\n"), "{output:?}");
}

/// util-linux's `script` provides the terminal.
#[cfg(target_os = "linux")]
#[test]
fn delete_pipeline_on_a_terminal_deletes_only_after_a_yes() {
    for (answer, code, requests) in [("", 1, &[PREVIEW][..]), ("y", 0, &[PREVIEW, DELETE])] {
        let (cluster, home) = (deletable(DELETE, "REMOVED"), tempfile::tempdir().unwrap());
        let kcctl = format!(
            "\"{}\" --cluster {}",
            env!("CARGO_BIN_EXE_kcctl"),
            cluster.0.url()
        );
        let line = format!("echo {answer} | script -qec '{kcctl} delete pipeline shop' /dev/null");
        let output = Command::new("sh")
            .args(["-c", &line])
            .env("HOME", home.path())
            .output()
            .unwrap();
        let screen = String::from_utf8_lossy(&output.stdout);
        assert!(
            screen.contains("audit reads it\r\nDelete pipeline shop? [y/N]"),
            "{output:?}"
        );
        assert_eq!(output.status.code(), Some(code));
        assert_eq!(cluster.0.changes(), requests);
    }
}
