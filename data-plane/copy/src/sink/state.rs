//! The sink's stored state, both as the bytes that a target keeps and in decoded form.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use towpath_connect::{ConnectorError, Result};

use super::cascades::TableSet;
use super::difference::Difference;
use super::target::{Action, Place, Role};
use crate::messages::{
    ChangedCounts, Departure, Folding, Foldings, Hold, LoadMode, Name, Problem, ResumableLoad, StagingPhase,
    StreamState, Table, TableProgress, TableState, Translation,
};

const FORMAT: u32 = 1;
pub(super) const NOT_COPIED: &str = "the source had stopped sending changes";
const CATCHING_UP: &str =
    "its changes are waiting for an index build, a merge or another table, or are being applied";
const JOURNAL_LOST: &str =
    "an older worker or an offset reset has discarded the changes that were waiting for it";

/// The sink's state as read from a target. An empty target returns `Stored::default()`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The fencing token of the last committed transaction. See [`Action::Begin`](super::Action::Begin).
    pub token: i64,
    /// The last [`Checkpoint::stream`].
    pub stream: Bytes,
    /// Each table's last [`StoredTable::state`], in any order.
    pub tables: Vec<Bytes>,
    /// The last [`Checkpoint::foldings`].
    pub foldings: Bytes,
}

/// What a transaction changes in the stored state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub stream: Bytes,
    /// The topic's next offset. Like `position` and `time`, it is stored only for people who query the target.
    pub offset: i64,
    pub position: u64,
    /// The source's time at `position`, in microseconds since 1970, or 0 if unknown.
    pub time: i64,
    /// The new and changed tables.
    pub tables: Vec<StoredTable>,
    /// The tables whose stored state must be deleted, by [`StoredTable::number`].
    pub removed: Vec<u64>,
    /// The encoded collation mappings. `None` means unchanged, which avoids rewriting megabytes at each commit.
    pub foldings: Option<Bytes>,
}

/// The state of one table. Its name, status and reason are stored only for people who query the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTable {
    pub number: u64,
    pub name: Name,
    pub status: Status,
    pub reason: String,
    pub state: Bytes,
}

/// Whether readers of a table see current rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Loading,
    Live,
    Parked,
    /// The table is no longer copied.
    Released,
}

/// A decoded [`Stored`].
#[derive(Clone, Debug, PartialEq)]
pub struct CopyState {
    pub stream: StreamState,
    pub tables: Vec<TableCopy>,
    pub foldings: Vec<Folding>,
}

/// The in-memory form of a [`TableState`]. At least one of its four definitions is set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableCopy {
    pub wanted: Option<Arc<Table>>,
    pub visible: Option<Arc<Table>>,
    pub staging: Option<Arc<Table>>,
    pub progress: TableProgress,
    pub translation: Option<Arc<Translation>>,
    pub changed: Option<ChangedCounts>,
    /// Which of the two tables are held. In memory, `progress` shows a held table's real state; the stored form shows
    /// it as needing a reload.
    pub hold: Hold,
    /// The source's definition of a table that `copy.embed.only` omits. It is kept for a later change of the rules.
    pub omitted: Option<Arc<Table>>,
}

impl Stored {
    /// # Errors
    /// If the state is damaged, or has another format.
    pub fn decode(&self) -> Result<CopyState> {
        let damaged = |cause| {
            let message = "the copy's state in the target is damaged; restore the target from a backup, or copy into an \
                           empty one";
            ConnectorError::external(message).with_source(cause)
        };

        let mut stream = StreamState::decode(self.stream.clone()).map_err(damaged)?;
        if !self.stream.is_empty() && stream.format != FORMAT {
            return Err(ConnectorError::config(format!(
                "the copy's state in the target has format {}, but this worker reads only format {FORMAT}; upgrade \
                 the worker",
                stream.format
            )));
        }
        stream.format = FORMAT;

        let tables = self
            .tables
            .iter()
            .map(|table| TableCopy::decode(table.clone(), &stream));
        let tables = tables.collect::<Result<_, _>>().map_err(damaged)?;
        let Foldings { foldings } = Foldings::decode(self.foldings.clone()).map_err(damaged)?;
        Ok(CopyState {
            stream,
            tables,
            foldings,
        })
    }
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::Live => "live",
            Self::Parked => "parked",
            Self::Released => "released",
        }
    }
}

