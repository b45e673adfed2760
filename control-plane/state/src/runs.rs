//! The runs of a connector, and the position of its schedule. The leader makes the decisions and logs them as steps.
//! Revisions, epochs and outcomes do not depend on them.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorName, TargetState};

use crate::{Caller, Connector, Origin, SavedOffsets};

/// The maximum number of runs kept per connector.
const MAX_RUNS: usize = 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runs {
    /// The latest runs, oldest first. Only the last one can be in progress.
    pub recent: VecDeque<Run>,
    pub cursor: Option<ScheduleCursor>,
    pub succeeded: u64,
    /// The number of runs that failed or timed out.
    pub failed: u64,
    /// The number of scheduled times at which no run started.
    pub missed: u64,
    pub last_success_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_offsets: Option<Arc<SavedOffsets>>,
}

/// How far a schedule has been followed. A new leader continues from here, so no scheduled time is used twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleCursor {
    /// The cron expression and its time zone. A different schedule gets a new cursor.
    pub schedule: String,
    /// Every scheduled time up to and including this one has started a run or has been skipped.
    pub until_ms: u64,
}

/// A run. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub number: u64,
    /// The scheduled time that started the run.
    pub scheduled_ms: Option<u64>,
    /// The caller who requested the run.
    pub by: Option<Arc<Caller>>,
    pub started_ms: u64,
    /// Set when the connector is stopped. The run is in progress until its tasks have ended.
    pub result: Option<RunResult>,
    pub ended_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunResult {
    pub outcome: RunOutcome,
    /// Why the run did not succeed.
    pub reason: Option<String>,
    pub records_read: u64,
    pub records_written: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub records_skipped: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RunOutcome {
    Succeeded,
    Failed,
    TimedOut,
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunChange {
    pub connector: ConnectorName,
    pub step: RunStep,
}

/// A change to [`Runs`]. Every step is idempotent, because a proposal whose outcome is unknown may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunStep {
    /// Replaces or removes the cursor.
    SetCursor(Option<ScheduleCursor>),
    /// Moves the cursor past `count` scheduled times that start no run.
    Miss {
        until_ms: u64,
        count: u64,
        reason: String,
    },
    /// Starts a run, and moves the cursor to its scheduled time.
    Start { scheduled_ms: Option<u64> },
    /// Records the result of a run whose tasks are about to stop.
    Stop { number: u64, result: RunResult },
    /// Ends a stopped run.
    End { number: u64 },
}

impl RunOutcome {
    /// Returns the name, which is the same as the serialized form.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::TimedOut => "TIMED_OUT",
            Self::Cancelled => "CANCELLED",
        }
    }
}

impl Connector {
    /// Returns `None` if the connector has never had a run or a schedule.
    pub fn runs(&self) -> Option<&Arc<Runs>> {
        self.runs.as_ref()
    }

    pub fn run_in_progress(&self) -> Option<&Run> {
        self.runs.as_ref()?.in_progress()
    }

    /// Returns the state that the connector has when neither a schedule nor a run sets its target state.
    pub fn user_state(&self) -> TargetState {
        match (self.recorded_user_state, self.target) {
            (Some(recorded), _) => recorded,
            (None, TargetState::Running) if self.run_in_progress().is_some() => TargetState::Stopped,
            (None, target) => target,
        }
    }
}

impl Runs {
    pub fn in_progress(&self) -> Option<&Run> {
        self.recent.back().filter(|run| run.ended_ms.is_none())
    }

    /// Applies a step, and returns the kind and the reason of its event, if it has one.
    pub(crate) fn apply(&mut self, step: &RunStep, origin: &Origin) -> Option<(String, String)> {
        match step {
            RunStep::SetCursor(cursor) => {
                self.cursor.clone_from(cursor);
                None
            }
            RunStep::Miss {
                until_ms,
                count,
                reason,
            } => {
                self.advance_cursor(*until_ms)?;
                self.missed = self.missed.saturating_add(*count);
                Some(("RUN_MISSED".to_owned(), reason.clone()))
            }
            RunStep::Start { scheduled_ms } => self.start(*scheduled_ms, origin),
            RunStep::Stop { number, result } => {
                self.current(*number)?
                    .result
                    .get_or_insert_with(|| result.clone());
                None
            }
            RunStep::End { number } => self.end(*number, origin.at_ms),
        }
    }

    /// Returns `None` if there is no cursor or it is already past `to_ms`.
    fn advance_cursor(&mut self, to_ms: u64) -> Option<()> {
        self.cursor
            .as_mut()
            .filter(|cursor| cursor.until_ms < to_ms)?
            .until_ms = to_ms;
        Some(())
    }

    fn current(&mut self, number: u64) -> Option<&mut Run> {
        let last = self.recent.back_mut();
        last.filter(|run| run.number == number && run.ended_ms.is_none())
    }

    fn start(&mut self, scheduled_ms: Option<u64>, origin: &Origin) -> Option<(String, String)> {
        if self.in_progress().is_some() {
            return None;
        }
        if let Some(scheduled_ms) = scheduled_ms {
            self.advance_cursor(scheduled_ms)?;
        }
        let number = self.recent.back().map_or(1, |run| run.number + 1);
        if self.recent.len() >= MAX_RUNS {
            self.recent.pop_front();
        }
        self.recent.push_back(Run {
            number,
            scheduled_ms,
            by: origin.by.clone(),
            started_ms: origin.at_ms,
            result: None,
            ended_ms: None,
        });
        Some(("RUN_STARTED".to_owned(), format!("run {number}")))
    }

    fn end(&mut self, number: u64, at_ms: u64) -> Option<(String, String)> {
        let run = self.current(number)?;
        let result = run.result.clone()?;
        run.ended_ms = Some(at_ms);
        match result.outcome {
            RunOutcome::Succeeded => {
                self.succeeded += 1;
                self.last_success_ms = Some(at_ms);
            }
            RunOutcome::Failed | RunOutcome::TimedOut => self.failed += 1,
            RunOutcome::Cancelled => {}
        }
        let reason = match result.reason {
            Some(reason) => format!("run {number}: {reason}"),
            None if result.records_skipped > 0 => format!(
                "run {number} wrote {} records and skipped {}",
                result.records_written, result.records_skipped
            ),
            None => format!("run {number} wrote {} records", result.records_written),
        };
        Some((format!("RUN_{}", result.outcome.as_str()), reason))
    }
}
