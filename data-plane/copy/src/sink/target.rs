//! What an engine implements to receive an ordered copy. A target keeps no state about the stream and retries nothing.
//!
//! Rows are [encoded cells](crate::cells) in the order of [`Table::layout`]. Keys are encoded cells in the order of
//! `Table.key`.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::{ConfigMap, ConnectorError, Finding};

use super::lookup::{Found, Lookup};
use super::state::{Checkpoint, Stored};
use crate::messages::{LoadRows, Name, Problem, Table};
use crate::translation::Dialect;

/// A database or search index that holds a copy. Its methods are never called concurrently, and may take hours.
#[async_trait]
pub trait Target: Send + Sized {
    /// Creates the target of the sink `connector`, without connecting.
    ///
    /// # Errors
    /// If the configuration is invalid.
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError>;

    /// Abandons any earlier connection, connects, and reads the stored state as of one instant.
    ///
    /// # Errors
    /// If the target is unavailable or unusable.
    async fn open(&mut self) -> Result<Stored, TargetError>;

    /// Describes the target's types and names. Called after each `open`.
    fn dialect(&self) -> Arc<dyn Dialect>;

    /// What a rollback undoes. Called after each `open`.
    fn atomicity(&self) -> Atomicity {
        Atomicity::Full
    }

    /// How many locks on tables and indexes a transaction can take without exhausting those of other sessions. Called
    /// after each `open`.
    fn max_locks(&self) -> usize {
        usize::MAX
    }

    /// The durable marks: those that `open` has read and those set since, unless a commit has cleared them.
    fn marks(&self) -> Vec<Mark> {
        Vec::new()
    }

    /// Performs the actions in order, and may pipeline them. A transaction can span several calls. Creations, loads, index
    /// builds and publications usually arrive in runs of many tables.
    ///
    /// # Errors
    /// The first error. The transaction must then be rolled back, unless the connection was lost during its commit.
    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError>;

    /// Passes each selected row to `found` once, in any order. It may pass other rows too. Called in a transaction, whose
    /// writes it must see.
    ///
    /// # Errors
    /// As for `execute`.
    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError>;

    /// Checks that nobody else has dropped, altered or emptied these tables. Called every few seconds, between
    /// transactions.
    ///
    /// # Errors
    /// If the target is unavailable. A check that fails for another reason is one of the inspection's findings.
    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError>;

    /// Disconnects, which abandons an open transaction. Does nothing if there is no connection.
    async fn close(&mut self);
}

/// Which actions a target undoes at a rollback or a crash. The others must be repeatable, or leave a [`Mark`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Atomicity {
    #[default]
    Full,
    /// Only changes of rows, because DDL commits implicitly. The sink applies each catalog ahead of the source
    /// transaction that has it, so that no DDL but [`Action::Index`] follows uncommitted rows.
    Rows,
    /// Not even changes of rows. A replay can span several commits, so in a table with a key, neither a missing row nor a
    /// duplicate key is a divergence.
    None,
}

/// A durable note that a table may not be as the stored state says. A target sets it before an effect that it can neither
/// undo nor repeat, and each commit clears all marks. If the transaction does not commit, the sink reloads the table.
///
/// A target that marks DDL must find its tables by their numbers, and publish, rename and drop them whatever their real
/// names and columns. If another of its tables has a name that it needs, it moves that table aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark {
    pub number: u64,
    pub role: Role,
}

/// Which of a source table's two tables in the target is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The table that readers use. It has the name in its definition.
    Visible,
    /// The table that takes a load. The target derives its name from [`Place::number`].
    Staging,
}

/// A table in the target.
#[derive(Clone, Debug, PartialEq)]
pub struct Place {
    /// The sink's number for the table. Unlike the source's ID, it never changes and is never reused.
    pub number: u64,
    pub role: Role,
    /// The definition that the table has. The allocation stays the same while it does not change.
    pub definition: Arc<Table>,
}

/// One step of a target transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Begins a transaction by replacing the stored token. Fails with [`TargetError::Fenced`] unless that was `expected`.
    Begin {
        expected: i64,
        token: i64,
        /// The engine whose types and texts the transaction has. Empty before the first `Start`.
        engine: String,
        /// The scope of the IDs in the transaction's definitions.
        origin: String,
    },
    /// Creates an empty staging table, which must be as durable as the stored state. It needs no indexes yet.
    Create(Place),
    /// Appends rows to a staging table.
    Load(Place, Vec<LoadRows>),
    /// Prepares a staging table for changes, after its last loaded row.
    Index {
        staging: Place,
        /// Whether the table will be merged into a visible one, so that it needs only the indexes of its key and
        /// references.
        is_reload: bool,
    },
    /// Applies the sets in order. A table can have several.
    Write(Vec<RowSet>),
    /// Deletes the rows that meet the source's condition. [`FaultKind::Diverged`] if it cannot be evaluated.
    Prune(Place, String),
    /// Changes definitions in place. They take effect together, so indexes and types can exchange names.
    Alter(Vec<Alteration>),
    /// Gives a visible table, if it exists, a name that no other table of this copy has.
    Rename(Place, Name),
    /// Makes a staging table's rows visible, and removes the staging table.
    Publish(Publication),
    /// Drops a table, if it exists, but nothing that depends on it.
    Drop(Place),
    /// Gives a visible table, if it exists, an unused name of the target's choice. The sink then forgets the table.
    SetAside(Place),
    /// Stores the state and commits.
    Commit(Checkpoint),
    Rollback,
}

