//! Snapshots on request, while the connector streams.
//!
//! An incremental snapshot reads a table in chunks. For each chunk, it notes the end of the binlog (the *gate*), waits
//! until queries see everything before that position (the *barrier*), and runs its query. The stream stops at the gate
//! until the chunk has been emitted. A row is therefore at least as new as every change before it, and every later
//! change follows it. No row is dropped, and nothing is written to the database.

mod backfills;
mod chunks;
mod repairs;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::requests::{Chunk, Unreadable};
use towpath_cdc::{Batch, Change, CommonState, Marker, TableId};
use towpath_connect::{ErrorKind, Result};
use towpath_mysql_history::Schemas;
use tracing::warn;

pub(crate) use self::backfills::{check_backfills, probe};
use self::chunks::Rows;
pub(crate) use self::chunks::{Reader, connect, describe_unlocked};
use self::repairs::RepairWork;
use super::live_table::{Declared, LiveTable, describe};
use super::records::{Origin, Records};
use super::stream::{State, Stream};
use crate::catalog::tables::captured_tables;
use crate::server::barrier::Barrier;
use crate::server::database::Database;
use crate::settings::Settings;

/// How long the stream runs before a chunk that could not be read is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the stream waits for logged transactions to become visible.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// The on-demand snapshot state of one binlog stream. State that must outlive the stream is in `CommonState::requests`.
pub(crate) struct OnDemand {
    settings: Arc<Settings>,
    /// Open while there are requests.
    database: Option<Database>,
    reader: Option<Reader>,
    /// The table of the last repair, and its reader.
    repairer: Option<(String, Reader)>,
    step: Option<Step>,
    retry_at: Instant,
}

/// Why the stream has to be closed.
pub(crate) enum Interruption {
    /// The definition of a captured table is missing.
    UnknownTable(TableId),
    /// The first blocking snapshot can start.
    Blocking(Declared),
}

/// Work that takes place when the stream has reached its gate.
struct Step {
    /// `None` once queries see everything before the gate.
    barrier: Option<Barrier>,
    began: Instant,
    work: Work,
}

enum Work {
    /// Start the incremental snapshot of a table.
    Open(Box<LiveTable>),
    /// Read a chunk. This happens as soon as the barrier is passed.
    Read,
    Emit(Rows),
    Blocking(Vec<LiveTable>),
    Repair(RepairWork),
}

impl OnDemand {
    pub(crate) fn new(settings: &Arc<Settings>) -> Self {
        Self {
            settings: Arc::clone(settings),
            database: None,
            reader: None,
            repairer: None,
            step: None,
            retry_at: Instant::now(),
        }
    }

    /// Like [`Stream::read`], but also carries out the requests.
    pub(crate) async fn read(
        &mut self,
        stream: &mut Stream,
        state: &mut State<'_>,
        batch: &mut Batch,
        mut deadline: Instant,
    ) -> Result<Option<Interruption>> {
        let common = &mut state.records.common;
        common.poll_signals(&self.settings.common.signals).await;
        if !common.requests.has_work() {
            self.reader = None;
            self.repairer = None;
            if let Some(database) = self.database.take() {
                database.connection.close().await;
            }
        } else if Instant::now() < self.retry_at {
            deadline = deadline.min(self.retry_at);
        } else {
            return Box::pin(self.work(stream, state, batch, deadline)).await;
        }

        stream.gate = None;
        Ok(stream
            .read(state, batch, deadline)
            .await?
            .map(Interruption::UnknownTable))
    }

    async fn work(
        &mut self,
        stream: &mut Stream,
        state: &mut State<'_>,
        batch: &mut Batch,
        deadline: Instant,
    ) -> Result<Option<Interruption>> {
        let mut database = match self.database.take() {
            Some(database) => database,
            None => match connect(&self.settings).await {
                Err(error) if !state.records.common.requests.repairs.is_empty() => {
                    return self.skip_repair(error, &mut state.records.common).map(|()| None);
                }
                connected => connected?,
            },
        };

        loop {
            self.discard_if_restarted(state.records);
            let is_ready = match self
                .prepare(&mut database, stream, state, batch.is_empty().then_some(deadline))
                .await
            {
                Ok(is_ready) => is_ready,
                Err(unreadable) => self.skip(unreadable, &mut state.records.common).map(|()| false)?,
            };

            if self.step.is_some() {
                if !stream.is_at_gate(state.records)
                    && let Some(unknown) = stream.read(state, batch, deadline).await?
                {
                    return Ok(Some(Interruption::UnknownTable(unknown)));
                }
                self.discard_if_restarted(state.records);
                if !is_ready || !stream.is_at_gate(state.records) {
                    break;
                }
                if let Some(declared) = self.finish_step(state, batch)? {
                    database.connection.close().await;
                    return Ok(Some(Interruption::Blocking(declared)));
                }
            }

            let common = &mut state.records.common;
            common.notifier.flush(batch)?;
            let now = Instant::now();
            if batch.is_full() || now >= deadline || now < self.retry_at || !common.requests.has_work() {
                break;
            }
        }

        self.database = Some(database);
        Ok(None)
    }

