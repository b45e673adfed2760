//! The sink's stored state: as the bytes that a target keeps, and decoded.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use towpath_connect::{ConnectorError, Result};

use super::cascades::World;
use super::target::{Place, Role};
use crate::messages::{
    ChangedCounts, Departure, Folding, Foldings, Name, Problem, StagingPhase, StreamState, Table,
    TableProgress, TableState, Translation,
};

const FORMAT: u32 = 1;

/// What a target has stored. The default is that of a new target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The token of the last committed transaction.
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
    /// When the source had this state, in microseconds since 1970, or 0.
    pub time: i64,
    /// The new and changed tables.
    pub tables: Vec<StoredTable>,
    /// The numbers of the tables to forget.
    pub removed: Vec<u64>,
    /// Present only if they have changed, because they can have megabytes.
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

/// A [`TableState`] with shared definitions, of which it has at least one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableCopy {
    pub wanted: Option<Arc<Table>>,
    pub visible: Option<Arc<Table>>,
    pub staging: Option<Arc<Table>>,
    pub progress: TableProgress,
    pub translation: Option<Arc<Translation>>,
    pub changed: Option<ChangedCounts>,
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
        let tables = self.tables.iter().cloned().map(TableCopy::decode);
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
    /// The name that the table should have in the target, or else its last name.
    pub fn name(&self) -> &Name {
        let definition = [&self.wanted, &self.visible, &self.staging]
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
        } else if self.wanted.is_none() || self.needs_load() || self.is_misnamed() {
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

    /// Why the table is parked or is loaded again. Empty otherwise.
    pub fn reason(&self) -> &str {
        self.problem()
            .map_or(&self.progress.reload_reason, |problem| &problem.reason)
    }

    /// Returns the definition of the visible or staging table, if that takes the stream's transactions.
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
        self.progress.phase() == StagingPhase::Following && !self.is_misnamed()
    }

    /// Whether the sink has parked the table, as opposed to the source.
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

    /// The tables that take a world's changes.
    pub(super) fn places(&self, world: World) -> Vec<Place> {
        let takes_changes = |role: &Role| match world {
            World::Following => self.following(*role).is_some(),
            World::Family(family) => {
                *role == Role::Staging && self.is_receiving() && self.progress.family == family
            }
        };
        let roles = [Role::Visible, Role::Staging].into_iter().filter(takes_changes);
        roles.filter_map(|role| self.place(role)).collect()
    }

    /// Stops the visible table from taking changes, unless it takes none.
    pub(super) fn freeze(&mut self, reason: &str, cohort: u64) {
        if self.following(Role::Visible).is_some() {
            self.progress.is_frozen = true;
            self.progress.cohort = cohort;
            reason.clone_into(&mut self.progress.reload_reason);
        }
    }

    pub(super) fn clear_problems(&mut self) {
        self.progress.stream_problem = None;
        self.progress.step_problem = None;
    }

    /// Gives up the staging table. It is dropped later, because that can fail.
    pub(super) fn discard_load(&mut self) {
        self.progress.set_phase(StagingPhase::Unspecified);
    }

    pub(super) fn to_stored(&self) -> StoredTable {
        let state = TableState {
            wanted: self.wanted.as_deref().cloned(),
            visible: self.visible.as_deref().cloned(),
            staging: self.staging.as_deref().cloned(),
            progress: Some(self.progress.clone()),
            translation: self.translation.as_deref().cloned(),
            changed: self.changed.clone(),
        };
        StoredTable {
            number: self.progress.number,
            name: self.name().clone(),
            status: self.status(),
            reason: self.reason().to_owned(),
            state: state.encode_to_vec().into(),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, prost::DecodeError> {
        let state = TableState::decode(bytes)?;
        let wanted = state.wanted.map(Arc::new);
        let share = |definition: Table| match &wanted {
            Some(wanted) if **wanted == definition => Arc::clone(wanted),
            Some(_) | None => Arc::new(definition),
        };
        Ok(Self {
            visible: state.visible.map(share),
            staging: state.staging.map(share),
            wanted,
            progress: state.progress.unwrap_or_default(),
            translation: state.translation.map(Arc::new),
            changed: state.changed,
        })
    }
}

static NO_NAME: Name = Name {
    schema: String::new(),
    name: String::new(),
};

/// Returns a definition's name, whose presence the reader has checked.
pub(super) fn name_of(definition: &Table) -> &Name {
    definition.name.as_ref().unwrap_or(&NO_NAME)
}
