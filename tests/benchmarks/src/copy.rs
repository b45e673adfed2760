//! `tests/bench copy`: whole databases, from PostgreSQL and MySQL through Kafka into PostgreSQL and a search index. Each
//! case measures one stage with Towpath, an older build, Debezium's connectors in Kafka Connect, and the server alone.

mod alone;
pub(crate) mod cases;
mod committed;
mod config;
pub(crate) mod progress;
pub(crate) mod results;
mod runs;
mod search;
pub(crate) mod tables;
pub(crate) mod verify;

use std::path::PathBuf;

use clap::ValueEnum;
use serde::Serialize;

use self::cases::{Case, Stage};
use self::results::{Figures, Line};
use self::runs::Bench;
use crate::Outcome;
use crate::cdc::{name, selected};
use crate::report::note;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// Run only these cases. The default is all but those with 2,000 tables
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Case>,
    /// Measure only these systems
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<Side>,
    /// The directory with `towpath-worker` and `towpath-control-plane` of an older build
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Number of runs per case and system; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Multiply the number of rows in each case by this factor
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Profile Towpath's worker with `perf record`, and keep each case's last profile here. `TOWPATH_PROFILE=dist`
    /// builds with symbols
    #[arg(long, value_name = "DIR")]
    perf: Option<PathBuf>,
    /// Do not wait for the machine to be idle before each run
    #[arg(long)]
    no_wait: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Side {
    Towpath,
    /// The build in `--baseline`
    Baseline,
    /// Debezium's sources and JDBC sink, after a warm-up run
    KafkaConnect,
    /// The database or the search index alone, without Kafka
    Server,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let mut cases = selected(&args.only);
    cases.retain(|case| !args.only.is_empty() || !case.is_optional());
    let sides = args.sides();
    let bench = Bench::start(args, &cases, sides.contains(&Side::KafkaConnect)).await?;
    let mut lines = Vec::new();
    for case in cases {
        match measure(&bench, case, &sides).await {
            Ok(measured) => lines.extend(measured),
            Err(error) => {
                results::print(&lines, args.json)?;
                note(&format!("{}: the case failed, and has no figures", name(&case)));
                return Err(error);
            }
        }
    }
    results::print(&lines, args.json)
}

async fn measure(bench: &Bench<'_>, case: Case, sides: &[Side]) -> Outcome<Vec<Line>> {
    let label = name(&case);
    let mut sides = sides.to_vec();
    if case.plan().stage == Stage::Search && sides.contains(&Side::KafkaConnect) {
        note(&format!(
            "{label}: skipping Kafka Connect, because `tests/services` has no Java search sink"
        ));
        sides.retain(|side| *side != Side::KafkaConnect);
    }

    // The servers need a warm-up too, even if Kafka Connect is not measured.
    let java = sides.iter().find(|side| **side == Side::KafkaConnect);
    let Some(&first) = java.or(sides.first()) else {
        return Ok(Vec::new());
    };

    note(&format!("{label}: preparing"));
    let input = bench.prepare(case).await?;
    note(&format!("{label}, {}: warming up", name(&first)));
    bench.measure(&input, first).await?;

    let mut runs: Vec<Vec<Figures>> = vec![Vec::new(); sides.len()];
    for number in 1..=bench.args.runs {
        // Interleave the systems so that background noise affects all of them equally.
        for (side, measured) in sides.iter().zip(&mut runs) {
            note(&format!("{label}, {}: run {number}", name(side)));
            let figures = bench.measure(&input, *side).await?;
            note(&format!("  {}", serde_json::to_string(&figures)?));
            measured.push(figures);
        }
    }

    bench.discard(&input).await?;
    Ok(results::lines(case, input.tables.records, &sides, &runs))
}

impl Args {
    fn sides(&self) -> Vec<Side> {
        let mut sides = selected(&self.systems);
        let programs = self.baseline.as_ref();
        let has_baseline = programs.is_some_and(|programs| programs.join("towpath-worker").is_file());
        if sides.contains(&Side::Baseline) && !has_baseline {
            note("skipping the baseline: `--baseline` does not name a directory with `towpath-worker`");
            sides.retain(|side| *side != Side::Baseline);
        }
        sides
    }
}
