//! The tables of `top`: columns, cells, and rates computed from two samples.

use std::collections::{BTreeMap, HashMap};

use clap::ValueEnum;
use serde_json::{Map, Value, json};
use towpath_rest::load::{ConnectorTask, Load, ProcessLoad, TaskLoad, TimeShares, WorkerLoad};

use crate::commands::progress;
use crate::untrusted_text::sanitize_line;

/// Samples closer together than this do not give a meaningful rate.
const MIN_BETWEEN_MS: u64 = 500;
const GAP: &str = "  ";
/// The `TIME` column omits steps with a smaller share.
const MIN_SHOWN_PERCENT: f64 = 5.0;

/// The columns by which `top` can sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SortBy {
    Name,
    State,
    In,
    Out,
    Lag,
    Errors,
    Retries,
    Memory,
    Cpu,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Connectors,
    Tasks,
    Workers,
}

pub(super) struct Column {
    header: &'static str,
    /// The field name in `-o json`.
    key: &'static str,
    sort: Option<SortBy>,
}

/// A table cell. `None` means that the value is unknown.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cell {
    Text(String),
    /// The number of tasks in each state.
    States(BTreeMap<String, usize>),
    Count(Option<u64>),
    /// A rate per second.
    Rate(Option<f64>),
    Bytes(Option<u64>),
    /// A number of bytes that most rows do not have, so `None` is shown as an empty cell.
    Size(Option<u64>),
    /// Like `Bytes`, but `None` is shown as an empty cell.
    Megabytes(Option<u64>),
    /// A percentage of one CPU core.
    Percent(Option<f64>),
    /// The percentage of the time that each step took. Empty if it is unknown.
    Time(Vec<(&'static str, f64)>),
}

pub(super) struct Table {
    columns: &'static [Column],
    pub(super) rows: Vec<Vec<Cell>>,
}

const fn column(header: &'static str, key: &'static str, sort: Option<SortBy>) -> Column {
    Column { header, key, sort }
}

// These columns are shown only if some task reports a value.
const TIME: Column = column("TIME", "time_percent", None);
const SOURCE_LAG: Column = column("SOURCE LAG", "slot_lag_bytes", None);
const SNAPSHOT: Column = column("SNAPSHOT", "snapshot", None);

const CONNECTORS: &[Column] = &[
    column("NAME", "name", Some(SortBy::Name)),
    column("TYPE", "type", None),
    column("STATE", "state", Some(SortBy::State)),
    column("TASKS", "tasks", None),
    column("IN/S", "in_per_second", Some(SortBy::In)),
    column("OUT/S", "out_per_second", Some(SortBy::Out)),
    column("LAG", "lag", Some(SortBy::Lag)),
    column("ERRORS", "errors", Some(SortBy::Errors)),
    column("RETRIES", "retries", Some(SortBy::Retries)),
    TIME,
    SOURCE_LAG,
    SNAPSHOT,
];

const TASKS: &[Column] = &[
    column("NAME", "name", Some(SortBy::Name)),
    column("STATE", "state", Some(SortBy::State)),
    column("WORKER", "worker", None),
    column("IN/S", "in_per_second", Some(SortBy::In)),
    column("OUT/S", "out_per_second", Some(SortBy::Out)),
    column("LAG", "lag", Some(SortBy::Lag)),
    column("ERRORS", "errors", Some(SortBy::Errors)),
    column("RETRIES", "retries", Some(SortBy::Retries)),
    TIME,
    SOURCE_LAG,
    SNAPSHOT,
];

const WORKERS: &[Column] = &[
    column("NAME", "name", Some(SortBy::Name)),
    column("VERSION", "version", None),
    column("STATE", "state", Some(SortBy::State)),
    column("UNITS", "units", None),
    column("IN/S", "in_per_second", Some(SortBy::In)),
    column("OUT/S", "out_per_second", Some(SortBy::Out)),
    column("ERRORS", "errors", Some(SortBy::Errors)),
    column("MEMORY", "memory_bytes", Some(SortBy::Memory)),
    column("CPU", "cpu_percent", Some(SortBy::Cpu)),
    // These columns are shown only if some worker has a value.
    column("PLUGIN MEMORY", "plugin_memory_bytes", None),
    column("PROBLEM", "problem", None),
];

impl View {
    fn columns(self) -> &'static [Column] {
        match self {
            Self::Connectors => CONNECTORS,
            Self::Tasks => TASKS,
            Self::Workers => WORKERS,
        }
    }

    /// Returns the sort keys of this view, in column order.
    pub(super) fn orders(self) -> impl Iterator<Item = SortBy> {
        self.columns().iter().filter_map(|column| column.sort)
    }

    /// Builds the table. Rates are computed since the earlier sample `before`; without it, they are the server's
    /// averages over the last 10 seconds.
    pub(super) fn table(self, load: &Load, before: Option<&Load>, names: &[String]) -> Table {
        let numbers = Numbers::between(load, before);
        let is_wanted = |name: &str| names.is_empty() || names.iter().any(|wanted| wanted == name);
        let connectors = load
            .connectors
            .iter()
            .filter(|connector| is_wanted(&connector.name));

        let rows = match self {
            Self::Connectors => connectors
                .map(|connector| {
                    let mut states = BTreeMap::new();
                    for task in &connector.tasks {
                        *states.entry(state_of(task).to_owned()).or_default() += 1;
                    }
                    let mut sum = Sum::from_loads(
                        connector
                            .tasks
                            .iter()
                            .map(|task| numbers.task_load(&connector.name, task)),
                    );
                    sum.lag = connector.committed_lag.or(sum.lag);
                    let mut row = vec![
                        text(&connector.name),
                        text(connector.kind.as_deref().unwrap_or_default()),
                        text(connector.shown_state()),
                        Cell::States(states),
                    ];
                    row.extend(sum.cells());
                    row
                })
                .collect(),
            Self::Tasks => connectors
                .flat_map(|connector| connector.tasks.iter().map(move |task| (&connector.name, task)))
                .map(|(name, task)| {
                    let mut row = vec![
                        text(&format!("{name}/{}", task.task)),
                        text(state_of(task)),
                        text(&task.worker),
                    ];
                    row.extend(Sum::from_loads([numbers.task_load(name, task)]).cells());
                    row
                })
                .collect(),
            Self::Workers => {
                let workers = load.workers.iter().filter(|worker| is_wanted(&worker.name));
                workers.map(|worker| worker_row(load, &numbers, worker)).collect()
            }
        };

        Table {
            columns: self.columns(),
            rows,
        }
    }
}

