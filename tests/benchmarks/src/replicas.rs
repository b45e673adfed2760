//! `tests/bench replicas`: keyed changes from PostgreSQL into topics with three replicas and many partitions, beside
//! Debezium. Both connectors and their producers have default settings.

mod changes;
mod runs;

use clap::ValueEnum;
use serde::Serialize;

use self::runs::Site;
use crate::Outcome;
use crate::report::{cell, median, note, print_line, print_row};
use crate::systems::System;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// Number of runs per case and system; the median is reported
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// How the partitions are divided
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Shape::value_variants().to_vec())]
    shapes: Vec<Shape>,
    /// How the changes arrive
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Load::value_variants().to_vec())]
    loads: Vec<Load>,
    /// Do not measure Debezium
    #[arg(long)]
    no_java: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
enum Shape {
    /// One topic with 24 partitions
    #[value(name = "1x24")]
    #[serde(rename = "1x24")]
    Narrow,
    /// One topic with 200 partitions
    #[value(name = "1x200")]
    #[serde(rename = "1x200")]
    Wide,
    /// 200 tables, each with a topic of one partition
    #[value(name = "200x1")]
    #[serde(rename = "200x1")]
    Many,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Load {
    /// Inserts that wait in the log, in transactions of 200 rows
    Backlog,
    /// 1,000 inserts per second, each in its own transaction
    Busy,
    /// 10 inserts per second
    Quiet,
}

impl Shape {
    /// The number of tables, and the partitions of each table's topic.
    fn size(self) -> (usize, i32) {
        match self {
            Self::Narrow => (1, 24),
            Self::Wide => (1, 200),
            Self::Many => (200, 1),
        }
    }
}

/// The measurements of one run.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Figures {
    records_per_s: f64,
    worker_cpu_s: f64,
    broker_cpu_s: f64,
    produce_requests: f64,
    median_ms: Option<f64>,
    p99_ms: Option<f64>,
    /// The p99 of a new connector's first burst, from its first second. The other figures are from the second burst.
    first_p99_ms: Option<f64>,
}

#[derive(Serialize)]
struct Line {
    shape: Shape,
    load: Load,
    system: &'static str,
    #[serde(flatten)]
    figures: Figures,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let systems = &[System::Towpath, System::KafkaConnect][..if args.no_java { 1 } else { 2 }];
    let mut site = Site::start(!args.no_java).await?;
    let mut lines = Vec::new();

    for (index, &shape) in args.shapes.iter().enumerate() {
        site.prepare(shape).await?;
        for &system in systems.iter().filter(|_| index == 0) {
            note(&format!("warming {system} and the brokers up"));
            site.measure(system, shape, Load::Backlog).await?;
            site.measure(system, shape, Load::Busy).await?;
        }

        for &load in &args.loads {
            let mut runs = vec![Vec::new(); systems.len()];
            for _ in 0..args.runs {
                // Interleave the systems so that background noise affects both equally.
                for (&system, runs) in systems.iter().zip(&mut runs) {
                    let figures = site.measure(system, shape, load).await?;
                    note(&format!("{shape:?}, {load:?}, {system}: {figures:.1?}"));
                    runs.push(figures);
                }
            }
            lines.extend(systems.iter().zip(&runs).map(|(system, runs)| Line {
                shape,
                load,
                system: system.name(),
                figures: Figures::median(runs),
            }));
        }
        site.delete_topics().await?;
    }
    print(&lines, args.json)
}

impl Figures {
    fn median(runs: &[Self]) -> Self {
        let optional = |figure: fn(&Self) -> Option<f64>| {
            let values: Option<Vec<f64>> = runs.iter().map(figure).collect();
            values.map(|values| median(&values, |value| *value))
        };
        Self {
            records_per_s: median(runs, |run| run.records_per_s),
            worker_cpu_s: median(runs, |run| run.worker_cpu_s),
            broker_cpu_s: median(runs, |run| run.broker_cpu_s),
            produce_requests: median(runs, |run| run.produce_requests),
            median_ms: optional(|run| run.median_ms),
            p99_ms: optional(|run| run.p99_ms),
            first_p99_ms: optional(|run| run.first_p99_ms),
        }
    }
}

fn print(lines: &[Line], as_json: bool) -> Outcome<()> {
    if !as_json {
        let headings = [
            "records/s",
            "worker CPU-s",
            "broker CPU-s",
            "requests",
            "median ms",
            "p99 ms",
            "first p99 ms",
        ];
        print_row("case", "system", &headings);
    }

    for line in lines {
        if as_json {
            print_line(&serde_json::to_string(line)?);
            continue;
        }

        let figures = line.figures;
        let cells = [
            (Some(figures.records_per_s), 0),
            (Some(figures.worker_cpu_s), 1),
            (Some(figures.broker_cpu_s), 1),
            (Some(figures.produce_requests), 0),
            (figures.median_ms, 0),
            (figures.p99_ms, 0),
            (figures.first_p99_ms, 0),
        ];
        let (tables, partitions) = line.shape.size();
        print_row(
            &format!("{tables}x{partitions} {:?}", line.load).to_lowercase(),
            line.system,
            &cells.map(cell),
        );
    }
    Ok(())
}
