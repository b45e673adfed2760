//! `--where`, `--target-schema` and `--embed` in new and existing pipelines.

use serde_json::{Value, json};

use crate::memory::{Answer, Memory, SINK, SOURCE, TO, actions, assert_has, assert_refused, assert_valid};

const INDEXES: &str = "opensearch://es/shop-";
const SEARCH_SINK: &str = "shop-sink-2";
const ORDERS: &str = "orders: note = 'a;b: \"c'";
const EMPTY: &str = "empty: id = 1";
const EMBED: &str = "orders.other: empty(a, b) ON id=id";

/// Defines the keys, and rejects any rule with the word `typo`.
fn validate(answer: &mut Answer) {
    for key in ["copy.where", "copy.embed", "copy.embed.only", "copy.casts"] {
        answer.recommend(key, &[]);
        if answer.config[key].to_string().contains("typo") {
            match key {
                "copy.casts" => answer.warn("copy.check.tables", "the name is taken"),
                _ => answer.error(key, "no such column"),
            }
        }
    }
}

fn cluster() -> Memory {
    Memory::new()
        .on(SOURCE, validate)
        .on(SINK, validate)
        .on(SEARCH_SINK, validate)
}

fn request() -> Value {
    json!({
        "ordered": true, "target_urls": [TO, INDEXES], "casts": ["decimal(9,2)=text"],
        "conditions": [ORDERS, EMPTY], "target_schemas": ["public = shop"], "embeds": [EMBED],
    })
}

fn request_with(field: &str, value: Value) -> Value {
    let mut request = request();
    request[field] = value;
    request
}

#[test]
fn each_rule_reaches_only_its_connectors() {
    let cluster = cluster().with_pipeline(request());
    let casts = "decimal(9,2)=text,public=rename-schema:shop";
    assert_has(
        &cluster.config(SOURCE),
        &json!({"copy.where": format!("{ORDERS}; {EMPTY}"), "copy.casts": null}),
    );
    assert_has(
        &cluster.config(SINK),
        &json!({"copy.casts": casts, "copy.embed": null, "copy.where": null}),
    );
    assert_has(
        &cluster.config(SEARCH_SINK),
        &json!({"copy.casts": casts, "copy.embed": EMBED}),
    );
}

#[test]
fn invalid_rule_names_its_option_and_changes_nothing() {
    for (field, values, reason) in [
        ("conditions", json!([" ; "]), "`--where` needs a value"),
        ("conditions", json!(["a = ':'"]), "`--where` needs a value"),
        (
            "conditions",
            json!([EMPTY, EMPTY]),
            "`--where` names \"empty\" twice",
        ),
        ("conditions", json!([";".repeat(70_000)]), "`--where` is too long"),
        (
            "conditions",
            json!(["orders: typo = 1"]),
            "`--where`: no such column",
        ),
        ("embeds", json!(["orders.a: typo"]), "`--embed`: no such column"),
        (
            "target_schemas",
            json!(["public="]),
            "`--target-schema` needs a value",
        ),
        (
            "target_schemas",
            json!(["pubic=a"]),
            "the copied tables are in public",
        ),
        ("target_schemas", json!(["public=typo"]), "the name is taken"),
    ] {
        let cluster = cluster();
        assert_refused(&cluster.create(request_with(field, values.clone())), &[reason]);
        assert!(cluster.take_steps().is_empty());
        let cluster = cluster.with_pipeline(request());
        assert_refused(&cluster.change(json!({field: values})), &[reason]);
        assert!(cluster.take_steps().is_empty());
    }
}

#[test]
fn rules_that_would_have_no_effect_are_refused() {
    let unordered = json!({"conditions": [EMPTY]});
    let reason = "`--where` needs the ordered format";
    assert_refused(&cluster().create(unordered.clone()), &[reason]);
    assert_refused(&cluster().with_pipeline(json!({})).change(unordered), &[reason]);
    let to_database = request_with("target_urls", json!([TO]));
    assert_refused(
        &cluster().create(to_database),
        &["`--embed` needs an Elasticsearch"],
    );
    for (field, key, fix) in [
        ("sink_config", "copy.where", "`--sink-config`; use `--where`"),
        ("source_config", "copy.embed", "`--source-config`; use `--embed`"),
    ] {
        let misplaced = request_with(field, json!({key: EMPTY}));
        assert_refused(&cluster().create(misplaced), &[fix]);
    }
    let older_workers = Memory::new();
    assert_refused(
        &older_workers.create(request()),
        &["`--where`; upgrade", "`--embed`; upgrade"],
    );
}

