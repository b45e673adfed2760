//! Decides how many tasks an autoscaled sink should have. The caller supplies the samples and their times.
//!
//! A low lag does not show that fewer tasks would be enough, so scaling on lag alone flaps. The autoscaler therefore
//! remembers the throughput of one task while the sink was last behind, and keeps enough tasks for the current input at
//! that throughput.

use std::collections::VecDeque;

use towpath_types::ConnectorKind;

use crate::Connector;

// Workers validate these keys, and document the same defaults.
const MIN_TASKS: &str = "autoscale.min.tasks";
const MAX_LAG: &str = "autoscale.max.lag";
const WINDOW_MS: &str = "autoscale.window.ms";
const DEFAULT_MAX_LAG: u64 = 10_000;
const DEFAULT_WINDOW_MS: u32 = 60_000;

/// The number of windows within which a backlog should be drained. The lag must also stay low for this many windows
/// before tasks are removed.
const LONG_WINDOWS: u32 = 5;
/// The number of windows for which a measured capacity is trusted. A measurement expires because the external system
/// may become faster.
const CAPACITY_WINDOWS: u64 = 360;
/// The highest fraction of their capacity that the remaining tasks may use after scaling down.
const MAX_UTILIZATION: f64 = 0.75;

/// The autoscaling settings of a sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Autoscaling {
    pub min_tasks: u32,
    pub max_tasks: u32,
    pub max_lag: u64,
    pub window_ms: u32,
}

impl Connector {
    /// Returns `None` unless this is a sink with valid autoscaling settings.
    pub fn autoscaling(&self) -> Option<Autoscaling> {
        fn number<T: std::str::FromStr>(connector: &Connector, key: &str, default: T) -> Option<T> {
            let text = connector.config.get(key);
            text.map_or(Some(default), |text| text.trim().parse().ok())
        }
        let min_tasks = number(self, MIN_TASKS, 0).filter(|min| *min > 0)?;
        let max_tasks = number(self, "tasks.max", 1).filter(|max| *max >= min_tasks)?;
        (self.kind == ConnectorKind::Sink).then_some(Autoscaling {
            min_tasks,
            max_tasks,
            max_lag: number(self, MAX_LAG, DEFAULT_MAX_LAG)?,
            window_ms: number(self, WINDOW_MS, DEFAULT_WINDOW_MS)?,
        })
    }

    /// Returns the number of tasks that a new instance of an autoscaled sink must generate, so that a restart or a move
    /// of the instance does not undo the scaling.
    pub(crate) fn autoscaled_tasks(&self) -> Option<u32> {
        let settings = self.autoscaling()?;
        Some(match u32::try_from(self.tasks.len()).ok()? {
            0 => settings.min_tasks,
            tasks => tasks.min(settings.max_tasks),
        })
    }
}

/// One measurement of all tasks of a sink.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LagSample {
    /// The time of the sample, by any monotonic clock.
    pub at_ms: u64,
    pub tasks: u32,
    pub partitions: u32,
    pub lag: u64,
    pub records_per_second: f64,
}

/// A decision to change the number of tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scaling {
    pub tasks: u32,
    pub reason: String,
}

/// The throughput of one task, measured while the sink was behind.
#[derive(Debug, Clone, Copy)]
struct Capacity {
    records_per_second: f64,
    at_ms: u64,
}

/// The recent samples of one sink.
#[derive(Debug, Clone, Default)]
pub struct Autoscaler {
    /// Consecutive samples with the same number of tasks, oldest first.
    samples: VecDeque<LagSample>,
    capacity: Option<Capacity>,
}

impl Autoscaler {
    /// Discards the samples, because the lag currently says nothing about the number of tasks.
    pub fn interrupt(&mut self) {
        self.samples.clear();
    }

    /// Adds a sample and returns the change to make, if any. The next change takes at least another window.
    pub fn observe(&mut self, settings: Autoscaling, sample: LagSample) -> Option<Scaling> {
        if self.samples.back().is_some_and(|last| last.tasks != sample.tasks) {
            self.interrupt();
        }
        self.samples.push_back(sample);

        let window = u64::from(settings.window_ms);
        let age = |at_ms: u64| sample.at_ms.saturating_sub(at_ms);
        let is_old = |sample: &LagSample| age(sample.at_ms) >= window * u64::from(LONG_WINDOWS);
        while self.samples.get(1).is_some_and(is_old) {
            self.samples.pop_front();
        }
        self.capacity
            .take_if(|capacity| age(capacity.at_ms) > window * CAPACITY_WINDOWS);

        let samples = &*self.samples.make_contiguous();
        let recent = Period::last(samples, window)?;
        let capacity = self.capacity.map(|capacity| capacity.records_per_second);
        let scaling = decide(settings, samples, capacity)?;

        if scaling.tasks > sample.tasks && recent.lowest_lag() > settings.max_lag && recent.output() > 0.0 {
            self.capacity = Some(Capacity {
                records_per_second: recent.output() / f64::from(sample.tasks),
                at_ms: sample.at_ms,
            });
        }

        self.interrupt();
        Some(scaling)
    }
}