fn state_of(task: &ConnectorTask) -> &str {
    match task.shown_state() {
        "RUNNING" if task.load.is_some_and(|load| load.is_throttled) => "THROTTLED",
        state => state,
    }
}

/// Returns why the worker has not reported its load, or else whether it is short of memory.
fn problem_of(worker: &WorkerLoad) -> Option<String> {
    let short = worker.process.filter(|process| process.is_under_memory_pressure);
    let budget = short.and_then(|process| process.memory_budget_bytes);
    let pressure = budget.map(|bytes| format!("close to its memory budget of {}", progress::size(bytes)));
    worker.problem.clone().or(pressure)
}

fn worker_row(load: &Load, numbers: &Numbers<'_>, worker: &WorkerLoad) -> Vec<Cell> {
    let tasks = load.connectors.iter().flat_map(|connector| {
        let own = connector.tasks.iter().filter(|task| task.worker == worker.name);
        own.map(|task| numbers.task_load(&connector.name, task))
    });
    let sum = Sum::from_loads(tasks);
    // A worker that responded but runs no tasks has a rate of 0, not an unknown rate.
    let idle = worker.process.is_some().then_some(0.0);
    let plugin_bytes = worker
        .process
        .and_then(|process| Some(process.plugins?.memory_bytes));
    let own_bytes = worker.process.and_then(|process| process.memory_bytes);
    vec![
        text(&worker.name),
        text(&worker.version),
        text(worker.state.as_deref().unwrap_or_default()),
        Cell::Count(Some(worker.units.into())),
        Cell::Rate(sum.in_per_second.or(idle)),
        Cell::Rate(sum.out_per_second.or(idle)),
        Cell::Count(sum.errors.or(worker.process.map(|_| 0))),
        Cell::Bytes(own_bytes.map(|bytes| bytes + plugin_bytes.unwrap_or(0))),
        Cell::Percent(numbers.cpu_percent(&worker.name)),
        Cell::Megabytes(plugin_bytes),
        Cell::Text(problem_of(worker).unwrap_or_default()),
    ]
}

