//! The verifications of a source, and the position of its schedule. No revision or outcome depends on them. They hold
//! counts and table names, never keys or values.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorName, WorkerId};

use crate::{Caller, ClusterState, Origin, ScheduleCursor};

/// The maximum number of recent verifications kept per source. The same limit applies to unresolved ones.
const MAX_VERIFICATIONS: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verifications {
    /// The latest verifications, oldest first. Only the last one can be in progress.
    pub recent: VecDeque<Verification>,
    /// Verifications that found differences in tables that have not been compared with the same sink since. Oldest
    /// first.
    pub unresolved: VecDeque<Verification>,
    pub cursor: Option<ScheduleCursor>,
}

/// A verification. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub number: u64,
    /// An ID that is unique in the cluster. The verification's number is not unique, because a connector can be deleted
    /// and recreated.
    pub id: String,
    pub request: Arc<VerificationRequest>,
    /// The caller who requested it. `None` if the schedule started it.
    pub by: Option<Arc<Caller>>,
    /// `None` until a worker has accepted it.
    pub worker: Option<WorkerId>,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
    /// `None` while it is in progress.
    pub result: Option<VerificationResult>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerificationRequest {
    /// The tables to verify. Empty means all captured tables.
    pub tables: Vec<String>,
    pub sink: Option<String>,
    pub repair: bool,
    pub delete_extra: bool,
    pub max_deletes: Option<u32>,
    pub rate_limit: Option<u64>,
    pub lag_timeout_ms: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationResult {
    pub outcome: VerificationOutcome,
    pub reason: Option<String>,
    pub counts: VerificationCounts,
    pub tables: VerifiedTables,
}

/// The per-table results that determine which earlier differences are resolved. The overall outcome cannot be used for
/// that, because one table with a permanent gap makes every verification inconclusive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifiedTables {
    /// The tables that differ. Empty if there are too many to store.
    pub differing: Vec<String>,
    /// The differing tables of unresolved verifications that this one has compared again.
    pub compared_again: Vec<String>,
}

/// The sums over all tables. `verifications.proto` describes the fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerificationCounts {
    pub source_rows: u64,
    pub topic_records: u64,
    pub target_rows: u64,
    pub missing: u64,
    pub extra: u64,
    pub changed: u64,
    pub repaired: u64,
    pub not_retained: u64,
    pub unchecked: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub schema_differences: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum VerificationOutcome {
    Equal,
    Different,
    Inconclusive,
    Failed,
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationChange {
    /// The source connector.
    pub connector: ConnectorName,
    pub step: VerificationStep,
}

/// A change to [`Verifications`]. Every step is idempotent, because a proposal whose outcome is unknown may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerificationStep {
    /// Replaces or removes the cursor.
    SetCursor(Option<ScheduleCursor>),
    /// Starts a verification. Has no effect while another one is in progress.
    Start {
        id: String,
        request: Arc<VerificationRequest>,
    },
    /// Records the worker that has accepted the verification.
    Assign { id: String, worker: WorkerId },
    /// Ends a verification. Has no effect on one that has ended, so a late `Equal` cannot replace an interruption.
    End { id: String, result: VerificationResult },
}

impl VerificationOutcome {
    /// Returns the name, which is the same as the serialized form.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "EQUAL",
            Self::Different => "DIFFERENT",
            Self::Inconclusive => "INCONCLUSIVE",
            Self::Failed => "FAILED",
            Self::Cancelled => "CANCELLED",
        }
    }
}

impl VerificationRequest {
    pub fn includes(&self, table: &String) -> bool {
        self.tables.is_empty() || self.tables.contains(table)
    }
}

impl Verification {
    /// Removes the tables that this verification has compared from those that differed in `earlier`. Returns whether
    /// none is left.
    fn resolve(&self, earlier: &mut Self) -> bool {
        let (Some(result), Some(found)) = (&self.result, &mut earlier.result) else {
            return false;
        };

        let request = &self.request;
        let named = &earlier.request.tables;
        if earlier.request.sink.is_some() && earlier.request.sink != request.sink {
            return false;
        }

        let differing = &mut found.tables.differing;
        if !differing.is_empty() {
            differing.retain(|table| !result.tables.compared_again.contains(table));
            return differing.is_empty();
        }

        let is_conclusive = matches!(
            result.outcome,
            VerificationOutcome::Equal | VerificationOutcome::Different
        );
        let has_named = !named.is_empty() && named.iter().all(|table| request.includes(table));
        is_conclusive && (request.tables.is_empty() || has_named)
    }
}

