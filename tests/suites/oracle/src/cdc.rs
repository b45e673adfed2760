//! The areas `cdc-postgres`, `cdc-mysql` and `cdc-mariadb`, which compare Debezium in Kafka Connect with the native
//! connector on one database server. Starting Debezium takes seconds, so a group of cases shares a database, a
//! configuration and a pair of connectors.
//!
//! Where Debezium loses or garbles data, Towpath differs on purpose. The tables `cases/cdc-*.jsonl` avoid those inputs,
//! each with a `note` that gives the reason. The manual lists the differences in `docs/*-cdc*.md`.

mod avro_datum;
mod capture;
mod case;
mod compare;
mod database;
mod mysql;
mod names;
mod postgres;
mod registry;
mod run;
mod settings;

use std::time::Duration;

use futures::{StreamExt, stream};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use towpath_testkit::{Service, Services, repository_root};

use self::case::Case;
use self::compare::{Difference, differences, without_leaks};
use self::registry::Registry;
use self::run::Runner;
use self::settings::Settings;
use crate::areas::{Summary, table};
use crate::systems::{Environment, Jars, Side, Systems};
use crate::{Outcome, say};

const CASES_PER_GROUP: usize = 20;
const CONCURRENT_GROUPS: usize = 3;
/// The number of rounds of statements, including the one before the connectors start.
const ROUNDS: usize = 4;
/// How long a connector may take to catch up on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of differences that are shown for one case.
const MOST_SHOWN: usize = 6;

/// The kind of database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Dialect {
    Postgres,
    MySql,
    MariaDb,
}

#[derive(Clone, Debug)]
struct Group {
    dialect: Dialect,
    settings: Settings,
    is_avro: bool,
    cases: Vec<Case>,
}

/// A group that shows a difference. It has one case, unless the difference belongs to the whole group.
struct Mismatch {
    group: Group,
    differences: Vec<Difference>,
}

/// Compares `count` generated cases for each dialect. The first mismatch of each is shrunk if `shrinks` is set.
pub(crate) async fn compare(
    common: &Environment,
    dialects: &[Dialect],
    seed: u64,
    count: usize,
    shrinks: bool,
) -> Outcome<Vec<Summary>> {
    let mut dialects = dialects.to_vec();
    if dialects.contains(&Dialect::MySql)
        && !Services::available("the oracle area cdc-mysql", &[Service::MySql]).await?
    {
        say("oracle cdc-mysql: not run, because MySQL cannot be installed");
        dialects.retain(|dialect| *dialect != Dialect::MySql);
    }
    if dialects.is_empty() {
        return Ok(Vec::new());
    }

    // These areas have their own instances, because Debezium's jars would change the plugin lists that others compare.
    let plugins: Vec<&str> = dialects.iter().map(|dialect| dialect.plugin()).collect();
    let environment = Environment {
        folder: common.folder.join("cdc"),
        registry: None,
        debezium: Some(Jars::fetch(&plugins).await?.connectors),
        run: common.run.wrapping_add(2),
        ..common.clone()
    };
    let systems = Systems::start(environment).await?;
    let runner = Runner::new(&systems, Registry::start());

    let mut summaries = Vec::new();
    for dialect in dialects {
        summaries.push(compare_area(&runner, dialect, seed, count, shrinks).await?);
    }
    Ok(summaries)
}

async fn compare_area(
    runner: &Runner<'_>,
    dialect: Dialect,
    seed: u64,
    count: usize,
    shrinks: bool,
) -> Outcome<Summary> {
    let area = dialect.area();
    let folder = &runner.systems.environment.folder;
    let groups = groups(dialect, seed, count)?;
    let runs = stream::iter(&groups).map(|group| async move { (group, runner.run(group).await) });
    let mut runs = runs.buffered(CONCURRENT_GROUPS);

    let mut mismatches = Vec::new();
    let mut records = 0;
    let mut rejected = Vec::new();
    while let Some((group, run)) = runs.next().await {
        let run = run?;
        for (side, output) in Side::BOTH.into_iter().zip(&run.outputs) {
            let lines: String = output
                .records
                .iter()
                .map(|record| record.to_string() + "\n")
                .collect();
            let name = format!("{area}-{}-{}.jsonl", group.cases[0].number, side.letter());
            std::fs::write(folder.join(name), lines)?;
        }

        records += run.outputs[0].records.len();
        rejected.extend(run.rejected);
        for (case, differences) in without_leaks(differences(&run.outputs, group.dialect), &group.settings) {
            let group = case.map_or_else(
                || group.clone(),
                |case| group.with_cases(&group.cases[case..=case]),
            );
            let mismatch = Mismatch { group, differences };
            mismatch.show(seed);
            mismatches.push(mismatch);
        }
    }

    std::fs::write(
        folder.join(format!("{area}-rejected-sql.log")),
        rejected.join("\n"),
    )?;
    say(&format!(
        "{area}: Debezium wrote {records} records; the server rejected {} transactions",
        rejected.len()
    ));

    let summary = Summary {
        area,
        cases: count,
        mismatches: mismatches.len(),
    };
    if let Some(first) = mismatches.into_iter().next().filter(|_| shrinks) {
        say("The first mismatch, shrunk:");
        shrink(runner, first).await?.show(seed);
    }
    Ok(summary)
}

