//! Decides whether a task is ready: since its start, it has moved its first records, or has found that there are none.
//! `kcctl apply --wait` asks for this. A task commits early only if it is asked, so other starts make no extra calls.

use std::time::Duration;

use towpath_connect::source::SourceActivity;
use towpath_plugin_catalog::InstalledPlugin;
use towpath_types::{ConnectorName, Epoch, UnitState};

use super::{Diagnostics, UnitHistory};
use crate::meter::TaskMeter;

/// How long a source's first poll may block before the source counts as idle. Many sources block until they have records.
const BLOCKED_POLL_WAIT: Duration = Duration::from_secs(5);
/// How long a hosted source without records must have run. Its empty polls do not tell that it has connected, because
/// many such plugins connect on another thread, and throw the error from a later poll.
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
    /// A source's polls are empty because it is still doing this.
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

    pub(super) fn note_flush(&mut self) {
        if self.stage == Stage::Put {
            self.stage = Stage::Flushed;
        }
    }

    /// Returns what the task is doing, or `None` if it is ready. `is_capturing` says that a CDC source reads its log.
    fn pending(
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

    fn note_polled_records(&mut self, meter: &TaskMeter) {
        if matches!(self.stage, Stage::Started | Stage::Preparing(_)) && self.has_read(meter) {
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
        let check = |history: &UnitHistory| {
            Some(TaskReadiness {
                task: history.unit.task_number()?.get(),
                epoch: history.spec.get()?.epoch,
                pending: history.check_readiness(),
            })
        };
        let histories = self.histories(connector);
        histories.iter().filter_map(|history| check(history)).collect()
    }
}

impl UnitHistory {
    /// Notes a source's poll, before its records are counted. `activity` is called only until the task is ready.
    pub(crate) fn note_poll(&self, is_empty: bool, activity: impl FnOnce() -> SourceActivity) {
        {
            let readiness = &mut self.lock().readiness;
            readiness.note_polled_records(&self.meter);
            if !is_empty || !matches!(readiness.stage, Stage::Started | Stage::Preparing(_)) {
                return;
            }
        }

        let stage = match activity() {
            SourceActivity::Busy(activity) => Stage::Preparing(activity),
            SourceActivity::Blocked => Stage::Started,
            _ if self.is_new_hosted_task() => Stage::Started,
            _ => Stage::Ready,
        };
        self.lock().readiness.stage = stage;
    }

    fn is_new_hosted_task(&self) -> bool {
        let is_hosted = self.plugin.get().is_some_and(InstalledPlugin::is_hosted);
        is_hosted && self.times().entered.elapsed() < HOSTED_START_WAIT
    }

    /// Notes what a sink knows about its input. `input` is called only until the sink has put records or is ready.
    pub(crate) fn note_sink_input(&self, input: impl FnOnce() -> SinkInput) {
        if !matches!(self.lock().readiness.stage, Stage::Started | Stage::Consuming(_)) {
            return;
        }

        let input = input();
        let readiness = &mut self.lock().readiness;
        readiness.stage = if input == SinkInput::NoLag && !readiness.has_read(&self.meter) {
            Stage::Ready
        } else {
            Stage::Consuming(input)
        };
    }

    /// Notes a successful `put`, even one without records.
    pub(crate) fn note_put(&self) {
        let readiness = &mut self.lock().readiness;
        if readiness.stage == Stage::Flushed {
            readiness.stage = Stage::Ready;
        } else if matches!(readiness.stage, Stage::Consuming(_)) && readiness.has_read(&self.meter) {
            readiness.stage = Stage::Put;
        }
    }

    fn check_readiness(&self) -> Option<&'static str> {
        let running_for = {
            let times = self.times();
            match times.state {
                UnitState::Running => times.entered.elapsed(),
                UnitState::Paused | UnitState::Stopped => return None,
                UnitState::Unassigned | UnitState::Restarting => return Some("starting"),
                UnitState::Failed => return Some("waiting for a restart"),
            }
        };
        let capture = self
            .meter
            .source_metrics()
            .and_then(|metrics| metrics.capture_status());
        let is_capturing = capture.is_some_and(|capture| capture.lag.is_some());

        let mut state = self.lock();
        if state.wait.is_some() && state.readiness.stage != Stage::Ready {
            return Some("retrying after an error");
        }
        // The topic may be created much later, so the verdict takes over from here.
        let lacks_topics = state.readiness.stage == Stage::Consuming(SinkInput::NoTopic);
        if lacks_topics && state.observed.has_reported_missing_topics() {
            return None;
        }

        let readiness = &mut state.readiness;
        let pending = readiness.pending(&self.meter, running_for, is_capturing)?;

        let needs_commit = matches!(readiness.stage, Stage::Polled(_) | Stage::Put);
        if needs_commit && !std::mem::replace(&mut readiness.has_requested_commit, true) {
            self.requests.request_commit();
        }
        Some(pending)
    }
}
