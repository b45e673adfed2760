//! The [`Target`] trait, which an engine implements to receive an ordered copy, and the types in its contract.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::copy::row_key;
use towpath_connect::{ConfigMap, ConnectorError, Finding};

use super::lookup::{Found, Lookup};
use super::state::{Checkpoint, Stored};
use crate::cells::Cells;
use crate::messages::{LoadRows, Name, Problem, Table};
use crate::translation::Dialect;

/// The largest [`Page`] of a journal.
pub const MAX_PAGE_BYTES: usize = 256 << 10;

/// Replaces the activity in the sink's status with a description of the target's progress.
pub type ProgressReporter = Box<dyn Fn(String) + Send + Sync>;

/// A database or search index that holds a copy. The sink decides what to do; a target only performs [`Action`]s, and
/// never retries. Methods are never called concurrently, and may take hours. `towpath-copy-conformance` tests this
/// contract.
///
/// # Contract
///
/// 1. **Transactions.** A transaction runs from `Begin` to `Commit` or `Rollback`, and can span several calls.
///    `Commit` stores its [`Checkpoint`] together with the rows, or after them if the target has no transactions.
/// 2. **Fencing.** `Begin` compares and replaces a stored token, which stops a stale sink and detects a restored target.
/// 3. **Rows** are [encoded cells](crate::cells) in the order of [`Table::layout`], and keys in the order of `Table.key`.
///    A key appears at most once across a [`RowSet`]'s `deletes`, `updates` and `inserts`, unless it is tolerant.
///    Report a missing row or a duplicate key as [`FaultKind::Diverged`].
/// 4. **Errors.** Return a [`TableFault`] if only one table is affected, so that the other tables continue.
/// 5. **Replays.** After a rollback or crash, the sink repeats the stream from the last checkpoint. Before an effect
///    that can be neither undone nor repeated, store a [`Mark`] durably. `Commit` clears all marks; a leftover mark
///    makes the sink reload the table.
///    - With [`Atomicity::Full`], no marks are needed.
///    - With [`Atomicity::Rows`], the sink sends schema changes first, so the only DDL after uncommitted rows is `Index`.
///      If rows [may follow](Action::may_commit_rows) a `Publish`, it must take effect only with the commit.
///    - With [`Atomicity::None`], a replay can span several source commits.
///      Accept missing rows and duplicate keys in tables with a key.
/// 6. **Interrupted DDL** can leave a marked table with any name and columns. Find tables by [`Place::number`] to
///    publish, rename or drop them. If another table of this copy has a name that is needed, move that table aside.
/// 7. **Journals.** While a table cannot take changes, the sink stores them in the target as opaque [`Page`]s.
/// 8. **Jobs** are optional. They let slow actions run beside the stream; see [`Jobs`].
///
/// # Example: first load, crash and reload
///
/// This target has [`Atomicity::Rows`]. Brackets stand for `Begin` and `Commit`.
///
/// | event | calls and actions | result |
/// |---|---|---|
/// | first start | `open` | The target returns `Stored::default()`. |
/// | a table is announced | `[Create]` | The staging table exists, so the sink requests a load. |
/// | snapshot rows arrive | `[Load]`, repeated | Readers see no table yet. |
/// | the snapshot ends | `[Index, Write]` | The staging table has the changes made during the load. |
/// | the load is complete | `[Publish]` | The staging table becomes the visible table. |
/// | rows change | `[Write]` | The rows and the checkpoint advance together. |
/// | crash in a write | `Begin`, `Write` | The database rolls back. |
/// | restart | `open`, `[Write]` | The sink repeats the write from the checkpoint. |
/// | crash in DDL | `Begin`, `Alter` | The target stored a mark first. The DDL may have run. |
/// | restart | `open`, `marks` | The sink stops writing the marked table, which stays readable. |
/// | reload | `[Create]`, `[Load]`, `[Index, Write]`, `[Publish]` | The visible table gets the new columns and rows. |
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

    /// Whether a visible table that awaits a reload still gets deletes, in tolerant [`RowSet`]s. Such a table then
    /// shows parts of transactions, so this suits only a target that never promises whole ones, and that has no jobs.
    fn takes_stale_deletes(&self) -> bool {
        false
    }

    /// How many table and index locks one transaction may take. The limit must leave enough locks for other sessions.
    /// Loads that must appear together are published in one transaction regardless. If they need more locks, reject the
    /// first of them. Called after each `open`.
    fn max_locks(&self) -> usize {
        usize::MAX
    }

    /// How long the sink collects changes after a commit, for a target that prefers few large writes. If the interval
    /// is not zero, a source transaction that fits the sink's buffer also arrives in one `Write`. Loads, schema changes
    /// and cascades do not wait. The interval may change at any time.
    fn commit_interval(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether a transaction with only loaded rows may span many polls, for up to two seconds. Each poll is then one call
    /// of `execute` that ends with a `Load`. Such a call may return while its rows are in flight, and leave their error to
    /// a later call in the same transaction. `Rollback` discards that error. Called after each `open`.
    fn streams_loads(&self) -> bool {
        false
    }

    /// Returns the stored marks: those that `open` read, plus those set since. A commit clears them all.
    fn marks(&self) -> Vec<Mark> {
        Vec::new()
    }

    /// Receives the reporter that the next call of `execute` may use during slow work.
    fn set_progress_reporter(&mut self, _reporter: ProgressReporter) {}

    /// Performs the actions in order, and may pipeline them. Actions of one kind often arrive for many tables in a row.
    ///
    /// # Errors
    /// The first error, after rolling the transaction back.
    /// If the connection is lost during a commit, either outcome is allowed.
    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError>;

    /// Passes each row that `lookup` selects to `found` once, in any order. Extra rows are allowed, because the sink
    /// filters them. The query must see the open transaction's writes.
    ///
    /// # Errors
    /// As for `execute`.
    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError>;

    /// Returns the committed pages of a journal whose offsets are in the range, in any order. Called inside or outside a
    /// transaction.
    ///
    /// # Errors
    /// If the target is unavailable. Missing pages are not an error.
    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>, TargetError>;

    /// Returns the target's runner for slow actions, or `None` if all of its actions are quick.
    fn jobs(&mut self) -> Option<&mut dyn Jobs> {
        None
    }

    /// Checks that nobody else has dropped, altered or emptied these tables. Called every few seconds, between
    /// transactions.
    ///
    /// # Errors
    /// If the target is unavailable. A check that fails for another reason is one of the inspection's findings.
    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError>;

    /// Disconnects, which abandons an open transaction. Does nothing if there is no connection.
    async fn close(&mut self);
}

