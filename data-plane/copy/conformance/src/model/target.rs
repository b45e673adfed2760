//! An in-memory target with configurable [`Atomicity`] and fault injection. Panics if the sink breaks the contract of
//! `Target`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::sink::{
    Action, Atomicity, Checkpoint, FaultKind, Found, Inspection, Jobs, Lookup, Mark, Page, Pages, Place,
    Publication, Role, Stored, TableFault, Target, TargetError,
};
use towpath_copy::translation::{Dialect, Verbatim};

use super::Backend;
use super::contents::Contents;
use super::jobs::{JobSlot, Pace};
use super::real::RealServer;

/// The limit that detects a sink that commits forever. No delivery of records needs this many commits.
const MAX_UNCHECKED_COMMITS: usize = 2000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outage {
    BeforeCommit,
    AfterCommit,
    /// The connection is lost before an action within a transaction.
    BeforeAction,
}

/// Makes the next `count` actions on a table fail.
#[derive(Debug)]
pub struct Failure {
    pub name: Name,
    pub role: Role,
    pub kind: FaultKind,
    pub count: usize,
}

#[derive(Default)]
pub struct Server {
    /// The real server, if the test uses one. `contents` then holds the tables as last read from that server.
    pub(crate) real: Option<RealServer>,
    pub atomicity: Atomicity,
    pub max_locks: Option<usize>,
    pub commit_interval: Duration,
    /// Whether loads may stream. A real target must also support it.
    pub streams_loads: bool,
    pub dialect: Option<Arc<dyn Dialect>>,
    pub lookups: usize,
    /// `None` if the target has no jobs.
    pub jobs: Option<Pace>,
    /// How many times a connection was opened.
    pub(crate) opens: usize,
    /// How many lock timeouts have occurred without `Action::NoWait`.
    pub lock_waits: usize,
    /// The target rejects the rows that have this value.
    pub rejected_value: Option<u8>,
    pub contents: Arc<Contents>,
    /// The contents before and after each commit that has not been checked.
    pub commits: Vec<[Arc<Contents>; 2]>,
    /// The next outage, and how many commits succeed first. For [`Outage::BeforeAction`], the count is of actions.
    pub outage: Option<(Outage, usize)>,
    pub failures: Vec<Failure>,
    /// Whether the target has reported a table's fault or declined a job. Until then, no table has a reason to be held.
    pub(crate) has_refused: bool,
    pub(crate) shown: super::checks::Shown,
    /// A log of the actions in each `execute` call. `None` turns logging off.
    pub calls: Option<Vec<Vec<Action>>>,
}

pub struct Connection {
    server: Arc<Mutex<Server>>,
    /// The open transaction: the contents at its start, and a working copy with its changes.
    transaction: Option<(Arc<Contents>, Contents)>,
    marks: Vec<Mark>,
    has_uncommitted_rows: bool,
    waits_for_locks: bool,
    /// The `Trim` actions that wait for the commit, with `Atomicity::None`.
    trims: Vec<Action>,
    job: JobSlot,
    /// `Server::opens` at the start of the job. A later `open` ends the job.
    opens_before_job: usize,
}

impl Connection {
    pub fn new(server: &Arc<Mutex<Server>>) -> Self {
        Self {
            server: Arc::clone(server),
            transaction: None,
            marks: Vec::new(),
            has_uncommitted_rows: false,
            waits_for_locks: true,
            trims: Vec::new(),
            job: JobSlot::default(),
            opens_before_job: 0,
        }
    }

    /// Fails if an outage or a fault is due at `action`.
    fn admit(&self, server: &mut Server, action: &Action) -> Result<(), TargetError> {
        let places = places_of(action);
        self.job.check_allowed(action);
        if server.next_outage(&[Outage::BeforeAction]).is_some() {
            return Err(connection_lost());
        }
        server.fail_if_armed(&places).inspect_err(|fault| {
            server.lock_waits += usize::from(fault.kind == FaultKind::Locked && self.waits_for_locks);
        })?;
        let rejection = server.rejected_value.and_then(|value| rejection(action, value));
        server.has_refused |= rejection.is_some();
        rejection.map_or(Ok(()), |fault| Err(fault.into()))
    }
}

impl Backend for Connection {
    fn connect(server: &Arc<Mutex<Server>>) -> Self {
        Self::new(server)
    }
}