impl TableCopy {
    /// The name that the table should have in the target. A table that is no longer copied keeps its last name.
    pub fn name(&self) -> &Name {
        let definition = [&self.wanted, &self.visible, &self.staging, &self.omitted]
            .into_iter()
            .flatten()
            .next();
        definition.map_or(&NO_NAME, |definition| name_of(definition))
    }

    pub fn status(&self) -> Status {
        if self.problem().is_some() {
            Status::Parked
        } else if self.progress.departure() != Departure::Unspecified {
            Status::Released
        } else if self.wanted.is_none() || self.needs_load() || self.is_misnamed() || self.hold.visible != 0 {
            Status::Loading
        } else {
            Status::Live
        }
    }

    /// Why the table is parked, if it is.
    pub fn problem(&self) -> Option<&Problem> {
        self.withheld()
            .or(self.progress.step_problem.as_ref())
            .or(self.progress.stream_problem.as_ref())
    }

    /// Why the table is parked, is being reloaded or is behind. Empty if none of these applies.
    pub fn reason(&self) -> &str {
        match self.problem() {
            Some(problem) => &problem.reason,
            None if self.hold.visible != 0 && !self.needs_load() => CATCHING_UP,
            None => &self.progress.reload_reason,
        }
    }

    /// Returns the definition of the visible or staging table,
    /// if the stream's transactions are currently applied to that table, or kept for it in a journal.
    pub fn following(&self, role: Role) -> Option<&Arc<Table>> {
        match role {
            Role::Visible => self.visible.as_ref().filter(|_| !self.progress.is_frozen),
            Role::Staging => self
                .staging
                .as_ref()
                .filter(|_| self.progress.phase() == StagingPhase::Following),
        }
    }

    pub(super) fn withheld(&self) -> Option<&Problem> {
        self.wanted.as_ref()?.withheld.as_ref()
    }

    pub(super) fn needs_load(&self) -> bool {
        let is_current = self.following(Role::Visible).is_some() && self.progress.reload_reason.is_empty();
        self.wanted.is_some() && !is_current
    }

    pub(super) fn is_misnamed(&self) -> bool {
        self.visible
            .as_ref()
            .is_some_and(|visible| name_of(visible) != self.name())
    }

    pub(super) fn is_receiving(&self) -> bool {
        matches!(self.progress.phase(), StagingPhase::Rows | StagingPhase::Changes)
    }

    pub(super) fn is_publishable(&self) -> bool {
        self.progress.phase() == StagingPhase::Following && self.hold.staging == 0 && !self.is_misnamed()
    }

    /// Whether an error in the sink has parked the table. A table that the source withholds does not count.
    pub(super) fn has_failed(&self) -> bool {
        self.progress.stream_problem.is_some() || self.progress.step_problem.is_some()
    }

    pub(super) fn place(&self, role: Role) -> Option<Place> {
        let definition = match role {
            Role::Visible => &self.visible,
            Role::Staging => &self.staging,
        };
        Some(Place {
            number: self.progress.number,
            role,
            definition: definition.clone()?,
        })
    }

    /// Returns the visible table, the staging table, both or neither, depending on which belong to `table_set`.
    pub(super) fn places(&self, table_set: TableSet) -> Vec<Place> {
        let is_member = |role: &Role| match self.journal(*role) {
            Some(journal) => table_set == TableSet::Held(journal),
            None => self.takes(*role, table_set),
        };
        let roles = [Role::Visible, Role::Staging].into_iter().filter(is_member);
        roles.filter_map(|role| self.place(role)).collect()
    }

    /// Returns the journals that must receive this table's changes from the stream for `table_set`.
    pub(super) fn journals(&self, table_set: TableSet) -> Vec<u64> {
        let roles = [Role::Visible, Role::Staging]
            .into_iter()
            .filter(|role| self.takes(*role, table_set));
        let mut journals: Vec<_> = roles.filter_map(|role| self.journal(role)).collect();
        journals.dedup();
        journals
    }

