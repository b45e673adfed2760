//! Runs Kafka Connect and Towpath side by side on the same cases and compares the results.

mod answers;
mod areas;
mod avro;
mod calls;
mod cdc;
mod differences;
mod generate;
mod keys;
#[cfg(test)]
mod notation;
mod plugins;
mod records;
mod rest;
mod systems;
mod validations;

use std::error::Error;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};

use crate::areas::Summary;
use crate::cdc::Dialect;
use crate::records::Runner;
use crate::systems::{Environment, Systems};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Runs Kafka Connect and Towpath side by side on the same cases and compares the results.
#[derive(Debug, Parser)]
#[command(name = "towpath-oracle")]
struct Args {
    /// Seed for the generated cases; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// How many records go through generated configurations
    #[arg(long, default_value_t = 1000)]
    cases: usize,
    /// How many generated tables each `cdc-*` area captures
    #[arg(long, default_value_t = 40)]
    cdc_cases: usize,
    /// How many scenarios the `calls` area runs; they have consecutive seeds
    #[arg(long, default_value_t = 40)]
    call_cases: u64,
    /// The folder of another release's Java host, for the `calls` area
    #[arg(long)]
    java_host: Option<String>,
    /// Do not shrink the first mismatch of a `cdc-*` area, which takes a minute or more
    #[arg(long)]
    no_shrink: bool,
    /// Compare only these areas
    #[arg(long, value_enum)]
    area: Vec<Area>,
    /// The broker, `host:port`
    #[arg(long, env = "KAFKA_BOOTSTRAP", default_value = "")]
    kafka: String,
    /// URL of the schema registry's Confluent-compatible API
    #[arg(long, env = "SCHEMA_REGISTRY_URL")]
    registry: Option<String>,
    /// The folder of `tests/services` that the broker was started in
    #[arg(long, env = "TOWPATH_SERVICES_DIR", default_value = "")]
    services: PathBuf,
    /// Run only the record cases in this file, which has the format of tests/suites/oracle/cases/records.jsonl
    #[arg(long)]
    table: Option<PathBuf>,
    /// Keep logs and files here
    #[arg(long)]
    folder: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Area {
    Avro,
    Calls,
    CdcMariadb,
    CdcMysql,
    CdcPostgres,
    Plugins,
    Records,
    Rest,
    Validate,
}

const CDC_AREAS: [(Area, Dialect); 3] = [
    (Area::CdcPostgres, Dialect::Postgres),
    (Area::CdcMysql, Dialect::MySql),
    (Area::CdcMariadb, Dialect::MariaDb),
];

fn main() -> ExitCode {
    let args = Args::parse();
    let runtime = tokio::runtime::Runtime::new().map_err(Into::into);
    let outcome = runtime.and_then(|runtime| runtime.block_on(compare(args)));
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints a line, ignoring errors in case standard output is closed.
fn say(text: &str) {
    writeln!(std::io::stdout(), "{text}").ok();
}

async fn compare(args: Args) -> Outcome<bool> {
    let mut temporary = tempfile::tempdir()?;
    let folder = args.folder.unwrap_or_else(|| temporary.path().to_owned());
    std::fs::create_dir_all(&folder)?;

    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    say(&format!("oracle: seed {seed}"));

    let only = if args.table.is_some() {
        vec![Area::Records]
    } else {
        args.area
    };
    let wanted = |area: Area| only.is_empty() || only.contains(&area);
    let cases = areas::record_cases(args.table.as_deref(), seed, args.cases)?;

    let environment = Environment {
        kafka: args.kafka,
        registry: args.registry.filter(|_| wanted(Area::Avro)),
        services: args.services,
        folder,
        run: rand::random(),
        jars: None,
        debezium: None,
        scripted: None,
    };

    let mut summaries = Vec::new();
    if [Area::Rest, Area::Validate, Area::Records, Area::Avro]
        .into_iter()
        .any(wanted)
    {
        let systems = Systems::start(environment.clone()).await?;
        let mut runner = Runner::new(&systems)?;
        if wanted(Area::Rest) {
            summaries.push(areas::requests(&systems).await?);
        }
        if wanted(Area::Validate) {
            summaries.push(areas::validations(&systems, seed, args.cases / 10).await?);
        }
        if wanted(Area::Records) {
            summaries.extend(areas::records(&mut runner, &cases).await?);
        }
        if let Some(registry) = &systems.environment.registry {
            summaries.push(avro::compare(&mut runner, registry, seed, args.cases / 5).await?);
        }
    }

    let dialects = CDC_AREAS.into_iter().filter(|(area, _)| wanted(*area));
    let dialects: Vec<Dialect> = dialects.map(|(_, dialect)| dialect).collect();
    summaries.extend(cdc::compare(&environment, &dialects, seed, args.cdc_cases, !args.no_shrink).await?);
    if wanted(Area::Calls) {
        let seeds = (seed..seed + args.call_cases).chain(calls::FAILED_BEFORE);
        summaries.push(calls::compare(&environment, seeds, args.java_host).await?);
    }
    if wanted(Area::Plugins) {
        summaries.push(plugins::compare(environment).await?);
    }

    let is_same = summarize(&summaries);
    // The mismatches name journals and logs in this folder.
    temporary.disable_cleanup(!is_same);
    Ok(is_same)
}

/// Prints the results, and returns whether all areas are free of mismatches.
fn summarize(summaries: &[Summary]) -> bool {
    for summary in summaries {
        let Summary {
            area,
            cases,
            mismatches,
        } = summary;
        say(&format!("oracle {area}: {cases} cases, {mismatches} mismatches"));
    }
    summaries.iter().all(|summary| summary.mismatches == 0)
}
