//! Opens snapshots for the loads that sinks want, and passes their rows to the writer.

mod reader;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::Result;
use towpath_copy::connector::Delays;
use towpath_copy::connector::readers::{Readers, unreadable};
use towpath_copy::messages::{Problem, Transaction};
use towpath_copy::source::{Snapshot, Writer};
use towpath_postgres_wire::{Connection, Error};

use self::reader::Scan;
use super::checks::{Checks, Moment};
use super::prepare_session;
use super::tables::Tables;
use crate::database::LOCK_NOT_AVAILABLE;
use crate::settings::Settings;

/// No further table joins a snapshot with this many estimated bytes or locks. The application's sessions need locks from
/// the same pool.
const MAX_GROUP: (i64, usize) = (16 << 20, 400);
const END_TRANSACTION: &str = "end that transaction; `pg_locks` and `pg_stat_activity` show it";

pub(super) struct Loads {
    pub(super) readers: Readers,
    pub(super) delays: Delays,
}

impl Loads {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        Self {
            readers: Readers::new(chunk_bytes),
            delays: Delays::default(),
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
                    self.delays.insert(id.table(), problem.clone());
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
                    self.delays.remove(scan.id.table());
                }
                self.readers.push(reader::start(
                    connection,
                    scans,
                    settings,
                    self.readers.chunk_bytes,
                ));
            }
        }
        for id in ids {
            if !self.readers.contains(id) {
                writer.abort_load(id, None);
            }
        }
        Ok(())
    }

    /// Prepares the next wanted tables, the smallest first.
    fn choose(&mut self, writer: &mut Writer, checks: &mut Checks, tables: &Tables) -> Vec<Scan> {
        if !self.readers.has_room(writer) {
            return Vec::new();
        }
        let wanted = BTreeSet::from_iter(writer.wanted_loads());
        self.delays.retain(&wanted);
        let mut wanted: Vec<_> = wanted
            .into_iter()
            .filter_map(|table| tables.get(oid(table)))
            .collect();
        wanted.sort_by_key(|(one, _)| (one.surveyed.listed.is_partitioned, one.surveyed.listed.bytes));
        let (mut scans, mut bytes, mut locks) = (Vec::new(), 0, 0);
        for (definition, tracked) in wanted {
            let listed = &definition.surveyed.listed;
            if tracked.settled.is_none() || self.delays.is_waiting(listed.oid.into()) {
                continue;
            }
            if let Some(xid) = tracked.writers.first() {
                let reason = format!(
                    "transaction {xid} wrote to it before its changes were captured, and is still open"
                );
                self.delays
                    .insert(listed.oid.into(), Problem::new(reason, END_TRANSACTION));
                checks.hasten(Duration::ZERO);
                continue;
            }
            // The smaller tables would stay locked until a large one has been read.
            if listed.bytes >= MAX_GROUP.0 && !scans.is_empty() {
                break;
            }
            let Some(id) = writer.prepare_load(listed.oid.into()) else {
                break;
            };
            scans.push(Scan {
                id,
                select: definition.select(),
                encoder: definition.encoder(),
            });
            bytes += listed.bytes;
            // Planning a query also locks the indexes of each partition.
            locks += definition.surveyed.relations().count() * (1 + definition.table.indexes.len());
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
                self.delays.insert(scan.id.table(), problem);
            }
        }
        connection.query("SET LOCAL lock_timeout = '10s'").await?;
        Ok((connection, moment))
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

/// The OID of a table that this source has defined.
fn oid(table: u64) -> u32 {
    u32::try_from(table).unwrap_or_default()
}
