//! Benchmarks change data capture from PostgreSQL or MySQL: the native connector, Debezium in Kafka Connect, and the
//! server alone. Both connectors have Debezium's default settings.

mod latency;
pub(crate) mod mysql;
pub(crate) mod postgres;
mod runs;

use clap::ValueEnum;
use serde::Serialize;

use self::runs::Bench;
use crate::report::{cell, median, note, print_line, print_row};
use crate::{Outcome, quiet};

/// Records with schemas are several times larger, so those cases use this fraction of `--records`.
const SMALL_DIVISOR: u32 = 5;
const BACKLOG_TRANSACTION_ROWS: u32 = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// The server to capture from
    #[arg(long, value_enum, default_value = "postgres")]
    database: Database,
    /// Run only these cases
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Case>,
    /// Measure only these systems
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<Side>,
    /// Rows in the snapshot and in the backlog. The cases with schemas, and the warm-up, use a fifth
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(5..))]
    records: u32,
    /// Rows in the large transaction
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    transaction_rows: u32,
    /// Changes whose latency is measured, at 1,000 per second
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    changes: u32,
    /// Tables in the restart case
    #[arg(long, default_value_t = 10_000)]
    tables: u32,
    /// Number of runs per system; the median is reported
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Do not wait for the machine to be idle before each run
    #[arg(long)]
    no_wait: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Database {
    Postgres,
    Mysql,
}

/// The table that a case captures.
#[derive(Clone, Copy, Debug)]
struct Table {
    name: &'static str,
    rows: u32,
    /// `None` if the rows are inserted one by one.
    transaction_rows: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Case {
    /// The initial snapshot of one table, as JSON without schemas
    Snapshot,
    /// Inserts that wait in the log, in transactions of 100 rows, as JSON without schemas
    Backlog,
    /// The snapshot with the JSON converter's defaults
    SnapshotSchemas,
    /// The backlog with the JSON converter's defaults
    BacklogSchemas,
    /// One large transaction, to measure memory; Towpath only
    Transaction,
    /// The time from sending an INSERT until a consumer has its record; PostgreSQL only
    Latency,
    /// The time from resuming a stopped connector with many tables until its first record; MySQL only
    Restart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Side {
    Towpath,
    KafkaConnect,
    /// psql or pg_recvlogical, with the output discarded; PostgreSQL only
    Server,
}

/// The measurements of one run. CPU time and memory are those of the worker.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Figures {
    records_per_s: f64,
    records_per_cpu_s: Option<f64>,
    peak_rss_mb: Option<f64>,
    median_ms: Option<f64>,
    p99_ms: Option<f64>,
    /// The duration of the run. It is left out of the latency case.
    seconds: Option<f64>,
}

#[derive(Serialize)]
struct Line {
    case: Case,
    system: Side,
    records: u32,
    #[serde(flatten)]
    figures: Figures,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let cases = selected(&args.only);
    let sides = selected(&args.systems);
    let mut bench = Bench::start(args.database, sides.contains(&Side::KafkaConnect)).await?;

    let mut lines = Vec::new();
    for case in cases {
        for &system in sides.iter().filter(|side| case.applies_to(args.database, **side)) {
            let label = format!("{}, {}", name(&case), name(&system));
            // The broker needs the warm-up too, whichever system runs first.
            if system != Side::Server && !matches!(case, Case::Latency | Case::Restart) {
                note(&format!("{label}: warming up"));
                bench
                    .measure(case, system, args.table(Case::BacklogSchemas))
                    .await?;
            }

            let table = args.table(case);
            bench
                .prepare(table, if case == Case::Restart { args.tables } else { 0 })
                .await?;
            let mut runs = Vec::new();
            for _ in 0..args.runs {
                if !args.no_wait {
                    quiet::wait().await?;
                }
                let figures = bench.measure(case, system, table).await?;
                note(&format!("{label}: {}", serde_json::to_string(&figures)?));
                runs.push(figures);
            }

            lines.push(Line {
                case,
                system,
                records: table.rows,
                figures: Figures::median(&runs),
            });
        }
    }

