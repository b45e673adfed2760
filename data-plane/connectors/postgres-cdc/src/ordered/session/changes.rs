//! Writes the log's transactions to the stream.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::BytesMut;
use towpath_connect::{ConnectorError, Result};
use towpath_copy::source::RowChange;
use towpath_postgres_wire::{Cell, Lsn, Message, Received, Relation, Tuple};

use super::Session;
use super::upserts::{KeyedChanges, MatchingKeys, Unsent, Upserts};
use crate::catalog::survey::Surveyed;
use crate::ordered::layouts::Mapping;
use crate::ordered::tables::Need;
use crate::server::database::is_true;
use crate::server::feed::updated_cells;

/// Rows share allocations of this size.
const BUFFER_BYTES: usize = 64 << 10;
/// The size above which a commit record may belong to DDL, which the server does not send. The record of an ordinary
/// transaction has 48 bytes, and 4 more for each savepoint. DDL adds 16 for each catalog cache entry that it invalidates,
/// and dropping, rewriting or replacing a table invalidates more than 20.
const MAX_PLAIN_COMMIT_BYTES: u64 = 256;
const INCOMPLETE: Need = Need::Generation("a change lacks a value");

/// The tables that the server has announced, and the open transaction.
#[derive(Default)]
pub(super) struct Relations {
    announced: HashMap<u32, Announced>,
    /// The table of the previous message, if that announced one. A partition is announced directly before its first change.
    previous: Option<u32>,
    /// The tables with a partition that was announced without `REPLICA IDENTITY FULL`. Later changes do not name
    /// their partition, so a table stays here.
    partly_logged: HashSet<u32>,
    /// A version of the tables, and those of them whose changes the server does not send.
    unlogged: (u64, Vec<u32>),
    xid: u32,
    /// Where the transaction's commit record starts.
    commit: u64,
    has_changes: bool,
    buffer: BytesMut,
    deferred: Deferred,
}

/// What waits for a [deferred commit](towpath_copy::source::Writer::defer_commit).
#[derive(Default)]
struct Deferred {
    /// The end of the last transaction with changes, until the offset has it.
    changed: Option<Lsn>,
    /// Whether transactions that the pending check does not see were sent before the session could act on it.
    has_passed_check: bool,
    /// The last position up to which the server was asked to flush its log.
    flushed: u64,
}

struct Announced {
    relation: Relation,
    /// The version of the tables for which `mapping` holds, or `None` until a check has seen the announced state.
    version: Option<u64>,
    /// `None` if the changes are skipped.
    mapping: Option<Mapping>,
    matching: MatchingKeys,
}

impl Announced {
    #[inline]
    fn may_have_new_label(&self, message: &Message) -> bool {
        let (Message::Insert { new, .. } | Message::Update { new, .. }) = message else {
            return false;
        };
        self.mapping
            .as_ref()
            .is_some_and(|mapping| mapping.may_have_new_label(new))
    }
}

impl Relations {
    /// Whether a table or partition has had a change in this session.
    pub(super) fn is_announced(&self, oid: u32) -> bool {
        self.announced.contains_key(&oid)
    }

    /// Forgets dropped tables.
    pub(super) fn retain(&mut self, existing: &BTreeSet<u64>) {
        // Keep a table that no check has seen, because it may be newer than `existing`.
        self.announced
            .retain(|oid, one| one.version.is_none() || existing.contains(&u64::from(*oid)));
    }
}

impl Session {
    pub(super) async fn receive(&mut self, received: Received) -> Result<()> {
        let message = match received {
            Received::Data { message, .. } => message,
            Received::Keepalive { wal_end, wants_reply } => {
                self.feed.received(wal_end, wants_reply);
                self.writer.advance(wal_end.0, 0);
                return self.follow_commit().await;
            }
        };

        let previous = self.relations.previous.take();
        match message {
            Message::Insert { relation, .. }
            | Message::Update { relation, .. }
            | Message::Delete { relation, .. } => {
                self.change(relation, previous.filter(|oid| *oid != relation), &message)
                    .await?;
            }
            Message::Truncate { ref relations } => {
                for relation in relations {
                    if let Some(announced) = self.relations.announced.get_mut(relation) {
                        announced.matching = MatchingKeys::default();
                    }
                    self.change(*relation, None, &message).await?;
                }
            }
            Message::Begin { final_lsn, xid, .. } => self.begin(final_lsn, xid).await?,
            Message::Commit { end_lsn, time } => {
                if self.relations.has_changes {
                    if end_lsn.0.saturating_sub(self.relations.commit) > MAX_PLAIN_COMMIT_BYTES {
                        Box::pin(self.include_ddl()).await?;
                    }
                    self.skip_unlogged_tables();
                }
                self.writer.commit(end_lsn.0, time);
                if std::mem::take(&mut self.relations.has_changes) {
                    self.relations.deferred.changed = Some(end_lsn);
                    self.commit_time = time;
                }
                self.counts.transactions += 1;
                self.follow_commit().await?;
            }
            Message::Relation(relation) => {
                self.relations.previous = Some(relation.oid);
                self.relations.announced.insert(
                    relation.oid,
                    Announced {
                        relation,
                        version: None,
                        mapping: None,
                        matching: MatchingKeys::default(),
                    },
                );
            }
            Message::Origin { .. } | Message::Type { .. } | Message::Logical { .. } => {}
        }
        Ok(())
    }

