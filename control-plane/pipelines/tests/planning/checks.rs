//! The checks of the default format, and the settings that they choose.

use serde_json::json;
use towpath_types::debezium::causes::{CANNOT_LOCK, NO_RECORD_KEY, NO_TABLE, OTHER_ENGINE};

use crate::memory::{
    Answer, Memory, SINK, SOURCE, TABLES, TARGETS, actions, assert_has, assert_refused, assert_valid,
    findings, planned,
};

#[test]
fn checks_list_all_problems_and_tables_and_create_nothing() {
    let cluster = Memory::with_tables(&["a.t", "b.t"])
        .on(SOURCE, |answer| {
            let message = answer.coded(NO_RECORD_KEY, "a.t has no key");
            answer.error(TABLES, message);
            answer.recommend("datatype.propagate.source.type", &["a.t.FLOAT8", "b.t.INT4"]);
            answer.warn("slot.name", "the slot is in use");
        })
        .on(SINK, |answer| {
            answer.error("connection.url", "password hunter@2 is wrong");
        });
    cluster.put("old", json!({"topic.prefix": "shop.eu"}));
    let plan = cluster.create(json!({"target_urls": ["mysql://app@copy/copy"], "tables": ["*.*"]}));
    let parts = [
        "WARNING check : the target's types cannot store NaN and infinite numbers (a.t).",
        "no-record-key shop-source: a.t has no key | `--ordered`",
        "the slot is in use",
        "the tables a.t, b.t would all be copied to \"t\"",
        "password [hidden] is wrong",
        "\"old\" also writes to topics",
    ];
    assert_refused(&plan, &parts);
    assert_eq!(findings(&plan).matches("ERROR").count(), 5);
    assert_eq!(plan.tables, ["a.t", "b.t"]);
    assert!(cluster.take_steps().is_empty());
}

#[test]
fn checks_fail_without_tables_or_without_support_in_the_workers() {
    let cluster = Memory::with_tables(&[])
        .on(SINK, |answer| answer.keys.clear())
        .on(SOURCE, |answer| {
            let message = answer.coded(NO_TABLE, "nothing to publish");
            answer.error("publication.autocreate.mode", message);
        });
    for ordered in [false, true] {
        assert_refused(
            &cluster.create(json!({"ordered": ordered})),
            &["no-table shop-source: no table matches", "upgrade them"],
        );
    }
}

#[test]
fn forbidden_client_override_is_dropped_with_a_warning() {
    const KEY: &str = "producer.override.compression.type";
    let cluster = Memory::new().on(SOURCE, |answer| {
        if answer.config[KEY].is_string() {
            answer.error(KEY, "The 'None' policy does not allow it");
        }
    });
    assert_valid(
        &cluster.create(json!({})),
        &["set `producer.compression.type=lz4`"],
    );
    assert!(cluster.config(SOURCE)[KEY].is_null());
}

#[test]
fn target_with_data_is_refused_only_for_a_new_pipeline() {
    let occupied = |answer: &mut Answer| {
        answer.warn("change.events.reload", "t has rows");
        answer.warn("topics", "u has triggers");
    };
    let new = Memory::new().on(SINK, occupied);
    assert_refused(
        &new.create(json!({})),
        &["ERROR occupied-target shop-sink: t has rows", "empty or drop"],
    );
    assert_refused(&new.check(json!({})), &["t has rows"]);
    assert_valid(&new.check(json!({"allow_existing": true})), &["t has rows"]);
    assert_refused(&new.create(json!({"allow_existing": true})), &["t has rows"]);
    assert!(new.take_steps().is_empty());

    let existing = Memory::new().with_pipeline(json!({})).on(SINK, occupied);
    let same = existing.check(json!({"allow_existing": true}));
    assert_eq!(
        findings(&same),
        "WARNING check shop-sink: `topics`: u has triggers | \n"
    );
    let moved = existing.check(json!({"allow_existing": true, "target_urls": ["postgres://app@other/copy"]}));
    assert_valid(
        &moved,
        &["has rows", "`kcctl backfill shop-source", "WARNING differs"],
    );
    assert_eq!(planned(&moved, SOURCE), planned(&same, SOURCE));
}

#[test]
fn target_that_cannot_be_checked_is_refused() {
    let cluster = Memory::with_tables(&["public.a,b", "public.t "]);
    assert_refused(&cluster.create(json!({})), &["public.a,b cannot be checked"]);
    assert_eq!(cluster.validated(SINK)[TARGETS], "public.\"t \"");
    assert_valid(&cluster.create(json!({"target_urls": ["opensearch://es"]})), &[]);
    assert_eq!(cluster.validated(SINK)[TARGETS], "a_b,t_");
}

#[test]
fn target_of_another_pipeline_is_refused() {
    let mut cluster = Memory::new();
    cluster.put(
        "prod-sink",
        json!({"connection.url": "http://es:9200", "change.events.index.format": "${source.table}"}),
    );
    cluster
        .topics
        .insert("prod-sink", vec!["prod.db.Orders", "prod.db.users"]);
    let shared = ["\"prod-sink\" also writes to orders |"];
    assert_refused(
        &cluster.create(json!({"target_urls": ["opensearch://es"]})),
        &shared,
    );
    assert_valid(
        &cluster.check(json!({"target_urls": ["opensearch://es/staging-"]})),
        &[],
    );
    let cluster = cluster.with_pipeline(json!({"target_urls": ["opensearch://es"], "tables": ["empty"]}));
    assert_refused(&cluster.change(json!({"add_tables": ["orders"]})), &shared);
}

