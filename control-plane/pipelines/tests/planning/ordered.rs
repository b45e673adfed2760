//! Checks and creation in the ordered format.

use serde_json::json;

use crate::memory::{Memory, SINK, SOURCE, TO, actions, assert_has, assert_refused, assert_valid};

const INDEXES: &str = "opensearch://es/shop-";

fn running() -> Memory {
    Memory::new().with_pipeline(json!({"ordered": true}))
}

#[test]
fn ordered_sink_is_checked_against_the_source_and_stores_few_settings() {
    let cluster = Memory::new();
    assert_valid(
        &cluster.create(json!({"ordered": true, "keep_dropped": true})),
        &[],
    );
    assert_eq!(
        cluster.validated(SINK)["copy.check.tables"],
        "public.empty,public.orders"
    );
    let mut sink = cluster.config(SINK);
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
    let taken = Memory::new().on(SINK, |answer| answer.warn("copy.check.tables", "t exists"));
    for (cluster, request, reason) in [
        (
            Memory::new().with_pipeline(json!({})),
            json!({"ordered": true}),
            "`kcctl patch pipeline shop --ordered`",
        ),
        (running(), json!({}), "| add `--ordered`"),
        (
            running(),
            json!({"ordered": true, "target_urls": [INDEXES], "tables": ["other"]}),
            "differs in `table.include.list`",
        ),
        (taken, json!({"ordered": true}), "taken-name shop-sink: t exists"),
    ] {
        assert_refused(&cluster.create(request), &[reason]);
        assert!(cluster.take_steps().is_empty());
    }
    assert_refused(&running().check(json!({})), &["other-format"]);
}

#[test]
fn added_target_leaves_the_other_connectors_alone_even_if_it_fails() {
    let (mut cluster, request) = (running(), json!({"ordered": true, "target_urls": [INDEXES, TO]}));
    cluster.failures.push(("ResetTarget shop-sink-2", 400));
    cluster.try_create(request.clone()).unwrap_err();
    cluster.failures.clear();
    assert_eq!(actions(&cluster.create(request)), ["KEEP", "CREATE", "KEEP"]);
    assert!(
        cluster
            .take_steps()
            .iter()
            .all(|step| step.ends_with("shop-sink-2"))
    );
    assert!(cluster.validated(SINK).is_null());
    let expected =
        json!({"copy.source": "shop-source", "copy.index.prefix": "shop-", "copy.default.schema": "public"});
    assert_has(&cluster.config("shop-sink-2"), &expected);
}

#[test]
fn check_keeps_the_names_of_existing_sinks_and_validates_a_changed_one() {
    let cluster = running();
    let plan = cluster.check(json!({"ordered": true, "target_urls": [INDEXES, TO], "keep_dropped": true}));
    assert_eq!(
        Vec::from_iter(plan.connectors.iter().map(|it| it.name.as_str())),
        [SOURCE, "shop-sink-2", SINK]
    );
    assert_eq!(cluster.validated(SINK)["copy.keep.dropped"], "true");
}

#[test]
fn repeated_request_adds_cast_rules_but_removes_none() {
    let request = |casts: &[&str]| json!({"ordered": true, "casts": casts});
    let cluster = Memory::new().with_pipeline(request(&["t.a=text"]));
    assert_refused(
        &cluster.create(request(&["t.b=null"])),
        &["differs in `copy.casts`", "add `--cast 't.a=text'`"],
    );
    assert_eq!(
        actions(&cluster.create(request(&["t.a=text", "t.b=null"]))),
        ["KEEP", "UPDATE"]
    );
    assert_eq!(cluster.take_steps(), ["Patch shop-sink"]);
    assert_eq!(cluster.config(SINK)["copy.casts"], "t.a=text,t.b=null");
}

#[test]
fn script_names_the_role_even_if_it_equals_the_password() {
    let cluster = Memory::new().on(SOURCE, |answer| {
        answer.prepare("GRANT SELECT ON t TO \0;");
        answer.warn("copy.ordered", "t cannot be read");
    });
    let plan = cluster.create(json!({"ordered": true, "source_url": "postgresql://same:same@db/shop"}));
    assert_refused(&plan, &["t cannot be read"]);
    assert_eq!(plan.script, "GRANT SELECT ON t TO \"same\";");
    assert_eq!(plan.tables, ["public.empty", "public.orders"]);
    assert!(cluster.take_steps().is_empty());
}
