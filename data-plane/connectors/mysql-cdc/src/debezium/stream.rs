//! Reads the changes of the binlog.

mod decoder;
mod generated;
mod lookups;
mod renames;
mod rollbacks;
mod rows;
mod tables;
mod transaction;
mod unlogged;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until, timeout_at};
use towpath_cdc::{Batch, TableId};
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_history::Schemas;
use towpath_mysql_wire::{BinlogReader, Body, DumpRequest, Event, GtidSet, LogPosition, Start};

use self::decoder::Decoder;
pub(crate) use self::tables::Tables;
use super::records::Records;
use crate::server::binlog::{READ_PAUSE, silence_error};
use crate::server::codes::FATAL_ERROR_READING_BINLOG;
use crate::server::database::Database;
use crate::server::position::compare;
use crate::server::start::Gap;
use crate::settings::Settings;

const HEARTBEATS_PER_TIMEOUT: u32 = 3;

/// The state that a stream updates, and that outlives the stream.
pub(crate) struct State<'a> {
    pub(crate) records: &'a mut Records,
    pub(crate) schemas: &'a mut Schemas,
    pub(crate) tables: &'a mut Tables,
}

pub(crate) struct Stream {
    settings: Arc<Settings>,
    /// The position at which the stream stops for a requested snapshot.
    pub(crate) gate: Option<LogPosition>,
    /// Where the binlog ended when the stream or the run started.
    pub(crate) backlog_end: Option<LogPosition>,
    /// The run that `backlog_end` belongs to.
    pub(crate) run: Option<u64>,
    /// How far the current file has been processed. Zero until the server has named the file.
    read_to: u64,
    /// The transactions that the server was asked not to send.
    omitted: Option<GtidSet>,
    reader: BinlogReader,
    /// An event that has been received but not processed.
    held: Option<Event>,
    decoder: Decoder,
    last_read: Instant,
    /// How long the task has waited since the server last sent anything. Time between polls does not count.
    silence: Duration,
}

impl Stream {
    /// Starts a stream, and returns once the server has accepted the position.
    pub(crate) async fn start(
        settings: &Arc<Settings>,
        start: Start,
        records: &Records,
    ) -> Result<Result<Self, Gap>> {
        let mut database = Database::open(settings).await?;
        let decoder = Decoder::new(settings, &start, database.connection.flavor(), records);
        let request = DumpRequest {
            server_id: settings.server_id,
            start,
            heartbeat: settings.replication_timeout / HEARTBEATS_PER_TIMEOUT,
            wants_queries: settings.includes_query,
        };
        database.check_binlog().await?;
        let reader = match database.connection.start_replication(&request).await {
            Ok(reader) => reader,
            Err(error) => return as_gap(error).map(Err),
        };

        let mut stream = Self {
            settings: Arc::clone(settings),
            gate: None,
            backlog_end: None,
            run: None,
            read_to: 0,
            omitted: match &request.start {
                Start::Gtids(gtids) => Some(gtids.clone()),
                Start::File { .. } => None,
            },
            reader,
            held: None,
            decoder,
            last_read: Instant::now(),
            silence: Duration::ZERO,
        };

        while stream.held.is_none() {
            match stream.reader.try_next() {
                Ok(None) => drop(stream.wait(Instant::now() + settings.replication_timeout).await?),
                Ok(event) => stream.held = event,
                Err(error) => return as_gap(error).map(Err),
            }
        }

        tracing::info!(position = %records.position, "streaming changes");
        Ok(Ok(stream))
    }

    /// Notes the end of the binlog when a run begins. The run ends there, even if writes continue.
    pub(crate) async fn follow_run(&mut self, run: Option<u64>) -> Result<()> {
        if run.is_some() && run != self.run {
            let mut database = Box::pin(Database::open(&self.settings)).await?;
            self.backlog_end = Some(database.log_end().await?);
            database.connection.close().await;
        }
        self.run = run;
        Ok(())
    }

    /// Adds the available changes to the batch. If there are none, waits for some until `deadline`.
    ///
    /// Returns a captured table whose rows arrived while its definition is unknown. The stream cannot continue then.
    pub(crate) async fn read(
        &mut self,
        state: &mut State<'_>,
        batch: &mut Batch,
        deadline: Instant,
    ) -> Result<Option<TableId>> {
        let heartbeat = self.settings.replication_timeout / HEARTBEATS_PER_TIMEOUT;
        state.records.common.metrics.set_silence(self.silence, heartbeat);

        // Read at least once, because frequent heartbeats can make every deadline expire before the call.
        let mut has_read = false;
        loop {
            let unknown = self.drain(state, batch).await?;
            if unknown.is_some()
                || batch.is_full()
                || self.is_at_gate(state.records)
                || (has_read && Instant::now() >= deadline)
            {
                return Ok(unknown);
            }

            match self.reader.fill().now_or_never() {
                Some(filled) => filled?,
                None if !batch.is_empty() => return Ok(None),
                None if self.wait(deadline).await? => {}
                None => return Ok(None),
            }
            self.last_read = Instant::now();
            self.silence = Duration::ZERO;
            has_read = true;
        }
    }

