//! Sends records through a source or a sink in both systems. Defines the cases, runs many at once, and compares the
//! results.

mod compare;
mod java_errors;
mod journal;
mod outcome;
mod run;
mod shrink;
mod topics;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

pub(crate) use self::compare::{Difference, differences};
pub(crate) use self::outcome::CaseOutcome;
pub(crate) use self::run::Runner;
pub(crate) use self::shrink::{Mismatch, shrink};
pub(crate) use self::topics::{Topics, outgoing};

/// Whether a case tests a source or a sink.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Way {
    Source,
    Sink,
}

/// One configuration and the records that go through it. In a case table it is one line of JSON.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Case {
    pub(crate) way: Way,
    /// What the case is about.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) note: String,
    /// The settings of converters, transforms and predicates. The runner adds all other settings.
    pub(crate) config: BTreeMap<String, String>,
    /// For a source, the records that its task sends, in the notation of `notation.rs`, with `topic`, `timestamp` and
    /// `headers`. For a sink, the contents of the topic, as strings or `{"$bytes": …}`.
    pub(crate) records: Vec<Json>,
}

impl Case {
    /// Whether a record may have a map, whose order Java does not keep.
    fn has_maps(&self) -> bool {
        self.way == Way::Sink || self.records.iter().any(has_map)
    }
}

fn has_map(record: &Json) -> bool {
    let is_free = |schema: &str, value: &str| {
        let schema = &record[schema];
        (schema.is_null() && record[value].is_object()) || schema.to_string().contains("\"map\"")
    };
    let headers = record["headers"].as_array().into_iter().flatten();
    is_free("keySchema", "key")
        || is_free("valueSchema", "value")
        || headers.into_iter().any(|header| header[2].is_object())
}