#[test]
fn existing_slot_is_refused_only_for_a_new_pipeline() {
    let has_slot = |answer: &mut Answer| answer.recommend("slot.name", &["old"]);
    let plan = Memory::new().on(SOURCE, has_slot).create(json!({}));
    assert_refused(
        &plan,
        &["existing-slot", "`SELECT pg_drop_replication_slot('old');`"],
    );
    let existing = Memory::new().with_pipeline(json!({})).on(SOURCE, has_slot);
    assert_valid(&existing.check(json!({})), &[]);
    assert_valid(&existing.change(json!({"ordered": true})), &[]);
}

#[test]
fn server_dependent_settings_are_chosen_only_for_a_new_pipeline() {
    const REQUEST_SIZE: &str = "producer.override.max.request.size";
    let modern = |answer: &mut Answer| {
        answer.warn("towpath.check.overrides", REQUEST_SIZE);
        answer.recommend("topic.naming.unique", &[]);
        answer.recommend("slot.failover", &["true"]);
    };
    let request = || json!({"tables": ["*.*"]});
    let new = Memory::with_tables(&["my_shop.orders"]).on(SOURCE, modern);
    assert_valid(
        &new.create(request()),
        &["the workers' `producer.max.request.size` applies"],
    );
    let chosen = json!({
        "topic.naming.unique": "true", "topic.naming.namespaces": "my_shop", "slot.failover": "true", REQUEST_SIZE: null,
        "towpath.check.topics": null,
    });
    assert_has(&new.config(SOURCE), &chosen);

    let old = Memory::new().with_pipeline(request()).on(SOURCE, modern);
    let earlier = json!({"topic.naming.unique": null, "slot.failover": null, REQUEST_SIZE: "8388608"});
    for (existing, expected) in [(new, chosen), (old, earlier)] {
        assert_eq!(actions(&existing.create(request())), ["KEEP"; 2]);
        assert_has(&planned(&existing.check(request()), SOURCE), &expected);
    }
}

#[test]
fn mysql_url_of_a_mariadb_server_selects_its_class_without_weakening_tls() {
    const MARIADB: &str = "io.debezium.connector.mariadb.MariaDbConnector";
    for (query, has_tls, mode) in [
        ("", true, Some("trust")),
        ("", false, None),
        ("?ssl-ca=/ca.pem", true, Some("verify-ca")),
        ("?ssl-mode=VERIFY_IDENTITY", true, Some("verify-full")),
    ] {
        let cluster = Memory::new().on(SOURCE, move |answer| {
            if answer.config["connector.class"] != MARIADB {
                let message = answer.coded(OTHER_ENGINE, "this is MariaDB");
                answer.warn("database.hostname", message);
            } else if !has_tls && answer.config["database.ssl.mode"].is_string() {
                answer.recommend(TABLES, &[]);
                answer.error("database.ssl.mode", "no TLS");
            }
        });
        for _ in 0..2 {
            assert_valid(
                &cluster.create(json!({"source_url": format!("mysql://cdc@db/public{query}")})),
                &[],
            );
        }
        assert_has(
            &cluster.config(SOURCE),
            &json!({"connector.class": MARIADB, "database.ssl.mode": mode}),
        );
    }
}

#[test]
fn login_that_cannot_lock_prevents_a_new_pipeline() {
    let cluster = Memory::new().on(SOURCE, |answer| {
        let message = answer.coded(CANNOT_LOCK, "grant RELOAD");
        answer.warn("database.user", message);
    });
    assert_refused(
        &cluster.create(json!({"source_url": "mysql://cdc@db/public"})),
        &["grant RELOAD"],
    );
}

#[test]
fn advised_name_format_separates_tables_of_one_name() {
    let cluster = Memory::with_tables(&["a.t", "b.t"]);
    let mut request = json!({"target_urls": ["opensearch://es"], "tables": ["*.*"]});
    let refusal = findings(&cluster.create(request.clone()));
    let advice = refusal
        .split('`')
        .find_map(|text| text.strip_prefix("--sink-config "));
    let (key, value) = advice.unwrap().trim_matches('\'').split_once('=').unwrap();
    request["sink_config"] = json!({key: value});
    assert_valid(&cluster.create(request), &[]);
    assert_eq!(cluster.validated(SINK)[TARGETS], "a_t,b_t");
}

#[test]
fn refusal_without_the_keys_of_the_connector_keeps_its_reason() {
    for (connector, ordered) in [(SOURCE, false), (SOURCE, true), (SINK, false), (SINK, true)] {
        let cluster = Memory::new().on(connector, |answer| {
            answer.keys.clear();
            answer.error("connector.class", "the tenant may not use it");
        });
        let plan = cluster.create(json!({"ordered": ordered}));
        assert_refused(&plan, &["the tenant may not"]);
        assert_eq!(plan.findings.len(), 1, "{plan:?}");
    }
}

#[test]
fn omitted_schemas_and_unmatched_globs_are_named() {
    let cluster = Memory::with_tables(&["public.a", "public.b", "sales.c", "_towpath_x.stream"]);
    for ordered in [false, true] {
        for (tables, excluded, expected) in [
            (vec![], vec![], "without the tables in sales;"),
            (vec![], vec!["sales.*", "b"], ""),
            (vec!["*"], vec![], ""),
            (vec!["*.*"], vec!["b", "c"], "no table matches public.c;"),
            (vec!["x*"], vec![], "no table matches public.x*;"),
        ] {
            let plan =
                cluster.check(json!({"ordered": ordered, "tables": tables, "exclude_tables": excluded}));
            assert!(findings(&plan).contains(expected), "{plan:?}");
            assert_eq!(plan.findings.is_empty(), expected.is_empty(), "{plan:?}");
        }
    }
}
