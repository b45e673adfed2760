//! A unit's latest failures and record errors.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use towpath_clock::now;

use super::{PastFailure, RecordError, RecordOutcome};

/// The number of record errors kept per unit.
const MAX_RECORD_ERRORS: usize = 100;
/// The number of failures kept per unit.
const MAX_FAILURES: usize = 20;
/// The maximum size of a stored message. The end is truncated, because the cause is at the start.
pub(super) const MAX_MESSAGE_BYTES: usize = 2_000;

/// A unit's latest failures and record errors. Invariant: the number of entries and the size of their messages are
/// bounded. The oldest entry is evicted first.
#[derive(Debug, Default)]
pub(super) struct ErrorLog {
    failures: VecDeque<PastFailure>,
    /// The time of the automatic restart after the last failure, until the unit starts.
    next_start: Option<SystemTime>,
    record_errors: VecDeque<RecordError>,
    /// The total number of record errors, including the evicted ones.
    record_error_count: u64,
}

impl ErrorLog {
    /// Records a failure. `restart_delay` is `None` unless the unit restarts automatically.
    pub(super) fn add_failure(&mut self, message: &str, restart_delay: Option<Duration>) {
        let time = now();
        let message = truncate(message);
        self.next_start = restart_delay.map(|delay| time + delay);
        push(&mut self.failures, PastFailure { time, message }, MAX_FAILURES);
    }

    pub(super) fn note_start(&mut self) {
        self.next_start = None;
    }

    pub(super) fn add_record_error(&mut self, mut error: RecordError) {
        error.message = truncate(&error.message);
        self.record_error_count += 1;
        push(&mut self.record_errors, error, MAX_RECORD_ERRORS);
    }

    /// Oldest first.
    pub(super) fn failures(&self) -> &VecDeque<PastFailure> {
        &self.failures
    }

    pub(super) fn next_start(&self) -> Option<SystemTime> {
        self.next_start
    }

    /// Oldest first.
    pub(super) fn record_errors(&self) -> &VecDeque<RecordError> {
        &self.record_errors
    }

    pub(super) fn record_error_count(&self) -> u64 {
        self.record_error_count
    }

    /// The latest record error that did not fail the task.
    pub(super) fn last_skipped(&self) -> Option<&RecordError> {
        self.record_errors
            .iter()
            .rfind(|error| error.outcome != RecordOutcome::Failed)
    }
}

fn push<T>(list: &mut VecDeque<T>, item: T, limit: usize) {
    if list.len() == limit {
        list.pop_front();
    }
    list.push_back(item);
}

pub(super) fn truncate(message: &str) -> String {
    let mut end = message.len().min(MAX_MESSAGE_BYTES);
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    message.get(..end).unwrap_or_default().to_owned()
}
