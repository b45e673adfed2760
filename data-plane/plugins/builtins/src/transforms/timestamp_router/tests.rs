//! Tests the cases where TimestampRouter deliberately differs from Kafka Connect. The recorded results in
//! `transforms.tsv` cover the rest.

use towpath_connect::{ErrorKind, Value};

use super::*;

fn route(router: &mut TimestampRouter, timestamp: Option<i64>) -> Result<Topic> {
    let mut record = ConnectRecord::of_value("orders".into(), None, Value::from("secret"));
    record.timestamp = timestamp;
    Ok(router.apply(record, RecordOrigin::Source)?.unwrap().topic)
}

#[test]
fn a_bad_format_is_refused_before_the_first_record() {
    for (config, expected) in [
        (
            ("timestamp.format", "bad"),
            "Invalid value bad for configuration timestamp.format: Illegal pattern character 'b'",
        ),
        (
            ("timestamp.format", "'x"),
            "Invalid value 'x for configuration timestamp.format: Unterminated quote",
        ),
    ] {
        let error = TimestampRouter::new(&[config].into_iter().collect()).unwrap_err();
        assert_eq!((error.kind(), error.message()), (ErrorKind::Config, expected));
    }
    let mut config = ConfigMap::new();
    config.insert_null("topic.format");
    let error = TimestampRouter::new(&config).unwrap_err();
    assert!(error.message().starts_with("`topic.format` is null"), "{error}");
}

#[test]
fn missing_timestamp_error_names_only_the_topic() {
    let mut router = TimestampRouter::new(&ConfigMap::new()).unwrap();
    let error = route(&mut router, None).unwrap_err();
    assert_eq!(
        (error.kind(), error.message()),
        (
            ErrorKind::Data,
            "Timestamp missing on record: it came with topic \"orders\""
        )
    );
}

#[test]
fn records_of_the_same_day_share_a_cached_topic_name() {
    let mut router = TimestampRouter::new(&ConfigMap::new()).unwrap();
    let first = route(&mut router, Some(0)).unwrap();
    assert_eq!(first.as_ref(), "orders-19700101");
    assert!(Arc::ptr_eq(&first, &route(&mut router, Some(1)).unwrap()));
    assert_eq!(
        route(&mut router, Some(86_400_000)).unwrap().as_ref(),
        "orders-19700102"
    );
}

#[test]
fn week_year_without_a_week_gets_a_warning() {
    for (pattern, count) in [
        ("YYYY-MM-dd", 1),
        ("YYYY-'w'MM", 1),
        ("YYYY-ww", 0),
        ("'Y'yyyy", 0),
    ] {
        let config = towpath_connect::ConfigMap::from_iter([("timestamp.format", pattern)]);
        assert_eq!(super::config_def().warnings(&config).len(), count, "{pattern}");
    }
}
