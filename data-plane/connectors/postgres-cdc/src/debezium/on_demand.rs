//! Snapshots on request, while the connector streams.
//!
//! An incremental snapshot reads a table in chunks, and inserts each whole chunk between two transactions of the stream:
//! after those that the chunk's query saw, and before the first one that it did not see. No row is dropped, and nothing
//! is written to the database. The server logs a commit before queries can see it, so a chunk is read only when every
//! transaction that was already streamed is visible.

mod backfills;
mod chunks;
mod repairs;

use std::time::Duration;

use tokio::time::Instant;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::requests::{Chunk, ChunkRows, Requests, Unreadable};
use towpath_cdc::verify::Repaired;
use towpath_cdc::{Batch, Change, Marker};
use towpath_connect::{ErrorKind, Result};
use towpath_postgres_wire::{Lsn, Tuple};
use tracing::warn;

pub(crate) use self::backfills::check_backfills;
pub(crate) use self::chunks::{Reader, is_locked};
use super::auto_backfill::{Baseline, Check, Watch, has_unchecked_key};
use super::records::Records;
use super::stream::Stream;
use super::stream::gate::Until;
use crate::server::visibility::Horizon;

/// How long the stream runs before a chunk that could not be read is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a chunk waits for a position that the stream might never reach. Emitting a chunk early is safe, because the
/// stream then repeats the changes that the chunk's query saw.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a snapshot waits for transactions before that is logged.
const WAIT_WARNING: Duration = Duration::from_secs(30);
/// The shortest pause between checks of the catalog that the stream asks for.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// The snapshot state of one stream. State that must outlive the stream is in `CommonState::requests`.
#[derive(Default)]
pub(crate) struct OnDemand {
    reader: Option<Reader>,
    /// Reads the table of the last repair.
    repairer: Option<Reader>,
    window: Option<Window>,
    /// Whether the stream's gate has the transactions that the next blocking snapshot waits for.
    is_blocking_prepared: bool,
    retry_at: Option<Instant>,
    waiting_since: Option<Instant>,
    /// A check of `auto.backfill` that waits for its place in the stream.
    check: Option<Box<Check>>,
    checked_at: Option<Instant>,
}

/// A chunk that waits for its place in the stream, or is being emitted.
struct Window {
    content: Content,
    is_due: bool,
    may_stall: bool,
    /// The stream's position, and when it got there.
    seen: (Lsn, Instant),
}

enum Content {
    Chunk(ChunkRows<Tuple>),
    Repair(Repaired),
}

impl OnDemand {
    /// Like [`Stream::read`], but also carries out the requests. Returns whether a blocking snapshot can start now.
    pub(crate) async fn read(
        &mut self,
        stream: &mut Stream,
        records: &mut Records,
        batch: &mut Batch,
        deadline: Instant,
    ) -> Result<bool> {
        let signals = &stream.database.settings.common.signals;
        records.common.poll_signals(signals).await;

        while records.common.requests.has_work() || self.is_check_due(stream, records) {
            if self.check.is_some() {
                stream.read(records, batch, deadline).await?;
                let Some(check) = self.check.take_if(|_| stream.is_at_gate(records)) else {
                    return Ok(false);
                };
                check.finish(&stream.database.settings, records);
                self.checked_at = Some(Instant::now());
            } else if self.window.is_some() {
                if !self.stream_to_window(stream, records, batch, deadline).await?
                    || !self.emit(records, batch)?
                {
                    return Ok(false);
                }
                stream.admit_held(records, batch)?;
            } else if let Some(retry_at) = self.retry_at.filter(|at| Instant::now() < *at) {
                stream.gate.get_or_insert_default().until = Until::Deadline;
                stream.read(records, batch, deadline.min(retry_at)).await?;
                return Ok(false);
            } else if stream.is_in_transaction() {
                stream.gate.get_or_insert_default().until = Until::Boundary;
                stream.read(records, batch, deadline).await?;
                if stream.is_in_transaction() {
                    return Ok(false);
                }
            } else if Box::pin(self.step(stream, records, batch)).await? {
                return Ok(true);
            }

            records.common.notifier.flush(batch)?;
            if batch.is_full() || Instant::now() >= deadline {
                return Ok(false);
            }
        }

        stream.gate = None;
        self.reader = None;
        self.repairer = None;
        stream.read(records, batch, deadline).await.map(|()| false)
    }

    /// Whether `auto.backfill` may still find a change that was made before now.
    pub(crate) fn is_checking(&self, records: &Records) -> bool {
        let is_wanted = |baseline: &Baseline| baseline.is_check_wanted || self.checked_at.is_none();
        let is_pending = |watch: &Watch| watch.has_requests() || self.checked_at.is_none();
        self.check.is_some()
            || records.baseline.as_ref().is_some_and(is_wanted)
            || records.watch.as_ref().is_some_and(is_pending)
    }

