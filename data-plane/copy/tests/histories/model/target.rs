//! A target in memory, which has any [`Atomicity`] and can be made to fail. It panics if the sink breaks the contract of
//! `Target`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::cells;
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::sink::{
    Action, Atomicity, Checkpoint, FaultKind, Found, Inspection, Lookup, Mark, Place, Publication, Role,
    Stored, StoredTable, TableFault, Target, TargetError,
};
use towpath_copy::translation::{Dialect, Verbatim};

use super::database::agree;
use super::table::{TargetTable, decode};

#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    token: i64,
    atomicity: Atomicity,
    marks: Vec<Mark>,
    foldings: Bytes,
    /// The tables that an abandoned transaction has marked, until they are published again.
    pub(crate) interrupted: Vec<u64>,
    pub(crate) stream: Bytes,
    pub(crate) position: u64,
    pub(crate) offset: i64,
    pub(crate) states: Arc<BTreeMap<u64, StoredTable>>,
    pub(crate) visible: Arc<BTreeMap<Name, TargetTable>>,
    pub(crate) staging: BTreeMap<u64, TargetTable>,
    pub(crate) set_aside: Vec<TargetTable>,
    /// The numbers of the visible tables that someone else has changed or dropped.
    pub(crate) tampered: Vec<u64>,
    pub(crate) loads: usize,
    pub(crate) reloads: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Outage {
    BeforeCommit,
    AfterCommit,
    /// Counts actions instead of commits.
    BeforeAction,
}

/// Makes the next `count` actions on a table fail.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) name: Name,
    pub(crate) role: Role,
    pub(crate) kind: FaultKind,
    pub(crate) count: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Server {
    pub(crate) atomicity: Atomicity,
    pub(crate) max_locks: Option<usize>,
    pub(crate) dialect: Option<Arc<dyn Dialect>>,
    pub(crate) lookups: usize,
    pub(crate) contents: Arc<Contents>,
    /// The contents before and after each commit that has not been checked.
    pub(crate) commits: Vec<[Arc<Contents>; 2]>,
    /// An outage, and how many commits succeed before it.
    pub(crate) outage: Option<(Outage, usize)>,
    pub(crate) failures: Vec<Failure>,
    /// Every call's actions, if a test wants them.
    pub(crate) calls: Option<Vec<Vec<Action>>>,
}

pub(crate) struct Connection {
    server: Arc<Mutex<Server>>,
    /// The contents when the open transaction began, and in it.
    transaction: Option<(Arc<Contents>, Contents)>,
    marks: Vec<Mark>,
    has_uncommitted_rows: bool,
}

impl Connection {
    pub(crate) fn new(server: &Arc<Mutex<Server>>) -> Self {
        Self {
            server: Arc::clone(server),
            transaction: None,
            marks: Vec::new(),
            has_uncommitted_rows: false,
        }
    }
}