fn text(text: &str) -> Cell {
    Cell::Text(text.to_owned())
}

/// The current and the previous sample, indexed for computing rates.
struct Numbers<'a> {
    processes: HashMap<&'a str, ProcessLoad>,
    earlier_processes: HashMap<&'a str, ProcessLoad>,
    earlier_tasks: HashMap<(&'a str, u32), (&'a str, TaskLoad)>,
}

impl<'a> Numbers<'a> {
    fn between(load: &'a Load, before: Option<&'a Load>) -> Self {
        let processes = |load: &'a Load| {
            let workers = load.workers.iter();
            workers
                .filter_map(|worker| Some((worker.name.as_str(), worker.process?)))
                .collect()
        };
        let tasks = before
            .into_iter()
            .flat_map(|before| &before.connectors)
            .flat_map(|connector| {
                let name = connector.name.as_str();
                let tasks = connector.tasks.iter();
                tasks.filter_map(move |task| Some(((name, task.task), (task.worker.as_str(), task.load?))))
            });
        Self {
            processes: processes(load),
            earlier_processes: before.map(processes).unwrap_or_default(),
            earlier_tasks: tasks.collect(),
        }
    }

    /// Returns a task's load. Rates are computed since the previous sample, unless the task has moved or its counters
    /// were reset.
    fn task_load(&self, connector: &str, task: &ConnectorTask) -> Option<TaskLoad> {
        let now = task.load?;
        let since = || {
            let (worker, before) = self.earlier_tasks.get(&(connector, task.task))?;
            let seconds = self.seconds_between(&task.worker)?;
            let rate = |now: u64, before: u64| Some(as_float(now.checked_sub(before)?) / seconds);
            (*worker == task.worker).then_some(())?;
            Some(TaskLoad {
                in_per_second: rate(now.records_in, before.records_in)?,
                out_per_second: rate(now.records_out, before.records_out)?,
                ..now
            })
        };
        Some(since().unwrap_or(now))
    }

    /// Returns the time between the samples by the worker's clock, or `None` if the worker restarted or the samples are
    /// too close.
    fn seconds_between(&self, worker: &str) -> Option<f64> {
        let now = self.processes.get(worker)?;
        let before = self.earlier_processes.get(worker)?;
        let millis = now.uptime_ms.checked_sub(before.uptime_ms)?;
        (millis >= MIN_BETWEEN_MS).then(|| as_float(millis) / 1_000.0)
    }

    /// Returns the CPU usage of a worker and its plugin processes since the previous sample, or else since its start.
    fn cpu_percent(&self, worker: &str) -> Option<f64> {
        let now = self.processes.get(worker)?;
        let since = || {
            let before = self.earlier_processes.get(worker)?;
            let own = now.cpu_ms?.checked_sub(before.cpu_ms?)?;
            // A sample without plugin processes lacks the time of earlier ones, so it cannot be compared.
            let plugins = now.plugins.zip(before.plugins);
            let plugins = plugins.map_or(0, |(now, before)| now.cpu_ms.saturating_sub(before.cpu_ms));
            Some(as_float(own + plugins) / 10.0 / self.seconds_between(worker)?)
        };
        since().or_else(|| {
            let total = now.cpu_ms? + now.plugins.map_or(0, |plugins| plugins.cpu_ms);
            Some(as_float(total) * 100.0 / as_float(now.uptime_ms.max(1)))
        })
    }
}

