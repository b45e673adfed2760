//! A transactional target in memory, which can be made to fail. It panics if the sink breaks the contract of `Target`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::sink::{
    Action, Alteration, Checkpoint, Difference, FaultKind, Inspection, Place, Publication, Role, RowSet,
    Stored, StoredTable, TableFault, Target, TargetError,
};

use super::database::{Row, agree};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TargetTable {
    /// Stands for the views and grants that depend on the table. 0 if the table is someone else's.
    pub(crate) identity: u64,
    /// The IDs and names. Rows have null in all other columns.
    pub(crate) columns: Vec<(u32, String)>,
    pub(crate) rows: Vec<Row>,
    is_indexed: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    token: i64,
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
}

impl Connection {
    pub(crate) fn new(server: &Arc<Mutex<Server>>) -> Self {
        Self {
            server: Arc::clone(server),
            transaction: None,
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
        Ok(self.server.lock().unwrap().contents.stored())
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
                Action::Begin { expected, .. } if *expected != server.contents.token => {
                    return Err(TargetError::Fenced);
                }
                Action::Begin { token, .. } => {
                    let contents = Contents {
                        token: *token,
                        ..Contents::clone(&server.contents)
                    };
                    assert!(
                        open.replace((Arc::clone(&server.contents), contents)).is_none(),
                        "nested transaction"
                    );
                }
                Action::Commit(checkpoint) => server.commit(open.take().unwrap().1, checkpoint)?,
                Action::Rollback => drop(open.take().unwrap()),
                action => {
                    server.fail_if_armed(action)?;
                    open.as_mut().unwrap().1.perform(action)?;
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

    fn commit(&mut self, mut contents: Contents, checkpoint: &Checkpoint) -> Result<(), TargetError> {
        let outage = self
            .outage
            .take_if(|(_, wait)| *wait == 0)
            .map(|(outage, _)| outage);
        self.outage = self.outage.map(|(outage, wait)| (outage, wait - 1));
        if outage != Some(Outage::BeforeCommit) {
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

    fn fail_if_armed(&mut self, action: &Action) -> Result<(), TableFault> {
        for failure in self.failures.iter_mut().filter(|failure| failure.count > 0) {
            let mut places = places_of(action).into_iter();
            if let Some(place) =
                places.find(|place| place.role == failure.role && *name_of(place) == failure.name)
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
            tables,
        }
    }

    pub(crate) fn visible_mut(&mut self) -> &mut BTreeMap<Name, TargetTable> {
        Arc::make_mut(&mut self.visible)
    }

    fn perform(&mut self, action: &Action) -> Result<(), TableFault> {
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
                table.rows.extend(rows.map(|row| decode(row, &ids, None)));
            }
            Action::Index { staging, .. } => {
                assert!(
                    !std::mem::replace(&mut self.table(staging)?.is_indexed, true),
                    "indexed twice"
                );
                self.loads += 1;
            }
            Action::Write(sets) => {
                for set in sets {
                    if self.table(&set.place)?.write(set).is_none() {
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
        self.tampered.retain(|number| *number != place.number);
        self.reveal(&place, name_of(staging), table)
    }

    fn reveal(&mut self, place: &Place, name: &Name, table: TargetTable) -> Result<(), TableFault> {
        let Some(holder) = self.visible_mut().insert(name.clone(), table) else {
            return Ok(());
        };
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

impl TargetTable {
    pub(crate) fn has_columns_of(&self, definition: &Table) -> bool {
        let mut pairs = self.columns.iter().zip(&definition.columns);
        self.columns.len() == definition.columns.len()
            && pairs.all(|((id, name), column)| *id == column.id && *name == column.name)
    }

    fn write(&mut self, set: &RowSet) -> Option<()> {
        assert!(self.is_indexed, "changes before the index");
        let (rows, ids) = (&mut self.rows, &set.place.definition.layout().columns);
        let is_keyless = set.place.definition.key.is_empty();
        let key = if is_keyless {
            ids
        } else {
            &set.place.definition.key
        };
        let remove = |rows: &mut Vec<Row>, wanted: Row| {
            let index = rows.iter().position(|row| agree(row, &wanted, key))?;
            Some(rows.swap_remove(index))
        };
        let insert = |rows: &mut Vec<Row>, new: Row| {
            (is_keyless || !rows.iter().any(|row| agree(row, &new, key))).then(|| rows.push(new))
        };
        if set.truncates {
            rows.clear();
        }
        for deletion in &set.deletes {
            for _ in 0..deletion.count {
                remove(rows, decode(&deletion.key, key, None))?;
            }
        }
        for update in &set.updates {
            let old = remove(rows, decode(update, ids, Some([u8::MAX; 6])))?;
            insert(rows, decode(update, ids, Some(old)))?;
        }
        for row in &set.inserts {
            insert(rows, decode(row, ids, None))?;
        }
        for update in &set.moves {
            let old = remove(rows, decode(&update.key, key, None))?;
            insert(rows, decode(&update.row, ids, Some(old)))?;
        }
        Some(())
    }

    fn alter(&mut self, alteration: &Alteration) {
        let difference = Difference::between(&alteration.place.definition, &alteration.definition);
        for column in difference.dropped_columns {
            self.columns.retain(|(id, _)| *id != column.id);
            self.rows.iter_mut().for_each(|row| row[column.id as usize] = 0);
        }
        for (old, new) in difference.changed_columns {
            self.columns.iter_mut().find(|(id, _)| *id == old.id).unwrap().1 = new.name.clone();
        }
        for column in difference.added_columns {
            self.columns.push((column.id, column.name.clone()));
            let fill = column.fill.as_ref().map_or(0, |fill| fill[0]);
            self.rows
                .iter_mut()
                .for_each(|row| row[column.id as usize] = fill);
        }
    }
}

fn decode(encoded: &[u8], ids: &[u32], old: Option<Row>) -> Row {
    let (mut row, mut cells) = (Row::default(), Cells::new(encoded));
    for id in ids {
        row[*id as usize] = match cells.next().unwrap() {
            Cell::Null => 0,
            Cell::Unchanged => old.expect("a complete row")[*id as usize],
            Cell::Value(value) => value[0],
        };
    }
    assert!(cells.rest().is_empty(), "too many cells");
    row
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
