//! Reads the changes of the slot.

mod completion;
mod decoder;
pub(super) mod discard;
pub(super) mod gate;
mod key_guard;
mod relations;
mod reselect;

use std::sync::Arc;

use tokio::time::Instant;
use towpath_cdc::Batch;
use towpath_connect::{ErrorKind, Result};
use towpath_postgres_wire::{Connection, Lsn, Message, Received, Relation, quote_literal};

use self::decoder::Decoder;
use self::gate::Gate;
use super::records::Records;
use crate::server::database::Database;
use crate::server::feed::{Feed, explain};
use crate::server::monitor::Monitor;
use crate::server::slot::{FLUSHED_WAL_END, WAL_END};

pub(crate) struct Stream {
    pub(crate) database: Database,
    /// Set while a requested snapshot is in progress.
    pub(crate) gate: Option<Gate>,
    /// The `BEGIN` at which the gate stopped the stream.
    held: Option<Received>,
    feed: Feed,
    decoder: Decoder,
    xmin_due: Instant,
    /// The end of the log when the stream or the run started. Cleared once the server reports that it has sent
    /// everything before that position.
    backlog_end: Option<Lsn>,
    /// The position up to which the server last reported that it has sent everything.
    sent_end: Lsn,
    /// The run that `backlog_end` belongs to.
    pub(crate) run: Option<u64>,
}

impl Stream {
    pub(crate) async fn start(
        mut database: Database,
        monitor: &Arc<Monitor>,
        records: &Records,
    ) -> Result<Self> {
        let settings = database.settings.clone();
        let wal_end = database.value(&format!("SELECT {WAL_END}")).await?;
        let backlog_end = database.value(&format!("SELECT {FLUSHED_WAL_END}")).await?;
        database.catalog.preload_types(&mut database.connection).await?;
        let connection = database.take_replication().await?;
        let feed = Feed::start(monitor, connection, records.position.resume).await?;
        Ok(Self {
            decoder: Decoder::new(&settings, records, wal_end.unwrap_or_default())?,
            database,
            gate: None,
            held: None,
            feed,
            xmin_due: Instant::now(),
            backlog_end,
            sent_end: Lsn(0),
            run: None,
        })
    }

    /// Notes the end of the log when a run begins. The run ends there, even if writes continue.
    pub(crate) async fn follow_run(&mut self, run: Option<u64>) -> Result<()> {
        if run.is_some() && run != self.run {
            let end: Option<Lsn> = self.database.value(&format!("SELECT {FLUSHED_WAL_END}")).await?;
            self.backlog_end = end.filter(|end| *end > self.sent_end);
        }
        self.run = run;
        Ok(())
    }

    /// Adds the available changes to the batch. If there are none, waits for some until `deadline`.
    pub(crate) async fn read(
        &mut self,
        records: &mut Records,
        batch: &mut Batch,
        deadline: Instant,
    ) -> Result<()> {
        self.refresh_xmin(records).await?;
        let keepalive = self.database.settings.status_interval;
        records.common.metrics.set_silence(self.feed.silence(), keepalive);
        // Read at least once, because frequent heartbeats can make every deadline expire before the call.
        let mut has_read = false;
        loop {
            self.drain(records, batch).await?;
            if batch.is_full() || self.is_at_gate(records) || (has_read && Instant::now() >= deadline) {
                return Ok(());
            }
            has_read = self.feed.try_fill()? || (batch.is_empty() && self.feed.wait(deadline).await?);
            if !has_read {
                return Ok(());
            }
        }
    }

