//! Compares the outcomes of a case in the two systems.

use std::fmt;

use serde_json::Value as Json;

use super::Case;
use super::java_errors::message_of;
use super::outcome::{CaseOutcome, RecordError};
use crate::answers::same_text;
use crate::differences::wanted_outcome;

/// Timestamps within an hour of the current time count as "now".
const NOW_MS: u64 = 3_600_000;

/// One thing that differs.
#[derive(Clone, Debug)]
pub(crate) struct Difference {
    what: String,
    pub(crate) java: String,
    pub(crate) towpath: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, java, towpath } = self;
        write!(f, "{what}\n  Kafka Connect: {java}\n  Towpath:       {towpath}")
    }
}

/// Lists how Towpath's outcome differs from Kafka Connect's, excluding intentional differences.
pub(crate) fn differences(case: &Case, [java, towpath]: &[CaseOutcome; 2]) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut note = |what: &str, java: Option<String>, towpath: Option<String>| {
        let text = |text: Option<String>| text.unwrap_or_else(|| "none".to_owned());
        let difference = Difference {
            what: what.to_owned(),
            java: text(java),
            towpath: text(towpath),
        };
        if wanted_outcome(&difference).is_none() {
            found.push(difference);
        }
    };

    if java.refused != towpath.refused {
        note(
            "the refusal of the connector",
            java.refused.clone(),
            towpath.refused.clone(),
        );
    }
    if !same_failure(java.failed.as_deref(), towpath.failed.as_deref()) {
        let traces = [java, towpath].map(|outcome| outcome.failed.as_deref().map(without_code));
        let [java, towpath] = traces;
        note("the failure of the task", java, towpath);
    }

    let pairs = [
        (&java.written, &towpath.written, "record"),
        (&java.letters, &towpath.letters, "dead letter"),
    ];
    for (java, towpath, what) in pairs {
        let count = java.len().max(towpath.len());
        let mut pairs = (0..count).map(|index| (index, java.get(index), towpath.get(index)));
        // Report only the first mismatch, because it may have shifted the later records.
        if let Some((index, java, towpath)) =
            pairs.find(|(_, java, towpath)| !same(*java, *towpath, case.has_maps()))
        {
            note(
                &format!("{what} {index}"),
                java.map(Json::to_string),
                towpath.map(Json::to_string),
            );
        }
    }

    for number in 0..case.records.len() {
        let [java, towpath] =
            [java, towpath].map(|outcome| outcome.errors.iter().find(|error| error.number == number));
        if !same_error(java, towpath) {
            let text = |error: &RecordError| format!("{} in {}: {}", error.stage, error.class, error.message);
            note(
                &format!("the error of record {number}"),
                java.map(text),
                towpath.map(text),
            );
        }
    }
    found
}

/// Removes the Java stack frames from a trace.
fn without_code(trace: &str) -> String {
    let lines: Vec<&str> = trace.lines().filter(|line| !line.starts_with('\t')).collect();
    lines.join("\n")
}

fn same_error(java: Option<&RecordError>, towpath: Option<&RecordError>) -> bool {
    let (Some(java), Some(towpath)) = (java, towpath) else {
        return java.is_none() && towpath.is_none();
    };
    (&java.stage, &java.class) == (&towpath.stage, &towpath.class)
        && same_text(&java.message, &towpath.message)
}

/// Compares only the root cause of the traces, because each runtime wraps it in its own wording.
fn same_failure(java: Option<&str>, towpath: Option<&str>) -> bool {
    let cause = |trace: &str| message_of(trace.rsplit("Caused by: ").next().unwrap_or_default());
    match (java, towpath) {
        (None, None) => true,
        (Some(java), Some(towpath)) => towpath.contains(&cause(java)),
        _ => false,
    }
}

/// Compares two values. Java's maps are unordered, so the order of entries is ignored wherever a map may occur.
fn same(java: Option<&Json>, towpath: Option<&Json>, has_maps: bool) -> bool {
    let (Some(java), Some(towpath)) = (java, towpath) else {
        return java.is_none() && towpath.is_none();
    };
    match (java, towpath) {
        (Json::Object(java), Json::Object(towpath)) => {
            java.len() == towpath.len()
                && java
                    .iter()
                    .all(|(key, java)| match (key.as_str(), towpath.get(key)) {
                        ("timestamp", Some(towpath)) => java == towpath || (is_now(java) && is_now(towpath)),
                        (_, towpath) => same(Some(java), towpath, has_maps),
                    })
        }
        (Json::Array(java), Json::Array(towpath)) => {
            java.len() == towpath.len()
                && (java
                    .iter()
                    .zip(towpath)
                    .all(|(java, towpath)| same(Some(java), Some(towpath), has_maps))
                    || has_maps && same_pairs(java, towpath))
        }
        (Json::String(java), Json::String(towpath)) => {
            java == towpath || has_maps && same_in_any_order(java, towpath)
        }
        _ => java == towpath,
    }
}

/// Compares the entries of maps with non-string keys, in any order.
fn same_pairs(java: &[Json], towpath: &[Json]) -> bool {
    let are_pairs = java
        .iter()
        .all(|pair| pair.as_array().is_some_and(|pair| pair.len() == 2));
    are_pairs
        && java
            .iter()
            .all(|one| towpath.iter().any(|other| same(Some(one), Some(other), true)))
}

/// Compares JSON, or text that contains a map, ignoring the order of entries.
fn same_in_any_order(java: &str, towpath: &str) -> bool {
    let parsed = |text: &str| {
        serde_json::from_str::<Json>(text)
            .ok()
            .filter(|json| !json.is_string())
    };
    match (parsed(java), parsed(towpath)) {
        (Some(java), Some(towpath)) => same(Some(&java), Some(&towpath), true),
        _ => same_text(java, towpath),
    }
}

fn is_now(timestamp: &Json) -> bool {
    let now = towpath_clock::now_ms().cast_unsigned();
    timestamp
        .as_u64()
        .is_some_and(|timestamp| timestamp.abs_diff(now) < NOW_MS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn record_comparison_ignores_order_only_for_map_entries() {
        let one = json!({"value": "{\"a\":1,\"b\":[2]}"});
        let other = json!({"value": "{\"b\":[2],\"a\":1}"});
        assert!(same(Some(&one), Some(&other), true));
        assert!(!same(Some(&one), Some(&other), false));
        let changed = json!({"value": "{\"a\":2,\"b\":[1]}"});
        assert!(!same(Some(&one), Some(&changed), true));
        assert!(!same(
            Some(&json!({"timestamp": 5})),
            Some(&json!({"timestamp": 6})),
            true
        ));
    }
}
