//! Quickstarts, offsets, pace and configuration.

use std::time::Duration;

use towpath_connect::config_def::Recommend;
use towpath_connect::{ConfigMap, Plugin, SourceRecord, Value};
use towpath_testkit::conformance::{self, SourceRun};

pub(crate) fn plugin() -> Plugin {
    towpath_datagen::plugins()[0]
}

pub(crate) fn config(more: &[(&str, &str)]) -> ConfigMap {
    let basics = [
        ("kafka.topic", "t"),
        ("max.interval", "0"),
        ("iterations", "50"),
        ("random.seed", "21"),
    ];
    basics.iter().chain(more).copied().collect()
}

pub(crate) async fn generate(more: &[(&str, &str)]) -> Vec<SourceRecord> {
    let mut run = SourceRun::start(&plugin(), &config(more), &[]).await.unwrap();
    run.take(50).await.unwrap()
}

#[tokio::test]
async fn source_passes_the_conformance_suite() {
    conformance::source(&plugin(), &config(&[("quickstart", "orders")]), 50)
        .await
        .unwrap();
}

#[test]
fn every_key_of_the_java_connector_is_known() {
    let keys = "kafka.topic max.interval iterations schema.string schema.filename schema.keyfield quickstart random.seed";
    conformance::original_keys(&plugin(), keys).unwrap();
}

#[tokio::test]
async fn typical_configurations_are_accepted() {
    let undefined = conformance::examples(towpath_datagen::plugins(), include_str!("configurations.jsonl"));
    // A widely copied misspelling, which the worker warns about.
    assert_eq!(undefined.await.unwrap(), ["maxInterval"; 2]);
}

#[tokio::test]
async fn every_quickstart_gives_varied_records_with_keys() {
    let keys = (plugin().config_def)();
    let Recommend::Values(names) = &keys.key("quickstart").unwrap().recommend else {
        panic!("the quickstarts are not listed");
    };
    assert_eq!(names.len(), 38);
    for name in names {
        let records = generate(&[("quickstart", name)]).await;
        assert!(
            records
                .iter()
                .any(|other| other.record.key != records[0].record.key),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_task_continues_from_an_offset_of_the_java_connector() {
    let pageviews = [("quickstart", "pageviews")];
    let mut stored = generate(&pageviews).await.remove(0);
    stored.source_partition = serde_json::from_str(r#"{"task.id":0}"#).unwrap();
    stored.source_offset =
        serde_json::from_str(r#"{"task.generation":3,"current.iteration":49,"random.seed":-7}"#).unwrap();
    let mut run = SourceRun::start(&plugin(), &config(&pageviews), &[stored])
        .await
        .unwrap();
    let [last] = &run.take(1).await.unwrap()[..] else {
        panic!("one of the 50 iterations was left");
    };
    assert_eq!(last.record.key, Value::Int64(491));
    assert_eq!(
        last.record.value_schema.as_ref().unwrap().name(),
        Some("ksql.pageviews")
    );
    let headers = last
        .record
        .headers
        .iter()
        .map(|header| (&*header.key, header.value.as_integer().unwrap()));
    assert_eq!(
        Vec::from_iter(headers),
        [("task.generation", 3), ("task.id", 0), ("current.iteration", 49)]
    );
}

#[tokio::test(start_paused = true)]
async fn records_are_paced_by_max_interval() {
    let began = tokio::time::Instant::now();
    generate(&[("quickstart", "users"), ("max.interval", "1000")]).await;
    // Simulated time: 49 pauses of half a second on average.
    assert!((Duration::from_secs(5)..Duration::from_secs(50)).contains(&began.elapsed()));
}

#[tokio::test]
async fn validation_error_names_the_setting_and_suggests_a_fix() {
    let users = ("quickstart", "users");
    for (more, key, hint) in [
        (&[][..], "quickstart", "must be set"),
        (&[("quickstart", "user")], "quickstart", "users"),
        (&[users, ("schema.string", "{}")], "schema.string", "remove one"),
        (&[users, ("schema.keyfield", "id")], "schema.keyfield", "userid"),
        (&[("schema.string", "{\n,")], "schema.string", "line 2"),
        (
            &[("schema.filename", "missing.avsc")],
            "schema.filename",
            "missing.avsc",
        ),
    ] {
        let problems = conformance::validate(&plugin(), &config(more)).await;
        assert!(
            matches!(&problems[..], [(name, text)] if name == key && text.contains(hint)),
            "{problems:?}"
        );
    }
}
