//! Tracks a real server's transactions, and reads its tables into the model's `Contents`, so that the same checks apply.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use tokio::runtime::Handle;
use towpath_connect::ConfigMap;
use towpath_copy::messages::{Name, Table};
use towpath_copy::sink::{Action, Atomicity, Mark, Role, TargetError, TargetPlugin};
use towpath_copy::verify::TargetReader;

use super::wait;
use crate::model::database::{Row, name};
use crate::model::table::TargetTable;
use crate::model::target::{
    Server, columns_of, commits_implicitly, connection_lost, places_of, unrepeatable,
};
use crate::rows::{self, TextRow};

/// Every name that a history gives to a copied table.
const TABLE_NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Closes the connection of a session.
pub(super) type Disconnect = Box<dyn FnOnce() + Send>;

pub(crate) struct RealServer {
    pub(super) runtime: Handle,
    pub(super) config: ConfigMap,
    pub(super) last_session: u64,
    /// The tables that the target is allowed to mark, by `Place::number`. Each commit clears the list.
    pub(super) markable: Vec<u64>,
    reader: Box<dyn TargetReader>,
    transaction: Option<Transaction>,
    job: Option<Job>,
    /// The IDs of the sessions that [`Self::switch_to`] has closed.
    ended_sessions: Vec<u64>,
    /// Whether a visible table may have changed since the tables were last read from the server.
    needs_read: bool,
    /// Whether a transaction has ended without a commit since `replay_end` was last set.
    has_abandoned: bool,
    replay_end: u64,
}

struct Transaction {
    session: u64,
    /// The marks that earlier transactions have left.
    marks: Vec<Mark>,
    actions: Vec<Action>,
    disconnect: Disconnect,
}

struct Job {
    session: u64,
    tables: Vec<Mark>,
    disconnect: Disconnect,
}

impl RealServer {
    pub(crate) async fn open<T: TargetPlugin>(config: ConfigMap) -> Self {
        Self {
            runtime: Handle::current(),
            reader: T::reader(&config).await.unwrap(),
            config,
            last_session: 0,
            markable: Vec::new(),
            transaction: None,
            job: None,
            ended_sessions: Vec::new(),
            needs_read: false,
            has_abandoned: false,
            replay_end: 0,
        }
    }

    /// Returns the position at which all abandoned writes have been replayed. `source_end` is the end of the source's log.
    pub(crate) fn replay_end(&mut self, source_end: u64) -> u64 {
        if take(&mut self.has_abandoned) {
            self.replay_end = source_end;
        }
        self.replay_end
    }

    pub(super) fn new_session(&mut self) -> u64 {
        self.last_session += 1;
        self.switch_to(self.last_session).unwrap();
        self.last_session
    }

    /// Gives `session` sole use of the server. Closes any other session with a transaction or job, to avoid lock waits.
    /// Fails if an earlier call has closed `session`.
    pub(super) fn switch_to(&mut self, session: u64) -> Result<(), TargetError> {
        if self.ended_sessions.contains(&session) {
            return Err(connection_lost());
        }
        if let Some(other) = self.transaction.take_if(|open| open.session != session) {
            (other.disconnect)();
            self.ended_sessions.push(other.session);
            self.has_abandoned = true;
        }
        if let Some(other) = self.job.take_if(|job| job.session != session) {
            (other.disconnect)();
            self.ended_sessions.push(other.session);
            self.needs_read = true;
        }
        Ok(())
    }

    pub(super) fn start_job(&mut self, session: u64, tables: Vec<Mark>, disconnect: Disconnect) {
        self.job = Some(Job {
            session,
            tables,
            disconnect,
        });
    }

    /// Forgets the job of `session`, and returns whether there was one.
    pub(super) fn end_job(&mut self, session: u64) -> bool {
        self.needs_read = true;
        self.job.take_if(|job| job.session == session).is_some()
    }

    fn has_job_on_visible(&self, number: u64) -> bool {
        let mark = Mark {
            number,
            role: Role::Visible,
        };
        self.job.as_ref().is_some_and(|job| job.tables.contains(&mark))
    }

    pub(super) fn begin(&mut self, session: u64, marks: Vec<Mark>, disconnect: Disconnect) {
        self.has_abandoned |= self.transaction.is_some();
        self.transaction = Some(Transaction {
            session,
            marks,
            actions: Vec::new(),
            disconnect,
        });
    }
}

impl Drop for RealServer {
    fn drop(&mut self) {
        wait(&self.runtime, self.reader.close());
    }
}

impl Server {
    pub(super) fn real(&mut self) -> &mut RealServer {
        self.real.as_mut().unwrap()
    }

    /// Returns a table's name in the source, given its name in the target.
    pub(crate) fn source_name(&self, target: &Name) -> Name {
        let source = TABLE_NAMES
            .into_iter()
            .find(|table| self.real.is_some() && self.target_name(table) == *target);
        source.map_or_else(|| target.clone(), name)
    }

    fn target_name(&self, table: &str) -> Name {
        self.dialect.as_ref().unwrap().table_name(None, table).unwrap()
    }

