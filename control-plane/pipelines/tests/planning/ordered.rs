//! Checks and creation in the ordered format.

use serde_json::json;
use towpath_pipelines::is_validated_by;
use towpath_types::copy::check::UNUSED_TARGET;
use towpath_types::debezium::topics::CHECK;
use towpath_types::{ConnectorConfig, ErrorCode};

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
        r#"[["public","empty"],["public","orders"]]"#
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
        (running(), json!({}), "| use `--ordered`"),
        (
            running(),
            json!({"ordered": true, "target_urls": [INDEXES], "tables": ["other"]}),
            "differs in `--tables`",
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
        &["differs in `--cast`", "add `--cast 't.a=text'`"],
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

#[test]
fn wrapped_and_plain_sources_lead_to_the_same_plan() {
    let [wrapped, plain] = [true, false].map(|has_wrapped_source| {
        let mut cluster = Memory::new()
            .on(SOURCE, |answer| answer.prepare("GRANT SELECT ON t TO \0;"))
            .on(SINK, |answer| {
                answer.warn_of_unknown("copy.check.extensions");
                answer.warn("copy.check.collation", "sorts differently");
                answer.warn("copy.check.fingerprint", "adopts");
                if answer.has("public.orders") {
                    answer.warn("copy.check.tables", "orders exists");
                }
            });
        cluster.has_wrapped_source = has_wrapped_source;
        cluster.check(json!({"ordered": true, "allow_existing": true, "adopt": true}))
    });

    assert_eq!(wrapped, plain);
    assert_eq!(plain.script, "GRANT SELECT ON t TO \"cdc\";");
    let codes: Vec<_> = plain
        .findings
        .iter()
        .map(|finding| finding.code.as_str())
        .collect();
    assert_eq!(codes.len(), 3, "{plain:?}");
    assert!(
        codes.contains(&"adopted") && codes.contains(&"taken-name"),
        "{plain:?}"
    );
}

#[test]
fn released_copy_is_overwritten_only_with_consent() {
    for (is_marked, has_slot, adopt, code) in [
        (true, true, false, "released"),
        (false, false, false, "released"),
        (true, false, true, "adopted"),
        (false, true, false, "adopted"),
    ] {
        let preparation = json!({"script": "", "target": {}, "fingerprint": 7, "is_slot_idle": has_slot});
        let cluster = Memory::new()
            .on(SOURCE, move |answer| {
                answer.recommend("slot.name", if has_slot { &["old"] } else { &[] });
                answer.recommend("copy.ordered", &[&preparation.to_string()]);
            })
            .on(SINK, move |answer| {
                answer.warn("copy.check.fingerprint", "adopts");
                if is_marked {
                    answer.warn("copy.check.released", "was removed");
                }
            });

        let plan = cluster.create(json!({"ordered": true, "adopt": adopt}));
        let codes = Vec::from_iter(plan.findings.iter().map(|finding| finding.code.as_str()));
        assert_eq!(codes, [code], "{is_marked} {has_slot} {adopt}");
        assert_eq!(cluster.take_steps().is_empty(), code == "released");
    }
}

#[test]
fn existing_slot_is_reused_only_if_it_is_idle_and_belongs_to_an_adopted_copy() {
    const FINGERPRINT: &str = "copy.check.fingerprint";
    for (is_idle, copied, settings, is_valid) in [
        (true, "7", json!({}), true),
        (false, "7", json!({}), false),
        (true, "8", json!({}), false),
        (true, "7", json!({"slot.name": "old"}), false),
    ] {
        let preparation = json!({"script": "", "target": {}, "fingerprint": 7, "is_slot_idle": is_idle});
        let cluster = Memory::new()
            .on(SOURCE, move |answer| {
                answer.recommend("slot.name", &["old"]);
                answer.recommend("copy.ordered", &[&preparation.to_string()]);
            })
            .on(SINK, move |answer| {
                if answer.config[FINGERPRINT] == copied {
                    answer.warn(FINGERPRINT, "adopts");
                } else {
                    answer.warn_of_unknown(FINGERPRINT);
                }
            });
        let plan = cluster.create(json!({"ordered": true, "source_config": settings}));
        let codes = Vec::from_iter(plan.findings.iter().map(|finding| finding.code.as_str()));
        assert_eq!(codes, [if is_valid { "adopted" } else { "existing-slot" }]);
        assert_eq!(plan.is_valid, is_valid);
        assert_eq!(plan.findings[0].message.contains("deletes rows"), is_valid);
    }
}

#[test]
fn missing_kafka_is_blamed_on_the_format_by_its_code_only() {
    const TEXT: &str = "this connector needs Kafka, but the server runs only ordered copies";
    for (code, message, keys) in [
        (Some(ErrorCode::NeedsKafka), "reworded", &["ordered"][..]),
        (Some(ErrorCode::Unrecognized), TEXT, &["", ""][..]),
    ] {
        let cluster = Memory::new()
            .on(SOURCE, move |answer| answer.refuse(code, message))
            .on(SINK, move |answer| answer.refuse(code, message));
        let findings = cluster.create(json!({})).findings;
        let found: Vec<_> = findings.iter().map(|finding| finding.key.as_str()).collect();
        assert_eq!(found, keys, "{findings:?}");
    }
}

#[test]
fn findings_do_not_blame_a_generated_publication() {
    let cluster = Memory::new().on(SOURCE, |answer| {
        answer.warn("publication.name", "updates can fail");
    });
    let findings = cluster.create(json!({})).findings;
    assert_eq!(findings[0].message, "updates can fail", "{findings:?}");
}

#[test]
fn only_a_failed_login_has_the_code_for_a_password() {
    let cluster = Memory::new()
        .on(SOURCE, |answer| {
            answer.error("database.password", "reworded");
            answer.error("table.include.list", "cannot read password_resets");
        })
        .on(SINK, |answer| {
            let message = answer.coded("needs-password", "reworded");
            answer.error("connection.url", message);
        });
    let findings = cluster.create(json!({})).findings;
    let logins = findings.iter().filter(|finding| finding.code == "needs-password");
    let fields: Vec<_> = logins.map(|finding| finding.field.as_str()).collect();
    assert_eq!(fields, ["source_url", "target_urls"], "{findings:?}");
}

#[test]
fn another_name_of_the_local_host_is_the_same_target() {
    let request =
        |address: &str| json!({"ordered": true, "target_urls": [format!("postgres://app:secret@{address}")]});
    for (address, action) in [
        ("localhost/copy", "KEEP"),
        ("[::1]/copy", "KEEP"),
        ("localhost/other", "CREATE"),
        ("localhost:5433/copy", "CREATE"),
        ("remote/copy", "CREATE"),
    ] {
        let cluster = Memory::new().with_pipeline(request("127.0.0.1/copy"));
        assert_eq!(
            actions(&cluster.create(request(address))),
            ["KEEP", action],
            "{address}"
        );
    }
}

#[test]
fn target_is_reset_unless_its_check_finds_no_state() {
    let unused = Memory::new().on(SINK, |answer| {
        answer.coded(UNUSED_TARGET, "");
    });
    for (cluster, is_reset) in [(Memory::new(), true), (unused, false)] {
        assert_valid(&cluster.create(json!({"ordered": true})), &[]);
        let steps = cluster.take_steps();
        let has_reset = steps.iter().any(|step| step == "ResetTarget shop-sink");
        assert_eq!(has_reset, is_reset, "{steps:?}");
    }
}

#[test]
fn validation_covers_only_the_configuration_that_it_checked() {
    let config = |extra: &[(&str, &str)]| {
        ConnectorConfig::from_iter([("slot.name", "a")].iter().chain(extra).copied())
    };
    let checked = config(&[(CHECK, "shop.ordered")]);
    let failover = config(&[("slot.failover", "true")]);

    assert!(is_validated_by(&config(&[]), &checked));
    assert!(is_validated_by(&failover, &checked));
    assert!(!is_validated_by(&config(&[("slot.name", "b")]), &checked));
    assert!(!is_validated_by(&config(&[("slot.failover", "maybe")]), &checked));
    assert!(!is_validated_by(&config(&[]), &failover));
}