    /// Processes the events that have been received, until the batch is full.
    async fn drain(&mut self, state: &mut State<'_>, batch: &mut Batch) -> Result<Option<TableId>> {
        let ends_run = self.run.is_some() && !self.is_past_backlog();
        loop {
            self.decoder.emit_rows(state.records, batch)?;
            if ends_run && self.is_past_backlog() {
                // End the batch here, because only a poll that ends between transactions can end the run.
                batch.close();
            }
            if batch.is_full() {
                return Ok(None);
            }

            let event = match self.held.take() {
                None => self.reader.try_next().map_err(|error| {
                    let cause = ConnectorError::from(error);
                    let message = format!("failed to read the binlog after {}", state.records.position);
                    ConnectorError::new(cause.kind(), message).with_source(cause)
                })?,
                held => held,
            };
            let Some(event) = event else { return Ok(None) };
            if self.is_gate_reached(event.position) {
                self.read_to = event.position;
                self.held = Some(event);
                return Ok(None);
            }

            self.read_to = match event.body {
                Body::Rotate { position, .. } => position,
                _ => self.read_to.max(event.next_position),
            };
            if let Some(unknown) = self.decoder.process(event, state, batch).await? {
                return Ok(Some(unknown));
            }
        }
    }

    fn is_past_backlog(&self) -> bool {
        (self.backlog_end.as_ref()).is_some_and(|end| self.is_past(self.read_to, end))
    }

    #[inline]
    fn is_gate_reached(&self, position: u64) -> bool {
        self.gate
            .as_ref()
            .is_some_and(|gate| self.is_past(position, gate))
    }

    /// Whether `position` in the current file is between transactions, and not before `end`.
    #[inline]
    fn is_past(&self, position: u64, end: &LogPosition) -> bool {
        let file = self.decoder.file_at_boundary().filter(|_| position != 0);
        file.is_some_and(|file| compare(file, position, end).is_ge())
    }

    /// Whether every transaction before `end` has been processed.
    pub(crate) fn has_read(&self, end: &LogPosition, records: &Records) -> bool {
        // Compare GTIDs too, because the server reports no position for the transactions that it omits.
        let has_all_gtids = || {
            let wanted = end.gtids.as_ref()?;
            let omitted = self.omitted.as_ref()?;
            self.decoder.file_at_boundary()?;
            Some(
                omitted
                    .union(records.position.gtids.as_ref()?)
                    .has_reached(wanted),
            )
        };
        self.is_past(self.read_to, end) || has_all_gtids() == Some(true)
    }

    /// Whether every transaction before the gate has been processed. If so, no later one has been processed.
    pub(crate) fn is_at_gate(&self, records: &Records) -> bool {
        self.gate
            .as_ref()
            .is_some_and(|gate| self.has_read(gate, records))
    }

    /// Whether changes that were committed before the stream or the run started may still arrive.
    pub(crate) fn has_backlog(&self, records: &Records) -> bool {
        self.backlog_end
            .as_ref()
            .is_some_and(|end| !self.has_read(end, records))
    }

    /// Waits for input, and returns whether any arrived before `deadline`.
    async fn wait(&mut self, deadline: Instant) -> Result<bool> {
        let began = Instant::now();
        sleep_until(self.last_read + READ_PAUSE).await;
        if let Ok(filled) = timeout_at(deadline, self.reader.fill()).await {
            filled?;
            return Ok(true);
        }
        self.silence += began.elapsed();
        let settings = &self.settings;
        if self.silence >= settings.replication_timeout {
            return Err(silence_error(settings));
        }
        Ok(false)
    }

    pub(crate) async fn close(self) {
        self.reader.close().await;
        Box::pin(self.decoder.close()).await;
    }
}

/// Converts the server's refusal of the position to a [`Gap`], and returns every other error unchanged.
fn as_gap(error: towpath_mysql_wire::Error) -> Result<Gap> {
    if error.code() == Some(FATAL_ERROR_READING_BINLOG) && !error.is_transient() {
        return Ok(Gap(error.to_string()));
    }
    Err(error.into())
}