#[async_trait]
impl Target for Connection {
    fn from_config(_: &str, _: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self::new(&Arc::default()))
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.transaction = None;
        let contents = &self.server.lock().unwrap().contents;
        self.marks.clone_from(&contents.marks);
        Ok(contents.stored())
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        self.server
            .lock()
            .unwrap()
            .dialect
            .clone()
            .unwrap_or(Arc::new(Verbatim))
    }

    fn atomicity(&self) -> Atomicity {
        self.server.lock().unwrap().atomicity
    }

    fn max_locks(&self) -> usize {
        self.server.lock().unwrap().max_locks.unwrap_or(usize::MAX)
    }

    fn marks(&self) -> Vec<Mark> {
        self.marks.clone()
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        let server = &mut *self.server.lock().unwrap();
        let (mut base, mut contents) = self.transaction.take().expect("a lookup is in a transaction");
        server.lookups += 1;
        server.fail_if_armed(std::slice::from_ref(&lookup.place))?;
        contents.table(&lookup.place)?.find(lookup, found);
        if server.atomicity == Atomicity::None {
            self.marks.push(lookup.place.mark());
            base = server.persist(&contents, &self.marks);
        }
        self.transaction = Some((base, contents));
        Ok(())
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let server = &mut *self.server.lock().unwrap();
        if let Some(calls) = &mut server.calls {
            calls.push(actions.to_vec());
        }
        let mut open = self.transaction.take();
        // A real server would have ended this session before it let another one write.
        if open
            .as_ref()
            .is_some_and(|(base, _)| !Arc::ptr_eq(base, &server.contents))
        {
            return Err(connection_lost());
        }
        for action in actions {
            match action {
                Action::Begin { expected, .. }
                    if *expected != server.contents.token || self.marks != server.contents.marks =>
                {
                    return Err(TargetError::Fenced);
                }
                Action::Begin { token, .. } => {
                    let mut contents = Contents {
                        token: *token,
                        atomicity: server.atomicity,
                        ..Contents::clone(&server.contents)
                    };
                    contents
                        .interrupted
                        .extend(contents.marks.drain(..).map(|mark| mark.number));
                    self.has_uncommitted_rows = false;
                    assert!(
                        open.replace((Arc::clone(&server.contents), contents)).is_none(),
                        "nested transaction"
                    );
                }
                Action::Commit(checkpoint) => {
                    server.commit(open.take().unwrap().1, checkpoint)?;
                    self.marks.clear();
                }
                Action::Rollback => drop(open.take().unwrap()),
                action => {
                    let (base, contents) = open.as_mut().unwrap();
                    server
                        .next_outage(&[Outage::BeforeAction])
                        .map_or(Ok(()), |_| Err(connection_lost()))?;
                    server.fail_if_armed(&places_of(action))?;
                    contents.perform(action)?;
                    if server.atomicity == Atomicity::None
                        || (server.atomicity == Atomicity::Rows && is_ddl(action))
                    {
                        assert!(
                            !self.has_uncommitted_rows,
                            "DDL commits rows without their position"
                        );
                        self.marks.extend(unrepeatable(action).iter().map(Place::mark));
                        *base = server.persist(contents, &self.marks);
                    } else {
                        self.has_uncommitted_rows = true;
                    }
                }
            }
        }
        self.transaction = open;
        Ok(())
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        assert!(self.transaction.is_none(), "inspection in a transaction");
        let tampered = &self.server.lock().unwrap().contents.tampered;
        let faulty = tables
            .iter()
            .filter(|place| place.role == Role::Visible && tampered.contains(&place.number));
        Ok(Inspection {
            faults: faulty.map(diverged).collect(),
            findings: Vec::new(),
        })
    }

    async fn close(&mut self) {
        self.transaction = None;
    }
}

impl Server {
    /// Changes the contents from another session.
    pub(crate) fn edit(&mut self) -> &mut Contents {
        Arc::make_mut(&mut self.contents)
    }

    /// Makes the open transaction's effects so far durable, without its state.
    fn persist(&mut self, contents: &Contents, marks: &[Mark]) -> Arc<Contents> {
        self.contents = Arc::new(Contents {
            token: self.contents.token,
            marks: marks.to_vec(),
            ..contents.clone()
        });
        Arc::clone(&self.contents)
    }

    fn next_outage(&mut self, kinds: &[Outage]) -> Option<Outage> {
        let (outage, wait) = self.outage.take_if(|(outage, _)| kinds.contains(outage))?;
        self.outage = wait.checked_sub(1).map(|wait| (outage, wait));
        (wait == 0).then_some(outage)
    }

    fn commit(&mut self, mut contents: Contents, checkpoint: &Checkpoint) -> Result<(), TargetError> {
        let outage = self.next_outage(&[Outage::BeforeCommit, Outage::AfterCommit]);
        if outage != Some(Outage::BeforeCommit) {
            contents.foldings = checkpoint.foldings.clone().unwrap_or(contents.foldings);
            contents.stream = checkpoint.stream.clone();
            (contents.position, contents.offset) = (checkpoint.position, checkpoint.offset);
            for table in &checkpoint.tables {
                Arc::make_mut(&mut contents.states).insert(table.number, table.clone());
            }
            for number in &checkpoint.removed {
                Arc::make_mut(&mut contents.states).remove(number);
            }
            let before = std::mem::replace(&mut self.contents, Arc::new(contents));
            self.commits.push([before, Arc::clone(&self.contents)]);
        }
        outage.map_or(Ok(()), |_| Err(connection_lost()))
    }

