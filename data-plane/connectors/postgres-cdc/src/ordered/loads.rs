//! Opens snapshots for the loads that sinks want, and passes their rows to the writer.

mod reader;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Result, Severity};
use towpath_copy::messages::{Problem, Transaction};
use towpath_copy::source::{MAX_LOADS, Snapshot, Writer};
use towpath_postgres_wire::{Connection, Error};

use self::reader::{Event, Reader, Scan};
use super::checks::{Checks, Moment};
use super::prepare_session;
use super::tables::Tables;
use crate::database::LOCK_NOT_AVAILABLE;
use crate::settings::Settings;

/// With two snapshots, one large table does not delay all others.
const MAX_READERS: usize = 2;
/// No further table joins a snapshot with this many estimated bytes or locked tables and partitions.
const MAX_GROUP: (i64, usize) = (16 << 20, 200);
/// The pause before another attempt is half of the wait so far, within these limits.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(3));
/// A load that cannot begin is reported after this time.
const REPORT_DELAY: Duration = Duration::from_secs(20);
/// After this many interruptions in a row, the sink reports the table and backs off.
const MAX_INTERRUPTIONS: u32 = 3;
const END_TRANSACTION: &str = "end that transaction; `pg_locks` and `pg_stat_activity` show it";

/// Why a wanted load has not begun.
struct Delay {
    since: Instant,
    retry_at: Instant,
    problem: Problem,
}

#[derive(Default)]
pub(super) struct Loads {
    readers: VecDeque<Reader>,
    delays: BTreeMap<u32, Delay>,
    interruptions: BTreeMap<u64, u32>,
    chunk_bytes: usize,
    /// Whether loads filled the last poll, so that the next belongs to the log.
    has_filled_poll: bool,
}

