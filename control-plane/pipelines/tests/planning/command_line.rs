//! What a repeated `towpath replicate` changes.

use serde_json::{Value, json};
use towpath_wire::v1;

use crate::memory::{Memory, SINK, SOURCE, assert_has, assert_refused, assert_valid, findings};

const LIMIT: &str = "byte.rate.limit";

/// A pipeline whose source has read the database `7/1`, which is at the hosts `db`, `tunnel` and `clone`.
fn pipeline(mut fields: Value) -> Memory {
    fields["ordered"] = json!(true);
    let mut cluster = Memory::new().with_pipeline(fields).on(SOURCE, |answer| {
        let host = answer.config["database.hostname"].as_str().unwrap().to_owned();
        let identity = if host == "other" { "8/1" } else { "7/1" };
        let fingerprint = crc32fast::hash(format!("{identity}@{host}:5432/shop").as_bytes());
        let preparation = json!({"script": "", "target": {}, "fingerprint": fingerprint});
        answer.recommend("copy.ordered", &[&preparation.to_string()]);
        if host != "clone" {
            answer.recommend("slot.name", &["towpath_shop"]);
        }
    });
    let offset = v1::Offset {
        partition_json: "{}".to_owned(),
        offset_json: Some(json!({"origin": "7/1"}).to_string()),
    };
    cluster.offsets.insert(SOURCE, vec![offset]);
    cluster.is_command_line = true;
    cluster
}

#[test]
fn omitted_setting_is_kept_without_contacting_a_database() {
    let cluster = pipeline(json!({"source_config": {LIMIT: "5"}, "sink_config": {LIMIT: "6"}}));
    let plan = cluster.create(json!({"ordered": true, "source_url": "postgresql://cdc@db/shop"}));
    assert_valid(
        &plan,
        &[
            "`--source-config byte.rate.limit=`",
            "`--sink-config byte.rate.limit=`",
        ],
    );
    assert!(cluster.take_steps().is_empty() && cluster.validated(SOURCE).is_null());
}

#[test]
fn setting_is_changed_and_removed_only_by_the_command() {
    let mut cluster = pipeline(json!({}));
    for (given, stored) in [
        ("5", json!("5")),
        ("6", json!("6")),
        ("", json!(null)),
        ("", json!(null)),
    ] {
        assert_valid(
            &cluster.create(json!({"ordered": true, "source_config": {LIMIT: given}})),
            &[],
        );
        assert_eq!(cluster.config(SOURCE)[LIMIT], stored);
    }

    let slot = json!({"ordered": true, "source_config": {"slot.name": "other"}});
    assert_refused(&cluster.create(slot), &["differs in `slot.name`"]);
    cluster.is_command_line = false;
    assert_refused(
        &cluster.create(json!({"ordered": true, "source_config": {LIMIT: "5"}})),
        &["differs"],
    );
}

#[test]
fn source_with_another_database_name_is_not_taken_for_a_failover() {
    let request = json!({"ordered": true, "source_url": "postgresql://cdc@other/shop2"});
    assert_refused(
        &pipeline(json!({})).create(request),
        &["check the database's name in `--from`"],
    );
}

#[test]
fn source_moves_only_to_the_same_database_and_without_its_stored_password() {
    let cluster = pipeline(json!({}));
    let before = cluster.config(SOURCE);
    let at = |host: &str| json!({"ordered": true, "source_url": format!("postgresql://cdc@{host}/shop")});
    for (host, reason) in [("other", "is another database"), ("clone", "may be a clone")] {
        assert_refused(&cluster.create(at(host)), &["other-source", reason]);
        assert_eq!(cluster.config(SOURCE), before);
        assert!(cluster.validated(SOURCE)["database.password"].is_null());
    }

    assert_valid(&cluster.create(at("tunnel")), &[]);
    let moved =
        json!({"database.hostname": "tunnel", "database.password": null, "slot.name": before["slot.name"]});
    assert_has(&cluster.config(SOURCE), &moved);

    let mut failover = at("other");
    failover["source_config"] = json!({"database.hostname": "other"});
    assert_valid(&cluster.create(failover), &[]);
    assert_valid(&cluster.create(at("other")), &[]);
}

#[test]
fn new_target_address_moves_the_sink_only_if_it_has_the_sinks_copy() {
    let cluster = pipeline(json!({})).on(SINK, |answer| {
        if answer.config["connection.url"] == "jdbc:postgresql://tunnel:5432/copy" {
            answer.warn("copy.check.fingerprint", "adoptable");
        }
    });
    let to = |host: &str| json!({"ordered": true, "target_urls": [format!("postgresql://app@{host}/copy")]});

    assert_valid(&cluster.create(to("tunnel")), &[]);
    assert_eq!(cluster.take_steps(), ["Patch shop-sink"]);
    assert_valid(&cluster.create(to("second")), &[]);
    assert_eq!(
        cluster.config(SINK)["connection.url"],
        "jdbc:postgresql://tunnel:5432/copy"
    );
    assert_eq!(
        cluster.config("shop-sink-2")["connection.url"],
        "jdbc:postgresql://second:5432/copy"
    );
}

#[test]
fn omitted_casts_are_kept_before_the_commands_own() {
    let cluster = pipeline(json!({"casts": ["t.a=decimal(9,2)", "t.b=text"]}));

    for (casts, expected) in [
        (json!([]), "t.a=decimal(9,2),t.b=text"),
        (
            json!(["t.b=keep", "t.c=decimal(9,2)"]),
            "t.a=decimal(9,2),t.b=text,t.b=keep,t.c=decimal(9,2)",
        ),
        (
            json!(["t.b=text"]),
            "t.a=decimal(9,2),t.b=keep,t.c=decimal(9,2),t.b=text",
        ),
    ] {
        let plan = cluster.create(json!({"ordered": true, "casts": casts}));

        assert_valid(&plan, &["still apply"]);
        assert_eq!(cluster.config(SINK)["copy.casts"], expected);
    }
}

#[test]
fn omitted_cast_does_not_keep_a_replaced_target_schema() {
    let cluster = pipeline(json!({"casts": ["t.b=text"], "target_schemas": ["public=a"]}));

    let plan = cluster.create(json!({"ordered": true, "target_schemas": ["public=b"], "update_rules": {}}));

    assert!(plan.is_valid, "{plan:?}");
    assert_eq!(
        cluster.config(SINK)["copy.casts"],
        "t.b=text,public=rename-schema:b"
    );
}

#[test]
fn patch_is_not_suggested_to_the_command_that_would_undo_it() {
    for is_command_line in [false, true] {
        let mut cluster = Memory::new().on(SOURCE, |answer| {
            answer.recommend("table.exclude.list", &["sales.leads"]);
        });
        cluster.is_command_line = is_command_line;

        let plan = cluster.check(json!({"ordered": true}));
        let omitted = plan
            .findings
            .iter()
            .find(|finding| finding.code == "omitted-schemas");
        assert_eq!(
            omitted.unwrap().message.contains("--add-tables"),
            !is_command_line
        );
    }
}

#[test]
fn stopped_connectors_are_not_reported_to_the_command_that_resumes_them() {
    let mut cluster = Memory::new();
    cluster.failures = ["ResetTarget shop-sink", "Delete shop-source", "Delete shop-sink"]
        .map(|step| (step, 503))
        .into();
    cluster.try_create(json!({})).unwrap_err();

    for is_command_line in [false, true] {
        cluster.is_command_line = is_command_line;
        let found = findings(&cluster.create(json!({})));
        assert_eq!(found.contains("not-running"), !is_command_line, "{found}");
    }
}