    /// Processes the messages that have been received, until the batch is full.
    async fn drain(&mut self, records: &mut Records, batch: &mut Batch) -> Result<()> {
        let ends_run = self.run.is_some() && self.has_backlog(records);

        while !batch.is_full() {
            if ends_run && !self.has_backlog(records) {
                // End the batch here, because only a poll that ends between transactions can end the run.
                batch.close();
                break;
            }
            let received = if self.held.is_some() {
                self.held.take()
            } else {
                self.feed.try_next().map_err(explain)?
            };

            match received {
                None => break,
                Some(Received::Keepalive { wal_end, wants_reply }) => {
                    self.sent_end = wal_end;
                    self.backlog_end.take_if(|end| wal_end >= *end);
                    self.decoder.keepalive(wal_end, records);
                    self.feed.received(wal_end, wants_reply);
                }
                Some(Received::Data { lsn, mut message }) => {
                    if let Some(gate) = &mut self.gate
                        && let Message::Begin { xid, final_lsn, .. } = message
                        && !gate.admits(xid, final_lsn)
                    {
                        self.held = Some(Received::Data { lsn, message });
                        break;
                    }

                    if let Message::Type { oid, schema, name } = &message {
                        self.database.catalog.announce_type(*oid, schema, name);
                    }
                    self.decoder.relations.discard_generated(&mut message)?;
                    if let Some(relation) = self.decoder.needed_relation(&message) {
                        self.describe(relation, records).await?;
                    }
                    if self.decoder.relations.has_reselections {
                        let xid = records.position.xid.and_then(|xid| u32::try_from(xid).ok());
                        let relations = &self.decoder.relations;
                        Box::pin(relations.reselect(&mut message, xid, &mut self.database)).await?;
                    }
                    if records.baseline.is_some() {
                        self.decoder
                            .screen(&mut message, &mut self.database, records)
                            .await?;
                    }
                    self.decoder.process(lsn, message, records, batch)?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.decoder.is_in_transaction
    }

    /// Whether changes that were committed before the stream or the run started may still arrive.
    pub(crate) fn has_backlog(&self, records: &Records) -> bool {
        self.is_in_transaction() || self.backlog_end.is_some_and(|end| records.position.resume < end)
    }

    /// Whether the gate has stopped the stream, which is then between two transactions.
    pub(crate) fn is_at_gate(&self, records: &Records) -> bool {
        let is_reached = |gate: &Gate| self.held.is_some() || gate.is_reached(records.position.resume);
        !self.is_in_transaction() && self.gate.as_ref().is_some_and(is_reached)
    }

    /// Begins the transaction at which the gate stopped the stream, if there is one.
    pub(crate) fn admit_held(&mut self, records: &mut Records, batch: &mut Batch) -> Result<()> {
        let Some(Received::Data { lsn, message }) = self.held.take() else {
            return Ok(());
        };
        if let (Some(gate), Message::Begin { xid, .. }) = (&mut self.gate, &message) {
            gate.unseen.xids.push(*xid);
        }
        self.decoder.process(lsn, message, records, batch)
    }

    async fn describe(&mut self, relation: Relation, records: &Records) -> Result<()> {
        let relations = &mut self.decoder.relations;
        let source = records.source.schema();
        let xid = records.position.xid;
        match relations
            .announce(relation.clone(), xid, &mut self.database, source)
            .await
        {
            // Reconnect, because a firewall or the server may have closed this connection, which can be idle for days.
            Err(error) if error.kind() == ErrorKind::Retriable => {
                self.database.connection = Connection::open(&self.database.settings.connection).await?;
                relations
                    .announce(relation, xid, &mut self.database, source)
                    .await
            }
            outcome => outcome,
        }
    }

    async fn refresh_xmin(&mut self, records: &mut Records) -> Result<()> {
        let settings = &self.database.settings;
        if settings.xmin_interval.is_zero() || Instant::now() < self.xmin_due {
            return Ok(());
        }
        self.xmin_due = Instant::now() + settings.xmin_interval;
        let slot = quote_literal(&settings.slot.name);
        let sql =
            format!("SELECT catalog_xmin FROM pg_catalog.pg_replication_slots WHERE slot_name = {slot}");
        records.position.xmin = self.database.value(&sql).await?;
        Ok(())
    }

    /// Advances the slot. `lsn` must be part of an offset that is durably stored.
    pub(crate) fn confirm(&mut self, lsn: Lsn) {
        if self.database.settings.slot.is_confirmed {
            self.feed.confirm(lsn);
        }
    }

    pub(crate) async fn close(self) {
        self.feed.close().await;
        self.database.connection.close().await;
    }
}
