//! Checks the catalog. A check computes one checksum if any transaction has ended, and surveys the catalog only if the
//! checksum has changed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{TryFutureExt, try_join};
use tokio::time::{Instant, sleep, sleep_until};
use towpath_cdc::TableId;
use towpath_cdc::filter::Filters;
use towpath_connect::{ConnectorError, Finding, Result};
use towpath_postgres_wire::{Connection, Lsn, Tuple};

use super::definitions::{Definitions, field, grouped};
use crate::catalog::inheritance::Children;
use crate::catalog::publishing::update_publication;
use crate::catalog::survey::CatalogSnapshot;
use crate::server::database::{BEGIN_CHECK, Database, is_true, joined, parsed};
use crate::server::visibility::{HORIZON, Horizon, UnseenTransactions};
use crate::settings::Creation;

/// How long the stream waits for a locked table's new expression, to spare the copy a rebuilt index or a reload.
const LOCK_WAIT: Duration = Duration::from_secs(2);
/// How long the stream waits for a streamed commit to become visible, before the task reports it.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// The maximum number of attempts at a survey. Concurrent DDL can fail one, because the server's functions do not use
/// its snapshot.
const MAX_ATTEMPTS: u32 = 5;
/// A periodic check is repeated no sooner than this multiple of its checksum's duration.
const PAUSE_FACTOR: u32 = 20;
/// The longest time for which the stream waits to check a transaction for DDL, after such a check has found none.
const MAX_DDL_CHECK_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between surveys while a table waits for something that the checksum does not show.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The query for the open transactions that may have written to each table.
const WRITERS: &str = "WITH locks AS (SELECT * FROM pg_locks WHERE granted) SELECT r.relation, x.transactionid \
    FROM locks r JOIN locks x USING (virtualtransaction) WHERE x.locktype = 'transactionid' \
    AND r.mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
    AND r.database = (SELECT oid FROM pg_database WHERE datname = current_database())";

const TABLES: &str = "SELECT c.oid, n.nspname, c.relname, c.relispartition OR c.relpersistence = 't' \
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p')";

/// A table that a rule excludes.
#[derive(Clone)]
pub(super) struct Excluded {
    pub(super) name: TableId,
    /// The name and the type's OID of each column.
    pub(super) columns: Vec<(String, u64)>,
}

/// A snapshot, and its place in the log.
#[derive(Clone)]
pub(crate) struct Moment {
    pub(crate) horizon: Horizon,
    /// Every transaction that the snapshot sees has committed before this position, which may not be flushed yet.
    pub(crate) end: Lsn,
    /// The server's time, in microseconds since 1970.
    pub(crate) time: i64,
}

impl Moment {
    pub(crate) async fn read(connection: &Connection) -> Result<Self> {
        let sql = format!(
            "SELECT {HORIZON}, pg_catalog.pg_current_wal_insert_lsn(), \
             (EXTRACT(epoch FROM pg_catalog.statement_timestamp()) * 1000000)::int8"
        );
        let rows = connection.pipelined(&sql).await?;
        let horizon = Horizon::parse(rows.first())?;
        Ok(Self {
            horizon,
            end: field(&rows[0], 2),
            time: field(&rows[0], 3),
        })
    }
}

/// The catalog in one snapshot.
pub(super) struct Reading {
    pub(super) definitions: Definitions,
    /// All tables, including those that are not copied.
    pub(super) existing: BTreeSet<u64>,
    /// The tables that a rule excludes, apart from partitions.
    pub(super) excluded: BTreeMap<u32, Excluded>,
    /// See [`WRITERS`].
    pub(super) writers: HashMap<u32, Vec<u32>>,
    pub(super) inheritance: Option<Finding>,
    checksum: Option<String>,
    /// Whether a lock or a missing privilege kept the publication or a definition from being completed.
    needs_retry: bool,
}

impl Reading {
    /// Whether the table exists, even if it is not copied.
    pub(super) fn has_table(&self, oid: u32) -> bool {
        self.existing.contains(&u64::from(oid))
    }
}

pub(super) struct Checks {
    pub(super) database: Database,
    /// The catalog at `moment`.
    pub(super) latest: Arc<Reading>,
    pub(super) moment: Moment,
    /// Whether the stream has yet to reach `moment`.
    pub(super) is_pending: bool,
    pub(super) due_at: Instant,
    /// The streamed transactions that `moment` does not see.
    unseen: UnseenTransactions,
    interval: Duration,
    changed_at: Instant,
    surveyed_at: Instant,
    /// The earliest time of the next check for [possible DDL](Self::cover_possible_ddl).
    ddl_check_at: Instant,
}

impl Checks {
    pub(super) async fn start(mut database: Database, interval: Duration) -> Result<Self> {
        let (moment, reading) = Box::pin(read_catalog(&mut database, None)).await?;
        request_flush(&mut database, &moment).await?;
        let now = Instant::now();
        Ok(Self {
            database,
            latest: Arc::new(reading),
            moment,
            is_pending: true,
            due_at: now + interval,
            unseen: UnseenTransactions::default(),
            interval,
            changed_at: now,
            surveyed_at: now,
            ddl_check_at: now,
        })
    }

