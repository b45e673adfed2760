//! The results of the network benchmark.

use serde::Serialize;

use super::cases::Case;
use super::latency::Latency;
use crate::Outcome;
use crate::report::{Figures, median, print_line};
use crate::systems::System;

/// What a run costs the brokers.
#[derive(Clone, Copy)]
pub(super) struct BrokerFigures {
    pub(super) percent_of_core: f64,
    /// Per produce request of a source, or per fetch request of a sink.
    pub(super) records_per_request: f64,
}

/// What was measured for one system in one case.
pub(super) struct Measured {
    pub(super) system: System,
    pub(super) runs: Vec<Figures>,
    pub(super) brokers: Vec<BrokerFigures>,
    pub(super) latency: Option<Latency>,
}

impl Measured {
    pub(super) fn new(system: System) -> Self {
        Self {
            system,
            runs: Vec::new(),
            brokers: Vec::new(),
            latency: None,
        }
    }
}

#[derive(Serialize)]
struct Row {
    case: String,
    system: &'static str,
    records_per_s: f64,
    records_per_cpu_s: f64,
    percent_of_core: f64,
    broker_percent_of_core: f64,
    records_per_request: f64,
    peak_rss_mb: f64,
    latency: Option<Latency>,
}

#[derive(Default)]
pub(super) struct Table {
    rows: Vec<Row>,
}

impl Table {
    pub(super) fn add(&mut self, case: &Case, all: Vec<Measured>) {
        self.rows.extend(all.into_iter().map(
            |Measured {
                 system,
                 runs,
                 brokers,
                 latency,
             }| Row {
                case: case.name(),
                system: system.name(),
                records_per_s: median(&runs, |run| run.records / run.seconds),
                records_per_cpu_s: median(&runs, |run| run.records / run.cpu_seconds),
                percent_of_core: median(&runs, |run| 100.0 * run.cpu_seconds / run.seconds),
                broker_percent_of_core: median(&brokers, |run| run.percent_of_core),
                records_per_request: median(&brokers, |run| run.records_per_request),
                peak_rss_mb: runs.iter().map(|run| run.peak_rss_mb).fold(0.0, f64::max),
                latency,
            },
        ));
    }

    pub(super) fn print(&self, json: bool) -> Outcome<()> {
        if json {
            for row in &self.rows {
                print_line(&serde_json::to_string(row)?);
            }
            return Ok(());
        }

        let headings = [
            "records/s",
            "x Java",
            "per CPU-s",
            "x Java",
            "% of core",
            "brokers %",
            "per req.",
            "peak MB",
            "median ms",
            "p99 ms",
        ];
        print_row("case", "system", &headings.map(String::from));

        for row in &self.rows {
            let is_java =
                |other: &&Row| other.case == row.case && other.system == System::KafkaConnect.name();
            let java = self.rows.iter().find(is_java);
            let decimal =
                |figure: Option<f64>| figure.map_or_else(String::new, |figure| format!("{figure:.1}"));
            let cells = [
                format!("{:.0}", row.records_per_s),
                decimal(java.map(|java| row.records_per_s / java.records_per_s)),
                format!("{:.0}", row.records_per_cpu_s),
                decimal(java.map(|java| row.records_per_cpu_s / java.records_per_cpu_s)),
                decimal(Some(row.percent_of_core)),
                decimal(Some(row.broker_percent_of_core)),
                format!("{:.0}", row.records_per_request),
                format!("{:.0}", row.peak_rss_mb),
                decimal(row.latency.map(|latency| latency.median_ms)),
                decimal(row.latency.map(|latency| latency.p99_ms)),
            ];
            print_row(&row.case, row.system, &cells);
        }
        Ok(())
    }
}

fn print_row(case: &str, system: &str, cells: &[String]) {
    let start = format!("{case:<36}{system:<14}");
    print_line(&cells.iter().fold(start, |line, cell| format!("{line}{cell:>10}")));
}
