//! Tests date formatting and parsing against results recorded from Java.

use super::DateFormat;

const VECTORS: &str = include_str!("../../testdata/java_date_format.tsv");
/// The current time that the vectors assume.
const NOW_MS: i64 = 1_794_608_000_000;

/// Runs `answer` on each vector of the given kind and returns the results that differ from Java's.
fn differences(kind: &str, answer: impl Fn(&str, &str) -> String) -> Vec<String> {
    let vectors = VECTORS
        .lines()
        .filter_map(|line| line.strip_prefix(kind)?.strip_prefix('\t'));
    let mut seen = 0;
    let mut wrong = Vec::new();
    for vector in vectors {
        seen += 1;
        let mut columns = vector.split('\t');
        let pattern = columns.next().unwrap();
        let (input, expected) = match (columns.next(), columns.next()) {
            (Some(input), Some(expected)) => (input, expected),
            (Some(expected), None) => ("", expected),
            _ => panic!("a vector has two or three columns: {vector}"),
        };
        let got = answer(pattern, &input.replace("\\t", "\t"));
        if got != expected {
            wrong.push(format!("{pattern:?} of {input:?}: {got:?}, Java: {expected:?}"));
        }
    }
    assert!(seen > 0, "there are vectors of kind {kind}");
    wrong
}

#[test]
fn instants_are_formatted_as_java_does() {
    let wrong = differences("F", |pattern, millis| {
        DateFormat::at(pattern, NOW_MS)
            .unwrap()
            .format(millis.parse().unwrap())
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn text_is_parsed_as_java_does() {
    let wrong = differences("P", |pattern, text| {
        let parsed = DateFormat::at(pattern, NOW_MS).unwrap().parse(text);
        parsed.map_or_else(|| "null".to_owned(), |millis| millis.to_string())
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn zone_abbreviations_outside_europe_and_the_us_are_parsed() {
    let format = DateFormat::new("EEE MMM dd HH:mm:ss zzz yyyy").unwrap();
    for (zone, expected) in [
        ("AEDT", Some(1_704_409_200_000)),
        ("KST", Some(1_704_416_400_000)),
        ("NST", Some(1_704_461_400_000)),
        ("IST", None),
    ] {
        assert_eq!(
            format.parse(&format!("Fri Jan 05 10:00:00 {zone} 2024")),
            expected,
            "{zone}"
        );
    }
}

/// Towpath deliberately differs from Java here, so the vectors do not cover these cases.
#[test]
fn digits_after_a_decimal_separator_are_fractional_seconds() {
    for (pattern, text, millis, back) in [
        ("s.SSSSSS", "5.346789", 5346, "5.346000"),
        ("s.SSS", "5.346789", 5346, "5.346"),
        ("s.SSS", "5.3", 5300, "5.300"),
        ("s,SSSSSSX", "5,000123Z", 5000, "5,000000Z"),
    ] {
        let format = DateFormat::new(pattern).unwrap();
        assert_eq!(format.parse(text), Some(millis), "{pattern} of {text}");
        assert_eq!(format.format(millis), back, "{pattern}");
    }
}

#[test]
fn invalid_patterns_are_rejected_with_java_error_messages() {
    let wrong = differences("E", |pattern, _| match DateFormat::new(pattern) {
        Ok(_) => "ok".to_owned(),
        Err(problem) => problem.to_string(),
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}
