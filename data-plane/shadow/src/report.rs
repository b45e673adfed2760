//! The state of a shadow, which its thread writes and the control plane's requests read.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use towpath_wire::v1;

/// How often a comparison publishes its progress.
pub(crate) const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct Report {
    began: Instant,
    /// A std mutex: never held across an await.
    shadow: Mutex<v1::Shadow>,
}

/// How far a comparison that has ended supports a verdict, apart from its differences and counts.
#[derive(Debug)]
pub(crate) enum Evidence {
    Complete,
    /// The records were converted, but what the sink makes of them could not be compared.
    OnlyRead,
    /// Something could not be compared, for this reason.
    Incomplete(String),
}

/// See `Shadow.state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShadowState {
    Running,
    Same,
    Readable,
    Differs,
    NotEnoughRecords,
    Failed,
    Cancelled,
}

impl ShadowState {
    fn name(self) -> String {
        let name = match self {
            Self::Running => "RUNNING",
            Self::Same => "SAME",
            Self::Readable => "READABLE",
            Self::Differs => "DIFFERS",
            Self::NotEnoughRecords => "NOT_ENOUGH_RECORDS",
            Self::Failed => "FAILED",
            Self::Cancelled => "CANCELLED",
        };
        name.to_owned()
    }
}

impl Report {
    pub fn new(connector: String, id: String) -> Self {
        Self {
            began: Instant::now(),
            shadow: Mutex::new(v1::Shadow {
                connector,
                id,
                state: ShadowState::Running.name(),
                reason: Some("starting".to_owned()),
                ..v1::Shadow::default()
            }),
        }
    }

    pub fn current(&self) -> v1::Shadow {
        self.lock().clone()
    }

    pub fn is_running(&self) -> bool {
        self.lock().state == ShadowState::Running.name()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut v1::Shadow)) {
        let mut shadow = self.lock();
        shadow.elapsed_ms = millis(self.began.elapsed());
        change(&mut shadow);
    }

    pub(crate) fn conclude(&self, evidence: Evidence, min_records: u64) {
        let (state, reason) = verdict(&self.lock(), evidence, min_records);
        self.end(state, reason);
    }

    pub(crate) fn cancel(&self) {
        self.end(ShadowState::Cancelled, None);
    }

    pub(crate) fn fail(&self, reason: &str) {
        self.end(ShadowState::Failed, Some(reason.to_owned()));
    }

    fn end(&self, state: ShadowState, reason: Option<String>) {
        self.update(|shadow| {
            shadow.state = state.name();
            shadow.reason = reason;
        });
    }

    fn lock(&self) -> MutexGuard<'_, v1::Shadow> {
        self.shadow.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn verdict(shadow: &v1::Shadow, evidence: Evidence, min_records: u64) -> (ShadowState, Option<String>) {
    let compared = shadow.compared;
    match evidence {
        _ if !shadow.differences.is_empty() => (ShadowState::Differs, None),
        Evidence::Incomplete(reason) => (ShadowState::NotEnoughRecords, Some(reason)),
        _ if compared < min_records => {
            let reason = format!("a verdict needs {min_records}, and there were {compared}; run it longer");
            (ShadowState::NotEnoughRecords, Some(reason))
        }
        Evidence::OnlyRead => (ShadowState::Readable, None),
        Evidence::Complete => (ShadowState::Same, None),
    }
}

/// Describes what a running shadow does. `left` is the time for which it still collects records, once its tasks run.
pub(crate) fn phase(left: Option<Duration>) -> Option<String> {
    let phase = match left {
        None => "starting",
        Some(Duration::ZERO) => "waiting for the last records",
        Some(_) => "comparing",
    };
    Some(phase.to_owned())
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The mean of a series of samples.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mean {
    sum: u128,
    count: u128,
}

impl Mean {
    pub(crate) fn add(&mut self, sample: u64) {
        self.sum += u128::from(sample);
        self.count += 1;
    }

    pub(crate) fn get(self) -> Option<u64> {
        u64::try_from(self.sum.checked_div(self.count)?).ok()
    }
}
