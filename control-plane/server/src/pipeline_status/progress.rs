//! Derives a sink's lag and completeness from samples. Each sample sets a goal: the backlog at that time. A sink that has
//! reached a goal has what the source had then, however much was written since.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use towpath_types::Epoch;
use towpath_wire::v1;

use crate::copies::LoadStart;

const MAX_GOALS: usize = 16;
/// A lag above this is checked against Kafka's offsets, because a consumer may not know its backlog.
const DOUBTFUL_LAG: Duration = Duration::from_secs(60);

/// The source task's epoch and the sink's task set. A new configuration, a resync and altered offsets all change it.
pub(super) type Version = (Epoch, Epoch);
pub(super) type Offsets = BTreeMap<(String, i32), i64>;

/// A sample of the source.
#[derive(Clone, Debug)]
pub(super) struct Positions {
    pub(super) at: Instant,
    pub(super) version: Version,
    pub(super) settled: u64,
    pub(super) capture: v1::CaptureStatus,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The lag at some time. It grows from there until the sink reaches another goal.
    lag: Option<(Instant, Duration)>,
    /// Since when the lag should have been known.
    overdue_since: Option<Instant>,
    latest: Option<Positions>,
    /// The source's lag, and each sink task's epoch and position. They are estimates, and count only for the lag.
    task_goals: Goals<(Duration, Vec<(u64, u64)>)>,
    offset_goals: Goals<(Positions, Offsets)>,
    /// The latest sample whose end offsets the sink has committed.
    pub(super) confirmed: Option<Positions>,
    pub(super) ends: Offsets,
    pub(super) committed: Offsets,
    pub(super) snapshot_start: Option<LoadStart>,
    /// Why the last read of the offsets failed.
    pub(super) error: Option<String>,
    offsets_read_at: Option<Instant>,
}

/// The goals that have not been reached, oldest first.
#[derive(Debug)]
struct Goals<T>(Vec<(Instant, T)>);

impl<T> Default for Goals<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Goals<T> {
    /// Adds a goal. If the list is full, drops a goal where they are densest, because dropping the oldest would keep a
    /// slow sink from ever reaching one.
    fn push(&mut self, at: Instant, goal: T) {
        self.0.push((at, goal));
        let gap = |index: &usize| self.0[index + 1].0 - self.0[index - 1].0;
        if self.0.len() > MAX_GOALS
            && let Some(index) = (1..MAX_GOALS).min_by_key(gap)
        {
            self.0.remove(index);
        }
    }

    /// Returns the newest goal that has been reached, and drops the older ones.
    fn take_reached(&mut self, is_reached: impl Fn(&T) -> bool) -> Option<(Instant, T)> {
        let newest = self.0.iter().rposition(|(_, goal)| is_reached(goal))?;
        self.0.drain(..=newest).next_back()
    }
}

impl Progress {
    pub(super) fn lag(&self) -> Option<Duration> {
        self.lag.map(|(at, lag)| lag + at.elapsed())
    }

    /// Like [`Self::lag`], but with a lower bound for a copy that was already stalled when this node became the leader.
    pub(super) fn least_lag(&self) -> Option<Duration> {
        self.lag().or(self.overdue_since.map(|since| since.elapsed()))
    }

    pub(super) fn positions(&self, version: Option<Version>) -> Option<&Positions> {
        self.latest
            .as_ref()
            .filter(|latest| Some(latest.version) == version)
    }

    /// Whether the sink has committed the source's records up to this position.
    pub(super) fn has_committed(&self, position: Option<u64>) -> bool {
        let both = self.confirmed.as_ref().zip(position);
        both.is_some_and(|(confirmed, position)| confirmed.settled >= position)
    }

    pub(super) fn is_complete(&self, version: Option<Version>) -> bool {
        self.positions(version).is_some_and(|latest| {
            !latest.capture.has_withheld && self.has_committed(latest.capture.loaded_at)
        })
    }

    pub(super) fn needs_offsets(&self, version: Option<Version>) -> bool {
        let loaded_at = self.loaded_at(version);
        loaded_at.is_some() && (!self.has_committed(loaded_at) || self.least_lag() > Some(DOUBTFUL_LAG))
    }

