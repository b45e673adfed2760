//! Opens snapshots for the loads that sinks want, and passes their rows to the writer.

mod reader;
mod scans;

pub(super) use self::scans::KEY_COLUMNS;

use std::collections::{BTreeSet, HashMap};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join, join3};
use towpath_connect::{Finding, FindingKind, Result, Severity};
use towpath_copy::connector::Delays;
use towpath_copy::connector::readers::{Readers, unreadable};
use towpath_copy::messages::{Problem, Transaction};
use towpath_copy::source::{MAX_LOADS, Scannable, Snapshot, Writer};
use towpath_postgres_wire::{Connection, Guard, GuardStatus};

use self::reader::{OpenSnapshot, TableRead, Work};
use self::scans::ScanPlan;
use super::checks::{Checks, Moment};
use super::definitions::Definition;
use super::tables::Tables;
use crate::server::database::{Database, LOCK_NOT_AVAILABLE, parsed, prepare_ordered_session};

/// The limits on the group of tables in one snapshot: estimated bytes, and locks. Locks are limited because the
/// application's sessions take theirs from the same pool.
const MAX_GROUP: (u64, usize) = (16 << 20, 400);
/// How long DDL may wait for a load. A migration often has a short `lock_timeout`.
const MAX_DDL_WAIT: Duration = Duration::from_millis(200);
const NO_LOCK_WAIT: &str = "SET LOCAL lock_timeout = 5;";
const TOO_MANY_CONNECTIONS: &str = "53300";
const END_TRANSACTION: &str = "end that transaction; `pg_locks` and `pg_stat_activity` show it";

pub(super) struct Loads {
    pub(super) readers: Readers,
    pub(super) delays: Delays,
    /// The tables' bytes when they were last locked. The catalog's sizes can be outdated, and omit partitions and TOAST.
    sizes: HashMap<u64, u64>,
    /// The guard of the latest snapshot.
    guard: Option<GuardStatus>,
}