    pub(super) fn check_marks(&mut self, marks: &[Mark]) {
        for mark in marks {
            // An interrupted table may be marked again, because the target may have to rename it to free its name.
            assert!(
                self.real().markable.contains(&mark.number)
                    || self.contents.interrupted.contains(&mark.number),
                "{mark:?} would cause a needless reload: the target can undo or repeat all that it did to the table"
            );
        }
    }

    pub(super) fn record_actions(&mut self, actions: &[Action]) {
        if let Some(calls) = &mut self.calls {
            calls.push(actions.to_vec());
        }
        let atomicity = self.atomicity;
        let real = self.real();
        for action in actions {
            real.needs_read |= places_of(action).iter().any(|place| place.role == Role::Visible);
            if atomicity == Atomicity::None
                || (atomicity == Atomicity::Rows && commits_implicitly(action, actions))
            {
                real.markable
                    .extend(unrepeatable(action).iter().map(|place| place.number));
            }
        }
        real.transaction
            .as_mut()
            .unwrap()
            .actions
            .extend_from_slice(actions);
    }

    pub(super) fn record_commit(&mut self) {
        let transaction = self.real().transaction.take().unwrap();
        self.real().markable.clear();

        let before = Arc::clone(&self.contents);
        let contents = self.edit();
        contents
            .interrupted
            .extend(transaction.marks.iter().map(|mark| mark.number));

        for action in transaction.actions {
            contents.track(&action);
            match action {
                Action::Begin { token, .. } => contents.token = token,
                Action::Create(place) => drop(contents.staging.insert(place.number, TargetTable::default())),
                Action::Drop(place) if place.role == Role::Staging => {
                    contents.staging.remove(&place.number);
                }
                Action::Publish(publication) => {
                    let number = publication.staging.number;
                    contents.staging.remove(&number);
                    contents.interrupted.retain(|other| *other != number);
                    contents.reloads += usize::from(publication.visible.is_some());
                }
                Action::SetAside(_) => contents.set_aside.push(TargetTable::default()),
                Action::Commit(checkpoint) => contents.store(&checkpoint),
                _ => {}
            }
        }

        contents
            .interrupted
            .retain(|number| contents.states.contains_key(number));
        self.read_real_tables();
        self.commits.push([before, Arc::clone(&self.contents)]);
    }

    /// Rereads the visible tables from the real server into `contents`, if they may have changed. Does nothing in memory.
    pub(crate) fn read_real_tables(&mut self) {
        if !self.real.as_mut().is_some_and(|real| take(&mut real.needs_read)) {
            return;
        }

        let mut tables = self.described_tables();
        let absent = self.absent_tables(&tables);
        let mut visible = BTreeMap::clone(&self.contents.visible);
        let real = self.real();
        // Skip the tables that have a job, whose locks can block readers. They are read after the job has ended.
        visible.retain(|_, table| real.has_job_on_visible(table.identity));
        tables.retain(|table| !real.has_job_on_visible(table.id));
        let contents = wait(&real.runtime, rows::read(&mut *real.reader, &tables, &absent));

        for (table, rows) in tables.iter().zip(contents) {
            let mut rows: Vec<_> = rows.iter().map(|row| to_model(row, table)).collect();
            rows.sort_unstable();
            let copy = TargetTable {
                identity: table.id,
                columns: columns_of(table),
                rows,
                ..TargetTable::default()
            };
            visible.insert(self.source_name(table.name.as_ref().unwrap()), copy);
        }
        self.edit().visible = Arc::new(visible);
    }

    /// Returns the stored definitions that the server's visible tables must match. Each `id` is set to the `Place::number`.
    fn described_tables(&self) -> Vec<Table> {
        let tables = self.contents.stored().decode().unwrap().tables;
        let described = tables.into_iter().filter_map(|table| {
            let id = table.progress.number;
            let is_unknown = table.progress.is_frozen && self.contents.interrupted.contains(&id);
            let definition = table.visible.filter(|_| !is_unknown)?;
            Some(Table {
                id,
                ..Table::clone(&definition)
            })
        });
        described.collect()
    }

    /// Returns a placeholder definition for each table name that must not exist in the target.
    fn absent_tables(&self, described: &[Table]) -> Vec<Table> {
        // Return no names if a table is interrupted, because an interrupted table can have any name.
        if !self.contents.interrupted.is_empty() {
            return Vec::new();
        }
        let all = (1 << 32..).zip(TABLE_NAMES).map(|(id, table)| Table {
            id,
            name: Some(self.target_name(table)),
            ..Table::default()
        });
        all.filter(|table| described.iter().all(|other| other.name != table.name))
            .collect()
    }
}

fn to_model(cells: &TextRow, table: &Table) -> Row {
    let mut row = Row::default();
    for (column, cell) in table.columns.iter().zip(cells) {
        row[column.id as usize] = match cell.as_ref().map(String::as_bytes) {
            None => 0,
            Some(&[value @ 1..=u8::MAX]) => value,
            Some(_) => panic!("the target has the value {cell:?}, which the source never had"),
        };
    }
    row
}
