//! Turns the messages of a stream into records, and advances the position.

use bytes::Bytes;
use towpath_cdc::filter::Selection;
use towpath_cdc::signals::Signal;
use towpath_cdc::{Batch, Change, Marker, Operation};
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Lsn, Message, Relation, Tuple};

use super::key_guard::{Doubt, NewKeys};
use super::relations::Relations;
use crate::catalog::fingerprint::Reaction;
use crate::debezium::captured::Captured;
use crate::debezium::messages::Messages;
use crate::debezium::records::Records;
use crate::server::database::Database;
use crate::server::position::{Kind, Repeated};
use crate::settings::Settings;

pub(super) struct Decoder {
    pub(super) relations: Relations,
    messages: Messages,
    message_prefixes: Selection,
    pub(super) is_in_transaction: bool,
    /// The events that this stream repeats after a restart. The position does not move until they have been skipped.
    repeated: Option<Repeated>,
    /// The end of the log when the stream started. The repeated transaction commits before it.
    initial_wal_end: Lsn,
    /// The position of the last row change, and the number of changes at it.
    counted: (Lsn, i64),
    new_keys: NewKeys,
    /// The table that the previous message announced.
    announced: Option<u32>,
}

impl Decoder {
    pub(super) fn new(settings: &Settings, records: &Records, initial_wal_end: Lsn) -> Result<Self> {
        Ok(Self {
            relations: Relations::default(),
            messages: Messages::new(&settings.common, records.source.schema())?,
            message_prefixes: settings.message_prefixes.clone(),
            is_in_transaction: false,
            repeated: records.position.repeated(),
            initial_wal_end,
            counted: (Lsn(0), 0),
            new_keys: NewKeys::new(),
            announced: None,
        })
    }

    /// Returns the table that must be described before the message is processed, if any.
    pub(super) fn needed_relation(&self, message: &Message) -> Option<Relation> {
        match message {
            Message::Relation(relation) => Some(relation.clone()),
            Message::Insert { relation, new } | Message::Update { relation, new, .. } => {
                self.relations.outdated(*relation, new).cloned()
            }
            _ => None,
        }
    }

    /// Notes that the server has sent everything that commits before `wal_end`.
    pub(super) fn keepalive(&mut self, wal_end: Lsn, records: &mut Records) {
        // Do not advance while a transaction may still be repeated, because the position must keep naming that
        // transaction.
        if !self.is_in_transaction && (self.repeated.is_none() || wal_end >= self.initial_wal_end) {
            self.repeated = None;
            records.position.advance_while_idle(wal_end);
        }
    }

    /// With `auto.backfill`, completes a row change and notes what it shows, before it is processed.
    pub(super) async fn screen(
        &mut self,
        message: &mut Message,
        database: &mut Database,
        records: &mut Records,
    ) -> Result<()> {
        let (Message::Insert { relation, .. }
        | Message::Update { relation, .. }
        | Message::Delete { relation, .. }) = *message
        else {
            return Ok(());
        };
        if self.relations.admits(relation, self.announced, records) {
            let reaction = self
                .relations
                .complete(relation, message, database, records)
                .await?;
            self.demand(relation, reaction, records);
        }
        Ok(())
    }

    fn demand(&self, relation: u32, reaction: Reaction, records: &mut Records) {
        if let (Some(baseline), Some(table)) = (&mut records.baseline, self.relations.baseline_key(relation))
        {
            baseline.demand(table, reaction);
        }
    }

    /// With `auto.backfill`, returns whether a change is dropped because its table is withheld or will be reloaded.
    fn drop_or_observe(&mut self, kind: Kind, relation: u32, records: &mut Records) -> bool {
        if !self.relations.admits(relation, None, records) {
            return true;
        }
        if let (Some(baseline), Some(xid)) = (&mut records.baseline, records.position.xid)
            && let Some(table) = self.relations.baseline_key(relation)
        {
            if kind == Kind::Truncate {
                baseline.observe_truncation(table, xid.cast_unsigned());
            } else {
                baseline.observe_row(table, xid.cast_unsigned());
            }
        }
        false
    }

    /// Checks whether a change's key can be trusted. With `auto.backfill`, a doubtful key reloads the table instead of
    /// failing the task.
    fn inspect_key(&mut self, message: &Message, records: &mut Records) -> Option<Doubt> {
        let doubt = self.relations.inspect_key(message, &mut self.new_keys)?;
        if let Message::Insert { relation, .. }
        | Message::Update { relation, .. }
        | Message::Delete { relation, .. } = *message
            && self.relations.admits(relation, None, records)
        {
            self.demand(relation, Reaction::Reload, records);
        }
        Some(doubt)
    }