#[async_trait]
impl Target for Connection {
    fn from_config(_: &str, _: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self::new(&Arc::default()))
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.transaction = None;
        self.job.clear();
        let mut server = self.server.lock().unwrap();
        server.opens += 1;
        let contents = &server.contents;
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

    fn commit_interval(&self) -> Duration {
        self.server.lock().unwrap().commit_interval
    }

    fn streams_loads(&self) -> bool {
        self.server.lock().unwrap().streams_loads
    }

    fn marks(&self) -> Vec<Mark> {
        self.marks.clone()
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        let server = &mut *self.server.lock().unwrap();
        let (mut base, mut contents) = self.transaction.take().expect("a lookup is in a transaction");
        server.lookups += 1;
        self.job.check_unused(std::slice::from_ref(&lookup.place));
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
        assert!(
            server.commits.len() < MAX_UNCHECKED_COMMITS,
            "the sink commits for ever"
        );

        let mut open = self.transaction.take();
        // Report a lost connection if another session has written during this transaction, because a real server allows
        // that only after a disconnect.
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
                    self.waits_for_locks = true;
                    self.trims.clear();
                    assert!(
                        open.replace((Arc::clone(&server.contents), contents)).is_none(),
                        "nested transaction"
                    );
                }
                Action::Commit(checkpoint) => {
                    let (_, mut contents) = open.take().unwrap();
                    self.trims.iter().for_each(|trim| contents.track(trim));
                    server.commit(contents, checkpoint)?;
                    self.marks.clear();
                }
                Action::Rollback => drop(open.take().unwrap()),
                Action::NoWait => self.waits_for_locks = false,
                Action::Trim(_) if server.atomicity == Atomicity::None => self.trims.push(action.clone()),
                action => {
                    let (base, contents) = open.as_mut().unwrap();
                    self.admit(server, action)?;
                    contents
                        .perform(action)
                        .inspect_err(|_| server.has_refused = true)?;
                    if server.atomicity == Atomicity::None
                        || (server.atomicity == Atomicity::Rows && commits_implicitly(action, actions))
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

    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>, TargetError> {
        Ok(self.server.lock().unwrap().contents.read_journal(pages))
    }

    fn jobs(&mut self) -> Option<&mut dyn Jobs> {
        self.server.lock().unwrap().jobs.as_ref()?;
        Some(self)
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        assert!(self.transaction.is_none(), "inspection in a transaction");
        self.job.check_unused(tables);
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
        self.job.clear();
        self.transaction = None;
    }
}

#[async_trait]
impl Jobs for Connection {
    fn start(&mut self, actions: &[Action]) {
        assert!(self.transaction.is_none(), "a job starts in a transaction");
        let mut server = self.server.lock().unwrap();
        self.job.start(actions, server.pace());
        self.opens_before_job = server.opens;
    }

    fn start_online(&mut self, actions: &[Action]) {
        assert!(self.transaction.is_none(), "a job starts in a transaction");
        let mut server = self.server.lock().unwrap();
        self.job.start_online(actions, server.pace());
        self.opens_before_job = server.opens;
    }

    fn is_ready(&mut self) -> bool {
        self.job.poll(self.server.lock().unwrap().pace())
    }

    async fn finish(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        self.job.finish(actions);
        if self.server.lock().unwrap().opens != self.opens_before_job {
            return Err(connection_lost());
        }
        if self.job.is_online() {
            self.server.lock().unwrap().decline_if_armed(&actions[1])?;
        }
        self.execute(actions).await
    }

    async fn cancel(&mut self) {
        self.job.clear();
    }
}

impl Server {
    pub fn pace(&mut self) -> &mut Pace {
        self.jobs.as_mut().expect("the target has jobs")
    }

    /// Returns the contents for editing, as if from another database session.
    pub fn edit(&mut self) -> &mut Contents {
        Arc::make_mut(&mut self.contents)
    }

    /// Makes the open transaction's changes durable, like an implicit commit. The token and checkpoint stay unchanged.
    fn persist(&mut self, contents: &Contents, marks: &[Mark]) -> Arc<Contents> {
        self.contents = Arc::new(Contents {
            token: self.contents.token,
            marks: marks.to_vec(),
            ..contents.clone()
        });
        Arc::clone(&self.contents)
    }

