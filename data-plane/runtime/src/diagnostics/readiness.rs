//! Decides whether a task is ready: since its start, it has moved its first records, or has found that there are none.
//! `kcctl apply --wait` asks for this. A task commits early only if it is asked, so other starts make no extra calls.

use std::time::Duration;

use towpath_connect::source::SourceActivity;
use towpath_types::{ConnectorName, Epoch};

use super::{Diagnostics, UnitMonitor};
use crate::meter::TaskMeter;

/// How long a source's first poll may block before the source counts as idle. Many sources block until they have records.
const BLOCKED_POLL_WAIT: Duration = Duration::from_secs(5);
/// How long a hosted source without records must have run before it counts as ready. Empty polls do not prove that it
/// has connected, because many hosted plugins connect on another thread, and throw a connection error from a later
/// poll.
const HOSTED_START_WAIT: Duration = Duration::from_secs(3);

/// The readiness of one run of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskReadiness {
    pub task: u32,
    pub epoch: Epoch,
    /// What the task is doing. `None` if it is ready.
    pub pending: Option<&'static str>,
}

/// What a sink that has read no record knows about its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SinkInput {
    /// The consumer group has not assigned the task's partitions yet.
    Joining,
    /// None of the topics exists.
    NoTopic,
    /// Other tasks have all partitions.
    NoPartitions,
    /// The partitions have records, or have not been fetched yet.
    Unread,
    NoLag,
}

/// Tracks whether a task is ready. Invariant: each run of a task is asked to commit at most once.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    stage: Stage,
    /// The meter's `read` counter when the task started.
    read_before: u64,
    has_requested_commit: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// A source has had no result from `poll`, or a sink has not looked at its input.
    #[default]
    Started,
    /// A source's polls are empty because it is still preparing. Holds what the source is doing.
    Preparing(&'static str),
    /// A source has polled its first records. Holds the `read` counter after them.
    Polled(u64),
    /// A sink has put no records.
    Consuming(SinkInput),
    /// A sink has accepted records, but may only have buffered them.
    Put,
    /// A sink's `pre_commit` has succeeded. Many sinks report a failed background write only in the next `put`.
    Flushed,
    Ready,
}

impl Readiness {
    pub(super) fn new(meter: &TaskMeter) -> Self {
        Self {
            read_before: meter.read.get(),
            ..Self::default()
        }
    }

    /// Whether a source has neither polled records nor turned out to be idle.
    pub(super) fn awaits_first_records(&self) -> bool {
        matches!(self.stage, Stage::Started | Stage::Preparing(_))
    }

    /// Records a source's empty poll. If the plugin is hosted, `hosted_for` is how long the task has been in its
    /// current state.
    pub(super) fn note_empty_poll(&mut self, activity: SourceActivity, hosted_for: Option<Duration>) {
        self.stage = match activity {
            SourceActivity::Busy(activity) => Stage::Preparing(activity),
            SourceActivity::Blocked => Stage::Started,
            _ if hosted_for.is_some_and(|time| time < HOSTED_START_WAIT) => Stage::Started,
            _ => Stage::Ready,
        };
    }

    /// Whether a sink has neither put records nor turned out to be idle.
    pub(super) fn awaits_input(&self) -> bool {
        matches!(self.stage, Stage::Started | Stage::Consuming(_))
    }

    pub(super) fn note_input(&mut self, input: SinkInput, meter: &TaskMeter) {
        self.stage = if input == SinkInput::NoLag && !self.has_read(meter) {
            Stage::Ready
        } else {
            Stage::Consuming(input)
        };
    }

    pub(super) fn note_put(&mut self, meter: &TaskMeter) {
        if self.stage == Stage::Flushed {
            self.stage = Stage::Ready;
        } else if matches!(self.stage, Stage::Consuming(_)) && self.has_read(meter) {
            self.stage = Stage::Put;
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.stage == Stage::Ready
    }

    pub(super) fn lacks_topics(&self) -> bool {
        self.stage == Stage::Consuming(SinkInput::NoTopic)
    }

    /// Returns `true` once, when a commit would confirm the task's first records.
    pub(super) fn take_commit_request(&mut self) -> bool {
        let needs_commit = matches!(self.stage, Stage::Polled(_) | Stage::Put);
        needs_commit && !std::mem::replace(&mut self.has_requested_commit, true)
    }

    pub(super) fn note_flush(&mut self) {
        if self.stage == Stage::Put {
            self.stage = Stage::Flushed;
        }
    }

    /// Returns what the task is doing, or `None` if it is ready. `is_capturing` says that a CDC source reads its log.
    pub(super) fn pending(
        &mut self,
        meter: &TaskMeter,
        running_for: Duration,
        is_capturing: bool,
    ) -> Option<&'static str> {
        self.note_polled_records(meter);
        match self.stage {
            Stage::Started if running_for < BLOCKED_POLL_WAIT => Some("waiting for its first records"),
            Stage::Preparing(activity) if !is_capturing => Some(activity),
            Stage::Polled(end) if meter.settled().is_none_or(|(settled, _)| settled < end) => {
                Some("waiting for Kafka to acknowledge its first records")
            }
            Stage::Consuming(_) if self.has_read(meter) => Some("writing its first records"),
            Stage::Consuming(SinkInput::Joining) => Some("waiting for its partitions"),
            Stage::Consuming(SinkInput::NoTopic) => Some("waiting for its topics"),
            Stage::Consuming(SinkInput::Unread) => Some("fetching its first records"),
            Stage::Put | Stage::Flushed => Some("flushing its first records"),
            Stage::Started
            | Stage::Preparing(_)
            | Stage::Polled(_)
            | Stage::Consuming(SinkInput::NoPartitions | SinkInput::NoLag)
            | Stage::Ready => None,
        }
    }

    pub(super) fn note_polled_records(&mut self, meter: &TaskMeter) {
        if self.awaits_first_records() && self.has_read(meter) {
            self.stage = Stage::Polled(meter.read.get());
        }
    }

    fn has_read(&self, meter: &TaskMeter) -> bool {
        meter.read.get() > self.read_before
    }
}

impl Diagnostics {
    /// Returns the readiness of a connector's tasks on this worker. A task with unconfirmed first records is asked to
    /// commit, which flushes a sink and ends a source's transaction.
    pub fn check_readiness(&self, connector: &ConnectorName) -> Vec<TaskReadiness> {
        let check = |monitor: &UnitMonitor| {
            Some(TaskReadiness {
                task: monitor.unit().task_number()?.get(),
                epoch: monitor.epoch()?,
                pending: monitor.check_readiness(),
            })
        };
        let monitors = self.monitors(connector);
        monitors.iter().filter_map(|monitor| check(monitor)).collect()
    }
}
