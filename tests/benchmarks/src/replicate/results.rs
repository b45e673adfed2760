//! Prints each measurement on standard error as soon as it is known, and the medians on standard output at the end.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Args;
use super::cases::{Case, Phase, System};
use crate::Outcome;
use crate::cdc::name;
use crate::report::{cell, median, note, print_line};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Figure {
    /// The rows that were copied or changed.
    Rows,
    Seconds,
    TimesNative,
    TimesLoopback,
    TotalCpuS,
    WorkerCpuS,
    ControlPlaneCpuS,
    BrokerCpuS,
    SourceCpuS,
    TargetCpuS,
    /// `kcctl`, or `mysqldump` and `mysql`.
    ClientCpuS,
    WorkerUsPerRow,
    WorkerPeakMb,
    ControlPlanePeakMb,
    /// The growth of one replica of the topics during the phase.
    KafkaMb,
    TablesMb,
    MedianMs,
    P99Ms,
}

/// Each column's figure, two lines of heading, and decimal places.
const COLUMNS: [(Figure, [&str; 2], usize); 18] = [
    (Figure::Rows, ["", "rows"], 0),
    (Figure::Seconds, ["", "seconds"], 2),
    (Figure::TimesNative, ["times", "native"], 2),
    (Figure::TimesLoopback, ["times", "loopback"], 2),
    (Figure::TotalCpuS, ["total", "CPU-s"], 1),
    (Figure::WorkerCpuS, ["worker", "CPU-s"], 2),
    (Figure::ControlPlaneCpuS, ["control", "CPU-s"], 1),
    (Figure::BrokerCpuS, ["broker", "CPU-s"], 1),
    (Figure::SourceCpuS, ["source", "CPU-s"], 1),
    (Figure::TargetCpuS, ["target", "CPU-s"], 1),
    (Figure::ClientCpuS, ["client", "CPU-s"], 1),
    (Figure::WorkerUsPerRow, ["worker", "µs/row"], 1),
    (Figure::WorkerPeakMb, ["worker", "peak MB"], 0),
    (Figure::ControlPlanePeakMb, ["control", "peak MB"], 0),
    (Figure::KafkaMb, ["Kafka", "MB"], 1),
    (Figure::TablesMb, ["tables", "MB"], 1),
    (Figure::MedianMs, ["median", "ms"], 0),
    (Figure::P99Ms, ["p99", "ms"], 0),
];

pub(super) type Figures = BTreeMap<Figure, f64>;

#[derive(Clone, Serialize)]
pub(super) struct Line {
    pub(super) case: Case,
    pub(super) phase: Phase,
    pub(super) system: System,
    #[serde(flatten)]
    pub(super) figures: Figures,
    /// Why the phase did not end with an equal copy. The figures then cover the time until the failure.
    pub(super) error: Option<String>,
}

pub(super) struct Results<'a> {
    args: &'a Args,
    runs: BTreeMap<(Case, Phase, System), Vec<Line>>,
}

impl<'a> Results<'a> {
    pub(super) fn new(args: &'a Args) -> Self {
        Self {
            args,
            runs: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, mut line: Line) -> Outcome<()> {
        if self.runs.is_empty() && !self.args.json {
            note(&headings());
        }
        if line.error.is_some() {
            line.figures.remove(&Figure::WorkerUsPerRow);
        }
        note(&self.format(line.clone())?);
        self.runs
            .entry((line.case, line.phase, line.system))
            .or_default()
            .push(line);
        Ok(())
    }

    /// Prints the medians, and fails if any measurement did.
    pub(super) fn finish(&self) -> Outcome<()> {
        if !self.args.json {
            print_line(&headings());
        }
        for runs in self.runs.values() {
            print_line(&self.format(summarize(runs))?);
        }
        match self
            .runs
            .values()
            .flatten()
            .filter(|line| line.error.is_some())
            .count()
        {
            0 => Ok(()),
            count => Err(format!("{count} of the measurements failed or did not finish").into()),
        }
    }

    /// Divides the line's time by the median time of the same phase in another case or system.
    fn ratio(&self, line: &Line) -> Option<(Figure, f64)> {
        let (figure, key) = match line.case.on_loopback() {
            Some(case) => (Figure::TimesLoopback, (case, line.phase, line.system)),
            None if line.system == System::Native || line.phase == Phase::Stream => return None,
            None => (Figure::TimesNative, (line.case, line.phase, System::Native)),
        };
        let seconds = |line: &Line| line.error.is_none().then(|| line.figures[&Figure::Seconds]);
        Some((
            figure,
            seconds(line)? / seconds(&summarize(self.runs.get(&key)?))?,
        ))
    }

    fn format(&self, mut line: Line) -> Outcome<String> {
        line.figures.extend(self.ratio(&line));
        if self.args.json {
            return Ok(serde_json::to_string(&line)?);
        }
        let cells = COLUMNS.map(|(figure, _, digits)| cell((line.figures.get(&figure).copied(), digits)));
        let text = row(
            [&name(&line.case), &name(&line.phase), &name(&line.system)],
            &cells,
        );
        Ok(match line.error {
            Some(error) => format!("{text}  FAILED: {error}"),
            None => text,
        })
    }
}

/// Returns the median of each figure, or the first failed run, which a median would hide.
fn summarize(runs: &[Line]) -> Line {
    if let Some(failed) = runs.iter().find(|run| run.error.is_some()) {
        return failed.clone();
    }
    let mut line = runs[0].clone();
    for (figure, value) in &mut line.figures {
        *value = median(runs, |run| run.figures[figure]);
    }
    line
}

fn headings() -> String {
    let cells = |index: usize| COLUMNS.map(|(_, heading, _)| heading[index].to_owned());
    [
        row([""; 3], &cells(0)),
        row(["case", "phase", "system"], &cells(1)),
    ]
    .join("\n")
}

fn row([case, phase, system]: [&str; 3], cells: &[String]) -> String {
    let cells = cells
        .iter()
        .map(|cell| format!("{cell:>9}"))
        .collect::<Vec<_>>()
        .concat();
    format!("{case:<12}{phase:<8}{system:<8}{}", cells.trim_end())
}
