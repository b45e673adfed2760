//! Finds the fields in which two matched records differ.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json, json};
use towpath_schema_registry::ScratchRegistry;

use super::documents::{Document, Part, text_of};
use super::matching::Outcome;
use crate::differences::{Differences, Mismatch, Origin};
use crate::report::Mean;

/// The members of a schema that hold the schemas of an array or a map.
const NESTED_SCHEMAS: [&str; 3] = ["items", "keys", "values"];
/// The most significant digits that Java prints for a `float` and for a `double`.
const MAX_FLOAT_DIGITS: usize = 9;
const MAX_DOUBLE_DIGITS: usize = 18;

pub(super) struct Comparison {
    pub(super) differences: Differences,
    pub(super) pairs: u64,
    pub(super) has_unmatched: bool,
    /// The time from a change to its record in each runtime, by [`Side`](super::matching::Side).
    pub(super) delays: [Mean; 2],
}

impl Comparison {
    pub(super) fn new(ignored: &[String]) -> Self {
        Self {
            differences: Differences::new(ignored),
            pairs: 0,
            has_unmatched: false,
            delays: Default::default(),
        }
    }

    /// Counts an outcome. `partition_for` gives the partition to which Towpath would write a record.
    pub(super) fn add(&mut self, outcome: Outcome, partition_for: impl Fn(&Document) -> Option<i32>) {
        let value = |document: &Document| Some(document.value.payload.clone());
        let (document, mismatches) = match outcome {
            Outcome::Missing(connect) => {
                self.has_unmatched = true;
                let mismatch = Mismatch::new("missing", value(&connect), None);
                (connect, vec![mismatch])
            }
            Outcome::Extra(towpath) => {
                self.has_unmatched = true;
                let mismatch = Mismatch::new("extra", None, value(&towpath));
                (towpath, vec![mismatch])
            }
            Outcome::Pair {
                connect,
                towpath,
                swapped_with,
            } => {
                self.count(&connect, &towpath);
                let mut mismatches = mismatches(&connect, &towpath, partition_for(&towpath));
                if let Some(other) = swapped_with {
                    let is_before = connect.offset < Some(other);
                    let [connect, towpath] = [is_before, !is_before].map(|is_before| {
                        let side = if is_before { "before" } else { "after" };
                        Some(json!(format!("{side} the record at offset {other}")))
                    });
                    mismatches.push(Mismatch::new("order", connect, towpath));
                }
                (connect, mismatches)
            }
        };

        let origin = Origin {
            place: &document.topic,
            position: document.partition.zip(document.offset),
            key: Some(&document.key.payload),
        };
        self.differences.add(&origin, mismatches);
    }

    fn count(&mut self, connect: &Document, towpath: &Document) {
        self.pairs += 1;
        for (delay, document) in self.delays.iter_mut().zip([connect, towpath]) {
            if let Some((sent, changed)) = document.sent_at_ms.zip(document.changed_at_ms) {
                delay.add(sent.saturating_sub(changed).try_into().unwrap_or_default());
            }
        }
    }
}

fn mismatches(connect: &Document, towpath: &Document, partition: Option<i32>) -> Vec<Mismatch> {
    let mut found = Vec::new();
    if connect.topic != towpath.topic {
        found.push(Mismatch::new(
            "topic",
            Some(json!(*connect.topic)),
            Some(json!(*towpath.topic)),
        ));
    }
    for (field, connect, towpath) in [
        (
            "partition",
            connect.partition.map(i64::from),
            partition.map(i64::from),
        ),
        ("timestamp", connect.timestamp, towpath.timestamp),
    ] {
        if let Some((connect, towpath)) = connect
            .zip(towpath)
            .filter(|(connect, towpath)| connect != towpath)
        {
            found.push(Mismatch::new(field, Some(connect.into()), Some(towpath.into())));
        }
    }

    compare_parts("key", &connect.key, &towpath.key, &mut found);
    compare_parts("value", &connect.value, &towpath.value, &mut found);
    if connect.headers != towpath.headers {
        compare_headers(connect, towpath, &mut found);
    }
    found
}

fn compare_parts(name: &str, connect: &Part, towpath: &Part, found: &mut Vec<Mismatch>) {
    if connect.bytes == towpath.bytes {
        return;
    }
    let count = found.len();

    let mut has_other_digits = false;
    visit_differences(
        name,
        Some(&connect.payload),
        Some(&towpath.payload),
        &mut |path, connect, towpath| {
            // A key's digits matter, because they select its partition.
            if name == "value" && is_same_float(connect, towpath) {
                has_other_digits = true;
            } else {
                found.push(Mismatch::new(path, connect.cloned(), towpath.cloned()));
            }
        },
    );

    if connect.schema != towpath.schema {
        let parse = |part: &Part| serde_json::from_slice::<Json>(part.schema.as_ref()?).ok();
        compare_schemas(
            &format!("{name}_schema"),
            parse(connect).as_ref(),
            parse(towpath).as_ref(),
            found,
        );
    }

    if let Some((connect, towpath)) = connect
        .schema_id
        .zip(towpath.schema_id)
        .filter(|(one, other)| one != other)
    {
        let towpath = if ScratchRegistry::may_have_assigned(towpath) {
            json!("a new schema")
        } else {
            json!(towpath)
        };
        found.push(Mismatch::new(
            format!("{name}_schema_id"),
            Some(connect.into()),
            Some(towpath),
        ));
    }

    // Equal content in other bytes still matters, because compaction and partitioning use a key's bytes.
    if found.len() == count && !has_other_digits && !connect.is_partial && !towpath.is_partial {
        let text = |part: &Part| Some(text_of(part.bytes.as_ref()?).into());
        found.push(Mismatch::new(
            format!("{name}_bytes"),
            text(connect),
            text(towpath),
        ));
    }
}