#[test]
fn patch_replaces_or_removes_one_rule_and_keeps_the_others() {
    let cluster = cluster().with_pipeline(request());
    assert_eq!(
        actions(&cluster.change(json!({"conditions": [ORDERS]}))),
        ["KEEP"; 3]
    );
    let qualified = "public.\"empty\": id = 2";
    assert_valid(&cluster.change(json!({"conditions": [qualified]})), &[]);
    assert_eq!(
        cluster.config(SOURCE)["copy.where"],
        format!("{ORDERS}; {qualified}")
    );
    assert!(cluster.validated(SINK).is_null(), "a target may be down");

    let removal = json!({
        "remove_conditions": ["empty"], "remove_target_schemas": ["public"], "remove_embeds": ["orders.other"],
    });
    assert_valid(&cluster.change(removal.clone()), &[]);
    assert_eq!(cluster.config(SOURCE)["copy.where"], ORDERS);
    assert_has(
        &cluster.config(SEARCH_SINK),
        &json!({"copy.casts": "decimal(9,2)=text", "copy.embed": null}),
    );
    assert_valid(&cluster.change(removal), &["no `--where` for \"public.empty\""]);
}

#[test]
fn added_table_and_its_condition_are_stored_together() {
    let cluster = cluster().with_pipeline(json!({"ordered": true, "tables": ["orders"]}));
    assert_valid(
        &cluster.change(json!({"add_tables": ["empty"], "conditions": [EMPTY]})),
        &[],
    );
    assert_eq!(cluster.take_steps(), ["Patch shop-source"]);
    assert_eq!(cluster.config(SOURCE)["copy.where"], EMPTY);
}

#[test]
fn added_target_must_repeat_the_conditions_in_any_order() {
    let cluster = cluster().with_pipeline(json!({"ordered": true, "conditions": [EMPTY, ORDERS]}));
    let forgotten = json!({"ordered": true, "target_urls": [INDEXES]});
    assert_refused(
        &cluster.create(forgotten),
        &["it has `--where 'empty: id = 1' --where"],
    );
    let repeated = request_with("target_urls", json!([INDEXES]));
    assert_eq!(actions(&cluster.create(repeated)), ["KEEP", "CREATE"]);
}

fn search_request(more: &Value) -> Value {
    let mut request = json!({"ordered": true, "target_urls": [INDEXES], "embeds": [EMBED]});
    let fields = request.as_object_mut().unwrap();
    fields.extend(more.as_object().unwrap().clone());
    request
}

#[test]
fn new_search_sink_exposes_only_roots_and_named_tables_that_no_rule_joins() {
    let request = search_request(&json!({"tables": ["orders", "empty", "my pages", "log*"]}));
    let cluster = cluster().with_pipeline(request.clone());
    let assert_searchable = |tables: &str| {
        let expected = json!({"copy.embed.only": "true", "copy.searchable.tables": tables});
        assert_has(&cluster.config(SINK), &expected);
    };
    assert_searchable("public.\"my pages\"");
    assert_eq!(actions(&cluster.create(request)), ["KEEP"; 2]);

    // The root keeps its index without its last rule, and the joined table is not exposed.
    assert!(
        cluster
            .change(json!({"remove_embeds": ["orders.other"]}))
            .is_valid
    );
    assert_searchable("public.\"my pages\",orders");
}

#[test]
fn new_search_sink_deletes_earlier_indexes_only_on_request() {
    let cluster = cluster().on(SINK, |answer| {
        answer.warn("copy.searchable.tables", "deletes 1 searchable index(es)");
    });
    let unchanged = search_request(&json!({}));
    assert_refused(&cluster.create(unchanged), &["copy.embed.only=false"]);

    let confirmed = search_request(&json!({"sink_config": {"copy.embed.only": "true"}}));
    assert_valid(&cluster.create(confirmed), &["deletes 1 searchable index(es)"]);
}

#[test]
fn search_sink_that_gets_its_first_rule_keeps_its_indexes_until_asked() {
    let tables = json!({"tables": ["*"]});
    let cluster = cluster().with_pipeline(json!({"ordered": true, "target_urls": [INDEXES]}));
    assert_valid(&cluster.change(json!({"embeds": [EMBED]})), &[]);

    assert_eq!(cluster.config(SINK)["copy.embed.only"], "false");

    let repeated = cluster.create(search_request(&tables));
    assert_valid(&repeated, &[]);
    assert_eq!(actions(&repeated), ["KEEP"; 2]);

    let advised = json!({"tables": ["*"], "sink_config": {"copy.embed.only": "true"}});
    assert_eq!(
        actions(&cluster.create(search_request(&advised))),
        ["KEEP", "UPDATE"]
    );
    assert_valid(&cluster.create(search_request(&tables)), &[]);
    assert_eq!(cluster.config(SINK)["copy.embed.only"], "true");
}
