//! Opens snapshots for the loads that sinks want. A load begins only when the stream has passed its snapshot, because
//! until then the server may have another definition of the table.

mod cursor;
mod reader;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::oneshot;
use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_copy::connector::Delays;
use towpath_copy::connector::readers::{Reader, Readers, unreadable};
use towpath_copy::messages::{Problem, Transaction};
use towpath_copy::source::{LoadId, OverlapError, Scannable, Snapshot, Writer};
use towpath_mysql_wire::{LogPosition, quote_literal};

use self::cursor::Cursor;
use self::reader::{OpenError, Opened, Plan};
use super::connect::Server;
use super::scan::spill_problem;
use super::schema::{Definition, Schema};
use super::snapshot::precedes;
use crate::server::database::Database;

/// Once a snapshot's tables reach this estimated size, no further family joins the snapshot.
const MAX_GROUP_BYTES: u64 = 16 << 20;
/// The maximum number of families in one snapshot. Each table costs a query while the stream waits.
const MAX_GROUP_FAMILIES: usize = 64;

/// Tables that must share a snapshot.
struct Family {
    ids: Vec<u64>,
    definitions: Vec<Arc<Definition>>,
    /// The members, and the tables whose changes can cascade into them.
    watched: BTreeSet<TableId>,
    estimated_rows: Vec<u64>,
    bytes: u64,
    /// Whether the family needs a snapshot of its own, because it has failed before or has no transactions.
    is_alone: bool,
    loads: Vec<LoadId>,
}

/// A snapshot whose loads have been prepared, but not begun.
struct Opening {
    families: Vec<Family>,
    reader: Reader,
    receiver: oneshot::Receiver<Result<Opened, OpenError>>,
    outcome: Option<Result<Opened, OpenError>>,
}

pub(super) struct Loads {
    pub(super) readers: Readers,
    pub(super) delays: Delays,
    opening: Option<Opening>,
    /// Whether the last snapshot was a scan. Failed families then get a turn, even if other tables are waiting.
    follows_scan: bool,
}

impl Family {
    fn scannable(&self) -> Option<Scannable> {
        Cursor::new(&self.definitions[0]).map(|_| Scannable {
            bytes: self.bytes,
            rows: self.estimated_rows[0],
            may_repeat_keys: false,
        })
    }

    /// Returns where the requested scan starts, or `None` after an offer or a refusal.
    fn prepare_scan(&mut self, writer: &mut Writer) -> Option<Cursor> {
        let (id, request) = writer.prepare_scan(&self.ids, self.scannable())?;
        // Refuse a scan by key. No sink needs one, because the binlog's rows are complete.
        let start = Cursor::new(&self.definitions[0]).filter(|_| request.keys.is_empty());
        let cursor = start.and_then(|start| start.resume(&request.cursor));
        match cursor {
            Some(_) => self.loads.push(id),
            None => writer.refuse_scan(id),
        }
        cursor
    }
}

impl Opening {
    fn loads(&self) -> impl Iterator<Item = LoadId> {
        self.families
            .iter()
            .flat_map(|family| family.loads.iter().copied())
    }

    /// Waits until the snapshot has been opened, unless that is known already. Cancel-safe.
    async fn receive(opening: &mut Option<Self>) {
        let Some(opening) = opening.as_mut().filter(|opening| opening.outcome.is_none()) else {
            return std::future::pending().await;
        };
        let received = (&mut opening.receiver).await;
        opening.outcome = Some(received.unwrap_or_else(|_| Err(unreadable("the reader has stopped").into())));
    }
}

