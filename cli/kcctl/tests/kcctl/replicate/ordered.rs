//! `replicate --ordered` and `resync`.

use serde_json::{Value, json};

use super::{CREATED, Cluster, FROM, JDBC, POSTGRES, TO, assert_reports, validation, validation_of};
use crate::kcctl::Kcctl;

const STATUS: &str = "GET /connectors/shop-sink/copy";

fn checked(script: &str) -> Value {
    let mut infos = validation(&["public.orders"], &[], &[]);
    let preparation = json!({"script": script, "target": {"copy.check.extensions": "citext"}});
    let value = json!({"name": "copy.ordered", "recommended_values": [preparation.to_string()]});
    let configs = infos["configs"].as_array_mut().unwrap();
    configs.push(json!({"definition": {"name": "copy.ordered"}, "value": value}));
    infos
}

fn cluster_with(source: &Value) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.answer(STATUS, 404, &json!({"message": "Connector shop-sink not found"}));
    cluster.validates(POSTGRES, source).validates(JDBC, &checked(""));
    cluster
}

fn running() -> Cluster {
    let mut first = cluster_with(&checked(""));
    first.run(FROM, TO, &["--ordered"]).succeeds(CREATED);
    let mut cluster = first.with_created();
    cluster.is_running("shop-source").is_running("shop-sink");
    cluster
}

/// The status with `public.orders` in this state, and another table parked.
fn status(resync_id: u64, state: &str, rows: u64) -> Value {
    let orders = json!({"name": "public.orders", "state": state, "load": "NONE", "loaded_rows": rows});
    let parked = json!({
        "name": "public.prices", "state": "PARKED", "load": "NONE", "loaded_rows": 0, "reason": "a view uses it",
        "fix": "drop the view",
    });
    json!({
        "sink": "shop-sink", "source": "shop-source", "is_reported": true, "has_all_tables": true, "is_complete": false,
        "resync_id": resync_id, "tables": [orders, parked],
    })
}

#[test]
fn ordered_sink_is_checked_against_the_source_and_stores_few_settings() {
    let mut cluster = cluster_with(&checked(""));
    cluster
        .run(FROM, TO, &["--ordered", "--keep-dropped"])
        .succeeds(CREATED);
    assert_eq!(
        cluster.bodies(&validation_of(JDBC))[0]["copy.check.extensions"],
        "citext"
    );
    let [_, mut sink] = cluster.created();
    sink.as_object_mut()
        .unwrap()
        .retain(|key, _| !key.starts_with("connect"));
    let expected = json!({
        "copy.ordered": "true", "copy.source": "shop-source", "topics": "shop.ordered", "copy.keep.dropped": "true",
    });
    assert_eq!(sink, expected);
}

#[test]
fn ordered_refusals_change_nothing() {
    let old_workers = cluster_with(&validation(&[], &[], &[]));
    let keyless = [(
        "table.include.list",
        "it has no key; name unique columns in `message.key.columns`",
    )];
    let keyless = cluster_with(&validation(&["public.log"], &[], &keyless));
    for (mut cluster, to, options, code, reason) in [
        (
            Cluster::new(),
            "mysql://u@db/copy",
            "--ordered",
            2,
            "only from PostgreSQL",
        ),
        (
            Cluster::new(),
            TO,
            "--ordered --tasks=2",
            2,
            "`--tasks` must be 1",
        ),
        (Cluster::new(), TO, "--keep-dropped", 2, "--ordered"),
        (
            Cluster::new(),
            TO,
            "--sink-config=copy.ordered=true",
            2,
            "`--ordered`",
        ),
        (Cluster::new(), TO, "--ordered", 1, "an older Towpath"),
        (old_workers, TO, "--ordered", 1, "upgrade them"),
        (
            Cluster::with_pipeline(),
            TO,
            "--ordered --dry-run",
            1,
            "created without",
        ),
        (running(), TO, "--wait", 1, "hint: add `--ordered`"),
        (keyless, TO, "--wait", 1, "hint: `--ordered`"),
    ] {
        let output = cluster.run(FROM, to, &Vec::from_iter(options.split(' ')));
        assert_reports(&output, code, &[reason]);
        assert!(
            output.stdout.is_empty() && cluster.0.changes().is_empty(),
            "{output:?}"
        );
    }
}

#[test]
fn ordered_script_is_the_whole_output_even_if_quiet() {
    let mut infos = checked("GRANT SELECT ON t TO \0;");
    infos["warnings"] = json!([{"key": "copy.ordered", "kind": "ADVISORY", "message": "t cannot be read"}]);
    let mut cluster = cluster_with(&infos);
    let output = cluster.run("postgresql://same:same@db/shop", TO, &["--ordered", "--quiet"]);
    assert_reports(&output, 1, &["t cannot be read", "psql"]);
    assert_eq!(output.stdout, "GRANT SELECT ON t TO \"same\";\n");
    assert!(cluster.0.changes().is_empty());
}

#[test]
fn ordered_wait_fails_with_the_fix_of_a_parked_table() {
    let mut cluster = running();
    cluster.answer(STATUS, 200, &status(0, "LIVE", 3));
    let output = cluster.run(FROM, TO, &["--ordered", "--wait", "--timeout=2s"]);
    assert_reports(
        &output,
        1,
        &["  table public.prices is parked: a view uses it; drop the view"],
    );
    assert!(output.stdout.contains("Copied table public.orders"), "{output:?}");
}

#[test]
fn resync_waits_for_its_own_request_and_tables() {
    let mut cluster = running();
    let accepted = json!({"id": 7, "target_state": "RUNNING", "sinks": ["shop-sink"]});
    cluster.answer("POST /connectors/shop-source/resync", 202, &accepted);
    for (id, state, rows) in [(6, "LIVE", 3), (7, "LOADING", 4), (7, "LIVE", 5)] {
        cluster.answer(STATUS, 200, &status(id, state, rows));
    }
    for name in ["shop", "shop-source", "shop-sink"] {
        let output = Kcctl::for_server(&cluster.0).run(&["resync", name, "orders", "--wait"]);
        output.succeeds("Requested a resync of public.orders\nCopied table public.orders (5 rows)\n");
    }
    let plain = Cluster::with_pipeline();
    assert_reports(
        &Kcctl::for_server(&plain.0).run(&["resync", "shop"]),
        1,
        &["kcctl backfill"],
    );
}
