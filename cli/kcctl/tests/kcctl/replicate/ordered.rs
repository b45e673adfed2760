//! `replicate --ordered` and `resync`.

use serde_json::{Value, json};

use super::{
    CREATED, Cluster, FROM, JDBC, POSTGRES, SEARCH, TO, assert_has, assert_reports, validation, validation_of,
};
use crate::kcctl::Kcctl;

const STATUS: &str = "GET /connectors/shop-sink/copy";
const INDEXES: &str = "opensearch://es/shop-";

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
fn ordered_usage_errors_send_no_request() {
    for (options, reason) in [
        ("--to=mysql://u@db/copy", "only with `--ordered`"),
        (
            "--ordered --to=postgresql://u@COPY:5433/copy",
            "same target twice",
        ),
        ("--ordered --to=postgres://u@db/shop", "onto itself"),
        ("--ordered --tasks=2", "`--tasks` must be 1"),
        ("--cast=binary=text", "--ordered"),
        ("--keep-dropped", "--ordered"),
        ("--sink-config=copy.ordered=true", "`--ordered`"),
    ] {
        let mut cluster = Cluster::new();
        assert_reports(
            &cluster.run(FROM, TO, &Vec::from_iter(options.split(' '))),
            2,
            &[reason],
        );
        assert!(cluster.0.asked().is_empty());
    }
}

#[test]
fn ordered_refusals_change_nothing() {
    let old_workers = cluster_with(&validation(&[], &[], &[]));
    let keyless = [(
        "table.include.list",
        "it has no key; name unique columns in `message.key.columns`",
    )];
    let keyless = cluster_with(&validation(&["public.log"], &[], &keyless));
    for (mut cluster, to, options, reason) in [
        (Cluster::new(), TO, "--ordered", "an older Towpath"),
        (old_workers, TO, "--ordered", "upgrade them"),
        (
            Cluster::with_pipeline(),
            TO,
            "--ordered --dry-run",
            "created without",
        ),
        (running(), TO, "--wait", "hint: add `--ordered`"),
        (
            running(),
            INDEXES,
            "--ordered --tables=other",
            "differs in `table.include.list`",
        ),
        (keyless, INDEXES, "--wait", "hint: `--ordered`"),
    ] {
        let output = cluster.run(FROM, to, &Vec::from_iter(options.split(' ')));
        assert_reports(&output, 1, &[reason]);
        assert!(
            output.stdout.is_empty() && cluster.0.changes().is_empty(),
            "{output:?}"
        );
    }
}

/// A running pipeline to which [`INDEXES`] can be added, if the new sink's offsets are reset with this status.
fn extensible(reset_status: u16) -> Cluster {
    let (mut cluster, path) = (running(), "/connectors/shop-sink-2");
    cluster
        .validates(POSTGRES, &checked(""))
        .validates(SEARCH, &checked(""));
    cluster.answer(&format!("GET {path}/offsets"), 200, &json!({"offsets": []}));
    cluster.answer(
        &format!("DELETE {path}/offsets"),
        reset_status,
        &json!({"message": "reset"}),
    );
    for request in [format!("PUT {path}/resume"), format!("DELETE {path}")] {
        cluster.answer(&request, 200, &json!({}));
    }
    cluster.has_status("shop-sink-2", "STOPPED", None);
    cluster.answer(
        &format!("GET {path}/copy"),
        404,
        &json!({"message": "Connector shop-sink-2 not found"}),
    );
    cluster
}

#[test]
fn added_target_leaves_the_other_connectors_alone_even_if_it_fails() {
    for (reset_status, code, last) in [
        (200, 0, "PUT /connectors/shop-sink-2/resume"),
        (400, 1, "DELETE /connectors/shop-sink-2"),
    ] {
        let mut cluster = extensible(reset_status);
        assert_reports(&cluster.run(FROM, INDEXES, &["--ordered", "--to", TO]), code, &[]);
        assert_eq!(
            cluster.0.changes(),
            ["POST /connectors", "DELETE /connectors/shop-sink-2/offsets", last]
        );
        assert!(cluster.bodies(&validation_of(JDBC)).is_empty());
        let expected = json!({"copy.source": "shop-source", "copy.index.prefix": "shop-", "copy.default.schema": "public"});
        assert_has(&cluster.bodies("POST /connectors")[0]["config"], &expected);
    }
}

#[test]
fn strimzi_resources_keep_the_names_of_existing_sinks_and_check_a_changed_one() {
    let mut cluster = extensible(200);
    cluster.validates(JDBC, &checked(""));
    let options = [
        "--ordered",
        "--to",
        TO,
        "--keep-dropped",
        "--strimzi=kafka/main",
        "-ojson",
    ];
    let output = cluster.run(FROM, &format!("{INDEXES}?api-key=hunter2"), &options);
    assert_reports(&output, 0, &["shop-sink-2-login --from-literal=api.key.value="]);
    let list: Value = serde_json::from_str(&output.stdout).unwrap();
    let names = [0, 1, 2].map(|index| &list["items"][index]["metadata"]["name"]);
    assert_eq!(
        names,
        ["shop-source", "shop-sink-2", "shop-sink"]
            .map(Value::from)
            .each_ref()
    );
    assert_eq!(cluster.bodies(&validation_of(JDBC)).len(), 1);
}

#[test]
fn repeated_command_adds_cast_rules_but_removes_none() {
    const PATCH: &str = "PATCH /connectors/shop-sink/config";
    let mut first = cluster_with(&checked(""));
    first
        .run(FROM, TO, &["--ordered", "--cast=t.a=text"])
        .succeeds(CREATED);
    let mut cluster = first.with_created();
    cluster
        .validates(POSTGRES, &checked(""))
        .validates(JDBC, &checked(""));
    cluster
        .answer(STATUS, 200, &status(0, "LIVE", 3))
        .answer(PATCH, 200, &json!({}));
    assert_reports(
        &cluster.run(FROM, TO, &["--ordered", "--cast=t.b=null"]),
        1,
        &["differs in `copy.casts`", "add `--cast 't.a=text'`"],
    );
    let output = cluster.run(FROM, TO, &["--ordered", "--cast=t.a=text", "--cast=t.b=null"]);
    assert!(
        output.stdout.contains("Updated connector shop-sink"),
        "{output:?}"
    );
    assert_eq!(cluster.0.changes(), [PATCH]);
    assert_eq!(
        cluster.bodies(PATCH),
        [json!({"copy.casts": "t.a=text,t.b=null"})]
    );
}

#[test]
fn ordered_wait_ignores_live_tables_of_a_replayed_history() {
    let mut cluster = running();
    for (lag_ms, rows) in [(86_400_000, 3), (0, 5)] {
        let mut status = status(0, "LIVE", rows);
        status["tables"].as_array_mut().unwrap().pop();
        status["lag_ms"] = json!(lag_ms);
        cluster.answer(STATUS, 200, &status);
    }
    let output = cluster.run(FROM, TO, &["--ordered", "--wait"]);
    assert!(
        output.code == 0 && output.stdout.contains("public.orders (5 rows)"),
        "{output:?}"
    );
}

#[test]
fn resync_waits_for_the_other_sinks_after_one_has_failed() {
    let mut cluster = running();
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
    let output = Kcctl::for_server(&cluster.0).run(&["resync", "shop", "orders", "--wait"]);
    assert_reports(&output, 1, &["gone"]);
    assert!(
        output.stdout.contains("public.orders in shop-sink (5 rows)"),
        "{output:?}"
    );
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