/// The net changes of one table, to be applied in the order of the fields. No key is in `deletes`, `updates` and
/// `inserts` more than once. A missing row or a duplicate key is [`FaultKind::Diverged`].
#[derive(Clone, Debug, PartialEq)]
pub struct RowSet {
    pub place: Place,
    /// Whether all rows are deleted first.
    pub truncates: bool,
    pub deletes: Vec<Deletion>,
    /// Keys that were inserted and deleted again, of which an earlier attempt may have written only the insert. They are
    /// deleted if they exist. Empty except with [`Atomicity::None`].
    pub transients: Vec<Bytes>,
    /// Rows that keep their keys. Their other cells can be unchanged. Empty for a keyless table.
    pub updates: Vec<Bytes>,
    /// Complete rows.
    pub inserts: Vec<Bytes>,
    /// Updates to be applied one at a time. Empty for a keyless table.
    pub moves: Vec<Move>,
}

/// Rows to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The key, or the whole row of a keyless table, which matches only rows with the same texts.
    pub key: Bytes,
    /// How many of the matching rows to delete. 1 unless the table is keyless.
    pub count: u64,
}

/// An update that changes a row's key, and leaves cells unchanged that only the target has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The old key.
    pub key: Bytes,
    pub row: Bytes,
}

/// A new definition with the same name, generation and key. See [`Difference`](super::Difference).
#[derive(Clone, Debug, PartialEq)]
pub struct Alteration {
    pub place: Place,
    pub definition: Arc<Table>,
}

/// A finished load.
#[derive(Clone, Debug, PartialEq)]
pub struct Publication {
    /// Its definition becomes that of the visible table.
    pub staging: Place,
    /// The definition of the visible table, which has the same name and must be kept, unless it has vanished. If `None`,
    /// a table of that name is someone else's, or that of the sink in `copy.replaces`.
    pub visible: Option<Arc<Table>>,
    /// Whether `visible` describes another source table, so that columns correspond by name and not by ID.
    pub is_inherited: bool,
    /// The table's name in the source.
    pub source: Name,
}

/// The result of [`Target::inspect`].
#[derive(Debug, Default)]
pub struct Inspection {
    /// The tables that must be loaded again.
    pub faults: Vec<TableFault>,
    /// Problems that stop no table, such as a missing index. They replace those of the previous inspection.
    pub findings: Vec<Finding>,
}

/// Why a target could not do something.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// An error of the whole target, such as an outage or a full disk. The sink reconnects if it is retriable, and fails
    /// otherwise.
    #[error(transparent)]
    Target(#[from] ConnectorError),
    #[error("the target's stored state has changed, because it was restored or another task wrote to it")]
    Fenced,
    #[error("{}", .0.problem.reason)]
    Table(TableFault),
}

/// An error that concerns one table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableFault {
    pub number: u64,
    /// A staging table at fault is discarded. So a failed publication is the visible table's fault, even if there is none
    /// yet, unless the staging table is unusable.
    pub role: Role,
    pub kind: FaultKind,
    /// The sink puts the table's name before the reason.
    pub problem: Problem,
}

/// Decides how the sink recovers from a [`TableFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FaultKind {
    /// A lock timeout or a deadlock. The sink retries a few times, and then parks the table.
    Locked,
    /// The target has made a preparation that needed its own transaction. The sink retries at once.
    Replay,
    /// The table is not as the sink left it, or cannot be changed in place. The sink loads it again.
    Diverged,
    /// The target rejects the action until someone removes the cause. The sink parks the table.
    Rejected,
}

impl RowSet {
    pub(super) fn is_empty(&self) -> bool {
        let keys = self.deletes.len() + self.transients.len();
        !self.truncates && keys + self.updates.len() + self.inserts.len() + self.moves.len() == 0
    }
}

impl Place {
    pub fn mark(&self) -> Mark {
        Mark {
            number: self.number,
            role: self.role,
        }
    }

    /// Returns a fault of this table.
    pub fn fault(&self, kind: FaultKind, problem: Problem) -> TableFault {
        TableFault {
            number: self.number,
            role: self.role,
            kind,
            problem,
        }
    }
}

impl From<TableFault> for TargetError {
    fn from(fault: TableFault) -> Self {
        Self::Table(fault)
    }
}
