//! Tests the results of a preview, its limits, and the plugins that it refuses to run.

use serde_json::json;
use towpath_config::tenant::Allowlists;
use towpath_connect::ConfigDef;

use super::*;
use crate::registry;

const SCRIPT: &str = "com.example.Script";

/// The built-in plugins, and a transform that is marked as Java.
fn catalog() -> PluginCatalog {
    let native = registry::with_hosted(registry::plugins(), Vec::new());
    let filter = native.find(
        PluginKind::Transformation,
        "org.apache.kafka.connect.transforms.Filter",
    );
    let constructor = filter.unwrap().constructor.clone();
    let script = InstalledPlugin::new(SCRIPT, "1", ConfigDef::new, constructor).in_java();
    PluginCatalog::new(registry::with_hosted(registry::plugins(), vec![script]))
}

/// Previews a configuration of space-separated `key=value` pairs, in which `K.` stands for Kafka's package.
fn preview(config: &str, records: &[Value], tenant: Option<&Tenant>) -> std::result::Result<Value, String> {
    let config = config.replace("K.", "org.apache.kafka.connect.transforms.");
    let pairs = config
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap());
    let preview = run(&pairs.collect(), records, &catalog(), tenant);
    preview
        .map(|preview| json!(preview))
        .map_err(|error| Chain(&error).to_string())
}

#[test]
fn preview_reports_each_record_as_transformed_dropped_or_failed() {
    let config = "connector.class=FileStreamSink transforms=skip,cast,place predicates=deleted
        transforms.skip.type=K.Filter transforms.skip.predicate=deleted
        predicates.deleted.type=K.predicates.RecordIsTombstone
        transforms.cast.type=K.Cast$Value transforms.cast.spec=id:int64
        transforms.place.type=K.InsertField$Value transforms.place.offset.field=at";
    let records = [
        json!({"topic": "t", "offset": 9, "value": {"id": "9007199254740993"}}),
        json!({"topic": "t", "value": null}),
        json!({"topic": "t", "value": {"id": "x"}}),
    ];
    let results = &preview(config, &records, None).unwrap()["results"];
    let value = |step: usize| results[0]["steps"][step]["record"]["value"].clone();
    assert_eq!(value(0), json!({"id": "9007199254740993"}));
    assert_eq!(value(2), json!({"id": 9_007_199_254_740_993_i64, "at": 9}));
    assert_eq!(
        results[1],
        json!({"steps": [], "dropped_by": "skip", "error": null})
    );
    let error = results[2]["error"].as_str().unwrap();
    assert!(error.starts_with("transform `cast`: "), "{error}");
}

#[test]
fn invalid_or_oversized_preview_input_gets_a_specific_error() {
    let record = json!({"topic": "t"});
    let hosted = format!("transforms=a transforms.a.type={SCRIPT}");
    let long_chain = format!(
        "transforms={} transforms.a.type=K.HoistField$Value transforms.a.field=a",
        ["a"; MAX_TRANSFORMS].join(",")
    );

    for (keys, records, expected) in [
        ("", vec![record.clone(); 21], "`records` has 21 entries"),
        (
            "",
            vec![record.clone(), json!({"valeu": 1})],
            "record 2: it is not a valid record: unknown field `valeu`",
        ),
        (
            "",
            vec![json!({"topic": "t", "value_schema": 1})],
            "record 1: `value` cannot be read",
        ),
        ("transforms=a", vec![], "`transforms.a.type` is not set"),
        (hosted.as_str(), vec![], "a preview runs only native plugins"),
        (
            long_chain.as_str(),
            vec![json!({"topic": "t", "value": "x".repeat(50_000)})],
            "bytes of output",
        ),
    ] {
        let error = preview(
            &format!("connector.class=FileStreamSource {keys}"),
            &records,
            None,
        )
        .unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_tenants_allowlists_apply_to_the_class_and_to_the_final_topic() {
    let tenant = Tenant {
        name: "orders".to_owned(),
        allow: Allowlists {
            classes: vec!["FileStreamSourceConnector".to_owned()],
            topics: vec!["orders.*".to_owned()],
            ..Allowlists::default()
        },
    };
    let error = preview("connector.class=FileStreamSink", &[], Some(&tenant)).unwrap_err();
    assert!(error.contains("tenants.orders.allow.classes"), "{error}");

    let config = "connector.class=FileStreamSource transforms=route transforms.route.type=K.RegexRouter
        transforms.route.regex=paid transforms.route.replacement=orders.paid";
    let records = [json!({"topic": "paid"}), json!({"topic": "billing"})];
    let results = &preview(config, &records, Some(&tenant)).unwrap()["results"];
    assert_eq!(results[0]["error"], Value::Null);
    let error = results[1]["error"].as_str().unwrap();
    assert!(error.contains("may not write to topic \"billing\""), "{error}");
}
