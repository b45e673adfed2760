//! The medians of the runs, their ratios between the systems, and the printed table.

use std::time::Duration;

use serde::Serialize;

use super::Side;
use super::cases::Case;
use crate::Outcome;
use crate::cdc::name;
use crate::report::{cell, median, print_line, print_row};

/// The measurements of one run. CPU time and memory are those of the worker and the control plane, or of the JVM.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Figures {
    pub(super) seconds: f64,
    pub(super) records_per_s: f64,
    pub(super) records_per_cpu_s: Option<f64>,
    pub(super) peak_rss_mb: Option<f64>,
}

#[derive(Serialize)]
pub(super) struct Line {
    case: Case,
    system: Side,
    records: u32,
    #[serde(flatten)]
    figures: Figures,
    times_java: Ratios,
    times_baseline: Ratios,
    times_server: Ratios,
}

/// One system's rates divided by another's.
#[derive(Clone, Copy, Default, Serialize)]
struct Ratios {
    per_s: Option<f64>,
    per_cpu_s: Option<f64>,
}

impl Figures {
    pub(super) fn new(records: u32, elapsed: Duration) -> Self {
        Self {
            seconds: elapsed.as_secs_f64(),
            records_per_s: f64::from(records) / elapsed.as_secs_f64(),
            records_per_cpu_s: None,
            peak_rss_mb: None,
        }
    }

    /// The medians of the times and rates, and the highest peak.
    fn from_runs(runs: &[Self]) -> Self {
        let per_cpu_s: Option<Vec<f64>> = runs.iter().map(|run| run.records_per_cpu_s).collect();
        Self {
            seconds: median(runs, |run| run.seconds),
            records_per_s: median(runs, |run| run.records_per_s),
            records_per_cpu_s: per_cpu_s.map(|rates| median(&rates, |rate| *rate)),
            peak_rss_mb: runs.iter().filter_map(|run| run.peak_rss_mb).reduce(f64::max),
        }
    }

    fn divided_by(self, other: Self) -> Ratios {
        let per_cpu_s = self.records_per_cpu_s.zip(other.records_per_cpu_s);
        Ratios {
            per_s: Some(self.records_per_s / other.records_per_s),
            per_cpu_s: per_cpu_s.map(|(dividend, divisor)| dividend / divisor),
        }
    }
}

pub(crate) fn megabytes(bytes: u64) -> Outcome<f64> {
    Ok(f64::from(u32::try_from(bytes / 1000)?) / 1000.0)
}

/// Builds the result lines of a case. `runs` has the runs of each of `sides`.
pub(super) fn lines(case: Case, records: u32, sides: &[Side], runs: &[Vec<Figures>]) -> Vec<Line> {
    let medians = runs.iter().map(|runs| Figures::from_runs(runs));
    let medians: Vec<(Side, Figures)> = sides.iter().copied().zip(medians).collect();
    let line = |&(system, figures): &(Side, Figures)| {
        let times = |other: Side| {
            let found = medians.iter().find(|(side, _)| *side == other && other != system);
            found.map_or_else(Ratios::default, |(_, divisor)| figures.divided_by(*divisor))
        };
        Line {
            case,
            system,
            records,
            figures,
            times_java: times(Side::KafkaConnect),
            times_baseline: times(Side::Baseline),
            times_server: times(Side::Server),
        }
    };
    medians.iter().map(line).collect()
}

pub(super) fn print(lines: &[Line], as_json: bool) -> Outcome<()> {
    if !as_json {
        let headings = [
            "records/s",
            "x Java",
            "x baseline",
            "x server",
            "records/CPU-s",
            "x Java",
            "x baseline",
            "peak MB",
            "seconds",
        ];
        print_row("case", "system", &headings);
    }

    for line in lines {
        if as_json {
            print_line(&serde_json::to_string(line)?);
            continue;
        }

        let cells = [
            (Some(line.figures.records_per_s), 0),
            (line.times_java.per_s, 2),
            (line.times_baseline.per_s, 2),
            (line.times_server.per_s, 2),
            (line.figures.records_per_cpu_s, 0),
            (line.times_java.per_cpu_s, 2),
            (line.times_baseline.per_cpu_s, 2),
            (line.figures.peak_rss_mb, 0),
            (Some(line.figures.seconds), 1),
        ];
        print_row(&name(&line.case), &name(&line.system), &cells.map(cell));
    }
    Ok(())
}