impl Loads {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        Self {
            readers: Readers::new(chunk_bytes),
            delays: Delays::default(),
            sizes: HashMap::new(),
            guard: None,
        }
    }

    /// Reports that the latest snapshot had no guard.
    pub(super) fn guard_finding(&self) -> Option<Finding> {
        let failure = self.guard.as_ref()?.failure()?;
        let message = format!("loads can block DDL, because their guard cannot run: {failure}");
        Some(Finding::new(
            FindingKind::Setting,
            Severity::Notice,
            message,
            Guard::ADVICE,
        ))
    }

    /// Begins the loads of one snapshot. Call it between transactions, while no check is pending.
    pub(super) async fn begin(
        &mut self,
        writer: &mut Writer,
        checks: &mut Checks,
        tables: &Tables,
    ) -> Result<()> {
        let mut candidates = self.candidates(writer, checks, tables);
        let mut group = self.first_group(writer, &candidates);
        if group.is_empty() {
            return Ok(());
        }

        if let [table] = group[..]
            && self.offer(table, &mut candidates, writer, &checks.database).await
        {
            return Ok(());
        }

        let opened = if checks.check_all_visible().await? {
            let fix = "make sure that the connector's role can open more connections";
            self.open(&mut group, &checks.database)
                .await
                .map_err(|error| Problem::new(error.message(), fix))
        } else {
            Err(Problem::new(
                "a commit waits for a standby",
                "check the standbys in `synchronous_standby_names`",
            ))
        };

        if opened.is_ok() {
            // Sort again, because a table may have passed a paused load only because its size was underestimated.
            self.sort(writer, &mut candidates);
            group.retain(|one| has_turn(one.table.id, &candidates, writer));
        }

        match opened {
            Err(problem) => {
                for definition in group {
                    self.delays.insert(definition.table.id, problem.clone());
                }
            }
            Ok((snapshot, ..)) if group.is_empty() => snapshot.connection.close().await,
            Ok((snapshot, moment, plans)) => {
                // Check the catalog again now that the tables are locked: a table that is still unchanged had this
                // definition and these files in the snapshot. The check also flushes the log, so that an idle stream
                // reaches the snapshot's position.
                checks.run().await?;
                let latest = &checks.latest.definitions;
                group.retain(|one| latest.agrees_on(&tables.reading.definitions, one.surveyed.listed.oid));
                for definition in &group {
                    self.delays.remove(definition.table.id);
                }
                match begin_work(writer, &group, plans, moment) {
                    Some(work) => self.readers.push(snapshot.start(work, writer.settings())),
                    None => snapshot.connection.close().await,
                }
            }
        }
        Ok(())
    }

    /// Offers scans of a table that the catalog shows to be large, and returns whether it did. An offer needs no snapshot,
    /// because each scan checks the table again. After any error, opening a snapshot finds and reports the cause.
    async fn offer(
        &mut self,
        definition: &Definition,
        candidates: &mut [&Definition],
        writer: &mut Writer,
        database: &Database,
    ) -> bool {
        let table = definition.table.id;
        let estimate = Scannable {
            bytes: self.bytes(definition),
            rows: 0,
            may_repeat_keys: true,
        };
        if writer.is_resumed(table) || !writer.uses_scans(&[table], Some(estimate)) {
            return false;
        }

        let plans = ScanPlan::read(&database.connection, &[definition], NO_LOCK_WAIT).await;
        let Some(scannable) = plans.ok().and_then(|plans| Some(plans.get(&table)?.scannable())) else {
            return false;
        };

        // Sort again, because the table may have passed a paused load only because its size was underestimated.
        self.sizes.insert(table, scannable.bytes);
        self.sort(writer, candidates);
        if has_turn(table, candidates, writer) && writer.uses_scans(&[table], Some(scannable)) {
            self.delays.remove(table);
            return writer.prepare_scan(&[table], Some(scannable)).is_none();
        }
        false
    }

    /// Returns the tables whose loads can begin now, in the order of their turns.
    fn candidates<'a>(
        &mut self,
        writer: &Writer,
        checks: &mut Checks,
        tables: &'a Tables,
    ) -> Vec<&'a Definition> {
        if !self.readers.has_room(writer) {
            return Vec::new();
        }

        let wanted: BTreeSet<_> = writer.wanted_loads().into_iter().collect();
        self.delays.retain(&wanted);
        if !wanted.is_empty() {
            self.sizes.retain(|table, _| tables.get(oid(*table)).is_some());
        }

        let mut candidates = Vec::new();
        for (definition, tracked) in wanted.into_iter().filter_map(|table| tables.get(oid(table))) {
            let table = definition.table.id;
            if tracked.settled.is_none() || self.delays.is_waiting(table) {
                continue;
            }
            if let Some(xid) = tracked.writers.first() {
                let reason = format!(
                    "transaction {xid} wrote to it before its changes were captured, and is still open"
                );
                self.delays.insert(table, Problem::new(reason, END_TRANSACTION));
                checks.hasten(Duration::ZERO);
                continue;
            }
            candidates.push(definition);
        }

        self.sort(writer, &mut candidates);
        candidates
    }

    fn sort(&self, writer: &Writer, tables: &mut [&Definition]) {
        writer.sort_loads(tables, |definition| {
            // A partitioned table of unknown size follows the small tables.
            let table = definition.table.id;
            let is_unknown = definition.surveyed.listed.is_partitioned && !self.sizes.contains_key(&table);
            (
                table,
                if is_unknown {
                    MAX_GROUP.0 - 1
                } else {
                    self.bytes(definition)
                },
            )
        });
    }

    fn bytes(&self, definition: &Definition) -> u64 {
        let listed = definition.surveyed.listed.bytes.unsigned_abs();
        self.sizes.get(&definition.table.id).copied().unwrap_or(listed)
    }

    /// Returns the first candidates that can share a snapshot.
    fn first_group<'a>(&self, writer: &Writer, candidates: &[&'a Definition]) -> Vec<&'a Definition> {
        let mut group = Vec::new();
        let mut bytes = 0;
        let mut locks = 0;
        for &definition in candidates {
            // Do not add a large table to a group, because the smaller tables would stay locked until it has been read.
            let is_alone = self.bytes(definition) >= MAX_GROUP.0 || writer.is_resumed(definition.table.id);
            if is_alone && !group.is_empty() {
                break;
            }

            group.push(definition);
            bytes += self.bytes(definition);
            // Count the indexes too, because planning a query also locks the indexes of each partition.
            locks += definition.surveyed.relations().count() * (1 + definition.table.indexes.len());
            if is_alone || bytes >= MAX_GROUP.0 || locks >= MAX_GROUP.1 || group.len() >= MAX_LOADS {
                break;
            }
        }
        group
    }

    /// Opens a snapshot, and removes the tables that cannot be locked at once.
    async fn open(
        &mut self,
        group: &mut Vec<&Definition>,
        database: &Database,
    ) -> Result<(OpenSnapshot, Moment, HashMap<u64, ScanPlan>)> {
        let settings = &database.settings;
        let (mut connection, guard) = begin_guarded(database).await?;
        self.guard = Some(guard.status());

        let (moment, process, mut locked) = join3(
            Moment::read(&connection),
            connection.pipelined("SELECT pg_backend_pid()"),
            lock_and_plan(&connection, group),
        )
        .await;
        let moment = moment?;
        let process = process?.first().and_then(|row| parsed(row, 0));

        if locked.is_err() {
            connection.query("ROLLBACK TO s").await?;
            self.remove_unlockable(group, &mut connection).await?;
            locked = lock_and_plan(&connection, group).await;
        }
        let plans = locked?;
        self.sizes
            .extend(plans.iter().map(|(table, plan)| (*table, plan.scannable().bytes)));

        let snapshot = OpenSnapshot {
            connection,
            process: process.unwrap_or_default(),
            guard,
            settings: Arc::clone(settings),
        };
        Ok((snapshot, moment, plans))
    }

    /// Locks the tables one by one, and delays those that fail.
    async fn remove_unlockable(
        &mut self,
        group: &mut Vec<&Definition>,
        connection: &mut Connection,
    ) -> Result<()> {
        for definition in group.clone() {
            let Err(error) = connection.query(&(lock_sql(&[definition]) + "RELEASE s")).await else {
                continue;
            };
            connection.query("ROLLBACK TO s").await?;

            let problem = if error.code() == Some(LOCK_NOT_AVAILABLE) {
                Problem::new("another transaction has locked it", END_TRANSACTION)
            } else {
                unreadable(&error)
            };
            self.delays.insert(definition.table.id, problem);
            group.retain(|one| one.table.id != definition.table.id);
        }
        Ok(())
    }
}