/// Runs the slow actions of one transaction on a second connection, while other transactions commit.
///
/// There is at most one job at a time, and the sink does not inspect its tables. Before [`Jobs::finish`], a job may
/// commit indexes, and other work that readers cannot see and that is safe to repeat. [`Target::open`] must end any
/// job, including one of an earlier task.
#[async_trait]
pub trait Jobs: Send {
    /// Starts a job on tables that the sink does not write until the job ends. Called between transactions; does not
    /// wait for the job. `actions` starts with a `Begin` whose tokens must be ignored. The rest is one of these:
    ///
    /// - all `Index`, or all `Publish`;
    /// - one `Alter` that changes only indexes;
    /// - `NoWait` and any `Alter`, which retries a parked table. The job should only wait for the tables' locks.
    fn start(&mut self, actions: &[Action]);

    /// Like [`Jobs::start`], for an *online* job: the sink keeps writing its table, so it must block no write. After the
    /// `Begin`, `actions` has one of these:
    ///
    /// - an `Alter` that changes only the indexes of one visible table;
    /// - a `Publish` that changes no definition. The staging table and the visible table take the same changes, so rows
    ///   that are equal in one snapshot stay equal, and `finish` needs to copy only the others.
    ///
    /// To decline, fail `finish` with [`FaultKind::Rejected`]. The sink then stops writing the table, and repeats the
    /// actions.
    fn start_online(&mut self, actions: &[Action]);

    /// Whether the job has done its slow work, or has failed.
    fn is_ready(&mut self) -> bool;

    /// Completes a ready job, with the effect of [`Target::execute`]. `actions` has a current `Begin`, the job's actions
    /// and a `Commit`. Called between transactions.
    ///
    /// # Errors
    /// As for `execute`, including the errors of the slow work. The job ends in any case.
    async fn finish(&mut self, actions: &[Action]) -> Result<(), TargetError>;

    /// Ends the job, and has the server release its locks. An open transaction continues.
    async fn cancel(&mut self);
}