    /// Discards the step if its read was restarted or removed, which DDL before the gate can cause.
    fn discard_if_restarted(&mut self, records: &mut Records) {
        if records.common.requests.take_restart() {
            self.reader = None;
            self.step = None;
        }
    }

    /// Does the step's work before the gate, and returns whether the step now waits only for the stream to reach the
    /// gate. If the stream has nothing to do, waits for the barrier until `deadline`.
    async fn prepare(
        &mut self,
        database: &mut Database,
        stream: &mut Stream,
        state: &mut State<'_>,
        deadline: Option<Instant>,
    ) -> Result<bool, Unreadable> {
        if self.step.is_none()
            && let Some(work) = self.next_work(database, state).await?
        {
            let barrier = Barrier::at_log_end(database).await?;
            stream.gate = Some(barrier.end.clone());
            self.step = Some(Step {
                barrier: Some(barrier),
                began: Instant::now(),
                work,
            });
        }
        let Some(step) = &mut self.step else {
            return Ok(false);
        };

        if let Some(barrier) = &mut step.barrier {
            let deadline = deadline
                .filter(|_| stream.is_at_gate(state.records))
                .unwrap_or_else(Instant::now);
            if !barrier.wait(&mut database.connection, deadline).await? {
                if step.began.elapsed() >= BARRIER_TIMEOUT {
                    if barrier.awaits_xa() {
                        warn!("the snapshot is waiting for the prepared transactions in `XA RECOVER` to end");
                    } else {
                        warn!(
                            "the snapshot is waiting for logged transactions to commit; check whether the server waits for a semi-synchronous replica"
                        );
                    }
                    self.step = None;
                    self.retry_at = Instant::now() + BARRIER_TIMEOUT * 2;
                }
                return Ok(false);
            }
            step.barrier = None;
        }

        let next = match step.work {
            Work::Read => self.read_chunk(database, state).await?,
            Work::Repair(RepairWork::Read) => self.read_repair(database, state).await?.map(Work::Repair),
            Work::Open(_) | Work::Emit(_) | Work::Blocking(_) | Work::Repair(_) => return Ok(true),
        };
        self.step = self
            .step
            .take()
            .zip(next)
            .map(|(step, work)| Step { work, ..step });
        Ok(self.step.is_some())
    }

    /// Reads the next chunk, and returns the work that remains to be done at the gate.
    async fn read_chunk(&mut self, database: &mut Database, state: &mut State<'_>) -> Result<Option<Work>> {
        let Some(reader) = &mut self.reader else {
            return Ok(None);
        };

        let common = &mut state.records.common;
        let options = state.schemas.options();
        let is_reload = common.requests.current_extent() == Some(Extent::Reload);
        if is_reload {
            // Forget the maximum key of any earlier attempt, because the stream has dropped the table's inserts since
            // then.
            common.requests.cursor.maximum = None;
        }

        match reader
            .read(database, options, &mut common.requests.cursor)
            .await?
        {
            Chunk::Rows(rows) => return Ok(Some(Work::Emit(rows))),
            // Emit an empty chunk for a reload, because its truncate event has to wait for the gate.
            Chunk::Empty if is_reload => {
                let rows = Vec::new().into_iter();
                return Ok(Some(Work::Emit(Rows { rows, is_last: true })));
            }
            Chunk::Empty => {
                common.requests.finish_table("EMPTY", &mut common.notifier);
                self.reader = None;
            }
            Chunk::Altered => self.reader = None,
            Chunk::TooLarge => {}
            Chunk::Locked => {
                common.requests.report_lock();
                self.retry_at = Instant::now() + RETRY_DELAY;
            }
        }
        Ok(None)
    }