    async fn begin(&mut self, commit: Lsn, xid: u32) -> Result<()> {
        if self
            .writer
            .deferred_until()
            .is_some_and(|until| commit.0 >= until)
        {
            // End the deferral before this transaction, which could extend it.
            self.writer.advance(commit.0, 0);
            self.follow_commit().await?;
        }
        if self.checks.is_pending && commit >= self.checks.moment.end {
            self.writer.advance(commit.0, 0);
            self.follow_commit().await?;
            if self.writer.is_in_transaction() {
                self.relations.deferred.has_passed_check = true;
            } else if !self.checks.is_pending {
                // Begin loads here too, because under constant DDL this is the only time without a pending check.
                Box::pin(self.loads.begin(&mut self.writer, &mut self.checks, &self.tables)).await?;
            }
        }
        self.store_tables();
        self.checks.note_streamed(xid);
        self.relations.xid = xid;
        self.relations.commit = commit.0;
        // A commit record can start exactly where the previous one ends.
        self.writer.begin(commit.0 + 1, xid.into())
    }

    /// Adds the catalog's changes to the open transaction, and names the tables that its DDL may have rewritten or
    /// replaced. The sinks then show its row changes only together with those tables' reloads.
    async fn include_ddl(&mut self) -> Result<()> {
        self.checks.cover_possible_ddl(self.relations.xid).await?;
        self.send_latest().await?;
        // An earlier transaction may have carried the catalog, if the stream lags behind the check.
        let horizon = &self.checks.moment.horizon;
        for oid in self.tables.redefined_by(self.relations.xid, horizon) {
            self.writer.skip(oid.into());
        }
        Ok(())
    }

    /// Tells the sinks that the open transaction may have changed the tables whose changes the server does not send.
    fn skip_unlogged_tables(&mut self) {
        let (version, oids) = &mut self.relations.unlogged;
        if std::mem::replace(version, self.tables.version) != self.tables.version {
            let definitions = &self.tables.reading.definitions;
            let is_unlogged = |table: &Surveyed| {
                // A table that rejects writes is about to be dropped from the publication.
                table.publication.is_none()
                    || definitions.survey.publication_action(table) == Some("DROP")
                    || table.relations().any(|relation| !relation.is_logged)
            };
            let unlogged = definitions
                .tables
                .iter()
                .filter(|(_, table)| !table.flaws.is_empty() && is_unlogged(&table.surveyed));
            *oids = unlogged.map(|(oid, _)| *oid).collect();
        }

        for &oid in &*oids {
            self.writer.skip_unlogged(oid.into());
        }
    }

    /// Does what is due once the writer has been given a position between transactions.
    #[inline]
    async fn follow_commit(&mut self) -> Result<()> {
        if let Some(until) = self.writer.deferred_until() {
            return Box::pin(self.request_flush(until)).await;
        }
        if self.writer.is_in_transaction() {
            return Ok(());
        }

        if let Some(changed) = self.relations.deferred.changed.take() {
            self.offset.changed = changed;
        }
        // A check's prunes must precede the transactions that it does not see, so replace a check that is too old.
        if std::mem::take(&mut self.relations.deferred.has_passed_check) {
            Box::pin(self.checks.run()).await?;
        }
        self.settle_if_reached().await
    }

    /// Before the session waits for input, makes sure that the stream will reach `position`. The server sends only
    /// flushed WAL, and committing an empty transaction flushes it.
    async fn request_flush(&mut self, position: u64) -> Result<()> {
        let flushed = &mut self.relations.deferred.flushed;
        if self.feed.buffered_bytes() == 0 && std::mem::replace(flushed, position) != position {
            let sql = format!(
                "SET LOCAL synchronous_commit = local; SELECT txid_current() WHERE pg_current_wal_flush_lsn() < '{}'",
                Lsn(position)
            );
            self.checks.database.connection.query(&sql).await?;
        }
        Ok(())
    }