impl Loads {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        Self {
            readers: Readers::new(chunk_bytes),
            delays: Delays::default(),
            opening: None,
            follows_scan: false,
        }
    }

    /// Opens a snapshot for the next wanted tables, in the order of [`Writer::sort_loads`].
    pub(super) async fn open(&mut self, writer: &mut Writer, schema: &Schema, server: &Server) {
        if self.opening.is_some() || !self.readers.has_room(writer) {
            return;
        }
        let mut families = self.candidates(writer, schema);
        if families.is_empty() {
            return;
        }

        let database = match Box::pin(estimate(server, &mut families)).await {
            Ok(database) => database,
            Err(error) => {
                for id in families.iter().flat_map(|family| &family.ids) {
                    self.delays.insert(*id, unreadable(error.message()));
                }
                return;
            }
        };

        writer.sort_loads(&mut families, |family| (family.ids[0], family.bytes));
        if families[0].is_alone {
            families.truncate(1);
        } else {
            families.retain(|family| !family.is_alone);
        }
        let cursor = prepare(writer, &mut families);
        self.follows_scan = cursor.is_some();
        families.retain(|family| !family.loads.is_empty());
        if families.is_empty() {
            return database.connection.close().await;
        }

        let plan = Plan {
            server: server.clone(),
            definitions: families
                .iter()
                .flat_map(|family| family.definitions.clone())
                .collect(),
            watched: families
                .iter()
                .flat_map(|family| family.watched.clone())
                .collect(),
            is_retry: families[0]
                .ids
                .iter()
                .any(|id| self.delays.retry_at(*id).is_some()),
            cursor,
        };

        let (sender, receiver) = oneshot::channel();
        let is_scan = plan.cursor.is_some();
        let read = |chunks| plan.run(database, sender, chunks);
        let reader = if is_scan {
            Reader::spawn_scan(families[0].loads[0], writer.settings(), read)
        } else {
            let loads = families.iter().flat_map(|family| family.loads.clone());
            Reader::spawn(loads.collect(), self.readers.chunk_bytes, read)
        };

        self.opening = Some(Opening {
            families,
            reader,
            receiver,
            outcome: None,
        });
    }

    /// Returns the families that compete for the next snapshot. One that has failed before is tried last, or after a scan.
    fn candidates(&mut self, writer: &Writer, schema: &Schema) -> Vec<Family> {
        let mut wanted = writer.wanted_families();
        self.delays.retain(&wanted.iter().flatten().copied().collect());
        wanted.retain(|ids| !ids.iter().any(|id| self.delays.is_waiting(*id)));
        let retry_at = |ids: &[u64]| ids.iter().filter_map(|id| self.delays.retry_at(*id)).max();
        wanted.sort_by_cached_key(|ids| (retry_at(ids), !writer.is_resumed(ids[0])));

        let mut families: Vec<Family> = Vec::new();
        for ids in wanted {
            let Some(definitions) = ids
                .iter()
                .map(|id| schema.definition(*id))
                .collect::<Option<Vec<_>>>()
            else {
                continue;
            };
            let is_retry = retry_at(&ids).is_some();
            if families.len() >= MAX_GROUP_FAMILIES
                || (is_retry && !families.is_empty() && !self.follows_scan)
            {
                break;
            }

            let mut watched: BTreeSet<_> = ids.iter().flat_map(|id| schema.ancestors(*id)).collect();
            watched.extend(definitions.iter().map(|definition| definition.name.clone()));
            families.push(Family {
                is_alone: is_retry || !definitions[0].is_transactional,
                ids,
                definitions,
                watched,
                estimated_rows: Vec::new(),
                bytes: 0,
                loads: Vec::new(),
            });
            if is_retry {
                break;
            }
        }
        families
    }

    /// Begins the loads of the opened snapshot if the stream has passed it, or delays those that have failed.
    pub(super) fn begin(
        &mut self,
        writer: &mut Writer,
        schema: &mut Schema,
        has_read: &dyn Fn(&LogPosition) -> bool,
    ) {
        Opening::receive(&mut self.opening).now_or_never();
        let Some(mut opening) = self.opening.take() else {
            return;
        };

        let is_wanted = opening.loads().all(|id| writer.is_loading(id));
        match opening.outcome.take().filter(|_| is_wanted) {
            Some(Ok(opened)) if has_read(&opened.end) => {
                if !self.resolve_overlaps(writer, &opening.families, &opened) {
                    return opening.loads().for_each(|id| writer.abort_load(id, None));
                }

                let snapshot = Snapshot::new(writer.position(), move |transaction: &Transaction| {
                    precedes(transaction.id, opened.earliest)
                });
                let rows = opening.families.iter().flat_map(|family| &family.estimated_rows);
                for (id, rows) in opening.loads().zip(rows) {
                    writer.begin_load(id, snapshot.clone(), *rows);
                    self.delays.remove(id.table());
                }
                return self.readers.push(opening.reader);
            }
            Some(Err(OpenError {
                tables,
                problem,
                is_permanent,
            })) => {
                let failed = opening
                    .families
                    .iter()
                    .filter(|family| tables.is_empty() || !family.watched.is_disjoint(&tables));
                for id in failed.flat_map(|family| &family.loads) {
                    // Park a table only on its second failure, because a table that the stream is about to drop or
                    // alter also fails, but only once.
                    let parks = is_permanent && self.delays.retry_at(id.table()).is_some();
                    writer.abort_load(*id, parks.then(|| problem.clone()));
                    self.delays.insert(id.table(), problem.clone());
                    if is_permanent {
                        schema.recheck(id.table());
                    }
                }
            }
            outcome if is_wanted => {
                opening.reader.read_ahead();
                self.opening = Some(Opening { outcome, ..opening });
                return;
            }
            _ => {}
        }

        opening.loads().for_each(|id| writer.abort_load(id, None));
    }

    /// Returns whether all families can use the snapshot, and delays those that cannot.
    fn resolve_overlaps(&mut self, writer: &mut Writer, families: &[Family], opened: &Opened) -> bool {
        let is_uncertain = |transaction: &Transaction| {
            !precedes(transaction.id, opened.earliest) && precedes(transaction.id, opened.latest)
        };

        let mut is_usable = true;
        for family in families.iter().filter(|_| opened.earliest != opened.latest) {
            let Err(error) = writer.resolve_overlap(family.loads[0], is_uncertain) else {
                continue;
            };
            let mut problem = Problem::new(
                format!("whenever its snapshot begins, {error}"),
                &opened.overlap_fix,
            );
            match error {
                OverlapError::Keyless(id) => {
                    if let Some(name) = writer.table(id).and_then(|table| table.name.as_ref()) {
                        problem.fix = format!(
                            "give \"{name}\" a primary key that no column rule hides, or {}",
                            problem.fix
                        );
                    }
                }
                OverlapError::Spool(error) => problem = spill_problem(error),
                OverlapError::Cascade | OverlapError::UnknownRows => {}
            }

            for id in &family.ids {
                self.delays.insert(*id, problem.clone());
            }
            is_usable = false;
        }
        is_usable
    }

    /// Gives up a snapshot that may have been opened during a statement on one of these tables.
    pub(super) fn follow_statement(&mut self, writer: &mut Writer, tables: &[TableId]) {
        let is_named = |own: &TableId| {
            tables
                .iter()
                .any(|id| id.to_string().to_lowercase() == own.to_string().to_lowercase())
        };
        let is_affected = |opening: &mut Opening| {
            opening
                .families
                .iter()
                .flat_map(|family| &family.watched)
                .any(is_named)
        };
        if let Some(opening) = self.opening.take_if(is_affected) {
            opening.loads().for_each(|id| writer.abort_load(id, None));
        }
    }

    /// The position that an opened snapshot waits for.
    pub(super) fn awaited(&self) -> Option<&LogPosition> {
        Some(&self.opening.as_ref()?.outcome.as_ref()?.as_ref().ok()?.end)
    }

    /// Waits until a snapshot is open, or has rows for which the writer has room. Cancel-safe.
    pub(super) async fn ready(&mut self, has_room: bool) {
        tokio::select! {
            () = Opening::receive(&mut self.opening) => {}
            () = self.readers.ready(), if has_room => {}
        }
    }
}