    /// Carries out the signals, or else returns the work for the first request.
    async fn next_work(
        &mut self,
        database: &mut Database,
        state: &mut State<'_>,
    ) -> Result<Option<Work>, Unreadable> {
        let Records { common, position, .. } = &mut *state.records;
        let requests = &mut common.requests;
        let options = state.schemas.options();

        if !requests.signals.is_empty() {
            let tables = captured_tables(database).await?;
            let signals = &self.settings.common.signals;
            let tables = tables.iter().filter(|id| !signals.is_table(id));
            let captured: Vec<_> = tables.map(TableId::to_string).collect();
            requests.carry_out(&captured, &position.to_string(), &mut common.notifier);
            if requests.cursor.signature.is_none() {
                self.reader = None;
            }
            return Ok(None);
        }

        if !requests.repairs.is_empty() {
            let table = requests.repairs.begin()?;
            return Ok(self
                .next_repair(database, options, table)
                .await?
                .map(Work::Repair));
        }

        if let Some(request) = requests.blocking.first() {
            let mut tables = captured_tables(database).await?;
            tables.retain(|id| request.tables.contains(&id.to_string()));
            return Ok(Some(Work::Blocking(
                describe(&mut database.connection, options, &tables).await?,
            )));
        }

        Ok(match (&self.reader, requests.queue.first()) {
            (Some(_), _) => Some(Work::Read),
            (None, Some(request)) => Some(Work::Open(Box::new(
                chunks::find(database, options, request).await?,
            ))),
            (None, None) => None,
        })
    }

    /// Ends the first request, or counts an attempt if the error is transient. A faulty request must not stop the stream.
    fn skip(&mut self, unreadable: Unreadable, common: &mut CommonState) -> Result<()> {
        let is_repair = match self.step.take() {
            Some(step) => matches!(step.work, Work::Repair(_)),
            None if !common.requests.signals.is_empty() => return Err(unreadable.error),
            None => !common.requests.repairs.is_empty(),
        };
        if is_repair {
            return self.skip_repair(unreadable.error, common);
        }
        if !common.requests.blocking.is_empty() {
            return common.end_blocking(Err(unreadable.error));
        }
        self.skip_table(unreadable, common)
    }

    fn skip_table(&mut self, unreadable: Unreadable, common: &mut CommonState) -> Result<()> {
        self.reader = None;
        common.requests.fail_table(unreadable, &mut common.notifier)
    }

    /// Does the work at the gate. Returns the definitions for a blocking snapshot if that is the work.
    fn finish_step(&mut self, state: &mut State<'_>, batch: &mut Batch) -> Result<Option<Declared>> {
        let Some(mut step) = self.step.take() else {
            return Ok(None);
        };

        match step.work {
            Work::Blocking(live) => return Ok(Some(Declared::new(&live, state.schemas))),
            Work::Open(live) => {
                if let Err(unreadable) = self.open(*live, state.records, state.schemas) {
                    self.skip_table(unreadable, &mut state.records.common)?;
                }
            }
            Work::Emit(ref mut rows) => {
                let origin = Origin::of_snapshot(&state.records.position);
                let streamed = mem::replace(&mut state.records.origin, origin);
                let is_done = self.emit(rows, state.records, batch);
                state.records.origin = streamed;
                self.step = (!is_done?).then_some(step);
            }
            Work::Repair(work) => {
                let rest = self.finish_repair(work, state, batch)?;
                self.step = rest.map(|rest| Step {
                    barrier: None,
                    began: step.began,
                    work: Work::Repair(rest),
                });
            }
            Work::Read => {}
        }
        Ok(None)
    }

    fn open(&mut self, live: LiveTable, records: &mut Records, schemas: &Schemas) -> Result<(), Unreadable> {
        let Some(request) = records.common.requests.queue.first() else {
            return Ok(());
        };
        let declared = Declared::new(std::slice::from_ref(&live), schemas);
        let reader = Reader::new(live, &declared, request, &self.settings, records.source.schema())?;
        if reader.bind(&mut records.common.requests.cursor) {
            warn!(
                table = request.name,
                "the stored position does not fit the table's key, so the table is read from its start"
            );
        }
        self.reader = Some(reader);
        Ok(())
    }

    /// Emits rows of the chunk until the batch is full, and returns whether none is left.
    fn emit(&mut self, chunk: &mut Rows, records: &mut Records, batch: &mut Batch) -> Result<bool> {
        let Some(reader) = &self.reader else {
            return Ok(true);
        };

        // Send a reload's truncate event only now that the table has proved readable, because it empties the copies.
        if records.common.requests.current_extent() == Some(Extent::Reload) {
            records.emit(&reader.captured, Change::Truncate, batch)?;
            records.common.requests.mark_truncated();
        }

        let source = records.row_source(&reader.captured, Marker::Incremental)?;
        let position = records.own_offset();
        let common = &mut records.common;
        let is_done = match common.emit_chunk(reader, chunk, &source, position, batch) {
            Err(error) if error.kind() == ErrorKind::Data && common.requests.current_extent().is_some() => {
                self.skip_table(error.into(), common)?;
                return Ok(true);
            }
            outcome => outcome?,
        };

        if is_done && chunk.is_last {
            self.reader = None;
        }
        Ok(is_done)
    }
}
