//! Tracks what a unit is waiting for. The status trace, the stall and the `unavailable` finding show the same wait.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use towpath_clock::now;
use towpath_config::secrets::masked;
use towpath_connect::{ConnectorError, Topic};

use super::progress::NO_PROGRESS_AFTER;
use super::{Stall, UnitFinding, UnitHistory, truncate};
use crate::errors::trace;

/// A unit that has waited this long is reported as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A unit that has retried after errors for this long, without a success, has the finding `unavailable`. A leader
/// election or a reconnection takes less.
pub(super) const UNAVAILABLE_AFTER: Duration = Duration::from_secs(5);

/// A period during which the unit has work but is blocked.
#[derive(Debug)]
pub(super) struct Wait {
    since: SystemTime,
    began: Instant,
    reason: Reason,
}

#[derive(Debug)]
enum Reason {
    /// The producer cannot accept more records for this topic. It is formatted only on demand, because this is
    /// usually brief backpressure.
    Room(Topic),
    /// The unit is retrying after an error.
    Error { trace: String, summary: String },
}

impl Wait {
    pub(super) fn to_trace(&self) -> String {
        match &self.reason {
            Reason::Room(topic) => {
                let what = format!("{}: {NO_ROOM_FIX}", no_room(topic));
                trace::from_error(&ConnectorError::retriable(what))
            }
            Reason::Error { trace, .. } => trace.clone(),
        }
    }

    pub(super) fn to_stall(&self) -> Option<Stall> {
        (self.began.elapsed() >= STALLED_AFTER).then(|| Stall {
            since: self.since,
            reason: truncate(self.to_trace().trim_end()),
        })
    }

    /// Returns the finding once the wait has lasted long enough. Only the `time_in_state` counts, so that a resumed
    /// task gets to retry first.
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
        }
    }
}

const NO_ROOM_FIX: &str = "check that the topic exists and that its brokers are available. With a quota or a very slow \
                           link, lower the producer's `batch.size`. A long `linger.ms` delays records too";

fn no_room(topic: &Topic) -> String {
    format!("Kafka is not accepting records for topic \"{topic}\"")
}

impl UnitHistory {
    /// Records that this error is blocking the unit. Called after each failed attempt.
    pub(crate) fn set_waiting(&self, error: &ConnectorError) {
        self.wait_for(Reason::Error {
            trace: trace::from_error(error),
            summary: trace::summary(error),
        });
    }

    /// Records that the unit is waiting for the producer to accept records for this topic. This is usually brief.
    pub(crate) fn set_waiting_for_producer(&self, topic: &Topic) {
        self.wait_for(Reason::Room(Topic::clone(topic)));
    }

    fn wait_for(&self, reason: Reason) {
        let mut state = self.lock();
        let (since, began) = match &state.wait {
            Some(wait) => (wait.since, wait.began),
            None => (now(), Instant::now()),
        };
        state.wait = Some(Wait { since, began, reason });
        drop(state);
        self.waits.notify_one();
    }

    /// Records that the unit is no longer waiting.
    pub(crate) fn clear_wait(&self) {
        let mut state = self.lock();
        let ended = state.wait.take();
        // The outage explained the lack of progress, which must not be reported in its place now.
        if ended.is_some_and(|wait| wait.began.elapsed() >= UNAVAILABLE_AFTER) {
            state.progress.clear_observation();
        }
    }

    /// Waits for the unit to become blocked, or returns at once if that happened since the last call. Cancel-safe.
    pub(crate) async fn wait_begins(&self) {
        self.waits.notified().await;
    }

    /// Returns a status trace that explains why the unit is blocked, skips every record, or copies only a part.
    pub(crate) fn wait_reason(&self) -> Option<String> {
        let state = self.lock();
        let incomplete = || {
            self.unit.task_number()?;
            Some(masked(&state.observed.incomplete_copy(&self.gap_queue)?).into_owned())
        };
        let wait = state.wait.as_ref().map(Wait::to_trace);
        wait.or_else(|| state.skips.streak_trace().map(str::to_owned))
            .or_else(incomplete)
    }

    pub(super) fn waited(&self) -> Duration {
        let state = self.lock();
        let wait = state.wait.as_ref();
        wait.map_or(Duration::ZERO, |wait| wait.began.elapsed())
    }
}