    /// Whether the visible or staging table needs the stream's changes for `table_set`, now or later.
    pub(super) fn takes(&self, role: Role, table_set: TableSet) -> bool {
        match table_set {
            TableSet::Following => self.following(role).is_some(),
            TableSet::Family(family) => {
                role == Role::Staging && self.is_receiving() && self.progress.family == family
            }
            TableSet::Held(_) => false,
        }
    }

    pub(super) fn journal(&self, role: Role) -> Option<u64> {
        let journal = match role {
            Role::Visible => self.hold.visible,
            Role::Staging => self.hold.staging,
        };
        (journal != 0).then_some(journal)
    }

    pub(super) fn set_journal(&mut self, role: Role, journal: u64) {
        match role {
            Role::Visible => self.hold.visible = journal,
            Role::Staging => self.hold.staging = journal,
        }
    }

    pub(super) fn resumable(&self, role: Role) -> Option<&ResumableLoad> {
        self.hold.load.as_ref().filter(|_| role == Role::Staging)
    }

    /// Lets a held table that has caught up follow the stream again.
    pub(super) fn release(&mut self, role: Role) {
        self.set_journal(role, 0);
        if role == Role::Staging {
            self.hold.load = None;
            self.discard_unneeded_load();
        }
    }

    /// Abandons the journaled changes of a held table: freezes a held visible table, and discards the load of a held
    /// staging table.
    pub(super) fn reload_held(&mut self, reason: &str, cohort: u64) {
        if self.hold.visible != 0 {
            self.freeze(reason, cohort);
        }
        if self.hold.staging != 0 {
            self.discard_load(reason);
        }
    }

    /// The definition to which a following table should be altered. Altering a visible table neither renames nor refreshes it.
    pub(super) fn next_definition(&self, role: Role) -> Option<Arc<Table>> {
        let old = self.following(role)?;
        let wanted = self.wanted.as_ref()?;
        if old.name == wanted.name && old.refresh == wanted.refresh {
            return Some(Arc::clone(wanted));
        }
        Some(Arc::new(Table {
            name: old.name.clone(),
            refresh: old.refresh,
            ..Table::clone(wanted)
        }))
    }

    /// Whether a following table has yet to get the wanted definition.
    pub(super) fn is_outdated(&self, role: Role) -> bool {
        match role {
            Role::Visible => self.visible != self.next_definition(role),
            Role::Staging => self.staging != self.wanted,
        }
    }

    /// Whether a table has been indexed, and needs other indexes but no other alteration.
    pub(super) fn lacks_only_indexes(&self, role: Role) -> bool {
        let only_indexes = Difference {
            changes_indexes: true,
            ..Difference::default()
        };
        let definitions = self.following(role).zip(self.wanted.as_ref());
        (role == Role::Visible || !self.hold.is_unindexed)
            && definitions.is_some_and(|(old, new)| Difference::between(old, new) == only_indexes)
    }

    /// Whether the visible table takes changes now, and its index changes have been deferred.
    pub(super) fn awaits_indexes(&self) -> bool {
        self.hold.visible == 0 && self.lacks_only_indexes(Role::Visible)
    }

    /// Whether readers see a copied table as of an earlier commit than the stream's.
    pub(super) fn is_behind(&self) -> bool {
        self.wanted.is_some() && self.visible.is_some() && (self.progress.is_frozen || self.hold.visible != 0)
    }

    pub(super) fn index_action(&self) -> Option<Action> {
        Some(Action::Index {
            staging: self.place(Role::Staging)?,
            is_reload: self.visible.is_some(),
            may_repeat_keys: self.hold.load.is_some(),
        })
    }

    /// Stops applying changes to the visible table, which then needs a reload. Ignores a missing or already frozen table.
    pub(super) fn freeze(&mut self, reason: &str, cohort: u64) {
        if self.following(Role::Visible).is_some() {
            self.progress.is_frozen = true;
            self.progress.cohort = cohort;
            self.hold.visible = 0;
            reason.clone_into(&mut self.progress.reload_reason);
        }
    }