#[expect(clippy::cast_precision_loss, reason = "a rate is shown with three digits")]
fn as_float(number: u64) -> f64 {
    number as f64
}

/// The totals of several tasks. A field is `None` if no worker reported a value.
#[derive(Default)]
struct Sum {
    in_per_second: Option<f64>,
    out_per_second: Option<f64>,
    lag: Option<u64>,
    errors: Option<u64>,
    retries: Option<u64>,
    /// The largest lag, because the tasks of a connector read the same log.
    lag_bytes: Option<u64>,
    snapshots: Vec<String>,
    times: Vec<TimeShares>,
}

impl Sum {
    fn from_loads(loads: impl IntoIterator<Item = Option<TaskLoad>>) -> Self {
        let mut sum = Self::default();
        for load in loads.into_iter().flatten() {
            *sum.in_per_second.get_or_insert(0.0) += load.in_per_second;
            *sum.out_per_second.get_or_insert(0.0) += load.out_per_second;
            *sum.errors.get_or_insert(0) += load.errors;
            *sum.retries.get_or_insert(0) += load.retries;
            sum.times.extend(load.time);
            if let Some(lag) = load.lag {
                *sum.lag.get_or_insert(0) += lag;
            }
            if let Some(reported) = load.progress {
                sum.lag_bytes = sum.lag_bytes.max(reported.lag_bytes);
                sum.snapshots.extend(reported.snapshot.map(progress::snapshot));
            }
        }
        sum
    }

    /// Returns the mean over the tasks of each step's percentage.
    fn time(&self) -> Cell {
        if self.times.is_empty() {
            return Cell::Time(Vec::new());
        }
        let mean = |share: fn(&TimeShares) -> f64| {
            (self.times.iter().map(share).sum::<f64>() * 100.0 / as_float(self.times.len() as u64)).round()
        };
        Cell::Time(vec![
            ("read", mean(|time| time.read)),
            ("convert", mean(|time| time.convert)),
            ("transform", mean(|time| time.transform)),
            ("write", mean(|time| time.write)),
        ])
    }

    fn cells(&self) -> [Cell; 8] {
        [
            Cell::Rate(self.in_per_second),
            Cell::Rate(self.out_per_second),
            Cell::Count(self.lag),
            Cell::Count(self.errors),
            Cell::Count(self.retries),
            self.time(),
            Cell::Size(self.lag_bytes),
            Cell::Text(self.snapshots.join("; ")),
        ]
    }
}

impl Table {
    /// Sorts numbers in descending and text in ascending order. Returns `false` if there is no such column.
    pub(super) fn sort(&mut self, by: SortBy) -> bool {
        let Some(index) = self.columns.iter().position(|column| column.sort == Some(by)) else {
            return false;
        };
        self.rows
            .sort_by(|one, other| match (&one[index], &other[index]) {
                (Cell::Text(one), Cell::Text(other)) => one.cmp(other),
                (one, other) => other.number().total_cmp(&one.number()),
            });
        true
    }

    /// Returns one JSON object per row.
    pub(super) fn documents(&self) -> Vec<Map<String, Value>> {
        let document = |row: &Vec<Cell>| {
            let members = self.columns.iter().zip(row);
            members
                .map(|(column, cell)| (column.key.to_owned(), cell.to_json()))
                .collect()
        };
        self.rows.iter().map(document).collect()
    }

