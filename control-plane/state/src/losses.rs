//! Tracks known data loss: the tables and partitions in which a connector's output lacks data. No revision or outcome
//! depends on it. Only names are stored, never record keys or values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorKind, ConnectorName, TaskNumber};

use crate::{ClusterState, Connector, Origin, persisted};

/// The maximum number of gaps per connector. Further gaps are merged into one that covers the whole connector.
pub const MAX_GAPS: usize = 10_000;
/// The maximum number of causes per connector. Further causes are merged into [`OTHER_CAUSE`].
const MAX_CAUSES: usize = 16;
const OTHER_CAUSE: &str = "other";
/// The maximum number of deleted connectors whose losses are kept.
const MAX_DELETED: usize = 100;

/// A connector's losses by cause. Each is in an `Arc` because the state is cloned for each snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Losses(BTreeMap<String, Arc<Loss>>);

/// The losses of a deleted connector. A new connector with the same name inherits them, because it continues from the
/// same offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedLosses {
    name: ConnectorName,
    kind: ConnectorKind,
    losses: Losses,
}

/// The gaps that have one cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The text from the latest report.
    pub text: LossText,
    #[serde(with = "persisted::pairs")]
    pub gaps: BTreeMap<GapScope, Gap>,
}

/// How a verdict describes a loss.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossText {
    pub code: String,
    pub message: String,
    pub fix: String,
    pub key: Option<String>,
    /// Whether the task repairs the loss automatically.
    pub is_being_repaired: bool,
    /// Whether deletes may be missing, which a backfill does not repair.
    pub needs_resync: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GapScope {
    /// A source's table or a sink's topic. Empty for the whole connector.
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Identifies the cause, the scope and the occurrence.
    pub id: u64,
    /// The task that reported the gap. `None` for the connector instance.
    pub task: Option<TaskNumber>,
    /// Whether the task keeps reporting the gap for as long as the gap exists.
    pub is_tracked: bool,
    /// When the gap was stored. This is never before the start of a verification that was then in progress.
    pub since_ms: u64,
    /// Whether the gap was verified or acknowledged. A cleared gap is kept, so that another report of it has no effect.
    pub is_cleared: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossChange {
    pub connector: ConnectorName,
    pub step: LossStep,
}

/// A change to [`Losses`] or [`crate::Notes`]. Every step is idempotent, because a proposal whose outcome is unknown may be
/// repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossStep {
    /// Replaces the loss's text, and opens each gap unless its scope already has a gap with the same ID.
    Open {
        cause: String,
        text: LossText,
        task: Option<TaskNumber>,
        is_tracked: bool,
        gaps: Vec<(GapScope, u64)>,
    },
    /// Forgets repaired gaps.
    Remove {
        ids: BTreeSet<u64>,
    },
    Clear {
        ids: BTreeSet<u64>,
        /// The verification that ends in the same log entry. If it has been interrupted, the step has no effect.
        verification: Option<String>,
    },
    /// Sets notes, given as keys and values. An empty value removes the note.
    SetNotes(Vec<(String, String)>),
    RemoveNotes {
        prefix: String,
    },
}

impl fmt::Display for GapScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.name.as_str(), self.partition) {
            ("", _) => f.write_str("the whole connector"),
            (name, None) => f.write_str(name),
            (name, Some(partition)) => write!(f, "{name} (partition {partition})"),
        }
    }
}

impl Loss {
    pub fn open_gaps(&self) -> impl Iterator<Item = (&GapScope, &Gap)> {
        self.gaps.iter().filter(|(_, gap)| !gap.is_cleared)
    }
}

impl Losses {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, cause: &str) -> Option<&Loss> {
        self.0.get(cause).map(Arc::as_ref)
    }

    /// Returns all losses, including those whose gaps are all cleared.
    pub fn all(&self) -> impl Iterator<Item = &Loss> {
        self.0.values().map(Arc::as_ref)
    }

    /// Returns the losses that have an open gap.
    pub fn open(&self) -> impl Iterator<Item = &Loss> {
        self.all().filter(|loss| loss.open_gaps().next().is_some())
    }

    pub fn open_gaps(&self) -> impl Iterator<Item = (&GapScope, &Gap)> {
        self.all().flat_map(Loss::open_gaps)
    }

    fn insert<'a>(
        &mut self,
        cause: &str,
        text: &LossText,
        gaps: impl ExactSizeIterator<Item = (&'a GapScope, Gap)>,
    ) {
        if gaps.len() > self.room() {
            self.retain(|gap| !gap.is_cleared);
        }

        let mut room = self.room();
        let fits = self.0.len() < MAX_CAUSES || self.0.contains_key(cause);
        let cause = if fits { cause } else { OTHER_CAUSE };
        let loss = Arc::make_mut(self.0.entry(cause.to_owned()).or_default());
        loss.text.clone_from(text);

        for (scope, mut gap) in gaps {
            // Mark the gap as untracked if its scope already has an open, untracked gap, because the task's repair of
            // the new gap would not cover the earlier one.
            gap.is_tracked &= loss
                .gaps
                .get(scope)
                .is_none_or(|known| known.is_tracked || known.is_cleared);
            let known = loss.gaps.get(scope).map(|known| known.id);
            if !fits || (known.is_none() && room == 0) {
                // Merge the gap into one for the whole connector. Mark that gap as untracked, so that repairing one of
                // the merged gaps does not clear the others.
                loss.gaps.insert(
                    GapScope::default(),
                    Gap {
                        is_tracked: false,
                        ..gap
                    },
                );
            } else if known != Some(gap.id) {
                room -= usize::from(known.is_none());
                loss.gaps.insert(scope.clone(), gap);
            }
        }
    }

    fn room(&self) -> usize {
        MAX_GAPS.saturating_sub(self.all().map(|loss| loss.gaps.len()).sum())
    }

    fn retain(&mut self, is_kept: impl Fn(&Gap) -> bool) {
        self.0.retain(|_, loss| {
            Arc::make_mut(loss).gaps.retain(|_, gap| is_kept(gap));
            !loss.gaps.is_empty()
        });
    }
}