    /// Returns whether the caller should read the offsets, which is at most once per `interval`.
    pub(super) fn take_turn(&mut self, interval: Duration) -> bool {
        let is_due = self.offsets_read_at.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            self.offsets_read_at = Some(Instant::now());
        }
        is_due
    }

    pub(super) fn note_reported_lag(&mut self, lag: Option<Duration>) {
        self.lag = lag.map(|lag| (Instant::now(), lag)).or(self.lag);
    }

    pub(super) fn note_blocked(&mut self, is_blocked: bool, version: Option<Version>) {
        let is_overdue = is_blocked || self.loaded_at(version).is_some();
        self.overdue_since = is_overdue.then(|| self.overdue_since.unwrap_or_else(Instant::now));
        if is_blocked {
            self.task_goals = Goals::default();
        }
    }

    pub(super) fn note_positions(&mut self, source: Positions, sinks: Option<&[v1::TaskPosition]>) {
        if self.latest.as_ref().is_some_and(|latest| latest.at > source.at) {
            return;
        }
        if self.positions(Some(source.version)).is_none() {
            *self = Self {
                lag: self.lag,
                overdue_since: self.overdue_since,
                ..Self::default()
            };
        }
        let rows = source.capture.snapshot.map(|snapshot| snapshot.rows_done);
        self.snapshot_start = rows.map(|rows| LoadStart::new(self.snapshot_start, rows));
        if let Some(sinks) = sinks {
            self.follow_tasks(&source, sinks);
        }
        self.latest = Some(source);
    }

    /// Records Kafka's offsets. `source` must have been sampled before the offsets were read.
    pub(super) fn note_offsets(&mut self, source: Positions, partitions: Vec<v1::PartitionBacklog>) {
        if self.positions(Some(source.version)).is_none() {
            return;
        }

        self.ends = Offsets::new();
        self.committed = Offsets::new();
        self.error = None;
        for entry in partitions {
            let partition = (entry.topic, entry.partition);
            self.ends.insert(partition.clone(), entry.end);
            self.committed.insert(partition, entry.next);
        }

        self.offset_goals.push(source.at, (source, self.ends.clone()));
        let reached = self.offset_goals.take_reached(|(_, ends)| {
            // Cap each goal at the current end offset, because a deleted or recreated topic never reaches its former
            // end.
            ends.iter().all(|(partition, end)| {
                self.committed.get(partition) >= self.ends.get(partition).min(Some(end))
            })
        });

        if let Some((at, (source, _))) = reached {
            if let Some(lag) = source.capture.lag_ms {
                self.set_lag(at, Duration::from_millis(lag));
            }
            self.confirmed = self
                .confirmed
                .take()
                .filter(|newer| newer.at > at)
                .or(Some(source));
        }
    }

    fn follow_tasks(&mut self, source: &Positions, sinks: &[v1::TaskPosition]) {
        let goal = |task: &v1::TaskPosition| Some((task.epoch, task.settled + task.backlog?));
        // Set no goal unless the sink is consuming, because a consumer without partitions sees no backlog.
        let is_consuming = sinks.iter().any(|task| task.partitions > 0)
            || (self.confirmed.is_some() && self.ends.is_empty());
        if is_consuming
            && let Some(lag) = source.capture.lag_ms
            && let Some(goals) = sinks.iter().map(goal).collect()
        {
            // Count the age of the tasks' reports as lag, because a task that hangs keeps reporting its last backlog.
            let age = sinks.iter().map(|task| task.age_ms).max().unwrap_or(0);
            self.task_goals
                .push(source.at, (Duration::from_millis(lag.max(age)), goals));
        }
        let reached = self.task_goals.take_reached(|(_, goals)| {
            let mut tasks = sinks.iter().zip(goals);
            tasks.all(|(task, (epoch, goal))| task.epoch == *epoch && task.settled >= *goal)
        });
        if let Some((at, (lag, _))) = reached {
            self.set_lag(at, lag);
        }
    }

    /// Updates the lag. The newest sample wins even if its lag is greater, because a source can mistake a slow server
    /// for an idle one.
    fn set_lag(&mut self, at: Instant, lag: Duration) {
        if self.lag.is_none_or(|(known_at, _)| known_at <= at) {
            self.lag = Some((at, lag));
        }
    }

    fn loaded_at(&self, version: Option<Version>) -> Option<u64> {
        self.positions(version)?.capture.loaded_at
    }
}