impl VerificationResult {
    pub(crate) fn interrupted(cause: &str) -> Self {
        Self {
            outcome: VerificationOutcome::Inconclusive,
            reason: Some(format!("{cause} during the verification; run it again")),
            counts: VerificationCounts::default(),
            tables: VerifiedTables::default(),
        }
    }
}

impl VerificationCounts {
    /// The number of keys, tables and columns that were found to differ and were not repaired.
    pub fn differing(&self) -> u64 {
        let found = self
            .missing
            .saturating_add(self.extra)
            .saturating_add(self.changed)
            .saturating_add(self.schema_differences);
        found.saturating_sub(self.repaired)
    }
}

impl ClusterState {
    /// Returns `None` if the connector has never had a verification or a schedule for one.
    pub fn verifications(&self, source: &str) -> Option<&Verifications> {
        self.tables.verifications.get(source).map(Arc::as_ref)
    }

    pub fn all_verifications(&self) -> impl Iterator<Item = (&ConnectorName, &Verifications)> {
        let all = self.tables.verifications.iter();
        all.map(|(source, verifications)| (source, verifications.as_ref()))
    }
}

impl Verifications {
    pub fn in_progress(&self) -> Option<&Verification> {
        self.recent.back().filter(|last| last.result.is_none())
    }

    /// Applies a step, and returns the kind and the reason of its event, if it has one.
    pub(crate) fn apply(&mut self, step: &VerificationStep, origin: &Origin) -> Option<(String, String)> {
        match step {
            VerificationStep::SetCursor(cursor) => {
                self.cursor.clone_from(cursor);
                None
            }
            VerificationStep::Start { id, request } => self.start(id, request, origin),
            VerificationStep::Assign { id, worker } => {
                self.current(id)?.worker.get_or_insert_with(|| worker.clone());
                None
            }
            VerificationStep::End { id, result } => self.end(id, result, origin.at_ms),
        }
    }

    /// Ends the verification in progress after a restore, because the restored state no longer matches its connectors'
    /// offsets.
    pub(crate) fn end_for_restore(&mut self) {
        if let Some(running) = self.in_progress().cloned() {
            let result = VerificationResult::interrupted("the cluster was restored from a backup taken");
            self.end(&running.id, &result, running.started_ms);
        }
    }

    /// Lets any later verification of the same tables resolve the differences that were found with a deleted sink.
    pub(crate) fn forget_sink(&mut self, sink: &str) {
        for unresolved in &mut self.unresolved {
            if unresolved.request.sink.as_deref() == Some(sink) {
                Arc::make_mut(&mut unresolved.request).sink = None;
            }
        }
    }

    fn current(&mut self, id: &str) -> Option<&mut Verification> {
        let last = self.recent.back_mut();
        last.filter(|last| last.id == id && last.result.is_none())
    }

    fn start(
        &mut self,
        id: &str,
        request: &Arc<VerificationRequest>,
        origin: &Origin,
    ) -> Option<(String, String)> {
        if self.in_progress().is_some() || self.recent.iter().any(|known| known.id == id) {
            return None;
        }

        let number = self.recent.back().map_or(1, |last| last.number + 1);
        let started = Verification {
            number,
            id: id.to_owned(),
            request: Arc::clone(request),
            by: origin.by.clone(),
            worker: None,
            started_ms: origin.at_ms,
            ended_ms: None,
            result: None,
        };
        push_bounded(&mut self.recent, started);

        let repair = if request.repair { ", with repair" } else { "" };
        Some((
            "VERIFY_STARTED".to_owned(),
            format!("verification {number}{repair}"),
        ))
    }

    fn end(&mut self, id: &str, result: &VerificationResult, at_ms: u64) -> Option<(String, String)> {
        let current = self.current(id)?;
        current.ended_ms = Some(at_ms);
        current.result = Some(result.clone());
        let ended = current.clone();

        let number = ended.number;
        let is_different = result.outcome == VerificationOutcome::Different;
        // Omit the reason if a sink was verified: it may describe the sink, which readers of the source's events may
        // not be allowed to view.
        let reason = match result.reason.as_ref().filter(|_| ended.request.sink.is_none()) {
            _ if is_different => format!(
                "verification {number}, differing keys: {}",
                result.counts.differing()
            ),
            Some(reason) => format!("verification {number}: {reason}"),
            None => format!("verification {number}"),
        };

        self.unresolved.retain_mut(|earlier| !ended.resolve(earlier));
        if is_different {
            push_bounded(&mut self.unresolved, ended);
        }
        Some((format!("VERIFY_{}", result.outcome.as_str()), reason))
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

fn push_bounded(list: &mut VecDeque<Verification>, newest: Verification) {
    if list.len() >= MAX_VERIFICATIONS {
        list.pop_front();
    }
    list.push_back(newest);
}