impl Loads {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        Self {
            chunk_bytes,
            ..Self::default()
        }
    }

    /// Begins the loads of one snapshot. Call it between transactions, while no check is pending.
    pub(super) async fn begin(
        &mut self,
        writer: &mut Writer,
        checks: &mut Checks,
        tables: &Tables,
    ) -> Result<()> {
        let mut scans = self.choose(writer, checks, tables);
        if scans.is_empty() {
            return Ok(());
        }
        let (ids, settings) = (
            Vec::from_iter(scans.iter().map(|scan| scan.id)),
            Arc::clone(&checks.database.settings),
        );
        let opened = if checks.is_all_visible().await? {
            let fix = "make sure that the connector's role can open more connections";
            self.open(&mut scans, &settings)
                .await
                .map_err(|error| Problem::new(error.message(), fix))
        } else {
            Err(Problem::new(
                "a commit waits for a standby",
                "check the standbys in `synchronous_standby_names`",
            ))
        };
        match opened {
            Err(problem) => {
                for id in &ids {
                    self.delay(oid(id.table()), problem.clone());
                }
            }
            Ok((connection, _)) if scans.is_empty() => connection.close().await,
            Ok((connection, Moment { horizon, end, .. })) => {
                // A table that is unchanged now that it is locked had this definition and these files in the snapshot.
                checks.run().await?;
                scans.retain(|scan| {
                    checks
                        .latest
                        .definitions
                        .agrees_on(&tables.reading.definitions, oid(scan.id.table()))
                });
                let snapshot = Snapshot::new(end.0, move |transaction: &Transaction| {
                    u32::try_from(transaction.id).is_ok_and(|xid| horizon.sees(xid))
                });
                for scan in &scans {
                    let table = oid(scan.id.table());
                    let rows = tables
                        .get(table)
                        .map_or(0, |(definition, _)| definition.surveyed.listed.estimated_rows);
                    writer.begin_load(scan.id, snapshot.clone(), rows.unsigned_abs());
                    self.delays.remove(&table);
                }
                self.readers
                    .push_back(Reader::start(connection, scans, settings, self.chunk_bytes));
            }
        }
        for id in ids {
            if !self
                .readers
                .back()
                .is_some_and(|reader| reader.remaining.contains(&id))
            {
                writer.abort_load(id, None);
            }
        }
        Ok(())
    }

    /// Prepares the next wanted tables, the smallest first.
    fn choose(&mut self, writer: &mut Writer, checks: &mut Checks, tables: &Tables) -> Vec<Scan> {
        let in_progress: usize = self.readers.iter().map(|reader| reader.remaining.len()).sum();
        if self.readers.len() >= MAX_READERS || in_progress >= MAX_LOADS || !writer.has_load_room() {
            return Vec::new();
        }
        let wanted: BTreeSet<u32> = writer.wanted_loads().into_iter().map(oid).collect();
        self.delays.retain(|table, _| wanted.contains(table));
        let mut wanted: Vec<_> = wanted.into_iter().filter_map(|table| tables.get(table)).collect();
        wanted.sort_by_key(|(one, _)| (one.surveyed.listed.is_partitioned, one.surveyed.listed.bytes));
        let (mut scans, mut bytes, mut locks, now) = (Vec::new(), 0, 0, Instant::now());
        for (definition, tracked) in wanted {
            let listed = &definition.surveyed.listed;
            if tracked.settled.is_none()
                || self
                    .delays
                    .get(&listed.oid)
                    .is_some_and(|delay| now < delay.retry_at)
            {
                continue;
            }
            if let Some(xid) = tracked.writers.first() {
                let reason = format!(
                    "transaction {xid} wrote to it before its changes were captured, and is still open"
                );
                self.delay(listed.oid, Problem::new(reason, END_TRANSACTION));
                checks.hasten(Duration::ZERO);
                continue;
            }
            let Some(id) = writer.prepare_load(listed.oid.into()) else {
                break;
            };
            scans.push(Scan {
                id,
                select: definition.select(),
                encoder: definition.encoder(),
            });
            (bytes, locks) = (
                bytes + listed.bytes,
                locks + definition.surveyed.relations().count(),
            );
            if bytes >= MAX_GROUP.0 || locks >= MAX_GROUP.1 {
                break;
            }
        }
        scans
    }

    /// Opens a snapshot, and removes the tables that cannot be locked at once.
    async fn open(&mut self, scans: &mut Vec<Scan>, settings: &Settings) -> Result<(Connection, Moment)> {
        let mut connection = Connection::open(&settings.connection).await?;
        prepare_session(&mut connection).await?;
        connection
            .query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = 5")
            .await?;
        let moment = Moment::read(&mut connection).await?;
        if lock(&mut connection, scans).await?.is_some() {
            for scan in std::mem::take(scans) {
                let problem = match lock(&mut connection, std::slice::from_ref(&scan)).await? {
                    None => {
                        scans.push(scan);
                        continue;
                    }
                    Some(error) if error.code() == Some(LOCK_NOT_AVAILABLE) => {
                        Problem::new("another transaction has locked it", END_TRANSACTION)
                    }
                    Some(error) => unreadable(&error),
                };
                self.delay(oid(scan.id.table()), problem);
            }
        }
        connection.query("SET LOCAL lock_timeout = '10s'").await?;
        Ok((connection, moment))
    }

    fn delay(&mut self, table: u32, problem: Problem) {
        let now = Instant::now();
        let since = self.delays.get(&table).map_or(now, |delay| delay.since);
        let retry_at = now + ((now - since) / 2).clamp(RETRY_PAUSE.0, RETRY_PAUSE.1);
        self.delays.insert(
            table,
            Delay {
                since,
                retry_at,
                problem,
            },
        );
    }

    /// Passes about one chunk to the writer, and returns the number of its rows. The readers take turns.
    pub(super) fn pump(&mut self, writer: &mut Writer) -> u64 {
        let mut budget = if self.has_filled_poll {
            0
        } else {
            self.chunk_bytes.div_ceil(2)
        };
        let mut total = 0;
        for reader in &mut self.readers {
            while let Some(&id) = reader.remaining.front() {
                if !writer.is_loading(id) {
                    // Only closing the connection ends its query.
                    reader
                        .remaining
                        .drain(..)
                        .for_each(|id| writer.abort_load(id, None));
                    break;
                }
                if budget == 0 || !writer.has_load_room() {
                    break;
                }
                if reader.received.is_empty() {
                    reader.received = reader.events.try_recv().unwrap_or_default().into();
                }
                let problem = match reader.received.pop_front() {
                    None => break,
                    Some(Event::Rows(count, rows)) => {
                        (budget, total) = (budget.saturating_sub(rows.len()), total + u64::from(count));
                        writer.load_rows(id, count, rows);
                        continue;
                    }
                    Some(Event::Finished) => {
                        writer.finish_load(id);
                        self.interruptions.remove(&id.table());
                        reader.remaining.pop_front();
                        continue;
                    }
                    Some(Event::Failed(error)) => unreadable(&error),
                    Some(Event::Yielded) => Problem::new(
                        "its load gave way to a statement that needs an exclusive lock",
                        "suspend the jobs that alter, truncate or lock the table until it is loaded",
                    ),
                };
                tracing::info!(
                    table = id.table(),
                    reason = problem.reason,
                    "a load was interrupted"
                );
                let count = self.interruptions.entry(id.table()).or_default();
                *count += 1;
                writer.abort_load(id, (*count >= MAX_INTERRUPTIONS).then_some(problem));
            }
        }
        self.readers.retain(|reader| !reader.remaining.is_empty());
        self.readers.rotate_left(self.readers.len().min(1));
        self.has_filled_poll = total > 0 && writer.is_full();
        total
    }

    /// Waits until [`Self::pump`] has an event. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        std::future::poll_fn(|context| {
            for reader in self
                .readers
                .iter_mut()
                .filter(|reader| reader.received.is_empty())
            {
                if let Poll::Ready(events) = reader.events.poll_recv(context) {
                    let stopped = || vec![Event::Failed(Error::transient("the reader has stopped"))];
                    reader.received = events.unwrap_or_else(stopped).into();
                }
            }
            if self.readers.iter().any(|reader| !reader.received.is_empty()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    pub(super) fn findings(&self, tables: &Tables) -> impl Iterator<Item = Finding> {
        // A delay that has not been retried, because other loads are running, may be over.
        let is_long = |delay: &Delay| delay.retry_at - delay.since >= REPORT_DELAY;
        self.delays
            .iter()
            .filter(move |(_, delay)| is_long(delay))
            .filter_map(|(table, Delay { problem, .. })| {
                let message = format!(
                    "table \"{}\" cannot be loaded: {}",
                    tables.get(*table)?.0.surveyed.name,
                    problem.reason
                );
                Some(Finding::new(
                    FindingKind::NoProgress,
                    Severity::Degraded,
                    message,
                    &problem.fix,
                ))
            })
    }
}

/// Returns the server's error, if any. Unlike `LOCK TABLE`, a query needs privileges only on its columns.
///
/// The first plan of a table inlines and caches the SQL functions in its indexes, which can need the usual search path.
async fn lock(connection: &mut Connection, scans: &[Scan]) -> Result<Option<Error>> {
    let queries: String = scans
        .iter()
        .flat_map(|scan| [&scan.select, " LIMIT 0;"])
        .collect();
    let error = connection
        .query(&format!("SAVEPOINT s; SET LOCAL search_path TO DEFAULT; {queries} SET LOCAL search_path = pg_catalog; RELEASE s"))
        .await
        .err();
    if error.is_some() {
        connection.query("ROLLBACK TO s").await?;
    }
    Ok(error)
}

fn unreadable(error: &Error) -> Problem {
    Problem::new(
        format!("its rows cannot be read: {error}"),
        "fix the cause in the source database, or exclude the table",
    )
}

/// The OID of a table that this source has defined.
fn oid(table: u64) -> u32 {
    u32::try_from(table).unwrap_or_default()
}