    fn is_check_due(&self, stream: &Stream, records: &Records) -> bool {
        let settings = &stream.database.settings.common;
        let (Some(interval), Some(baseline)) = (settings.auto_backfill, &records.baseline) else {
            let is_due = |interval| self.checked_at.is_none_or(|at| at.elapsed() >= interval);
            return settings.watch_interval.is_some_and(is_due)
                || records.watch.as_ref().is_some_and(Watch::has_requests);
        };
        let pause = if baseline.is_check_wanted {
            interval.min(CHECK_PAUSE)
        } else {
            interval
        };
        self.check.is_some() || self.checked_at.is_none_or(|at| at.elapsed() >= pause)
    }

    /// Surveys the catalog. If anything has changed, the stream has to reach the survey before the check is finished.
    async fn begin_check(&mut self, stream: &mut Stream, records: &mut Records) -> Result<()> {
        let Some(baseline) = &mut records.baseline else {
            if let Some(watch) = &mut records.watch {
                watch
                    .check(&mut stream.database, &mut records.common.requests)
                    .await?;
            }
            self.checked_at = Some(Instant::now());
            return Ok(());
        };
        baseline.is_check_wanted = false;
        let check = Check::begin(&mut stream.database, baseline, &records.common.requests).await?;
        if let Some(position) = check.position {
            stream.gate.get_or_insert_default().until = Until::Position(position);
            // Drop the readers. The gate does not record transactions while it waits for a position, so later reads
            // have to look for unfinished transactions again.
            self.reader = None;
            self.repairer = None;
            self.is_blocking_prepared = false;
            self.check = Some(Box::new(check));
        } else {
            check.finish(&stream.database.settings, records);
            self.checked_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Does the next piece of work between two transactions. Returns whether a blocking snapshot can start now.
    async fn step(&mut self, stream: &mut Stream, records: &mut Records, batch: &mut Batch) -> Result<bool> {
        if self.is_check_due(stream, records) {
            Box::pin(self.begin_check(stream, records)).await?;
        }
        if self.check.is_some() || !records.common.requests.has_work() {
            return Ok(false);
        }

        if records.common.requests.take_restart() {
            self.reader = None;
        }
        if !records.common.requests.repairs.is_empty() {
            if let Err(error) = Box::pin(self.read_repair(stream, records)).await {
                self.repairer = None;
                records.common.requests.repairs.fail(error)?;
            }
            return Ok(false);
        }

        let database = &mut stream.database;
        let gate = stream.gate.get_or_insert_default();
        if !records.common.requests.signals.is_empty() {
            let tables = database.captured_tables().await?;
            let signals = &database.settings.common.signals;
            let tables = tables.iter().filter(|table| !signals.is_table(&table.id));
            let captured: Vec<_> = tables.map(|table| table.id.to_string()).collect();
            let position = records.position.lsn.to_string();
            let requests = &mut records.common.requests;
            let notifier = &mut records.common.notifier;
            requests.carry_out(&captured, &position, notifier);
            // Prepare again, because a cancellation can put another blocking snapshot first in the queue.
            self.is_blocking_prepared = false;
            if requests.cursor.signature.is_none() {
                self.reader = None;
            }
            return Ok(false);
        }

        if let Some(request) = records.common.requests.blocking.first() {
            if !self.is_blocking_prepared {
                let tables = database.captured_tables().await?.into_iter();
                let wanted = tables.filter(|table| request.tables.contains(&table.id.to_string()));
                let oids: Vec<_> = wanted.map(|table| table.oid).collect();
                gate.unseen.add_writers(database, &oids).await?;
                self.is_blocking_prepared = true;
            }
            return self.await_visibility(stream).await;
        }

        if let Err(unreadable) = self.read_chunk(stream, records, batch).await {
            self.reader = None;
            records.want_check();
            let common = &mut records.common;
            common.requests.fail_table(unreadable, &mut common.notifier)?;
        }
        Ok(false)
    }

    /// Returns whether queries see everything that was streamed. If not, schedules another attempt.
    async fn await_visibility(&mut self, stream: &mut Stream) -> Result<bool> {
        let gate = stream.gate.get_or_insert_default();
        if gate.unseen.check_all_visible(&mut stream.database).await? {
            self.waiting_since = None;
            return Ok(true);
        }
        self.retry_at = Some(Instant::now() + RETRY_DELAY);
        if self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= WAIT_WARNING {
            self.waiting_since = None;
            warn!(transactions = ?gate.unseen.xids, "the snapshot is waiting for transactions to end; see `backend_xid` in `pg_stat_activity`");
        }
        Ok(false)
    }

    fn await_lock(&mut self, requests: &mut Requests) {
        requests.report_lock();
        self.retry_at = Some(Instant::now() + RETRY_DELAY * 10);
    }

    async fn read_chunk(
        &mut self,
        stream: &mut Stream,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<(), Unreadable> {
        if let (None, Some(collection)) = (&self.reader, records.common.requests.queue.first()) {
            if is_locked(&mut stream.database, &collection.name).await? {
                self.await_lock(&mut records.common.requests);
                return Ok(());
            }
            let reader = Reader::open(&mut stream.database, collection, records.source.schema()).await?;

            // If the table's key has changed, wait for a check. Rows with the new key must follow the truncate event of
            // the reload that the check will schedule.
            if let Some(baseline) = &mut records.baseline
                && has_unchecked_key(&mut stream.database, baseline, reader.oid, &reader.captured.table)
                    .await?
            {
                baseline.is_check_wanted = true;
                self.retry_at = Some(Instant::now() + RETRY_DELAY);
                return Ok(());
            }

            if reader.bind(&mut records.common.requests.cursor) {
                warn!(
                    table = collection.name,
                    "the stored position does not fit the table's key, so the table is read from its start"
                );
            }
            let gate = stream.gate.get_or_insert_default();
            gate.unseen
                .add_writers(&mut stream.database, &[reader.oid])
                .await?;
            self.reader = Some(reader);
        }

        let (true, Some(reader)) = (self.await_visibility(stream).await?, &mut self.reader) else {
            return Ok(());
        };

        let requests = &mut records.common.requests;
        let is_reload = requests.current_extent() == Some(Extent::Reload);
        if is_reload {
            // Read the maximum key again, because the stream has dropped the table's inserts since an earlier attempt.
            requests.cursor.maximum = None;
        }
        let chunk = reader.read(&mut stream.database, &mut requests.cursor).await?;

        // Emit the truncate event only now, so that copies are not emptied before the table has proved readable.
        if is_reload && matches!(chunk, Chunk::Rows(_) | Chunk::Empty) {
            records.position.time = towpath_clock::now_ms().saturating_mul(1000);
            records.origin = None;
            records.emit(&reader.captured, Change::Truncate, batch)?;
            records.common.requests.mark_truncated();
        }

        match chunk {
            Chunk::Rows((chunk, horizon)) => {
                self.open_window(Content::Chunk(chunk), horizon, stream, records);
            }
            Chunk::Empty => {
                let common = &mut records.common;
                common.requests.finish_table("EMPTY", &mut common.notifier);
                self.reader = None;
            }
            Chunk::Altered => {
                self.reader = None;
                records.want_check();
            }
            Chunk::TooLarge => {}
            Chunk::Locked => self.await_lock(&mut records.common.requests),
        }
        Ok(())
    }

    /// Makes the stream stop at the chunk's place: after the transactions that its query saw, according to `horizon`.
    fn open_window(&mut self, content: Content, horizon: Horizon, stream: &mut Stream, records: &Records) {
        self.window = Some(Window {
            content,
            is_due: false,
            may_stall: horizon.may_split_record(),
            seen: (records.position.resume, Instant::now()),
        });
        stream.gate.get_or_insert_default().until = Until::Horizon(horizon);
    }

    /// Streams up to the chunk's place, and returns whether that is reached.
    async fn stream_to_window(
        &mut self,
        stream: &mut Stream,
        records: &mut Records,
        batch: &mut Batch,
        deadline: Instant,
    ) -> Result<bool> {
        let Some(window) = self.window.as_mut().filter(|window| !window.is_due) else {
            return Ok(true);
        };
        stream.read(records, batch, deadline).await?;
        if window.seen.0 != records.position.resume {
            window.seen = (records.position.resume, Instant::now());
        }
        let is_stalled =
            window.may_stall && !stream.is_in_transaction() && window.seen.1.elapsed() >= STALL_TIMEOUT;
        window.is_due = is_stalled || stream.is_at_gate(records);
        Ok(window.is_due)
    }

    /// Emits rows of the chunk until the batch is full, and returns whether none is left.
    fn emit(&mut self, records: &mut Records, batch: &mut Batch) -> Result<bool> {
        records.position.time = towpath_clock::now_ms().saturating_mul(1000);
        records.origin = None;
        let content = self.window.as_mut().map(|window| &mut window.content);
        let (chunk, reader) = match (content, &self.reader, &self.repairer) {
            (Some(Content::Chunk(chunk)), Some(reader), _) => (chunk, reader),
            (Some(Content::Repair(repaired)), _, Some(Reader { captured, .. })) => {
                let source = records.source_block(&captured.names, Marker::Incremental)?;
                let is_done = records
                    .common
                    .emit_repair(&captured.layout, repaired, &source, batch)?;
                self.window.take_if(|_| is_done);
                return Ok(is_done);
            }
            _ => {
                self.window = None;
                return Ok(true);
            }
        };

        let source = records.source_block(&reader.captured.names, Marker::Incremental)?;
        let position = records.own_offset();
        let common = &mut records.common;
        let is_done = match common.emit_chunk(reader, chunk, &source, position, batch) {
            Err(error) if error.kind() == ErrorKind::Data && common.requests.current_extent().is_some() => {
                common.requests.fail_table(error.into(), &mut common.notifier)?;
                chunk.is_last = true;
                true
            }
            outcome => outcome?,
        };

        if is_done && chunk.is_last {
            self.reader = None;
        }
        self.window.take_if(|_| is_done);
        Ok(is_done)
    }
}