/// Opens a connection with a snapshot, and its guard. Both log in at the same time.
async fn begin_guarded(database: &Database) -> Result<(Connection, Guard)> {
    let settings = &database.settings.connection;
    // Behind a pooler, the guard does not run, and its connection could take the pool's last session.
    let early =
        OptionFuture::from((!database.connection.shares_session()).then(|| Connection::open(settings)));
    let (connection, mut second) = join(Connection::open(settings), early).await;
    let mut connection = match connection {
        Ok(connection) => connection,
        // The scan needs the role's last connection more than its guard does. The server can also reject both logins.
        Err(error) if error.code() == Some(TOO_MANY_CONNECTIONS) => match second.take() {
            Some(Ok(connection)) => connection,
            Some(Err(_)) | None => Connection::open(settings).await?,
        },
        Err(error) => return Err(error.into()),
    };

    prepare_ordered_session(&mut connection).await?;
    connection
        .begin(&format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {NO_LOCK_WAIT}"
        ))
        .await?;

    let open = async {
        match second {
            Some(opened) => opened,
            None => Connection::open(settings).await,
        }
    };
    let scans = slice::from_mut(&mut connection);
    let guard = Guard::start_on(open, scans, MAX_DDL_WAIT, Guard::INDEX_WINDOW).await;
    Ok((connection, guard))
}