    /// Runs a check, which replaces the last one even if that is still pending.
    pub(super) async fn run(&mut self) -> Result<()> {
        let began = Instant::now();
        // Read the moment before the checksum. A row version never reappears, so a checksum that is unchanged now was
        // also unchanged at that moment.
        let mut moment = Moment::read(&self.database.connection).await?;
        let has_changed = !moment.horizon.sees_same_as(&self.moment.horizon)
            && checksum(&self.database).await? != self.latest.checksum;
        let pause = self.interval.max(began.elapsed() * PAUSE_FACTOR);
        let retry_at = self.surveyed_at + (self.surveyed_at - self.changed_at).min(MAX_RETRY_PAUSE);

        if has_changed || (self.latest.needs_retry && began >= retry_at) {
            let reading;
            (moment, reading) =
                Box::pin(read_catalog(&mut self.database, Some(&self.latest.definitions))).await?;
            self.latest = Arc::new(reading);
            self.surveyed_at = Instant::now();
        }
        if has_changed {
            self.changed_at = began;
        }

        request_flush(&mut self.database, &moment).await?;
        self.unseen.xids.retain(|xid| !moment.horizon.sees(*xid));
        let pause = pause.min(self.interval.max(MAX_RETRY_PAUSE));
        self.moment = moment;
        self.is_pending = true;
        self.due_at = Instant::now() + pause;
        Ok(())
    }

    /// Makes the next check due within `delay`.
    pub(super) fn hasten(&mut self, delay: Duration) {
        self.due_at = self.due_at.min(Instant::now() + delay);
    }

    #[inline]
    pub(super) fn note_streamed(&mut self, xid: u32) {
        if !self.moment.horizon.sees(xid) {
            self.unseen.xids.push(xid);
        }
    }

    /// Whether a new snapshot sees all streamed transactions. A commit is streamed before a synchronous standby has
    /// confirmed it, and is visible only afterwards.
    pub(super) async fn check_all_visible(&mut self) -> Result<bool> {
        self.unseen.check_all_visible(&mut self.database).await
    }

    /// Makes sure that the last check sees this streamed transaction.
    pub(super) async fn cover(&mut self, xid: u32) -> Result<()> {
        if self.moment.horizon.sees(xid) {
            return Ok(());
        }
        self.await_visible(xid).await?;
        self.run().await
    }

    /// Like [`Self::cover`], for a transaction that may have had DDL. A check that finds no change delays the next one, so
    /// that an application that constantly creates temporary tables does not keep the server busy with checks. One check
    /// covers all transactions that have committed meanwhile.
    pub(super) async fn cover_possible_ddl(&mut self, xid: u32) -> Result<()> {
        if self.moment.horizon.sees(xid) {
            return Ok(());
        }
        sleep_until(self.ddl_check_at).await;

        let began = Instant::now();
        self.cover(xid).await?;
        if self.changed_at < began {
            self.ddl_check_at = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(MAX_DDL_CHECK_PAUSE);
        }
        Ok(())
    }