    /// Renders the header and one line per row. Empty columns are omitted.
    pub(super) fn lines(&self) -> Vec<String> {
        let cells: Vec<Vec<String>> = self
            .rows
            .iter()
            .map(|row| row.iter().map(Cell::shown).collect())
            .collect();
        let width = |index: usize| {
            let widest = cells
                .iter()
                .map(|row| row[index].chars().count())
                .max()
                .unwrap_or(0);
            (widest > 0 || cells.is_empty()).then(|| widest.max(self.columns[index].header.len()))
        };
        let widths: Vec<Option<usize>> = (0..self.columns.len()).map(width).collect();

        let is_number = |index: usize| self.rows.first().is_some_and(|row| row[index].is_number());
        let line = |row: &[String]| {
            let shown = row
                .iter()
                .zip(&widths)
                .enumerate()
                .filter_map(|(index, (cell, width))| {
                    let width = (*width)?;
                    Some(if is_number(index) {
                        format!("{cell:>width$}")
                    } else {
                        format!("{cell:<width$}")
                    })
                });
            format!(" {}", shown.collect::<Vec<_>>().join(GAP))
                .trim_end()
                .to_owned()
        };

        let headers: Vec<String> = self
            .columns
            .iter()
            .map(|column| column.header.to_owned())
            .collect();
        std::iter::once(line(&headers))
            .chain(cells.iter().map(|row| line(row)))
            .collect()
    }
}

impl Cell {
    fn is_number(&self) -> bool {
        !matches!(self, Self::Text(_) | Self::States(_) | Self::Time(_))
    }

    /// Returns the sort value. Unknown values sort last.
    fn number(&self) -> f64 {
        match self {
            Self::Count(number) | Self::Bytes(number) | Self::Size(number) | Self::Megabytes(number) => {
                number.map(as_float)
            }
            Self::Rate(number) | Self::Percent(number) => *number,
            Self::Text(_) | Self::States(_) | Self::Time(_) => None,
        }
        .unwrap_or(-1.0)
    }

    fn to_json(&self) -> Value {
        match self {
            Self::Text(text) if text.is_empty() => Value::Null,
            Self::Text(text) => json!(text),
            Self::States(states) => json!(states),
            Self::Time(steps) if steps.is_empty() => Value::Null,
            Self::Time(steps) => steps.iter().copied().collect(),
            Self::Count(number) | Self::Bytes(number) | Self::Size(number) | Self::Megabytes(number) => {
                json!(number)
            }
            Self::Rate(number) | Self::Percent(number) => {
                json!(number.map(|number| (number * 10.0).round() / 10.0))
            }
        }
    }

    fn shown(&self) -> String {
        const UNKNOWN: &str = "-";
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
        match self {
            Self::Text(text) => sanitize_line(text),
            Self::States(states) => {
                let states = states.iter().map(|(state, count)| format!("{count} {state}"));
                states.collect::<Vec<_>>().join(", ")
            }
            Self::Time(steps) if steps.is_empty() => String::new(),
            Self::Time(steps) => or_unknown(longest_steps(steps)),
            Self::Count(number) => or_unknown(number.map(|number| number.to_string())),
            Self::Rate(number) => or_unknown(number.map(rate)),
            Self::Bytes(number) => or_unknown(number.map(megabytes)),
            Self::Megabytes(number) => number.map(megabytes).unwrap_or_default(),
            Self::Size(number) => number.map(progress::size).unwrap_or_default(),
            Self::Percent(number) => or_unknown(number.map(|number| format!("{number:.0} %"))),
        }
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.0} MB", as_float(bytes) / 1e6)
}

/// Lists the steps that take a noticeable share, the longest first. A paused or throttled task may have none.
fn longest_steps(steps: &[(&str, f64)]) -> Option<String> {
    let mut steps = steps.to_vec();
    steps.retain(|(_, percent)| *percent >= MIN_SHOWN_PERCENT);
    steps.sort_by(|(_, one), (_, other)| other.total_cmp(one));

    let shown = steps
        .iter()
        .map(|(step, percent)| format!("{step} {percent:.0} %"));
    shown.reduce(|first, next| format!("{first}, {next}"))
}

/// Formats a rate with one decimal below 100, and none above.
fn rate(number: f64) -> String {
    if number == 0.0 || number >= 100.0 {
        format!("{number:.0}")
    } else {
        format!("{number:.1}")
    }
}
