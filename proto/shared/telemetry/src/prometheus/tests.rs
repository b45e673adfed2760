//! Tests the exposition format, including a round trip of arbitrary label values through an independent parser.

use std::borrow::Cow;

use proptest::prelude::*;

use super::*;
use crate::metrics::Histogram;

fn written(give: impl FnOnce(&mut Text<&mut dyn FnMut(String)>)) -> String {
    let mut all = String::new();
    let mut out = |piece: String| all.push_str(&piece);
    let mut text = Text::new(&mut out as &mut dyn FnMut(String));
    give(&mut text);
    text.finish();
    all
}

fn label(key: &'static str, value: &'static str) -> Label<'static> {
    (key, Cow::Borrowed(value))
}

#[test]
fn metric_family_gets_help_and_type_lines_only_if_it_has_samples() {
    let text = written(|text| {
        text.family("nothing", Kind::Gauge, "of this there is none");
        text.family("tasks", Kind::Gauge, "how many \"tasks\"\nthere are");
        text.sample(&[], 3.0);
        text.family("lag", Kind::Untyped, "behind");
        text.sample(&[label("topic", "a\"b\\c\nd"), label("partition", "0")], f64::NAN);
        text.sample(&[label("topic", "ü")], f64::INFINITY);
        text.sample(&[], 1_795_375_660_676.5);
    });
    let expected = r#"# HELP tasks how many "tasks"\nthere are
# TYPE tasks gauge
tasks 3
# HELP lag behind
# TYPE lag untyped
lag{topic="a\"b\\c\nd",partition="0"} NaN
lag{topic="ü"} +Inf
lag 1795375660676.5
"#;
    assert_eq!(text, expected);
}

#[test]
fn histogram_buckets_are_cumulative() {
    let histogram = Histogram::default();
    for millis in [1, 30, 30, 120_000] {
        histogram.add(std::time::Duration::from_millis(millis));
    }
    let text = written(|text| {
        text.family("took_seconds", Kind::Histogram, "how long");
        text.histogram(&[label("operation", "get")], &histogram.counts());
    });
    for line in [
        r#"took_seconds_bucket{operation="get",le="0.001"} 1"#,
        r#"took_seconds_bucket{operation="get",le="0.025"} 1"#,
        r#"took_seconds_bucket{operation="get",le="0.05"} 3"#,
        r#"took_seconds_bucket{operation="get",le="60"} 3"#,
        r#"took_seconds_bucket{operation="get",le="+Inf"} 4"#,
        r#"took_seconds_sum{operation="get"} 120.061"#,
        r#"took_seconds_count{operation="get"} 4"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

/// Parses the value of a line's only label.
fn read_label(line: &str) -> String {
    let mut value = String::new();
    let mut characters = line.strip_prefix("m{l=\"").unwrap().chars();
    loop {
        match characters.next().unwrap() {
            '"' => break,
            '\\' => value.push(match characters.next().unwrap() {
                'n' => '\n',
                other => other,
            }),
            other => value.push(other),
        }
    }
    assert_eq!(characters.as_str(), "} 1");
    value
}

proptest! {
    #[test]
    fn label_values_round_trip_through_escaping(value in "(\\PC|[\"\\\\\n]){0,12}") {
        let text = written(|text| {
            text.family("m", Kind::Gauge, &value);
            text.sample(&[("l", Cow::Borrowed(value.as_str()))], 1.0);
        });
        let lines: Vec<&str> = text.split_terminator('\n').collect();
        prop_assert_eq!(lines.len(), 3);
        prop_assert_eq!(read_label(lines[2]), value);
    }
}
