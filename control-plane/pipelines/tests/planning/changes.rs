//! Adding and removing tables.

use serde_json::json;

use crate::memory::{FROM, Memory, SINK, SOURCE, TABLES, actions, assert_refused, assert_valid, findings};

fn copying_a(ordered: bool) -> Memory {
    Memory::with_tables(&["public.a", "public.b", "public.c"])
        .with_pipeline(json!({"ordered": ordered, "tables": ["a"]}))
}

#[test]
fn removal_equals_an_exclusion_and_an_addition_undoes_it() {
    for from in [FROM, "mysql://cdc@db/public"] {
        for ordered in [false, true] {
            let request = |excluded: &[&str]| json!({"source_url": from, "ordered": ordered, "exclude_tables": excluded});
            let cluster = Memory::new().with_pipeline(request(&[]));
            let plan = cluster.change(json!({"remove_tables": ["empty"], "dry_run": true}));
            assert!(cluster.take_steps().is_empty());
            assert_eq!(cluster.change(json!({"remove_tables": ["empty"]})), plan);
            assert_eq!(actions(&plan), ["UPDATE", "KEEP"]);
            assert!(cluster.validated(SINK).is_null(), "the target may be down");
            assert_valid(&cluster.create(request(&["empty"])), &[]);
            assert_valid(&cluster.change(json!({"add_tables": ["empty"]})), &[]);
            assert_valid(&cluster.create(request(&[])), &[]);
        }
    }
}

#[test]
fn original_request_after_a_change_gets_the_options_that_keep_the_tables() {
    let cluster = copying_a(false);
    cluster.change(json!({"add_tables": ["b"]}));
    let original = json!({"tables": ["a"]});
    assert_valid(
        &cluster.check(original.clone()),
        &["--tables ", "public.a,public.b"],
    );
    assert_eq!(
        findings(&cluster.create(json!({"tables": ["public.a,public.b"]}))),
        ""
    );

    // No globs exclude a table from only one entry.
    cluster.change(json!({"add_tables": ["c*"], "remove_tables": ["c2"]}));
    let advice = findings(&cluster.create(original));
    let settings = advice.split("--source-config '").skip(1);
    let settings = settings.map(|rest| rest.split_once('\'').unwrap().0.split_once('=').unwrap());
    let request = json!({"source_config": serde_json::Value::from_iter(settings)});
    assert_eq!(findings(&cluster.create(request)), "");
}

#[test]
fn added_table_must_not_replace_foreign_data() {
    for (ordered, key) in [(false, "change.events.reload"), (true, "copy.check.tables")] {
        let cluster = copying_a(ordered).on(SINK, move |answer| {
            for table in ["public.a", "public.b"] {
                if answer.has(table) {
                    answer.warn(key, &format!("{table} has rows"));
                }
            }
        });
        let plan = cluster.change(json!({"add_tables": ["*"]}));
        assert_refused(&plan, &["public.b has rows"]);
        assert_eq!((plan.findings.len(), plan.tables.len()), (1, 3));
        assert!(cluster.take_steps().is_empty());
        let plan = cluster.change(json!({"add_tables": ["*"], "remove_tables": ["b"]}));
        assert_eq!(findings(&plan), "");
        assert_eq!(plan.tables, ["public.a", "public.c"]);
    }
}

#[test]
fn removed_parent_must_not_leave_its_partitions_selected() {
    let cluster = Memory::with_tables(&["public.a", "public.p", "public.p1"])
        .on(SOURCE, |answer| {
            if answer.has("public.p") {
                answer.recommend(TABLES, &["public.a", "public.p"]);
            }
        })
        .with_pipeline(json!({}));
    assert_refused(
        &cluster.change(json!({"remove_tables": ["p"]})),
        &["start to copy public.p1"],
    );
    assert_valid(&cluster.change(json!({"remove_tables": ["p*"]})), &[]);
}

#[test]
fn earlier_copy_is_replaced_only_if_the_sink_recognizes_it() {
    let mut cluster = copying_a(false).on(SINK, |answer| {
        if answer.config["copy.check.existing"].is_null() || answer.has("public.c") {
            answer.warn("change.events.reload", "it has rows");
        }
    });
    cluster
        .topics
        .insert(SINK, vec!["shop.public.b", "shop.public.c"]);
    assert_refused(&cluster.change(json!({"add_tables": ["c"]})), &["it has rows"]);
    assert_valid(
        &cluster.change(json!({"add_tables": ["b"]})),
        &["has copied public.b before"],
    );
}

#[test]
fn added_table_needs_its_script_but_a_parked_one_prevents_no_change() {
    let cluster = copying_a(true).on(SOURCE, |answer| {
        answer.warn("copy.ordered", "a is unlogged");
        if answer.has("public.b") {
            answer.warn("copy.ordered", "b cannot be read");
            answer.prepare("GRANT");
        }
    });
    let plan = cluster.change(json!({"add_tables": ["b"]}));
    assert_refused(&plan, &["b cannot be read"]);
    assert_eq!(plan.script, "GRANT");
    assert_valid(&cluster.change(json!({"add_tables": ["c"]})), &[]);
}

#[test]
fn impossible_changes_are_refused() {
    let request = json!({"source_url": "mysql://cdc@db/a", "tables": ["a.*,b.u"]});
    let cluster = Memory::with_tables(&["a.t", "b.t"]).with_pipeline(request);
    for (request, reason) in [
        (json!({}), "no change was requested"),
        (json!({"add_tables": ["t"]}), "DATABASE.TABLE"),
        (json!({"add_tables": ["a."]}), "`--add-tables` has an empty name"),
        (json!({"add_tables": ["b.typo"]}), "no table matches b.typo"),
        (json!({"add_tables": ["b.t"]}), "would all be copied"),
        (
            json!({"add_tables": ["b.t"], "ordered": true}),
            "one change after",
        ),
        (json!({"remove_tables": ["*.*"]}), "at least one"),
        (json!({"remove_tables": ["a.t"]}), "at least one"),
    ] {
        assert_refused(&cluster.change(request), &[reason]);
    }
    assert!(cluster.take_steps().is_empty());
    let plan = cluster.change(json!({"add_tables": ["a.t,c.*"], "remove_tables": ["a.typo"]}));
    assert_valid(&plan, &["no table matches c.*;", "pipeline matches a.typo"]);
}

#[test]
fn hand_written_filters_are_never_rewritten() {
    for key in [TABLES, "table.exclude.list"] {
        let cluster = Memory::new().with_pipeline(json!({"source_config": {key: "public.(orders|x)"}}));
        assert_refused(
            &cluster.change(json!({"add_tables": ["*"]})),
            &["written by hand"],
        );
        assert_valid(&cluster.change(json!({"ordered": true})), &[]);
        assert_eq!(cluster.config(SOURCE)[key], "public.(orders|x)");
    }
}
