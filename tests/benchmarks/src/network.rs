//! `tests/bench network`: the file connectors against brokers behind a delaying proxy.

mod cases;
pub(crate) mod cluster;
mod latency;
pub(crate) mod observer;
mod runs;
mod table;

use crate::Outcome;
use crate::quiet;
use crate::report::note;
use crate::systems::System;
use cases::{CASES, Case};
use runs::Site;
use table::{Measured, Table};

/// The number of warm-up runs. After a single run, the JVM is still compiling.
const WARM_UP_RUNS: usize = 2;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// Number of runs per case and system; the median is reported
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Run only the cases whose names contain one of these words
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Systems to measure. librdkafka alone is not measured for latency, or with transactions
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = System::ALL)]
    systems: Vec<System>,
    /// Skip the latency measurements
    #[arg(long)]
    no_latency: bool,
    /// Do not wait for the machine to be idle before each run
    #[arg(long)]
    no_wait: bool,
}

impl Args {
    async fn await_idle_machine(&self) -> Outcome<()> {
        if self.no_wait { Ok(()) } else { quiet::wait().await }
    }
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let is_wanted =
        |case: &&Case| args.only.is_empty() || args.only.iter().any(|word| case.name().contains(word));
    let mut cases: Vec<&Case> = CASES.iter().filter(is_wanted).collect();
    if cases.is_empty() {
        let names: Vec<_> = CASES.iter().map(Case::name).collect();
        return Err(format!("`--only` matches none of the cases: {}", names.join(", ")).into());
    }
    let needs = |case: &Case| (case.brokers, case.is_exactly_once, case.tasks);
    cases.sort_by_key(|case| needs(case));
    let mut table = Table::default();
    for group in cases.chunk_by(|one, other| needs(one) == needs(other)) {
        let mut site = Site::start(group[0], args.systems.contains(&System::KafkaConnect)).await?;
        for case in group {
            table.add(case, measure(&mut site, case, args).await?);
        }
    }
    table.print(args.json)
}

async fn measure(site: &mut Site, case: &Case, args: &Args) -> Outcome<Vec<Measured>> {
    let applies = |system: &&System| **system != System::Librdkafka || !case.is_exactly_once;
    let mut all: Vec<_> = args
        .systems
        .iter()
        .filter(applies)
        .copied()
        .map(Measured::new)
        .collect();

    let name = case.name();
    site.prepare(case).await?;
    // Warm up with every system, because the broker's JVM compiles again for another client's requests.
    note(&format!("{name}: warming up"));
    for _ in 0..WARM_UP_RUNS {
        for measured in &all {
            site.throughput(measured.system, case).await?;
        }
    }

    for run in 1..=args.runs {
        // Interleave the systems so that background noise affects all of them equally.
        for measured in &mut all {
            args.await_idle_machine().await?;
            let (figures, brokers) = site.throughput(measured.system, case).await?;
            let rate = figures.records / figures.seconds;
            note(&format!(
                "{name}: {} run {run}: {rate:.0} records/s, {figures}",
                measured.system
            ));
            measured.runs.push(figures);
            measured.brokers.push(brokers);
        }
    }

    for measured in &mut all {
        if !args.no_latency && case.has_latency() && measured.system != System::Librdkafka {
            args.await_idle_machine().await?;
            let latency = site.latency(measured.system, case).await?;
            note(&format!("{name}: {}: {latency:?}", measured.system));
            measured.latency = Some(latency);
        }
    }
    Ok(all)
}