/// Decides whether to change the number of tasks. `capacity` is the records per second of one task, if known.
fn decide(settings: Autoscaling, samples: &[LagSample], capacity: Option<f64>) -> Option<Scaling> {
    let window = u64::from(settings.window_ms);
    let recent = Period::last(samples, window)?;
    let tasks = recent.newest().tasks;
    // A rebalance of the consumer group hides partitions for a moment, so take the highest count.
    let partitions = recent.0.iter().map(|sample| sample.partitions).max()?;
    if partitions == 0 {
        return None;
    }

    let most = settings.max_tasks.min(partitions);
    let least = settings.min_tasks.min(most);

    let (wanted, why) = if tasks > most {
        (most, format!("the sink has {partitions} partitions"))
    } else if tasks < least {
        (least, format!("`{MIN_TASKS}` is {}", settings.min_tasks))
    } else if recent.lowest_lag() > settings.max_lag {
        more_tasks(settings, &recent)?
    } else {
        let long = Period::last(samples, window * u64::from(LONG_WINDOWS))?;
        fewer_tasks(settings, &long, &recent, capacity)?
    };

    let wanted = wanted.clamp(least, most);
    (wanted != tasks).then(|| Scaling {
        tasks: wanted,
        reason: format!("from {tasks} to {wanted} tasks, because {why}"),
    })
}

/// Returns enough tasks to keep up and to drain the backlog in time, but at most twice as many as now.
fn more_tasks(settings: Autoscaling, recent: &Period<'_>) -> Option<(u32, String)> {
    let LagSample { tasks, lag, .. } = recent.newest();
    let input = recent.input();
    let output = recent.output();
    let drain_seconds = f64::from(settings.window_ms) * f64::from(LONG_WINDOWS) / 1_000.0;
    let needed = input + (lag - settings.max_lag) as f64 / drain_seconds;
    // Add no tasks to a sink that delivers nothing, because it is stuck and more tasks would not help.
    if output <= 0.0 || needed <= output {
        return None;
    }

    let doubled = tasks.saturating_mul(2);
    let is_enough = |count: &u32| f64::from(*count) * output / f64::from(tasks) >= needed;
    let why = format!(
        "the lag of {lag} records is above {}, with {input:.0} records/s arriving and {output:.0} delivered",
        settings.max_lag
    );
    Some(((tasks + 1..doubled).find(is_enough).unwrap_or(doubled), why))
}

/// Returns the fewest tasks that are known to keep up, but at least half as many as now. If the capacity is unknown,
/// tries one task fewer.
fn fewer_tasks(
    settings: Autoscaling,
    long: &Period<'_>,
    recent: &Period<'_>,
    capacity: Option<f64>,
) -> Option<(u32, String)> {
    let low = settings.max_lag / 2;
    if long.0.iter().any(|sample| sample.lag > low) {
        return None;
    }
    let tasks = recent.newest().tasks;
    let input = long.input().max(recent.input());
    let wanted = match capacity {
        Some(capacity) => (tasks.div_ceil(2)..tasks)
            .find(|count| f64::from(*count) * capacity * MAX_UTILIZATION >= input)?,
        None if input <= 0.0 => tasks.div_ceil(2),
        None => tasks.saturating_sub(1),
    };
    let seconds = long.seconds();
    let why =
        format!("the lag was at most {low} records for {seconds:.0} s, with {input:.0} records/s arriving");
    Some((wanted, why))
}

/// At least two consecutive samples.
struct Period<'a>(&'a [LagSample]);

impl<'a> Period<'a> {
    /// Returns the newest samples that span `ms`, or `None` if all of them span less.
    fn last(samples: &'a [LagSample], ms: u64) -> Option<Self> {
        let begin = samples.last()?.at_ms.checked_sub(ms.max(1))?;
        let first = samples.iter().rposition(|sample| sample.at_ms <= begin)?;
        Some(Self(&samples[first..]))
    }

    fn newest(&self) -> LagSample {
        self.0[self.0.len() - 1]
    }

    fn seconds(&self) -> f64 {
        (self.newest().at_ms - self.0[0].at_ms) as f64 / 1_000.0
    }

    fn lowest_lag(&self) -> u64 {
        self.0.iter().map(|sample| sample.lag).min().unwrap_or(0)
    }

    /// The records per second that the tasks delivered. Each sample covers the time since the one before.
    fn output(&self) -> f64 {
        let rates = self.0[1..].iter().map(|sample| sample.records_per_second);
        rates.sum::<f64>() / (self.0.len() - 1) as f64
    }

    /// The records per second that arrived in the sink's topics.
    fn input(&self) -> f64 {
        let growth = self.newest().lag as f64 - self.0[0].lag as f64;
        (self.output() + growth / self.seconds()).max(0.0)
    }
}
