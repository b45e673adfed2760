//! The areas that are compared, each with its table of cases and with generated ones.

use std::path::Path;

use serde_json::Value as Json;

use crate::records::{Case, Mismatch, Runner, Way, differences, shrink};
use crate::rest::{self, Difference};
use crate::systems::Systems;
use crate::validations::{self, Validation};
use crate::{Outcome, generate, say};

/// Connectors that run at the same time in each system.
const BATCH: usize = 60;
/// The number of mismatches that are shrunk and shown. The rest are only counted.
const MOST_SHOWN: usize = 12;

/// The results for one area.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) area: &'static str,
    pub(crate) cases: usize,
    pub(crate) mismatches: usize,
}

pub(crate) fn table<T: serde::de::DeserializeOwned>(lines: &str) -> Outcome<Vec<T>> {
    let lines = lines.lines().enumerate();
    let read = lines.map(|(index, line)| {
        serde_json::from_str(line).map_err(|error| format!("line {} of a table: {error}", index + 1).into())
    });
    read.collect()
}

/// Returns the record cases in `file`, or else the built-in table plus `count` generated cases.
pub(crate) fn record_cases(file: Option<&Path>, seed: u64, count: usize) -> Outcome<Vec<Case>> {
    if let Some(file) = file {
        return table(&std::fs::read_to_string(file)?);
    }
    let mut cases = table(include_str!("../cases/records.jsonl"))?;
    cases.extend(generate::cases(seed, count));
    Ok(cases)
}

/// Compares the records that pass through sources and sinks.
pub(crate) async fn records(runner: &mut Runner<'_>, cases: &[Case]) -> Outcome<Vec<Summary>> {
    let mut mismatches = Vec::new();
    for batch in cases.chunks(BATCH) {
        for (case, outcomes) in batch.iter().zip(runner.run(batch).await?) {
            let differences = differences(case, &outcomes);
            if !differences.is_empty() {
                let case = case.clone();
                mismatches.push(Mismatch { case, differences });
            }
        }
    }

    let summary = |area, way| Summary {
        area,
        cases: cases
            .iter()
            .filter(|case| case.way == way)
            .map(|case| case.records.len())
            .sum(),
        mismatches: mismatches
            .iter()
            .filter(|mismatch| mismatch.case.way == way)
            .count(),
    };
    let summaries = vec![summary("source", Way::Source), summary("sink", Way::Sink)];

    mismatches.truncate(MOST_SHOWN);
    show(&shrink(runner, mismatches).await?)?;
    Ok(summaries)
}

/// Prints mismatches, each with a line that can be added to the case table.
pub(crate) fn show(mismatches: &[Mismatch]) -> Outcome<()> {
    for mismatch in mismatches.iter().take(MOST_SHOWN) {
        for difference in &mismatch.differences {
            say(&difference.to_string());
        }
        say(&format!("{}\n", serde_json::to_string(&mismatch.case)?));
    }
    Ok(())
}

/// Compares the responses to scripts of REST requests.
pub(crate) async fn requests(systems: &Systems) -> Outcome<Summary> {
    let mut summary = Summary {
        area: "rest",
        cases: 0,
        mismatches: 0,
    };
    for script in table::<rest::Script>(include_str!("../cases/rest.jsonl"))? {
        summary.cases += script.steps.len();
        summary.take(rest::run(systems, &script).await?);
    }
    Ok(summary)
}

/// Compares the results of configuration validation.
pub(crate) async fn validations(systems: &Systems, seed: u64, count: usize) -> Outcome<Summary> {
    let mut cases: Vec<Validation> = table(include_str!("../cases/validations.jsonl"))?;
    cases.extend(validations::generated(seed, count, &cases));
    let mut summary = Summary {
        area: "validate",
        cases: cases.len(),
        mismatches: 0,
    };
    for case in &cases {
        summary.take(rest::run(systems, &case.to_script()).await?);
    }
    Ok(summary)
}

impl Summary {
    pub(crate) fn take(&mut self, differences: Vec<Difference>) {
        self.mismatches += differences.len();
        for difference in differences {
            let body = difference
                .request
                .body
                .as_ref()
                .map_or_else(String::new, Json::to_string);
            say(&format!(
                "{} {body}\n {}\n",
                difference.request.request, difference.what
            ));
        }
    }
}