    /// Waits until new queries see this streamed transaction.
    pub(super) async fn await_visible(&mut self, xid: u32) -> Result<()> {
        let deadline = Instant::now() + VISIBILITY_TIMEOUT;
        while self.unseen.xids.contains(&xid)
            && !self.check_all_visible().await?
            && self.unseen.xids.contains(&xid)
        {
            if Instant::now() >= deadline {
                return Err(ConnectorError::retriable(format!(
                    "transaction {xid} is in the log, but queries do not see it, so its tables cannot be read; check \
                     the standbys in the server's `synchronous_standby_names`"
                )));
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// Makes the server flush its WAL up to `moment`, by committing an empty transaction. The server sends only flushed
/// WAL, and can leave the records of open transactions unflushed for a long time.
async fn request_flush(database: &mut Database, moment: &Moment) -> Result<()> {
    if moment.end > moment.horizon.end {
        let sql = format!(
            "SET LOCAL synchronous_commit = local; SELECT txid_current() WHERE pg_current_wal_flush_lsn() < '{}'",
            moment.end
        );
        database.connection.query(&sql).await?;
    }
    Ok(())
}

/// Sums the versions of the catalog rows that a survey depends on. Temporary tables and statistics do not count.
async fn checksum(database: &Database) -> Result<Option<String>> {
    const TEMPORARY: &str = "(SELECT oid FROM temporaries)";
    let mut sources = vec![
        "pg_class WHERE relpersistence <> 't' AND relkind IN ('r', 'p', 'i', 'I')".to_owned(),
        format!("pg_attribute WHERE attrelid >= 16384 AND attnum > 0 AND attrelid NOT IN {TEMPORARY}"),
        format!("pg_index WHERE indrelid NOT IN {TEMPORARY}"),
        format!("pg_constraint WHERE contype = 'f' AND conrelid NOT IN {TEMPORARY}"),
        format!("pg_type WHERE oid >= 16384 AND typelem = 0 AND typrelid NOT IN {TEMPORARY}"),
    ];

    let whole = [
        "pg_namespace",
        "pg_enum",
        "pg_inherits",
        "pg_publication",
        "pg_publication_rel",
        "pg_auth_members",
    ];
    sources.extend(whole.map(str::to_owned));
    if database.connection.server_version() >= 150_000 {
        sources.push("pg_publication_namespace".to_owned());
    }

    let sums = sources
        .iter()
        .map(|source| format!("(SELECT sum(hashtext(xmin::text)) FROM {source})"));
    let sql = format!(
        "WITH temporaries AS (SELECT oid FROM pg_class WHERE relpersistence = 't') \
         SELECT concat_ws(' ', rolsuper, rolinherit, rolbypassrls, {}) FROM pg_roles WHERE rolname = current_user",
        joined(sums)
    );
    let rows = database.connection.pipelined(&sql).await?;
    Ok(rows.first().and_then(|row| parsed(row, 0)))
}

async fn read_catalog(database: &mut Database, previous: Option<&Definitions>) -> Result<(Moment, Reading)> {
    let deadline = Instant::now() + LOCK_WAIT;
    let mut failures = 0;
    let mut may_publish = true;
    loop {
        match try_read(database, previous, std::mem::take(&mut may_publish)).await {
            Ok(None) => continue,
            Ok(Some((_, reading))) if !reading.definitions.survey.publication.exists => {
                let name = &database.settings.publication.name;
                return Err(ConnectorError::retriable(format!(
                    "the publication `{name}` was dropped; reconnecting"
                )));
            }
            Ok(Some((moment, reading))) => {
                let was_incomplete = |oid| previous.is_some_and(|all| all.incomplete.contains(oid));
                if reading.definitions.incomplete.iter().all(was_incomplete) || Instant::now() >= deadline {
                    return Ok((moment, reading));
                }
            }
            Err(error) => {
                failures += 1;
                if failures == MAX_ATTEMPTS || database.connection.query("ROLLBACK").await.is_err() {
                    return Err(error);
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// Makes one attempt to read the catalog. Returns `None` if it tried to update the publication instead.
async fn try_read(
    database: &mut Database,
    previous: Option<&Definitions>,
    may_publish: bool,
) -> Result<Option<(Moment, Reading)>> {
    let settings = Arc::clone(&database.settings);
    database.connection.begin(BEGIN_CHECK).await?;
    let connection = &database.connection;
    let (moment, survey, children) = try_join!(
        Moment::read(connection),
        Box::pin(CatalogSnapshot::read(connection, &settings)),
        Children::read(connection),
    )?;

    let needs_publishing = settings.publication.creation == Creation::Filtered
        && survey
            .tables
            .iter()
            .any(|table| survey.publication_action(table).is_some());
    if needs_publishing && may_publish {
        database.connection.end_reading().await?;
        return update_publication(database, &survey).await.map(|_| None);
    }

    let inheritance = children.finding(&survey, &settings);
    let (checksum, definitions, writers, existing) = try_join!(
        checksum(database),
        Box::pin(Definitions::from_survey(connection, &settings, survey, previous)),
        grouped(connection, WRITERS, |row| field(row, 1)),
        connection.pipelined(TABLES).err_into(),
    )?;
    let excluded = read_excluded(connection, &existing, &settings.common.filters).await?;
    database.connection.end_reading().await?;

    let reading = Reading {
        excluded,
        needs_retry: needs_publishing || !definitions.incomplete.is_empty(),
        existing: existing.iter().map(|row| field(row, 0)).collect(),
        definitions,
        writers,
        inheritance,
        checksum,
    };
    Ok(Some((moment, reading)))
}

/// Describes the excluded tables among the rows of [`TABLES`].
async fn read_excluded(
    connection: &Connection,
    tables: &[Tuple],
    filters: &Filters,
) -> Result<BTreeMap<u32, Excluded>> {
    let names = tables.iter().filter(|row| !is_true(row, 3)).map(|row| {
        let name = TableId {
            namespace: field(row, 1),
            name: field(row, 2),
        };
        (field::<u32>(row, 0), name)
    });
    let names = Vec::from_iter(names.filter(|(_, name)| filters.excludes_table(name)));
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }

    let sql = format!(
        "SELECT attrelid, attname, atttypid FROM pg_attribute WHERE attrelid = ANY ('{{{}}}'::oid[]) \
         AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
        joined(names.iter().map(|(oid, _)| oid.to_string()))
    );
    let mut columns = grouped(connection, &sql, |row| (field(row, 1), field(row, 2))).await?;
    let describe = |(oid, name)| {
        let columns = columns.remove(&oid).unwrap_or_default();
        (oid, Excluded { name, columns })
    };
    Ok(names.into_iter().map(describe).collect())
}