    print(&lines, args.json)
}

pub(crate) fn selected<T: ValueEnum>(chosen: &[T]) -> Vec<T> {
    if chosen.is_empty() {
        T::value_variants()
    } else {
        chosen
    }
    .to_vec()
}

pub(crate) fn name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().unwrap_or_default();
    value.get_name().to_owned()
}

impl Args {
    fn table(&self, case: Case) -> Table {
        let (name, rows, transaction_rows) = match case {
            Case::Snapshot | Case::Backlog => ("orders", self.records, Some(BACKLOG_TRANSACTION_ROWS)),
            Case::SnapshotSchemas | Case::BacklogSchemas => (
                "few_orders",
                self.records / SMALL_DIVISOR,
                Some(BACKLOG_TRANSACTION_ROWS),
            ),
            Case::Transaction => ("bulk_orders", self.transaction_rows, Some(self.transaction_rows)),
            Case::Latency => ("live_orders", self.changes, None),
            Case::Restart => ("late_orders", 1, None),
        };
        Table {
            name,
            rows,
            transaction_rows,
        }
    }
}

impl Case {
    fn is_snapshot(self) -> bool {
        matches!(self, Self::Snapshot | Self::SnapshotSchemas)
    }

    fn has_schemas(self) -> bool {
        matches!(self, Self::SnapshotSchemas | Self::BacklogSchemas)
    }

    fn applies_to(self, database: Database, side: Side) -> bool {
        match (self, database, side) {
            (Self::Latency, Database::Mysql, _) | (Self::Restart, Database::Postgres, _) => false,
            (_, _, Side::Towpath) => true,
            (_, _, Side::KafkaConnect) => self != Self::Transaction,
            (_, _, Side::Server) => {
                database == Database::Postgres && matches!(self, Self::Snapshot | Self::Backlog)
            }
        }
    }
}

impl Figures {
    fn median(runs: &[Self]) -> Self {
        let optional = |figure: fn(&Self) -> Option<f64>| {
            let values: Option<Vec<f64>> = runs.iter().map(figure).collect();
            values.map(|values| median(&values, |value| *value))
        };
        Self {
            records_per_s: median(runs, |run| run.records_per_s),
            records_per_cpu_s: optional(|run| run.records_per_cpu_s),
            peak_rss_mb: runs.iter().filter_map(|run| run.peak_rss_mb).reduce(f64::max),
            median_ms: optional(|run| run.median_ms),
            p99_ms: optional(|run| run.p99_ms),
            seconds: optional(|run| run.seconds),
        }
    }
}

fn print(lines: &[Line], as_json: bool) -> Outcome<()> {
    if !as_json {
        let headings = [
            "records/s",
            "x Java",
            "records/CPU-s",
            "x Java",
            "peak MB",
            "median ms",
            "p99 ms",
            "seconds",
        ];
        print_row("case", "system", &headings);
    }

    for line in lines {
        if as_json {
            print_line(&serde_json::to_string(line)?);
            continue;
        }

        let is_java = |other: &&Line| other.case == line.case && other.system == Side::KafkaConnect;
        let own = line.figures;
        let java = lines.iter().find(is_java).map(|java| java.figures);
        let cells = [
            (Some(own.records_per_s), 0),
            (java.map(|java| own.records_per_s / java.records_per_s), 1),
            (own.records_per_cpu_s, 0),
            (
                java.and_then(|java| Some(own.records_per_cpu_s? / java.records_per_cpu_s?)),
                1,
            ),
            (own.peak_rss_mb, 0),
            (own.median_ms, 1),
            (own.p99_ms, 1),
            (own.seconds, 1),
        ];
        print_row(&name(&line.case), &name(&line.system), &cells.map(cell));
    }
    Ok(())
}
