//! Tracks what a unit is waiting for. The status trace, the stall and the `unavailable` finding show the same wait.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use towpath_clock::now;
use towpath_connect::{ConnectorError, Severity, Topic};

use super::error_log::truncate;
use super::progress::NO_PROGRESS_AFTER;
use super::{Stall, UnitFinding};
use crate::errors::trace;

/// A unit that has waited this long is reported as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A unit that has retried after errors for this long, without a success, has the finding `unavailable`. A leader
/// election or a reconnection takes less time.
pub(super) const UNAVAILABLE_AFTER: Duration = Duration::from_secs(5);

/// A period during which the unit has work but is blocked.
#[derive(Debug)]
pub(super) struct Wait {
    since: SystemTime,
    began: Instant,
    reason: Reason,
}

#[derive(Debug)]
pub(super) enum Reason {
    /// The producer cannot accept more records for this topic. It is formatted only on demand, because this is
    /// usually brief backpressure.
    Room(Topic),
    /// The unit is retrying after an error.
    Error { trace: String, summary: String },
    /// The connector is active outside this cluster.
    Rival {
        trace: String,
        cause: String,
        fix: String,
    },
}

impl Reason {
    pub(super) fn from_error(error: &ConnectorError) -> Self {
        Self::Error {
            trace: trace::from_error(error),
            summary: trace::summary(error),
        }
    }
}

impl Wait {
    /// Returns a wait for `reason`. It keeps the start time of `current`, because a change of reason does not begin a
    /// new wait.
    pub(super) fn continuing(current: Option<&Self>, reason: Reason) -> Self {
        let (since, began) = match current {
            Some(wait) => (wait.since, wait.began),
            None => (now(), Instant::now()),
        };
        Self { since, began, reason }
    }

    pub(super) fn duration(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn to_trace(&self) -> String {
        match &self.reason {
            Reason::Room(topic) => {
                let what = format!("{}: {NO_ROOM_FIX}", no_room(topic));
                trace::from_error(&ConnectorError::retriable(what))
            }
            Reason::Error { trace, .. } | Reason::Rival { trace, .. } => trace.clone(),
        }
    }

    pub(super) fn to_stall(&self) -> Option<Stall> {
        (self.began.elapsed() >= STALLED_AFTER).then(|| Stall {
            since: self.since,
            reason: truncate(self.to_trace().trim_end()),
        })
    }

    /// Returns the `unavailable` finding once the wait has lasted long enough. At most `time_in_state` of the wait is
    /// counted, so that a resumed task can retry before it is reported.
    pub(super) fn to_finding(&self, time_in_state: Duration) -> Option<UnitFinding> {
        let waited = self.began.elapsed().min(time_in_state);
        match &self.reason {
            Reason::Room(topic) => (waited >= NO_PROGRESS_AFTER).then(|| UnitFinding {
                fix: NO_ROOM_FIX.to_owned(),
                ..UnitFinding::unavailable(no_room(topic))
            }),
            Reason::Error { summary, .. } => {
                (waited >= UNAVAILABLE_AFTER).then(|| UnitFinding::unavailable(summary.clone()))
            }
            Reason::Rival { cause, fix, .. } => (waited >= UNAVAILABLE_AFTER)
                .then(|| UnitFinding::new("conflict", Severity::Failing, cause.clone(), fix)),
        }
    }
}

const NO_ROOM_FIX: &str = "check that the topic exists and that its brokers are available. With a quota or a very slow \
                           link, lower the producer's `batch.size`. A long `linger.ms` delays records too";

fn no_room(topic: &Topic) -> String {
    format!("Kafka is not accepting records for topic \"{topic}\"")
}