/// A part of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub journal: u64,
    /// Identifies the page within its journal. Like `journal`, it fits an `i64`.
    pub offset: u64,
    /// At most [`MAX_PAGE_BYTES`].
    pub bytes: Bytes,
}

/// Selects pages of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pages {
    pub journal: u64,
    pub offsets: Range<u64>,
}

/// Which actions a target undoes at a rollback or a crash. See [`Target`] for how to handle the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Atomicity {
    #[default]
    Full,
    /// Only row changes are undone, because DDL commits implicitly, as in MySQL.
    Rows,
    /// Nothing is undone, as in a search index.
    None,
}

/// A durable flag that a table may not match the stored state. See [`Target`] for when to set one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark {
    pub number: u64,
    pub role: Role,
}

/// Distinguishes the two tables that a target can have for one source table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The table that readers use. Its name comes from [`Place::definition`].
    Visible,
    /// The hidden table that receives a load. The target derives its name from [`Place::number`].
    Staging,
}

/// A table in the target.
#[derive(Clone, Debug, PartialEq)]
pub struct Place {
    /// The *table number*: the sink's own ID for the table. Unlike the source's ID, it never changes and is never reused.
    pub number: u64,
    pub role: Role,
    /// The table's current definition. The `Arc` is reused until the definition changes, so caches can compare pointers.
    pub definition: Arc<Table>,
}

/// One step of a target transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Begins a transaction, and replaces the stored token `expected` with `token`.
    /// Any other stored token is [`TargetError::Fenced`].
    Begin {
        expected: i64,
        token: i64,
        /// The source's database engine. Empty before the stream's first `Start`.
        engine: String,
        /// Identifies the source database. The IDs in definitions are unique only within one origin.
        origin: String,
    },
    /// Creates an empty staging table, which must be as durable as the stored state. It needs no indexes yet.
    Create(Place),
    /// Appends rows to a staging table. With `LoadRows::may_repeat_keys`, keep any one of the rows with an identical
    /// key; remove the others either here or in `Index`. Keys that collide without being identical are still
    /// [`FaultKind::Diverged`].
    Load(Place, Vec<LoadRows>),
    /// Builds a staging table's indexes, after its last loaded row and before its first change.
    /// An interrupted job may already have built some.
    Index {
        staging: Place,
        /// Whether the rows will be merged into an existing visible table. If so, only the key and foreign keys need indexes.
        is_reload: bool,
        /// Whether any `Load` may have had `LoadRows::may_repeat_keys`.
        may_repeat_keys: bool,
    },
    /// Applies the row sets in order. Several sets can concern the same table.
    Write(Vec<RowSet>),
    /// Deletes a dropped partition's rows, given as a source SQL condition.
    /// [`FaultKind::Diverged`] if the target cannot evaluate it.
    Prune(Place, String),
    /// Changes definitions in place. They take effect together, so indexes and types can exchange names.
    /// A staging table can be altered before its `Index`.
    Alter(Vec<Alteration>),
    /// Renames a visible table, if it exists. The sink ensures that no other table of this copy has the new name.
    Rename(Place, Name),
    /// Makes a staging table's rows visible, and removes the staging table.
    Publish(Publication),
    /// Drops a table, if it exists. Must not drop dependent objects, such as SQL views.
    Drop(Place),
    /// Renames a visible table, if it exists, to an unused name that the target chooses. The sink then forgets the table.
    SetAside(Place),
    /// Stores journal pages. Each page replaces any page that an abandoned transaction left at the same offset.
    Append(Vec<Page>),
    /// Deletes these pages, or with `None`, those of all journals. A target without transactions must wait for the commit.
    Trim(Option<Pages>),
    /// Asks the target to wait for locks as briefly as possible in this transaction. The sink sends it when it retries
    /// a locked table.
    NoWait,
    /// Stores the state and commits.
    Commit(Checkpoint),
    Rollback,
}