/// Prepares the loads of the first families, which share a snapshot. A scan gets a snapshot of its own, and its cursor
/// is returned.
fn prepare(writer: &mut Writer, families: &mut [Family]) -> Option<Cursor> {
    let mut bytes = 0;
    for (index, family) in families.iter_mut().enumerate() {
        let uses_scans = writer.uses_scans(&family.ids, family.scannable());
        if uses_scans && index == 0 {
            return family.prepare_scan(writer);
        }
        if uses_scans || bytes >= MAX_GROUP_BYTES {
            break;
        }
        family.loads = writer.prepare_family(&family.ids);
        bytes += family.bytes;
    }
    None
}

/// Reads the families' sizes, and returns the connection.
async fn estimate(server: &Server, families: &mut [Family]) -> Result<Database> {
    let query = |definition: &Arc<Definition>| {
        format!(
            "SELECT table_rows, data_length FROM information_schema.tables WHERE table_schema = {} AND table_name = {}",
            quote_literal(&definition.name.namespace),
            quote_literal(&definition.name.name)
        )
    };
    let queries: Vec<_> = families
        .iter()
        .flat_map(|family| &family.definitions)
        .map(query)
        .collect();

    let mut database = server.connect().await?;
    // Disable MySQL 8's cache of table sizes, which lasts a day and would keep a table that was just filled from being
    // loaded in scans. Ignore the error with which other servers reject the setting.
    drop(
        database
            .connection
            .query("SET information_schema_stats_expiry = 0")
            .await,
    );

    // Ignore errors, because one locked table must not fail the loads of the others.
    let mut results = database
        .connection
        .query_all(&queries)
        .await
        .unwrap_or_default()
        .into_iter();
    for family in families {
        for _ in &family.ids {
            let rows = results.next().and_then(Result::ok).unwrap_or_default();
            let [count, bytes] = [0, 1].map(|index| {
                rows.first()
                    .and_then(|row| row.text(index)?.parse::<u64>().ok())
                    .unwrap_or_default()
            });
            family.estimated_rows.push(count);
            family.bytes += bytes;
        }
    }
    Ok(database)
}