impl Connector {
    /// Whether this CDC source can empty a table's copies before it sends the rows again.
    pub fn reloads_tables(&self) -> bool {
        let value = self.config.get("auto.backfill");
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    fn apply_loss_step(&mut self, step: &LossStep, since_ms: u64) {
        match step {
            LossStep::Open {
                cause,
                text,
                task,
                is_tracked,
                gaps,
            } => {
                let gap = |id| Gap {
                    id,
                    task: *task,
                    is_tracked: *is_tracked,
                    since_ms,
                    is_cleared: false,
                };
                self.losses
                    .insert(cause, text, gaps.iter().map(|(scope, id)| (scope, gap(*id))));
            }
            LossStep::Remove { ids } => self.losses.retain(|gap| !ids.contains(&gap.id)),
            LossStep::Clear { ids, .. } => {
                for gap in self
                    .losses
                    .0
                    .values_mut()
                    .flat_map(|loss| Arc::make_mut(loss).gaps.values_mut())
                {
                    gap.is_cleared |= ids.contains(&gap.id);
                }
            }
            LossStep::SetNotes(changes) => self.notes.update(changes),
            LossStep::RemoveNotes { prefix } => self.notes.remove_prefixed(prefix),
        }
    }
}

impl ClusterState {
    /// Keeps a connector's open losses for a new connector of the same name. Call this before the connector is deleted.
    pub(crate) fn retain_losses(&mut self, name: &ConnectorName) {
        let connectors = &self.tables.connectors;
        let deleted = &mut self.tables.deleted_losses;
        if let Some(connector) = connectors
            .get(name)
            .filter(|connector| connector.losses.open().next().is_some())
        {
            if deleted.len() == MAX_DELETED {
                deleted.remove(0);
            }
            deleted.push(DeletedLosses {
                name: name.clone(),
                kind: connector.kind,
                losses: connector.losses.clone(),
            });
        }
    }

    pub(crate) fn inherit_losses(&mut self, name: &ConnectorName) {
        let deleted = self
            .tables
            .deleted_losses
            .extract_if(.., |deleted| deleted.name == *name)
            .last();
        if let (Some(deleted), Some(connector)) = (deleted, self.tables.connectors.get_mut(name))
            && deleted.kind == connector.kind
        {
            connector.losses = deleted.losses;
        }
    }

    /// Marks the gaps that need a resync as untracked, unless the task can remove deleted rows from a copy. After a new
    /// configuration or an offset reset, the task may forget its gaps.
    pub(crate) fn untrack_gaps(&mut self, name: &ConnectorName) {
        if let Some(connector) = self.tables.connectors.get_mut(name)
            && !connector.reloads_tables()
        {
            let losses = connector
                .losses
                .0
                .values_mut()
                .filter(|loss| loss.text.needs_resync);
            for gap in losses.flat_map(|loss| Arc::make_mut(loss).gaps.values_mut()) {
                gap.is_tracked = false;
            }
        }
    }

    pub(crate) fn record_losses(&mut self, changes: &[LossChange], origin: &Origin) {
        for LossChange { connector, step } in changes {
            let running = || self.all_verifications().filter_map(|(_, own)| own.in_progress());
            if let LossStep::Clear {
                verification: Some(id),
                ..
            } = step
                && !running().any(|verification| verification.id == *id)
            {
                continue;
            }

            // Date new gaps no earlier than the start of any running verification, which a leader whose clock is ahead
            // may have started.
            let starts = running().map(|verification| verification.started_ms);
            let since_ms = starts.fold(origin.at_ms, u64::max);
            if let Some(connector) = self.tables.connectors.get_mut(connector) {
                connector.apply_loss_step(step, since_ms);
            }
        }
    }
}