/// The net changes of one table, to be applied in the order of the fields.
#[derive(Clone, Debug, PartialEq)]
pub struct RowSet {
    pub place: Place,
    /// Whether the table may already reflect these or later changes, or may lack rows because of a row condition.
    /// If so, a missing row is not a fault, and `deletes`
    /// also has the keys of `inserts`. A change must then match only a row with an identical key, not one whose key
    /// merely collides with it.
    pub is_tolerant: bool,
    /// Whether all rows are deleted first.
    pub truncates: bool,
    pub deletes: Vec<Deletion>,
    /// Keys that were inserted and then deleted. Delete them if they exist, because an interrupted attempt may have written
    /// only the insert. Empty except with [`Atomicity::None`].
    pub transients: Vec<Bytes>,
    /// Updated rows whose keys did not change. Other cells can be `Cell::Unchanged`. Empty for a keyless table.
    pub updates: Vec<Bytes>,
    /// Complete rows.
    pub inserts: Vec<Bytes>,
    /// Updates that change a key, to be applied one at a time. Empty for a keyless table.
    pub moves: Vec<Move>,
}

/// Rows to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The row's key, or the whole row if the table is keyless. Compare a whole row exactly, ignoring collations.
    pub key: Bytes,
    /// How many of the matching rows to delete. 1 unless the table is keyless.
    pub count: u64,
}

/// An update that changes a row's key. It cannot be split into a delete and an insert, because `row` omits unchanged
/// values.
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
    /// The loaded table. Its definition becomes the visible table's.
    pub staging: Place,
    /// The definition of the visible table that this load replaces. That table may no longer exist. The target may replace
    /// the rows or swap the whole table, as long as readers and dependent objects keep working.
    ///
    /// `None` for a first load. If a table with this name already exists then, it belongs to someone else, or to the
    /// sink named in `copy.replaces`.
    pub visible: Option<Arc<Table>>,
    /// Whether `visible` describes a different source table. If so, match columns by name instead of by ID.
    pub is_inherited: bool,
    /// The table's name in the source.
    pub source: Name,
}

/// The result of [`Target::inspect`].
#[derive(Debug, Default)]
pub struct Inspection {
    /// The tables that must be loaded again.
    pub faults: Vec<TableFault>,
    /// Problems that stop no table, such as a missing index. This list replaces the previous inspection's findings.
    pub findings: Vec<Finding>,
}

/// Why a target could not do something.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// An error of the whole target, such as an outage or a full disk. The sink reconnects after a retriable error, and
    /// fails after any other.
    #[error(transparent)]
    Target(#[from] ConnectorError),
    #[error("the target's stored state has changed, because it was restored or another process wrote to it")]
    Fenced,
    #[error("{}", .0.problem.reason)]
    Table(TableFault),
}

/// An error that concerns one table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableFault {
    pub number: u64,
    /// Which of the two tables is at fault. `Staging` makes the sink discard the load. For a failed publication, use
    /// `Staging` only if the staging table is unusable. Otherwise use `Visible`, even if no visible table exists yet.
    pub role: Role,
    pub kind: FaultKind,
    /// The reason and the fix. Omit the table's name, which the sink adds.
    pub problem: Problem,
}

/// Decides how the sink recovers from a [`TableFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FaultKind {
    /// A lock timeout or a deadlock. The sink retries, and then parks the table without losing its changes.
    Locked,
    /// The target rolled back to run a preparatory step in a separate transaction. The sink retries at once.
    Replay,
    /// The table is not as the sink left it, or cannot be changed in place. The sink loads it again.
    Diverged,
    /// A write to a visible table violates a unique index. The sink repeats the changes one by one, in the source's order,
    /// and treats a second violation as `Diverged`.
    Collision,
    /// The target rejects the action, and an operator must fix the cause. The sink parks the table.
    Rejected,
}

impl Action {
    /// Whether the transaction of this call of [`Target::execute`] changes rows in it, or may in a later call.
    pub fn may_commit_rows(call: &[Self]) -> bool {
        !matches!(call.last(), Some(Self::Commit(_)))
            || call.iter().any(|action| matches!(action, Self::Write(_)))
    }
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

    /// Names a row for a [`Problem`], as `the row with id = "7"`. Returns `None` for a keyless table.
    pub fn describe_row(&self, row: &[u8]) -> Option<String> {
        let ids = self.definition.streamed_columns().map(|column| column.id);
        self.describe_cells(ids, row)
    }

    /// Like [`Place::describe_row`], for a row with the columns `ids`.
    pub fn describe_cells(&self, ids: impl Iterator<Item = u32>, row: &[u8]) -> Option<String> {
        let table = &self.definition;
        let key = ids.zip(Cells::new(row)).filter(|(id, _)| table.key.contains(id));
        row_key::describe(key.filter_map(|(id, cell)| Some((table.column(id)?.name.as_str(), cell.value()?))))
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
