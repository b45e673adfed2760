//! Reads the log items of protocol 1, which releases up to 0.1.7 wrote.
//!
//! That encoding has no variants for notices, runs, saved offsets, losses, verifications, pins and the identity. They
//! are extra fields of the origin or of another command, which is empty if it serves only to carry them.

use std::mem::take;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorName, TargetState, UnitId, WorkerId};

use crate::{
    Applied, Assignment, Caller, Change, ClusterIdentity, ClusterState, Detail, Difference, LossChange,
    Notice, Origin, Outcome, PendingBackfill, Pin, Revocation, RunChange, SaveOffsets, VerificationChange,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Command {
    AssignUnits {
        assignments: Vec<Assignment>,
        #[serde(default, skip_serializing_if = "ClusterIdentity::is_unknown")]
        identity: ClusterIdentity,
    },
    UnassignUnits {
        revocations: Vec<Revocation>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        settled: Vec<WorkerId>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pins: Vec<PinChange>,
    },
    /// Every other command has the JSON of its [`Change`], without the fields that are in [`StoredOrigin`].
    #[serde(untagged)]
    Other(Change),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PinChange {
    pub(crate) unit: UnitId,
    pub(crate) pin: Option<Pin>,
}

/// An [`Origin`], with the extra fields of protocol 1. Later protocols leave them empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredOrigin {
    pub(crate) at_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) by: Option<Arc<Caller>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) difference: Option<Difference>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) keeps_history: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) notices: Vec<Notice>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) runs: Vec<RunChange>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) save_offsets: Option<SaveOffsets>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user_state: Option<TargetState>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) verifications: Vec<VerificationChange>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) losses: Vec<LossChange>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backfill: Option<Arc<PendingBackfill>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) behavior_version: Option<u32>,
}

impl From<Origin> for StoredOrigin {
    fn from(Origin { at_ms, by }: Origin) -> Self {
        Self {
            at_ms,
            by,
            ..Self::default()
        }
    }
}

impl StoredOrigin {
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            at_ms: self.at_ms,
            by: self.by.clone(),
        }
    }

    /// Moves the fields that belong to `change` into it.
    fn complete(&mut self, change: &mut Change) {
        if let Change::PutConnector {
            user_state,
            difference,
            ..
        } = change
        {
            *user_state = self.user_state.take();
            *difference = self.difference.take();
        } else if let Change::DeleteConnector { notices, .. } = change {
            *notices = take(&mut self.notices);
        } else if let Change::SetTargetState(update) = change {
            update.user_state = self.user_state.take();
            update.backfill = self.backfill.take();
            update.runs = take(&mut self.runs);
            update.notices = take(&mut self.notices);
        }
    }

    /// Returns the remaining fields as changes, in the order in which protocol 1 applies them.
    fn into_changes(self) -> Vec<Change> {
        let mut changes = vec![Change::Notices(self.notices), Change::Runs(self.runs)];
        changes.extend(self.save_offsets.map(Change::SaveOffsets));
        changes.push(Change::Verifications {
            changes: self.verifications,
            losses: self.losses,
        });
        changes
    }
}

impl Command {
    /// Returns the change that the command names, and those that it carries.
    fn into_changes(self) -> (Change, Vec<Change>) {
        match self {
            Self::AssignUnits {
                assignments,
                identity,
            } => (
                Change::AssignUnits { assignments },
                vec![Change::SetIdentity(identity)],
            ),
            Self::UnassignUnits {
                revocations,
                settled,
                pins,
            } => {
                let pins = pins
                    .into_iter()
                    .map(|PinChange { unit, pin }| Change::SetPin { unit, pin });
                (Change::UnassignUnits { revocations, settled }, pins.collect())
            }
            Self::Other(change) => (change, Vec::new()),
        }
    }
}

impl ClusterState {
    /// Applies a command and, if it is accepted, the changes that it carries. None of those can be rejected or raises
    /// the revision.
    pub(crate) fn apply_command(&mut self, command: Command, stored: Option<StoredOrigin>) -> Outcome {
        let origin = stored.as_ref().map(StoredOrigin::origin);
        let mut stored = stored.unwrap_or_default();
        let (mut change, carried) = command.into_changes();
        stored.complete(&mut change);

        let applied = self.apply_from(&change, origin.as_ref())?;
        if let Change::PutConnector { name, .. } = &change {
            self.follow_writer(name, &applied, &stored);
        }

        for change in carried.into_iter().chain(stored.into_changes()) {
            self.apply_from(&change, origin.as_ref())?;
        }
        Ok(applied)
    }

    /// Stores a connector as the release that wrote its `PutConnector` did. Early releases had no behavior version and
    /// kept no history.
    fn follow_writer(&mut self, name: &ConnectorName, applied: &Applied, stored: &StoredOrigin) {
        let connector = self.tables.connectors.get_mut(name).expect("it was just stored");
        if applied.detail == Detail::Created {
            connector.behavior_version = stored.behavior_version;
        }
        if !stored.keeps_history && connector.config_revision == applied.revision {
            connector.history = None;
        }
    }
}