    /// Stops copying the table. `departure` says what becomes of it in the target.
    pub(super) fn depart(&mut self, departure: Departure, cohort: u64) {
        self.omitted = None;
        if self.wanted.take().is_some() || self.progress.departure() != departure {
            self.freeze(NOT_COPIED, cohort);
            self.cancel_load();
            self.clear_problems();
            self.progress.set_departure(departure);
        }
    }

    pub(super) fn clear_problems(&mut self) {
        self.progress.stream_problem = None;
        self.progress.step_problem = None;
    }

    /// Abandons a load that must start over. If it has rows, the report counts a restart and shows `reason`.
    pub(super) fn discard_load(&mut self, reason: &str) {
        let progress = &mut self.progress;
        if progress.phase() != StagingPhase::Unspecified && progress.loaded_rows > 0 {
            progress.restarts = progress.restarts.saturating_add(1);
            reason.clone_into(&mut progress.restart_reason);
        }
        self.abandon_staging();
    }

    /// Abandons a load that will not be repeated.
    fn cancel_load(&mut self) {
        self.progress.restarts = 0;
        self.progress.restart_reason.clear();
        self.abandon_staging();
    }

    /// Maintenance drops the staging table later, because a drop can fail.
    fn abandon_staging(&mut self) {
        self.progress.set_phase(StagingPhase::Unspecified);
        self.hold = Hold {
            visible: self.hold.visible,
            ..Hold::default()
        };
    }

    /// Discards the load if the visible table is current. In that case the load serves only to pass cascades on to
    /// child tables that are loading.
    pub(super) fn discard_unneeded_load(&mut self) {
        if !self.needs_load() {
            self.cancel_load();
            self.progress.set_load_mode(LoadMode::Unspecified);
        }
    }

    pub(super) fn to_stored(&self) -> StoredTable {
        // Store held tables as needing a reload, because an older sink version ignores the hold and must reload them.
        let mut progress = self.progress.clone();
        let mut hold = self.hold.clone();
        progress.is_frozen |= hold.visible != 0;
        if hold.staging != 0 {
            hold.phase = std::mem::take(&mut progress.phase);
        }

        let state = TableState {
            wanted: self.wanted.as_deref().cloned(),
            visible: self.visible.as_deref().cloned(),
            staging: self.staging.as_deref().cloned(),
            progress: Some(progress),
            hold: (hold != Hold::default()).then_some(hold),
            translation: self.translation.as_deref().cloned(),
            changed: self.changed.clone(),
            omitted: self.omitted.as_deref().cloned(),
        };

        StoredTable {
            number: self.progress.number,
            name: self.name().clone(),
            status: self.status(),
            reason: self.reason().to_owned(),
            state: state.encode_to_vec().into(),
        }
    }

    fn decode(bytes: Bytes, stream: &StreamState) -> Result<Self, prost::DecodeError> {
        let state = TableState::decode(bytes)?;
        let wanted = state.wanted.map(Arc::new);
        let share = |definition: Table| match &wanted {
            Some(wanted) if **wanted == definition => Arc::clone(wanted),
            Some(_) | None => Arc::new(definition),
        };
        let mut table = Self {
            visible: state.visible.map(share),
            staging: state.staging.map(share),
            wanted,
            progress: state.progress.unwrap_or_default(),
            translation: state.translation.map(Arc::new),
            changed: state.changed,
            hold: state.hold.unwrap_or_default(),
            omitted: state.omitted.map(Arc::new),
        };

        if let Some(journal) = table.journal(Role::Visible) {
            table.progress.is_frozen = false;
            if !stream.journals.contains_key(&journal) {
                table.freeze(JOURNAL_LOST, 0);
            }
        }
        if let Some(journal) = table.journal(Role::Staging) {
            table.progress.phase = std::mem::take(&mut table.hold.phase);
            if !stream.journals.contains_key(&journal) {
                table.discard_load(JOURNAL_LOST);
            }
        }
        Ok(table)
    }
}

static NO_NAME: Name = Name {
    schema: String::new(),
    name: String::new(),
};

/// Returns the table's name. Batch validation ensures that every definition has one.
pub(super) fn name_of(definition: &Table) -> &Name {
    definition.name.as_ref().unwrap_or(&NO_NAME)
}