    fn fail_if_armed(&mut self, places: &[Place]) -> Result<(), TableFault> {
        for failure in self.failures.iter_mut().filter(|failure| failure.count > 0) {
            if let Some(place) = places
                .iter()
                .find(|place| place.role == failure.role && *name_of(place) == failure.name)
            {
                failure.count -= 1;
                return Err(place.fault(failure.kind, Problem::new("it is blocked", "unblock it")));
            }
        }
        Ok(())
    }
}

impl Contents {
    pub(crate) fn stored(&self) -> Stored {
        let tables = self.states.values().map(|table| table.state.clone()).collect();
        Stored {
            token: self.token,
            stream: self.stream.clone(),
            foldings: self.foldings.clone(),
            tables,
        }
    }

    pub(crate) fn visible_mut(&mut self) -> &mut BTreeMap<Name, TargetTable> {
        Arc::make_mut(&mut self.visible)
    }

    fn perform(&mut self, action: &Action) -> Result<(), TableFault> {
        let is_lenient = self.atomicity == Atomicity::None;
        match action {
            Action::Create(place) => {
                let table = TargetTable {
                    identity: place.number,
                    columns: columns_of(&place.definition),
                    ..TargetTable::default()
                };
                assert!(
                    self.staging.insert(place.number, table).is_none(),
                    "the staging table exists"
                );
            }
            Action::Load(place, chunks) => {
                let (table, ids) = (self.table(place)?, place.definition.layout().columns);
                let rows = chunks
                    .iter()
                    .flat_map(|chunk| cells::rows(&chunk.rows, chunk.count, ids.len()));
                let key = &place.definition.key;
                for new in rows.map(|row| decode(row, &ids, None)) {
                    table
                        .rows
                        .retain(|row| !is_lenient || key.is_empty() || !agree(row, &new, key));
                    table.rows.push(new);
                }
            }
            Action::Index { staging, .. } => {
                assert!(
                    !std::mem::replace(&mut self.table(staging)?.is_indexed, true) || is_lenient,
                    "indexed twice"
                );
                self.loads += 1;
            }
            Action::Write(sets) => {
                for set in sets {
                    if self.table(&set.place)?.write(set, is_lenient).is_none() {
                        return Err(self.divergence(&set.place));
                    }
                }
            }
            Action::Prune(place, value) => self.table(place)?.rows.retain(|row| Ok(row[0]) != value.parse()),
            Action::Alter(alterations) => {
                for alteration in alterations {
                    self.table(&alteration.place)?.alter(alteration);
                }
            }
            Action::Rename(place, name) => {
                if let Some(table) = self.remove(place) {
                    self.reveal(place, name, table)?;
                }
            }
            Action::Publish(publication) => self.publish(publication)?,
            Action::Drop(place) => drop(self.remove(place)),
            Action::SetAside(place) => {
                let table = self.remove(place);
                self.set_aside.extend(table);
            }
            Action::Begin { .. } | Action::Commit(_) | Action::Rollback => unreachable!(),
        }
        Ok(())
    }

    fn publish(&mut self, publication: &Publication) -> Result<(), TableFault> {
        let staging = &publication.staging;
        let table = self.remove(staging).unwrap();
        let place = Place {
            role: Role::Visible,
            ..staging.clone()
        };
        if let Some(definition) = &publication.visible {
            assert_eq!(definition.name, staging.definition.name);
            self.remove(&Place {
                definition: Arc::clone(definition),
                ..place
            });
            self.reloads += 1;
        }
        self.interrupted.retain(|number| *number != place.number);
        self.tampered.retain(|number| *number != place.number);
        self.reveal(&place, name_of(staging), table)
    }