/// Whether a table's load is paused, or precedes all paused loads in the sorted `candidates`.
fn has_turn(table: u64, candidates: &[&Definition], writer: &Writer) -> bool {
    let ids = candidates.iter().map(|one| one.table.id);
    writer.is_resumed(table) || ids.take_while(|id| !writer.is_resumed(*id)).any(|id| id == table)
}

/// Begins the loads of the tables that need no scans, or else one scan. Returns `None` if there is nothing to read, as
/// after an offer or a refusal.
///
/// The choice needs the tables' true sizes, which are known only under their locks. Preparing loads this late is safe,
/// because the stream has not moved since the snapshot was opened.
fn begin_work(
    writer: &mut Writer,
    group: &[&Definition],
    mut plans: HashMap<u64, ScanPlan>,
    Moment { horizon, end, .. }: Moment,
) -> Option<Work> {
    let snapshot = Snapshot::new(end.0, move |transaction: &Transaction| {
        u32::try_from(transaction.id).is_ok_and(|xid| horizon.sees(xid))
    });

    let mut whole = Vec::new();
    let mut scanned = None;
    for definition in group {
        let table = definition.table.id;
        let scannable = plans.get(&table).map(ScanPlan::scannable);
        if writer.uses_scans(&[table], scannable) {
            scanned.get_or_insert((definition, scannable));
        } else if let Some(id) = writer.prepare_load(table) {
            let rows = definition.surveyed.listed.estimated_rows;
            writer.begin_load(id, snapshot.clone(), rows.unsigned_abs());
            whole.push(TableRead::new(id, definition));
        }
    }
    if !whole.is_empty() {
        return Some(Work::Whole(whole));
    }

    let (definition, scannable) = scanned?;
    let (id, request) = writer.prepare_scan(&[definition.table.id], scannable)?;
    let plan = plans.remove(&id.table());
    let Some((cursor, plan)) = plan.and_then(|plan| Some((plan.resume(&request.cursor)?, plan))) else {
        writer.refuse_scan(id);
        return None;
    };

    writer.begin_load(id, snapshot, plan.scannable().rows);
    let table = TableRead::new(id, definition);
    Some(if request.keys.is_empty() {
        Work::Pages(table, plan, cursor)
    } else {
        Work::Keys(table, plan, request.keys)
    })
}

/// Locks the tables and reads their plans, in one round trip. After an error, the caller must roll back to savepoint `s`.
async fn lock_and_plan(connection: &Connection, group: &[&Definition]) -> Result<HashMap<u64, ScanPlan>> {
    let (locked, plans, released) = join3(
        connection.pipelined(&lock_sql(group)),
        ScanPlan::read(connection, group, ""),
        connection.pipelined("RELEASE s; SET LOCAL lock_timeout = '10s'"),
    )
    .await;
    locked?;
    released?;
    plans
}

/// Returns the statements that create savepoint `s`, and lock the tables by querying them. Unlike `LOCK TABLE`, a query
/// needs privileges only on the columns that it reads.
///
/// The queries use the default search path, because the first plan of a table inlines and caches the SQL functions in
/// its indexes, which may depend on that path.
fn lock_sql(group: &[&Definition]) -> String {
    let queries: String = group
        .iter()
        .map(|definition| definition.select_all_sql() + " LIMIT 0;")
        .collect();
    format!("SAVEPOINT s; SET LOCAL search_path TO DEFAULT; {queries} SET LOCAL search_path = pg_catalog;")
}

/// The OID of a table that this source has defined.
fn oid(table: u64) -> u32 {
    u32::try_from(table).unwrap_or_default()
}
