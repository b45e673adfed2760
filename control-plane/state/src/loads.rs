//! Tracks the smoothed load of each task, and limits how often load may cause tasks to move. Both are inputs of the
//! planner, which the leader keeps in memory. They are not replicated: a new leader measures again before it moves
//! anything.

use std::collections::BTreeMap;

use towpath_types::{ConnectorName, TaskNumber, UnitId};

use crate::{ClusterState, Tolerance};

/// The load points for using one CPU core fully. [`BYTES_PER_CORE`] of throughput and [`MEMORY_PER_CORE`] of memory
/// each count as the same number of points.
const POINTS_PER_CORE: f64 = 1_000.0;
/// The bytes per second that one core moves through a typical native task.
const BYTES_PER_CORE: f64 = 100e6;
/// The memory per core of a general-purpose machine.
const MEMORY_PER_CORE: f64 = 4e9;
/// The points of an idle task, so that idle tasks are spread by count.
pub(crate) const IDLE_POINTS: f64 = 1.0;

/// The span of the moving average, in samples.
const SMOOTHING: u32 = 12;
/// A task's load is unknown until it has this many samples.
const MIN_SAMPLES: u32 = 3;
/// A task's load is forgotten after this many rounds without a sample.
const MAX_MISSED: u32 = 6;
/// The rounds of measurement between two checks of the balance.
const ROUNDS_PER_CHECK: u32 = 6;
/// The rounds without moves that follow a rebalance.
const COOLDOWN_ROUNDS: u32 = 30;
/// The maximum number of checks in one rebalance. The later checks correct for loads that changed when tasks moved.
const MAX_STEPS: u32 = 3;

/// The resource usage of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    pub cpu_cores: f64,
    pub bytes_per_second: f64,
    pub memory_bytes: f64,
}

impl Usage {
    /// Combines the resources into one number. The rates are fixed, so a task's points do not depend on other tasks.
    pub fn points(self) -> f64 {
        let cores =
            self.cpu_cores + self.bytes_per_second / BYTES_PER_CORE + self.memory_bytes / MEMORY_PER_CORE;
        IDLE_POINTS + cores * POINTS_PER_CORE
    }

    fn is_valid(self) -> bool {
        let values = [self.cpu_cores, self.bytes_per_second, self.memory_bytes];
        values.iter().all(|value| value.is_finite() && *value >= 0.0)
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Smoothed {
    usage: Usage,
    samples: u32,
    missed: u32,
}

impl Smoothed {
    /// Updates an exponential moving average, which begins as a plain average so that the first sample has no bias.
    fn add(&mut self, sample: Usage) {
        self.samples = (self.samples + 1).min(SMOOTHING);
        self.missed = 0;
        let step = |old: f64, new: f64| old + (new - old) / f64::from(self.samples);
        self.usage = Usage {
            cpu_cores: step(self.usage.cpu_cores, sample.cpu_cores),
            bytes_per_second: step(self.usage.bytes_per_second, sample.bytes_per_second),
            memory_bytes: step(self.usage.memory_bytes, sample.memory_bytes),
        };
    }

    pub(crate) fn known(&self) -> Option<Usage> {
        (self.samples >= MIN_SAMPLES).then_some(self.usage)
    }
}

/// The load of each task. It follows a task from one worker to the next.
#[derive(Debug, Clone, Default)]
pub struct Loads {
    /// The loads of each connector's tasks, indexed by task number.
    connectors: BTreeMap<ConnectorName, Vec<Smoothed>>,
}

impl Loads {
    /// Adds one round of samples, and forgets the tasks that `state` no longer has.
    pub fn record(&mut self, state: &ClusterState, samples: impl IntoIterator<Item = (UnitId, Usage)>) {
        self.connectors
            .retain(|name, _| state.tables.connectors.contains_key(name));
        for (name, connector) in &state.tables.connectors {
            let tasks = self.connectors.entry(name.clone()).or_default();
            if tasks.len() != connector.tasks.len() {
                // Discard the measured loads, because a different number of tasks divides the work differently.
                *tasks = vec![Smoothed::default(); connector.tasks.len()];
            }
            for task in tasks {
                task.missed += 1;
                if task.missed > MAX_MISSED {
                    *task = Smoothed::default();
                }
            }
        }

        for (unit, usage) in samples.into_iter().filter(|(_, usage)| usage.is_valid()) {
            let tasks = self.connectors.get_mut(unit.connector_name());
            if let (Some(tasks), Some(TaskNumber(number))) = (tasks, unit.task_number())
                && let Some(task) = tasks.get_mut(number as usize)
            {
                task.add(usage);
            }
        }
    }

    /// Returns the smoothed usage of a task, or `None` if it has too few recent samples.
    pub fn usage(&self, unit: &UnitId) -> Option<Usage> {
        let tasks = self.for_connector(unit.connector_name());
        tasks.get(unit.task_number()?.get() as usize)?.known()
    }

    pub(crate) fn for_connector(&self, name: &ConnectorName) -> &[Smoothed] {
        self.connectors.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn average_points(&self) -> Option<f64> {
        average_points(self.connectors.values().flatten())
    }
}

pub(crate) fn average_points<'a>(tasks: impl IntoIterator<Item = &'a Smoothed>) -> Option<f64> {
    let known = tasks.into_iter().filter_map(Smoothed::known);
    let (sum, count) = known.fold((0.0, 0.0), |(sum, count), usage| {
        (sum + usage.points(), count + 1.0)
    });
    (count > 0.0).then(|| sum / count)
}

/// Decides in which rounds of measurement the planner may move running tasks because of their load.
#[derive(Debug, Clone)]
pub struct Pace {
    /// The rounds until the next check.
    wait: u32,
    /// The consecutive checks that have moved tasks.
    steps: u32,
    workers: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            wait: ROUNDS_PER_CHECK,
            steps: 0,
            workers: 0,
        }
    }
}

impl Pace {
    /// Counts one round of measurement, in which `workers` workers could accept units. Returns the tolerance if a
    /// balance check is due.
    pub fn next_round(&mut self, workers: usize) -> Option<Tolerance> {
        if workers > std::mem::replace(&mut self.workers, workers) {
            // A worker has joined, so shorten any cooldown to the normal interval between checks.
            self.wait = self.wait.min(ROUNDS_PER_CHECK);
        }
        self.wait -= 1;
        if self.wait > 0 {
            return None;
        }
        self.wait = ROUNDS_PER_CHECK;
        Some(match self.steps {
            0 => Tolerance::Wide,
            _ => Tolerance::Narrow,
        })
    }

    /// Records how many tasks a check has moved.
    pub fn checked(&mut self, moves: usize) {
        self.steps += u32::from(moves > 0);
        if self.steps == MAX_STEPS || (moves == 0 && self.steps > 0) {
            self.steps = 0;
            self.wait = COOLDOWN_ROUNDS;
        }
    }
}
