//! Shrinks a mismatching case, so that it is readable and can be added to the case table.

use serde_json::Value as Json;

use super::{Case, Difference, Runner, Way, differences};
use crate::Outcome;

/// The maximum number of shrinking rounds. Each takes a few seconds.
const MOST_ROUNDS: usize = 8;

/// A case whose outcomes differ, and how.
#[derive(Clone, Debug)]
pub(crate) struct Mismatch {
    pub(crate) case: Case,
    pub(crate) differences: Vec<Difference>,
}

/// Shrinks each mismatch. A mismatch that no smaller case reproduces keeps its original case.
pub(crate) async fn shrink(runner: &mut Runner<'_>, mut mismatches: Vec<Mismatch>) -> Outcome<Vec<Mismatch>> {
    let mut open: Vec<usize> = (0..mismatches.len()).collect();
    for _round in 0..MOST_ROUNDS {
        let candidates: Vec<(usize, Case)> = open
            .iter()
            .flat_map(|&index| {
                smaller(&mismatches[index].case)
                    .into_iter()
                    .map(move |case| (index, case))
            })
            .collect();
        if candidates.is_empty() {
            break;
        }

        let cases: Vec<Case> = candidates.iter().map(|(_, case)| case.clone()).collect();
        let outcomes = runner.run(&cases).await?;
        let mut shrunk: Vec<usize> = Vec::new();
        for ((index, case), outcome) in candidates.into_iter().zip(outcomes) {
            let differences = differences(&case, &outcome);
            if !differences.is_empty() && !shrunk.contains(&index) {
                mismatches[index] = Mismatch { case, differences };
                shrunk.push(index);
            }
        }
        open = shrunk;
    }
    Ok(mismatches)
}

/// Returns simpler variants of a case, starting with those that remove the most.
fn smaller(case: &Case) -> Vec<Case> {
    let with_records = |records: Vec<Json>| Case {
        records,
        ..case.clone()
    };
    if case.records.len() > 1 {
        return case
            .records
            .iter()
            .map(|record| with_records(vec![record.clone()]))
            .collect();
    }

    let mut out = without_a_transform(case);
    out.extend(
        case.config
            .keys()
            .filter(|key| key.ends_with(".predicate"))
            .map(|key| {
                let mut smaller = case.clone();
                smaller.config.remove(key);
                smaller.config.remove(&key.replace(".predicate", ".negate"));
                smaller
            }),
    );

    let Some(record) = case.records.first() else {
        return out;
    };
    let mut bare = record.clone();
    for member in ["headers", "keySchema", "key", "timestamp"] {
        if let Some(members) = bare.as_object_mut() {
            members.shift_remove(member);
        }
    }
    if bare != *record {
        out.push(with_records(vec![bare]));
    }

    if case.way == Way::Source {
        out.extend(
            without_a_field(record)
                .into_iter()
                .map(|record| with_records(vec![record])),
        );
    }
    out
}

fn without_a_transform(case: &Case) -> Vec<Case> {
    let names = case.config.get("transforms").map_or("", String::as_str);
    let names: Vec<&str> = names.split(',').filter(|name| !name.is_empty()).collect();
    let without = names.iter().map(|name| {
        let mut smaller = case.clone();
        smaller
            .config
            .retain(|key, _| !key.starts_with(&format!("transforms.{name}.")));
        let others: Vec<&str> = names.iter().filter(|other| *other != name).copied().collect();
        if others.is_empty() {
            smaller.config.remove("transforms");
        } else {
            smaller.config.insert("transforms".to_owned(), others.join(","));
        }
        smaller
    });
    without.collect()
}

fn without_a_field(record: &Json) -> Vec<Json> {
    let members = record["value"].as_object().into_iter().flatten();
    let names = members
        .map(|(name, _)| name)
        .filter(|name| !name.starts_with('$'));
    let without = names.map(|name| {
        let mut smaller = record.clone();
        if let Some(Json::Array(fields)) = smaller.pointer_mut("/valueSchema/fields") {
            fields.retain(|field| field[0] != **name);
        }
        if let Some(Json::Object(members)) = smaller.get_mut("value") {
            members.shift_remove(name);
        }
        smaller
    });
    without.collect()
}