    async fn change(&mut self, oid: u32, partition: Option<u32>, message: &Message) -> Result<()> {
        if !self.writer.is_in_transaction() {
            return Err(ConnectorError::external(
                "the server sent a change outside a transaction",
            ));
        }

        let leaf = partition.and_then(|oid| self.relations.announced.get(&oid));
        if leaf.is_some_and(|leaf| leaf.relation.replica_identity != b'f') {
            self.relations.partly_logged.insert(oid);
        }
        if let Some(partition) = partition
            && let Some(empty) = self.tables.empty_partitions(oid)
        {
            empty.note_change(partition);
        }

        let version = self.relations.announced.get(&oid).and_then(|one| {
            one.version
                .filter(|_| partition.is_none() && !one.may_have_new_label(message))
        });
        let is_ready = version == Some(self.tables.version);
        if version.is_none() && self.tables.get(oid).is_some() {
            Box::pin(self.define(oid)).await?;
        }
        let is_copied = is_ready || self.tables.get(oid).is_some();
        if is_copied && !is_ready {
            self.map(oid, partition)?;
        }
        self.relations.has_changes |= is_copied;

        let announced = self.relations.announced.get(&oid).filter(|_| is_copied);
        let Some(mapping) = announced.and_then(|one| one.mapping.as_ref()) else {
            self.writer.skip(oid.into());
            self.counts.filtered += 1;
            return Ok(());
        };
        for question in mapping.questions(message) {
            match Box::pin(self.checks.database.connection.query(&question.sql)).await {
                Ok(rows) => question.answer(rows.first().is_some_and(|row| is_true(row, 0))),
                // The value stays undecided, and is treated like one that the log lacks.
                Err(error) if error.code().is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
        if mapping.needs_upserts && matches!(message, Message::Update { .. } | Message::Delete { .. }) {
            return Box::pin(self.send_by_key(oid, message)).await;
        }

        let change = match row_change(mapping, message, &mut self.relations.buffer) {
            Ok(Some(change)) => change,
            Ok(None) => {
                self.counts.filtered += 1;
                return Ok(());
            }
            Err(need) => {
                self.demand(oid, need);
                return Ok(());
            }
        };

        self.send(oid, change);
        Ok(())
    }

    /// Sends an update or a delete of a filtered table whose old rows are not logged.
    async fn send_by_key(&mut self, oid: u32, message: &Message) -> Result<()> {
        let mut outcome = self.changes_by_key(oid, message).await?;
        if matches!(outcome, Err(Unsent::Unreadable)) {
            // Try once more with the current names, because DDL may have followed the change.
            self.checks.run().await?;
            self.send_latest().await?;
            self.map(oid, None)?;
            outcome = self.changes_by_key(oid, message).await?;
        }

        match outcome {
            Ok(KeyedChanges { changes, read_at }) => {
                self.counts.filtered += u64::from(changes.is_empty());
                for change in changes {
                    self.send(oid, change);
                }
                if let Some(position) = read_at {
                    self.writer.defer_commit(position.0);
                }
            }
            Err(Unsent::UnknownKey) => self.demand(oid, INCOMPLETE),
            Err(Unsent::Unreadable) => {
                let reason = "an update omits a large value, and the table is locked or unreadable";
                self.demand(oid, Need::Generation(reason));
            }
        }
        Ok(())
    }

    async fn changes_by_key(&mut self, oid: u32, message: &Message) -> Result<Result<KeyedChanges, Unsent>> {
        let announced = self.relations.announced.get_mut(&oid);
        let mapped = announced.and_then(|one| Some((one.mapping.as_ref()?, &mut one.matching)));
        let Some(((mapping, matching), (definition, _))) = mapped.zip(self.tables.get(oid)) else {
            self.writer.skip(oid.into());
            return Ok(Ok(KeyedChanges::default()));
        };

        self.key_operators.forget_unless(self.tables.version);
        let upserts = Upserts {
            mapping,
            definition,
            checks: &mut self.checks,
            operators: &mut self.key_operators,
            matching,
            xid: self.relations.xid,
        };
        upserts.changes(message).await
    }

    /// Writes a change of a mapped table.
    #[inline]
    fn send(&mut self, oid: u32, change: RowChange) {
        let Some(mapping) = self
            .relations
            .announced
            .get(&oid)
            .and_then(|one| one.mapping.as_ref())
        else {
            return;
        };

        match change {
            RowChange::Insert(_) => self.counts.created += 1,
            RowChange::Update { .. } | RowChange::Upsert(_) => self.counts.updated += 1,
            RowChange::Delete(_) | RowChange::DeleteIfExists(_) => self.counts.deleted += 1,
            RowChange::Truncate | RowChange::Cascade { .. } => {}
        }
        self.counts.streamed += 1;

        if self.writer.change(&mapping.layout, change).is_err() {
            // Start a new generation of the table. Its loads then fail with the same reason, for as long as the row
            // exists.
            self.demand(oid, Need::Generation("a row is too large"));
        }
    }

    /// Sends a definition that is at least as new as the open transaction.
    async fn define(&mut self, oid: u32) -> Result<()> {
        self.checks.cover(self.relations.xid).await?;
        if !self
            .checks
            .latest
            .definitions
            .agrees_on(&self.tables.reading.definitions, oid)
        {
            self.send_latest().await?;
        }
        Ok(())
    }

    /// Maps the table's announcement to the definition that was sent.
    fn map(&mut self, oid: u32, partition: Option<u32>) -> Result<()> {
        let mut announced = self.relations.announced.remove(&oid).ok_or_else(|| {
            ConnectorError::external(format!(
                "the server sent a change of the table with the OID {oid} without describing the table"
            ))
        })?;

        announced.mapping = None;
        announced.matching = MatchingKeys::default();
        if let Some((definition, tracked)) = self.tables.get(oid)
            && let Some(settled) = &tracked.settled
        {
            let leaf = partition.and_then(|oid| self.relations.announced.get(&oid));
            announced.mapping = Mapping::new(
                &announced.relation,
                &self.tables.reading.definitions,
                settled,
                tracked.generation,
            )
            .filter(|mapping| leaf.is_none_or(|leaf| mapping.is_identified_by(&leaf.relation)));
            if let Some(mapping) = &mut announced.mapping {
                let lacks_old_rows = if definition.surveyed.own.is_partitioned {
                    self.relations.partly_logged.contains(&oid)
                } else {
                    announced.relation.replica_identity != b'f'
                };
                mapping.needs_upserts =
                    lacks_old_rows && definition.filter.is_some() && !definition.table.key.is_empty();
            }

            if announced.mapping.is_none() {
                self.demand(
                    oid,
                    Need::Generation(
                        "the columns or the replica identity of a change do not fit its definition",
                    ),
                );
            } else if let Some(gone) = partition
                .map(u64::from)
                .filter(|oid| !tracked.has_partition(*oid))
            {
                self.demand(oid, Need::Prune(vec![gone]));
            }
        }

        announced.version = Some(self.tables.version);
        self.relations.announced.insert(oid, announced);
        Ok(())
    }
}

/// Returns what a message means for the copy, or `None` if the row condition excludes its rows.
#[inline]
fn row_change(
    mapping: &Mapping,
    message: &Message,
    buffer: &mut BytesMut,
) -> Result<Option<RowChange>, Need> {
    let mut row = |tuple: &Tuple, old: Option<&Tuple>| {
        if buffer.capacity() < tuple.byte_len() {
            *buffer = BytesMut::with_capacity(tuple.byte_len().max(BUFFER_BYTES));
        }
        match old {
            Some(old) => mapping
                .encoder
                .encode(updated_cells(old, tuple).map(|(cell, _)| cell), buffer),
            None => mapping.encoder.encode(tuple.cells(), buffer),
        }
        // Give a large row the whole buffer, because reusing the rest of its allocation would keep all of it alive.
        if buffer.len() > BUFFER_BYTES {
            std::mem::take(buffer).freeze()
        } else {
            buffer.split().freeze()
        }
    };

    let admits = |row, old| mapping.admits(row, old).ok_or(INCOMPLETE);
    Ok(match message {
        // A row filter that the publication had at the time can turn an update into such an insert.
        Message::Insert { new, .. } if new.cells().any(|cell| cell == Cell::Unchanged) => {
            return Err(INCOMPLETE);
        }
        Message::Insert { new, .. } => admits(Some(new), None)?.then(|| RowChange::Insert(row(new, None))),
        Message::Update { old, new, .. } => {
            let old = old.as_ref();
            match (admits(old, None)?, admits(Some(new), old)?) {
                (true, true) => Some(RowChange::Update {
                    new: row(new, old),
                    old: old.map(|old| row(old, None)),
                }),
                (true, false) => old.map(|old| RowChange::Delete(row(old, None))),
                (false, true) => Some(RowChange::Insert(row(new, old))),
                (false, false) => None,
            }
        }
        Message::Delete { old, .. } => admits(Some(old), None)?.then(|| RowChange::Delete(row(old, None))),
        _ => Some(RowChange::Truncate),
    })
}
