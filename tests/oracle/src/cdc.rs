//! The `cdc-postgres` area, which compares Debezium in Kafka Connect with the native connector on one PostgreSQL
//! server. Starting Debezium takes seconds, so a group of cases shares a database, a configuration and a pair of
//! connectors.
//!
//! Where Debezium loses or garbles data, Towpath differs on purpose. The tables `cases/cdc-*.jsonl` avoid those inputs,
//! each with a `note` that gives the reason. The manual lists the differences in `docs/postgres-cdc*.md`.

mod avro_datum;
mod case;
mod compare;
mod database;
mod registry;
mod run;
mod settings;
mod tables;
mod types;

use std::time::Duration;

use futures::{StreamExt, stream};
use rand::SeedableRng;
use rand::rngs::StdRng;
use towpath_testkit::{Service, Services, repository_root};

use self::case::Case;
use self::compare::{Difference, differences};
use self::registry::Registry;
use self::run::Runner;
use self::settings::Settings;
use crate::areas::{Summary, table};
use crate::systems::{Jars, Place, Side, Systems};
use crate::{Outcome, say};

const CASES_PER_GROUP: usize = 20;
const CONCURRENT_GROUPS: usize = 3;
/// The number of rounds of statements, including the one before the connectors start.
const ROUNDS: usize = 4;
/// How long a connector may take to catch up on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of differences that are shown for one case.
const MOST_SHOWN: usize = 6;

#[derive(Clone, Debug)]
struct Group {
    settings: Settings,
    is_avro: bool,
    cases: Vec<Case>,
}

/// A group that shows a difference. It has one case, unless the difference belongs to the whole group.
struct Mismatch {
    group: Group,
    differences: Vec<Difference>,
}

/// The area has its own instances, because Debezium's jars would change the plugin lists that other areas compare.
pub(crate) async fn place(common: &Place) -> Outcome<Place> {
    Ok(Place {
        folder: common.folder.join("cdc"),
        registry: None,
        debezium: Some(Jars::fetch(&["debezium-postgres"]).await?.connectors),
        run: common.run.wrapping_add(2),
        ..common.clone()
    })
}

/// Compares `count` generated cases. The first mismatch is shrunk if `shrinks` is set.
pub(crate) async fn compare(systems: &Systems, seed: u64, count: usize, shrinks: bool) -> Outcome<Summary> {
    let server = Services::require(&[Service::Postgres]).await?.postgres();
    let runner = &Runner::new(systems, server, Registry::start().await?);
    let groups = groups(seed, count)?;
    let runs = stream::iter(&groups).map(|group| async move { (group, runner.run(group).await) });
    let mut runs = runs.buffered(CONCURRENT_GROUPS);
    let (mut mismatches, mut records, mut rejected) = (Vec::new(), 0, Vec::new());
    while let Some((group, run)) = runs.next().await {
        let run = run?;
        for (side, output) in Side::BOTH.into_iter().zip(&run.outputs) {
            let lines: String = output
                .records
                .iter()
                .map(|record| record.to_string() + "\n")
                .collect();
            let name = format!("cdc-{}-{}.jsonl", group.cases[0].number, side.letter());
            std::fs::write(systems.place.folder.join(name), lines)?;
        }
        records += run.outputs[0].records.len();
        rejected.extend(run.rejected);
        for (case, differences) in differences(&run.outputs) {
            let group = case.map_or_else(
                || group.clone(),
                |case| group.with_cases(&group.cases[case..=case]),
            );
            let mismatch = Mismatch { group, differences };
            mismatch.show(seed);
            mismatches.push(mismatch);
        }
    }
    std::fs::write(systems.place.folder.join("rejected-sql.log"), rejected.join("\n"))?;
    say(&format!(
        "cdc-postgres: Debezium wrote {records} records; the server rejected {} transactions",
        rejected.len()
    ));
    let summary = Summary {
        area: "cdc-postgres",
        cases: count,
        mismatches: mismatches.len(),
    };
    if let Some(first) = mismatches.into_iter().next().filter(|_| shrinks) {
        say("The first mismatch, shrunk:");
        shrink(runner, first).await?.show(seed);
    }
    Ok(summary)
}

/// Every third group uses Avro, starting with the second.
fn groups(seed: u64, count: usize) -> Outcome<Vec<Group>> {
    let read = |name: &str| std::fs::read_to_string(repository_root().join("tests/oracle/cases").join(name));
    let all_settings: Vec<settings::Entry> = table(&read("cdc-settings.jsonl")?)?;
    let all_types: Vec<types::Entry> = table(&read("cdc-types.jsonl")?)?;
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut groups = Vec::new();
    for first in (0..count).step_by(CASES_PER_GROUP) {
        let is_avro = groups.len() % 3 == 1;
        let numbers = first..count.min(first + CASES_PER_GROUP);
        let settings = settings::generate(rng, &all_settings, is_avro);
        let types = types::available(&all_types, &settings);
        groups.push(Group {
            settings,
            is_avro,
            cases: numbers.map(|number| tables::case(rng, &types, number)).collect(),
        });
    }
    Ok(groups)
}

/// Removes cases, columns, statements and settings for as long as the first difference remains.
async fn shrink(runner: &Runner<'_>, mut mismatch: Mismatch) -> Outcome<Mismatch> {
    let path = mismatch.differences[0].path.clone();
    // Returns the smallest part of a group that still differs at that path.
    let reproduce = async |group: Group| -> Outcome<Option<Mismatch>> {
        let found = differences(&runner.run(&group).await?.outputs).into_iter();
        let found = found.filter(|(_, differences)| differences.iter().any(|found| found.path == path));
        let found = found.map(|(case, differences)| Mismatch {
            group: case.map_or_else(
                || group.clone(),
                |case| group.with_cases(&group.cases[case..=case]),
            ),
            differences,
        });
        Ok(found.min_by_key(|mismatch| mismatch.group.size()))
    };
    'smaller: loop {
        let group = &mismatch.group;
        let candidates = match &group.cases[..] {
            // All variants of one case run as a single group.
            [case] => vec![group.with_cases(&case.smaller())],
            cases => cases
                .chunks(cases.len().div_ceil(2))
                .map(|half| group.with_cases(half))
                .collect(),
        };
        for candidate in candidates {
            if let Some(smaller) = reproduce(candidate)
                .await?
                .filter(|found| found.group.size() < group.size())
            {
                mismatch = smaller;
                continue 'smaller;
            }
        }
        break;
    }
    for key in mismatch.group.settings.clone().keys() {
        let mut candidate = mismatch.group.clone();
        candidate.settings.remove(key);
        mismatch = reproduce(candidate).await?.unwrap_or(mismatch);
    }
    Ok(mismatch)
}

impl Group {
    fn with_cases(&self, cases: &[Case]) -> Self {
        Self {
            settings: self.settings.clone(),
            is_avro: self.is_avro,
            cases: cases.to_vec(),
        }
    }

    fn size(&self) -> usize {
        self.cases.iter().map(Case::size).sum()
    }
}

impl Mismatch {
    fn show(&self, seed: u64) {
        let Group {
            settings,
            is_avro,
            cases,
        } = &self.group;
        let numbers: Vec<usize> = cases.iter().map(|case| case.number).collect();
        let format = if *is_avro { "Avro" } else { "JSON" };
        say(&format!(
            "cdc-postgres: seed {seed}, cases {numbers:?}, {format}, {settings:?}"
        ));
        for difference in self.differences.iter().take(MOST_SHOWN) {
            say(&difference.to_string());
        }
        if let [case] = &cases[..] {
            say(&case.script(0, ROUNDS));
        }
    }
}