    fn decline_if_armed(&mut self, action: &Action) -> Result<(), TableFault> {
        if !self.pace().declines {
            return Ok(());
        }
        self.has_refused = true;
        Err(places_of(action)[0].fault(FaultKind::Rejected, Problem::new("it must be held", "")))
    }

    pub(super) fn next_outage(&mut self, kinds: &[Outage]) -> Option<Outage> {
        let (outage, wait) = self.outage.take_if(|(outage, _)| kinds.contains(outage))?;
        self.outage = wait.checked_sub(1).map(|wait| (outage, wait));
        (wait == 0).then_some(outage)
    }

    fn commit(&mut self, mut contents: Contents, checkpoint: &Checkpoint) -> Result<(), TargetError> {
        let outage = self.next_outage(&[Outage::BeforeCommit, Outage::AfterCommit]);
        if outage != Some(Outage::BeforeCommit) {
            contents.store(checkpoint);
            let before = std::mem::replace(&mut self.contents, Arc::new(contents));
            self.commits.push([before, Arc::clone(&self.contents)]);
        }
        outage.map_or(Ok(()), |_| Err(connection_lost()))
    }

    pub(super) fn fail_if_armed(&mut self, places: &[Place]) -> Result<(), TableFault> {
        let names: Vec<_> = places
            .iter()
            .map(|place| self.source_name(name_of(place)))
            .collect();
        for failure in self.failures.iter_mut().filter(|failure| failure.count > 0) {
            if let Some((place, _)) = places
                .iter()
                .zip(&names)
                .find(|(place, name)| place.role == failure.role && **name == failure.name)
            {
                failure.count -= 1;
                self.has_refused = true;
                return Err(place.fault(failure.kind, Problem::new("it is blocked", "unblock it")));
            }
        }
        Ok(())
    }
}

/// Returns a fault that names the first row of `action` with `value`.
fn rejection(action: &Action, value: u8) -> Option<TableFault> {
    let check = |place: &Place, row: &[u8]| {
        Cells::new(row).find(|cell| *cell == Cell::Value(&[value]))?;
        let reason = format!("{} is invalid", place.describe_row(row)?);
        Some(place.fault(FaultKind::Rejected, Problem::new(reason, "correct it")))
    };
    match action {
        Action::Load(place, chunks) => chunks
            .iter()
            .flat_map(|chunk| cells::rows(&chunk.rows, chunk.count, place.definition.columns.len()))
            .find_map(|row| check(place, row)),
        Action::Write(sets) => sets.iter().find_map(|set| {
            let mut rows = set.inserts.iter().chain(&set.updates);
            rows.find_map(|row| check(&set.place, row))
        }),
        _ => None,
    }
}

/// Whether a target with `Atomicity::Rows` may show `action`, which is part of `call`, before the commit.
pub(super) fn commits_implicitly(action: &Action, call: &[Action]) -> bool {
    if let Action::Publish(_) = action {
        return !Action::may_commit_rows(call);
    }
    !matches!(
        action,
        Action::Load(..)
            | Action::Index { .. }
            | Action::Write(_)
            | Action::Prune(..)
            | Action::Append(_)
            | Action::Trim(_)
            | Action::NoWait
    )
}

/// Returns the tables on which `action` is unsafe to repeat. A target that cannot roll the action back must mark them.
pub(super) fn unrepeatable(action: &Action) -> Vec<Place> {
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

pub(crate) fn places_of(action: &Action) -> Vec<Place> {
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
        Action::Begin { .. }
        | Action::Commit(_)
        | Action::Append(_)
        | Action::Trim(_)
        | Action::NoWait
        | Action::Rollback => Vec::new(),
    }
}

pub(super) fn columns_of(definition: &Table) -> Vec<(u32, String)> {
    definition
        .columns
        .iter()
        .map(|column| (column.id, column.name.clone()))
        .collect()
}

pub(super) fn name_of(place: &Place) -> &Name {
    place.definition.name.as_ref().unwrap()
}

pub(super) fn diverged(place: &Place) -> TableFault {
    place.fault(
        FaultKind::Diverged,
        Problem::new("someone else has changed it", ""),
    )
}

pub(super) fn connection_lost() -> TargetError {
    ConnectorError::retriable("the connection was lost").into()
}