/// Whether Towpath has the shortest text of Kafka Connect's `float` or `double`. Before Java 19, some numbers with an
/// exponent are printed with more digits than they need.
fn is_same_float(connect: Option<&Json>, towpath: Option<&Json>) -> bool {
    let (Some(Json::Number(connect)), Some(Json::Number(towpath))) = (connect, towpath) else {
        return false;
    };
    let [connect, towpath] = [connect, towpath].map(ToString::to_string);
    let digits = |text: &str| {
        let (mantissa, _) = text.split_once(['e', 'E'])?;
        Some(mantissa.bytes().filter(u8::is_ascii_digit).count())
    };
    let Some(digits) = digits(&connect)
        .zip(digits(&towpath))
        .map(|(one, other)| one.max(other))
    else {
        return false;
    };

    let double = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
    let is_towpaths = |text: &str| double(text).is_some_and(|number| double(&towpath) == Some(number));
    let is_float = || {
        connect
            .parse::<f32>()
            .is_ok_and(|float| is_towpaths(&format!("{float:e}")))
    };
    (digits <= MAX_DOUBLE_DIGITS && is_towpaths(&connect)) || (digits <= MAX_FLOAT_DIGITS && is_float())
}

/// Calls `visit` with the path and both values of each innermost field that differs.
pub(super) fn visit_differences(
    path: &str,
    connect: Option<&Json>,
    towpath: Option<&Json>,
    visit: &mut impl FnMut(&str, Option<&Json>, Option<&Json>),
) {
    match (connect, towpath) {
        _ if connect == towpath => {}
        (Some(Json::Object(connect)), Some(Json::Object(towpath))) => {
            let added = towpath.keys().filter(|name| !connect.contains_key(*name));
            for name in connect.keys().chain(added) {
                let [connect, towpath] = [connect.get(name), towpath.get(name)];
                if connect != towpath {
                    visit_differences(&format!("{path}.{name}"), connect, towpath, visit);
                }
            }
        }
        (Some(Json::Array(connect)), Some(Json::Array(towpath))) if connect.len() == towpath.len() => {
            for (connect, towpath) in connect.iter().zip(towpath) {
                visit_differences(path, Some(connect), Some(towpath), visit);
            }
        }
        _ => visit(path, connect, towpath),
    }
}

/// Compares two schemas in `JsonConverter`'s notation. A struct's fields are matched by name.
fn compare_schemas(path: &str, connect: Option<&Json>, towpath: Option<&Json>, found: &mut Vec<Mismatch>) {
    if connect == towpath {
        return;
    }
    let own = [connect, towpath].map(|schema| schema.map(own_attributes));
    if own[0] != own[1] {
        let [connect, towpath] = own;
        found.push(Mismatch::new(path, connect, towpath));
    }
    let (Some(connect), Some(towpath)) = (connect, towpath) else {
        return;
    };

    for member in NESTED_SCHEMAS {
        compare_schemas(
            &format!("{path}.{member}"),
            connect.get(member),
            towpath.get(member),
            found,
        );
    }

    let [connect, towpath] = [connect, towpath].map(fields_of);
    for name in connect.keys().chain(towpath.keys()).collect::<BTreeSet<_>>() {
        compare_schemas(
            &format!("{path}.{name}"),
            connect.get(name),
            towpath.get(name),
            found,
        );
    }
    let common = |one: &Map<String, Json>, other: &Map<String, Json>| {
        Json::from_iter(one.keys().filter(|name| other.contains_key(*name)).cloned())
    };
    let orders = [common(&connect, &towpath), common(&towpath, &connect)];
    if orders[0] != orders[1] {
        let [connect, towpath] = orders.map(Some);
        found.push(Mismatch::new(path, connect, towpath));
    }
}

/// Returns a schema without the schemas inside it.
fn own_attributes(schema: &Json) -> Json {
    let Json::Object(members) = schema else {
        return schema.clone();
    };
    let is_own = |name: &str| !["field", "fields"].contains(&name) && !NESTED_SCHEMAS.contains(&name);
    let own = members.iter().filter(|(name, _)| is_own(name));
    Json::Object(own.map(|(name, member)| (name.clone(), member.clone())).collect())
}

fn fields_of(schema: &Json) -> Map<String, Json> {
    let fields = schema["fields"].as_array().into_iter().flatten();
    fields
        .filter_map(|field| Some((field["field"].as_str()?.to_owned(), field.clone())))
        .collect()
}

fn compare_headers(connect: &Document, towpath: &Document, found: &mut Vec<Mismatch>) {
    let count = found.len();
    let names =
        |document: &Document| Vec::from_iter(document.headers.iter().map(|(name, _)| name.to_string()));
    let values = |document: &Document, wanted: &str| {
        let headers = document.headers.iter().filter(|(name, _)| **name == *wanted);
        let mut values: Vec<Json> = headers
            .map(|(_, value)| value.as_deref().map(text_of).into())
            .collect();
        if values.len() > 1 {
            Some(values.into())
        } else {
            values.pop()
        }
    };

    for name in names(connect)
        .into_iter()
        .chain(names(towpath))
        .collect::<BTreeSet<_>>()
    {
        let [connect, towpath] = [connect, towpath].map(|document| values(document, &name));
        if connect != towpath {
            found.push(Mismatch::new(format!("header.{name}"), connect, towpath));
        }
    }
    if found.len() == count {
        found.push(Mismatch::new(
            "header",
            Some(names(connect).into()),
            Some(names(towpath).into()),
        ));
    }
}