    fn reveal(&mut self, place: &Place, name: &Name, table: TargetTable) -> Result<(), TableFault> {
        let Some(holder) = self.visible_mut().insert(name.clone(), table) else {
            return Ok(());
        };
        if self.interrupted.contains(&holder.identity) {
            self.visible_mut()
                .insert(Name::new("aside", holder.identity.to_string()), holder);
            return Ok(());
        }
        assert_eq!(
            holder.identity, 0,
            "another table of the copy has the name {name}"
        );
        Err(place.fault(
            FaultKind::Rejected,
            Problem::new("its name is taken", "drop that table"),
        ))
    }

    fn remove(&mut self, place: &Place) -> Option<TargetTable> {
        if self.interrupted.contains(&place.number) {
            if place.role == Role::Staging {
                return self.staging.remove(&place.number);
            }
            let name = self
                .visible
                .iter()
                .find(|(_, table)| table.identity == place.number)?
                .0
                .clone();
            return self.visible_mut().remove(&name);
        }
        self.table(place).ok()?;
        match place.role {
            Role::Visible => self.visible_mut().remove(name_of(place)),
            Role::Staging => self.staging.remove(&place.number),
        }
    }

    fn table(&mut self, place: &Place) -> Result<&mut TargetTable, TableFault> {
        let table = match place.role {
            Role::Staging => self.staging.get_mut(&place.number).unwrap(),
            Role::Visible
                if self
                    .visible
                    .get(name_of(place))
                    .is_none_or(|table| table.identity != place.number) =>
            {
                return Err(self.divergence(place));
            }
            Role::Visible => self.visible_mut().get_mut(name_of(place)).unwrap(),
        };
        assert!(
            table.has_columns_of(&place.definition),
            "{table:?} is not {place:?}"
        );
        Ok(table)
    }

    /// A reload would hide a mistake of the sink, so only a table that was tampered with may diverge.
    fn divergence(&self, place: &Place) -> TableFault {
        assert!(
            place.role == Role::Visible && self.tampered.contains(&place.number),
            "diverged: {place:?}"
        );
        diverged(place)
    }
}

fn is_ddl(action: &Action) -> bool {
    !matches!(
        action,
        Action::Load(..) | Action::Index { .. } | Action::Write(_) | Action::Prune(..)
    )
}

/// The tables that an action marks if it cannot be undone.
fn unrepeatable(action: &Action) -> Vec<Place> {
    match action {
        Action::Write(sets) => {
            let sets = sets
                .iter()
                .filter(|set| set.place.definition.key.is_empty() || !set.moves.is_empty());
            sets.map(|set| set.place.clone()).collect()
        }
        Action::Load(place, _) if !place.definition.key.is_empty() => Vec::new(),
        Action::Index { .. } => Vec::new(),
        action => places_of(action),
    }
}

fn places_of(action: &Action) -> Vec<Place> {
    match action {
        Action::Create(place)
        | Action::Load(place, _)
        | Action::Index { staging: place, .. }
        | Action::Prune(place, _)
        | Action::Rename(place, _)
        | Action::Drop(place)
        | Action::SetAside(place) => vec![place.clone()],
        Action::Write(sets) => sets.iter().map(|set| set.place.clone()).collect(),
        Action::Alter(alterations) => alterations
            .iter()
            .map(|alteration| alteration.place.clone())
            .collect(),
        Action::Publish(Publication { staging, .. }) => vec![
            staging.clone(),
            Place {
                role: Role::Visible,
                ..staging.clone()
            },
        ],
        Action::Begin { .. } | Action::Commit(_) | Action::Rollback => Vec::new(),
    }
}

fn columns_of(definition: &Table) -> Vec<(u32, String)> {
    definition
        .columns
        .iter()
        .map(|column| (column.id, column.name.clone()))
        .collect()
}

fn name_of(place: &Place) -> &Name {
    place.definition.name.as_ref().unwrap()
}

fn diverged(place: &Place) -> TableFault {
    place.fault(
        FaultKind::Diverged,
        Problem::new("someone else has changed it", ""),
    )
}

fn connection_lost() -> TargetError {
    ConnectorError::retriable("the connection was lost").into()
}
