//! The `no-progress` finding, for a task that has work and is not retrying after an error, but does not advance.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Severity, Topic};

use super::UnitFinding;

/// How long a task must make no progress before that is reported.
pub(crate) const NO_PROGRESS_AFTER: Duration = Duration::from_secs(10);
/// How long the finding outlasts its last observation. It exceeds [`NO_PROGRESS_AFTER`], so that a sink whose calls
/// are all slow is degraded throughout.
const KEPT_FOR: Duration = Duration::from_secs(11);

/// The way in which a task has made no progress for [`NO_PROGRESS_AFTER`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum NoProgress {
    /// A call to the sink has not returned. Holds what the sink is doing.
    SlowCall(&'static str),
    /// The sink has paused all of its partitions, and they have a lag.
    PausedBySink,
    /// The sink's lag grows, but its consumer returns no records.
    NoRecords,
    /// The sink has read up to a transaction that stays open.
    OpenTransaction,
    /// A source has records in flight, and gets no delivery report.
    Unacknowledged,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    observation: Option<(Instant, NoProgress)>,
    /// A sink's assigned topics at the last observation.
    topics: Vec<Topic>,
    /// Why a sink's last `pre_commit` failed. The sink's records are redelivered until a `pre_commit` succeeds.
    flush_error: Option<String>,
}

impl Progress {
    pub(super) fn observe(&mut self, kind: NoProgress, topics: Vec<Topic>) {
        self.observation = Some((Instant::now(), kind));
        self.topics = topics;
    }

    pub(super) fn set_flush_error(&mut self, summary: Option<String>) {
        self.flush_error = summary;
    }

    pub(super) fn clear_observation(&mut self) {
        self.observation = None;
    }

    pub(super) fn to_finding(&self) -> Option<UnitFinding> {
        const CHECK_SINK: &str =
            "check that the external system responds, and is not overloaded or holding a lock";
        const CHECK_KAFKA: &str =
            "check that the worker can reach every broker, and the brokers' load and quotas";
        let finding = |message, fix| UnitFinding::new("no-progress", Severity::Degraded, message, fix);

        if let Some(error) = &self.flush_error {
            let message = format!("the sink could not flush its records, so it gets them again: {error}");
            return Some(finding(
                message,
                "fix the cause; the next commit retries the flush",
            ));
        }

        let (_, kind) = self.observation.filter(|(at, _)| at.elapsed() < KEPT_FOR)?;
        let (what, fix) = match kind {
            NoProgress::SlowCall(activity) => (format!("the sink has been {activity}"), CHECK_SINK),
            NoProgress::PausedBySink => (
                "the sink has a backlog, but has taken no records".to_owned(),
                CHECK_SINK,
            ),
            NoProgress::NoRecords => (
                "the sink's lag grows, but Kafka has returned no records".to_owned(),
                CHECK_KAFKA,
            ),
            NoProgress::OpenTransaction => (
                "the sink has waited for a producer's open transaction".to_owned(),
                "make the producer commit or abort; `kafka-transactions.sh find-hanging` finds a transaction that \
                 Kafka will not end",
            ),
            NoProgress::Unacknowledged => (
                "Kafka has not acknowledged the task's records".to_owned(),
                CHECK_KAFKA,
            ),
        };

        let seconds = NO_PROGRESS_AFTER.as_secs();
        let topics = match &self.topics[..] {
            [] => String::new(),
            [topic] => format!("; it reads topic \"{topic}\""),
            [topic, others @ ..] => format!("; it reads topic \"{topic}\" and {} more", others.len()),
        };
        Some(finding(
            format!("{what} for more than {seconds} seconds{topics}"),
            fix,
        ))
    }
}