    pub(super) fn process(
        &mut self,
        lsn: Lsn,
        message: Message,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<()> {
        let before = batch.len();
        let doubt = self.inspect_key(&message, records);
        let mut announced = None;

        match message {
            Message::Begin { time, xid, .. } => self.begin(lsn, xid, time, records, batch)?,
            Message::Commit { end_lsn, time } => self.commit(end_lsn, time, records, batch)?,
            Message::Origin { lsn, name } => records.origin = Some((name.into(), lsn)),
            Message::Relation(relation) => announced = Some(relation.oid),
            Message::Type { .. } => {}
            Message::Insert { relation, new } => {
                batch.add_bytes(new.byte_len());
                self.change(Kind::Insert, lsn, relation, records, batch, &|table| {
                    Ok(Some(Change::Create(table.row(&new)?)))
                })?;
            }
            Message::Update {
                relation, old, new, ..
            } => {
                batch.add_bytes(new.byte_len() + old.as_ref().map_or(0, Tuple::byte_len));
                let is_tolerated = self.change(Kind::Update, lsn, relation, records, batch, &|table| {
                    update(table, old.as_ref(), &new, doubt.as_ref()).map(Some)
                })?;
                if is_tolerated
                    && doubt.is_none()
                    && let Some(old) = &old
                {
                    self.delete_old_key(relation, old, &new, records, batch)?;
                }
            }
            Message::Delete { relation, old } => {
                batch.add_bytes(old.byte_len());
                self.change(
                    Kind::Delete,
                    lsn,
                    relation,
                    records,
                    batch,
                    &|table| match &doubt {
                        Some(doubt) => doubt.tolerate().map(|()| None),
                        None => Ok(Some(Change::Delete(table.row(&old)?))),
                    },
                )?;
            }
            Message::Truncate { relations } if records.common.emitter.skips(Operation::Truncate) => {
                for relation in relations.into_iter().filter(|_| records.reports_truncations) {
                    if let Some(table) = self.relations.get(relation)? {
                        let name = table.layout.name.to_string();
                        records.common.requests.report_truncation(name, lsn.to_string());
                        batch.has_skipped_truncation = true;
                    }
                }
            }
            Message::Truncate { relations } => {
                for relation in self.relations.truncated(relations) {
                    self.change(Kind::Truncate, lsn, relation, records, batch, &|_| {
                        Ok(Some(Change::Truncate))
                    })?;
                }
            }
            Message::Logical {
                is_transactional,
                prefix,
                content,
            } => {
                batch.add_bytes(content.len());
                self.message(lsn, is_transactional, &prefix, content, records, batch)?;
            }
        }

        self.announced = announced;
        if batch.len() > before {
            batch.set_offset(records.offset());
        }
        Ok(())
    }

    fn begin(
        &mut self,
        lsn: Lsn,
        xid: u32,
        time: i64,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<()> {
        self.is_in_transaction = true;
        self.counted = (Lsn(0), 0);
        records.origin = None;
        self.repeated = self.repeated.filter(|repeated| repeated.xid == i64::from(xid));
        if self.repeated.is_some() {
            records.position.time = time;
            return Ok(());
        }

        records.position.begin(lsn, xid, time);
        records.label_transaction();

        if let Some(transactions) = &mut records.common.emitter.transactions
            && let Some(record) = transactions.begin(&xid.to_string(), time.div_euclid(1000))?
        {
            batch.push(record);
        }
        Ok(())
    }

    fn commit(&mut self, end: Lsn, time: i64, records: &mut Records, batch: &mut Batch) -> Result<()> {
        self.is_in_transaction = false;
        self.repeated = None;
        self.new_keys = NewKeys::new();
        records.position.commit(Kind::Commit, end);
        records.common.emitter.counts.transactions += 1;

        records.label_transaction();
        if let Some(transactions) = &mut records.common.emitter.transactions
            && let Some(record) = transactions.end(time.div_euclid(1000))?
        {
            batch.push(record);
        }
        Ok(())
    }

    /// Counts an event of the current transaction. Returns the number of row changes at its position, or `None` if the
    /// event was processed before the stream restarted.
    fn admit(&mut self, lsn: Lsn, is_message: bool) -> Option<i64> {
        let earlier = if self.counted.0 == lsn { self.counted.1 } else { 0 };
        let count = earlier + i64::from(!is_message);
        self.counted = (lsn, count);
        self.repeated = self
            .repeated
            .filter(|repeated| repeated.covers(is_message, lsn, count));
        self.repeated.is_none().then_some(count)
    }

    /// Emits a row change, unless `convert` omits it. Returns whether it was skipped because it cannot be converted.
    fn change(
        &mut self,
        kind: Kind,
        lsn: Lsn,
        relation: u32,
        records: &mut Records,
        batch: &mut Batch,
        convert: &dyn Fn(&Captured) -> Result<Option<Change>>,
    ) -> Result<bool> {
        if !self.is_in_transaction {
            return Err(ConnectorError::external(format!(
                "the server sent a change at {lsn} outside a transaction"
            )));
        }

        let Some(count) = self.admit(lsn, false) else {
            return Ok(false);
        };

        let is_dropped = self.drop_or_observe(kind, relation, records);
        let Some(table) = self.relations.get(relation)?.filter(|_| !is_dropped) else {
            // Skip this check with `auto.backfill`, which withholds a captured partition of an uncaptured table
            // instead.
            if kind != Kind::Truncate && records.baseline.is_none() {
                self.check_uncaptured(relation)?;
            }
            records.common.emitter.counts.filtered += 1;
            records.position.change(kind, lsn, count);
            return Ok(false);
        };

        // Convert first: the position must not pass a change that fails the task.
        let change = match convert(table) {
            Ok(Some(change)) => change,
            Ok(None) => {
                records.common.emitter.counts.erroneous += 1;
                records.position.change(kind, lsn, count);
                return Ok(false);
            }
            Err(error) => {
                records.common.emitter.skip_change(error, &lsn.to_string())?;
                records.position.change(kind, lsn, count);
                return Ok(true);
            }
        };
        records.position.change(kind, lsn, count);

        if table.has_signals
            && let Change::Create(row) = &change
        {
            let signals = Vec::from_iter(Signal::from_row(row));
            records.common.requests.receive(signals);
        }

        records.label_transaction();
        records.emit(table, change, batch)?;
        Ok(false)
    }

    /// Fails if a change to an uncaptured table belongs to a captured partition. The server announces a partition
    /// directly before its first change, even if it sends that change under the name of a parent.
    fn check_uncaptured(&self, parent: u32) -> Result<()> {
        let Some(oid) = self.announced.filter(|_| !self.relations.is_excluded(parent)) else {
            return Ok(());
        };
        let Some(partition) = self.relations.get(oid)? else {
            return Ok(());
        };
        Err(ConnectorError::config(format!(
            "the changes of the partition {} are published under the name of its parent table, which the filters do not \
             match, so they would be lost; add the parent to `table.include.list`, or exclude the partition",
            partition.table.id
        )))
    }

    /// Emits the delete of a skipped update that changed the key, so that consumers do not keep the old row.
    #[cold]
    fn delete_old_key(
        &self,
        relation: u32,
        old: &Tuple,
        new: &Tuple,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<()> {
        let Some(table) = self.relations.get(relation)? else {
            return Ok(());
        };
        let Some(rows) = table.old_row_and_new_key(old, new) else {
            return Ok(());
        };
        records.label_transaction();
        let source = records.source_block(&table.names, Marker::Streamed)?;
        let emitter = &mut records.common.emitter;
        emitter.emit_without_new_row(&table.layout, rows, source, batch)
    }

    fn message(
        &mut self,
        lsn: Lsn,
        is_transactional: bool,
        prefix: &str,
        content: Bytes,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<()> {
        if is_transactional {
            let Some(count) = self.admit(lsn, true) else {
                return Ok(());
            };
            records.position.change(Kind::Message, lsn, count);
        } else {
            records.position.xid = None;
            self.repeated = None;
            records.position.commit(Kind::Message, lsn);
        }

        if self.message_prefixes.admits(prefix) {
            records.label_transaction();
            batch.push(self.messages.record(prefix, content, records)?);
            records.common.emitter.counts.streamed += 1;
            records.common.emitter.counts.messages += 1;
        }
        Ok(())
    }
}

/// Converts an update. If the old key is in doubt, the update is written as one that keeps the new key.
fn update(table: &Captured, old: Option<&Tuple>, new: &Tuple, doubt: Option<&Doubt>) -> Result<Change> {
    doubt.map_or(Ok(()), Doubt::tolerate)?;
    let (mut before, after) = match old {
        Some(old) => (Some(table.row(old)?), table.updated_row(old, new)?),
        None => (None, table.row(new)?),
    };
    if let (Some(before), Some(_)) = (&mut before, doubt) {
        before.key = after.key.clone();
    }
    Ok(Change::Update { before, after })
}