/// Generates the groups of cases. Every third group uses Avro, starting with the second.
fn groups(dialect: Dialect, seed: u64, count: usize) -> Outcome<Vec<Group>> {
    let all_settings = read_table("cdc-settings.jsonl")?;
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut groups = Vec::new();
    for first in (0..count).step_by(CASES_PER_GROUP) {
        let is_avro = groups.len() % 3 == 1;
        let numbers = first..count.min(first + CASES_PER_GROUP);
        let settings = settings::generate(rng, &all_settings, dialect, is_avro);
        let cases = match dialect {
            Dialect::Postgres => postgres::cases(rng, &settings, numbers)?,
            Dialect::MySql | Dialect::MariaDb => mysql::cases(rng, dialect, &settings, numbers)?,
        };
        groups.push(Group {
            dialect,
            settings,
            is_avro,
            cases,
        });
    }
    Ok(groups)
}

fn read_table<T: DeserializeOwned>(name: &str) -> Outcome<Vec<T>> {
    table(&std::fs::read_to_string(
        repository_root().join("tests/suites/oracle/cases").join(name),
    )?)
}

/// Removes cases, columns, statements and settings for as long as the first difference remains.
async fn shrink(runner: &Runner<'_>, mut mismatch: Mismatch) -> Outcome<Mismatch> {
    let path = mismatch.differences[0].path.clone();

    // Returns the smallest part of a group that still differs at that path.
    let reproduce = async |group: Group| -> Outcome<Option<Mismatch>> {
        let found = differences(&runner.run(&group).await?.outputs, group.dialect);
        let found = without_leaks(found, &group.settings).into_iter();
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
        // A regex naming strategy is invalid without its expressions.
        if key.starts_with("topic.") && (key.ends_with(".regex") || key.ends_with(".replacement")) {
            continue;
        }
        mismatch = reproduce(candidate).await?.unwrap_or(mismatch);
    }
    Ok(mismatch)
}

impl Dialect {
    fn area(self) -> &'static str {
        match self {
            Self::Postgres => "cdc-postgres",
            Self::MySql => "cdc-mysql",
            Self::MariaDb => "cdc-mariadb",
        }
    }

    fn plugin(self) -> &'static str {
        match self {
            Self::Postgres => "debezium-postgres",
            Self::MySql => "debezium-mysql",
            Self::MariaDb => "debezium-mariadb",
        }
    }

    /// Whether a table line with this `only` list applies. An empty list means all dialects.
    fn is_among(self, only: &[Self]) -> bool {
        only.is_empty() || only.contains(&self)
    }
}

impl Group {
    fn has(&self, key: &str, value: &str) -> bool {
        self.settings.get(key).is_some_and(|actual| actual == value)
    }

    fn with_cases(&self, cases: &[Case]) -> Self {
        Self {
            dialect: self.dialect,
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
            dialect,
            settings,
            is_avro,
            cases,
        } = &self.group;
        let numbers: Vec<usize> = cases.iter().map(|case| case.number).collect();
        let format = if *is_avro { "Avro" } else { "JSON" };
        say(&format!(
            "{}: seed {seed}, cases {numbers:?}, {format}, {settings:?}",
            dialect.area()
        ));
        for difference in self.differences.iter().take(MOST_SHOWN) {
            say(&difference.to_string());
        }
        if let [case] = &cases[..] {
            say(&case.script(0, ROUNDS));
        }
    }
}
