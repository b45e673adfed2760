//! Holds back the rows of one of the binlog's transactions, because the server can log rows that it then rolls back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_mysql_wire::{Gtid, Rows, TableMap};

use crate::server::binlog::{savepoint_name, table_id};

/// The maximum size of the rows held for one transaction. A larger transaction releases its oldest rows, and rolling
/// those back forces a reload.
const MAX_HELD_BYTES: usize = 4 << 20;
/// The maximum size of the rows held for an XA transaction, and for all prepared ones together. Committing a
/// transaction that exceeded it forces a reload.
pub(super) const MAX_XA_BYTES: usize = 32 << 20;
/// About the memory that an event needs besides its rows.
const EVENT_BYTES: usize = 512;
const MAX_SAVEPOINTS: usize = 10_000;

/// The events of one GTID: a transaction, one phase of an XA transaction, or a single statement.
#[derive(Default)]
pub(super) struct Group {
    /// See [`super::snapshot::place`].
    pub(super) id: u64,
    pub(super) gtid: Option<Gtid>,
    /// In microseconds since 1970.
    pub(super) time: i64,
    pub(super) is_transaction: bool,
    /// Whether its statement only announces or revokes an `ALTER TABLE`.
    pub(super) is_void: bool,
    /// Whether the group has changed state that the offset stores, although the offset's position is still before the
    /// group.
    pub(super) has_statement: bool,
    pub(super) has_ended: bool,
    /// The ID of an XA transaction, which is empty until `XA END`.
    pub(super) xa: Option<String>,
    /// Whether the rows are those of an XA transaction that an earlier group has prepared.
    pub(super) commits_xa: bool,
    pub(super) held: HeldRows,
}

#[derive(Default)]
pub(super) struct HeldRows {
    events: VecDeque<Rows>,
    pub(super) bytes: usize,
    /// The number of events that are no longer held.
    released: usize,
    /// The number of events before each savepoint. `None` for a repeated name, which may be a trigger's own savepoint.
    savepoints: BTreeMap<String, Option<usize>>,
    maps: BTreeMap<u64, Arc<TableMap>>,
    /// The tables whose committed rows are unknown, and which must be reloaded.
    pub(super) unknown: BTreeSet<TableId>,
    is_abandoned: bool,
}

impl Group {
    pub(super) fn push(&mut self, rows: Rows) {
        let held = &mut self.held;
        held.maps
            .entry(rows.table().id)
            .or_insert_with(|| Arc::clone(rows.table()));
        held.bytes += size(&rows);
        held.events.push_back(rows);
        if held.is_abandoned || (self.xa.is_some() && held.bytes > MAX_XA_BYTES) {
            held.abandon();
        }
    }

    /// Returns the next rows that should be sent.
    pub(super) fn release(&mut self) -> Option<Rows> {
        let is_due = self.has_ended || (self.xa.is_none() && self.held.bytes > MAX_HELD_BYTES);
        let rows = self.held.events.pop_front_if(|_| is_due)?;
        self.held.bytes -= size(&rows);
        self.held.released += 1;
        Some(rows)
    }
}

impl HeldRows {
    pub(super) fn from_unknown(tables: impl IntoIterator<Item = TableId>) -> Self {
        Self {
            unknown: tables.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn set_savepoint(&mut self, sql: &str) {
        let count = self.released + self.events.len();
        if let Some(name) = savepoint_name(sql).filter(|_| self.savepoints.len() < MAX_SAVEPOINTS) {
            self.savepoints
                .entry(name)
                .or_insert(Some(count))
                .take_if(|earlier| *earlier != count);
        }
    }

    pub(super) fn roll_back_to(&mut self, sql: &str) {
        let name = savepoint_name(sql).filter(|_| self.savepoints.len() < MAX_SAVEPOINTS);
        let kept = name.and_then(|name| (*self.savepoints.get(&name)?)?.checked_sub(self.released));
        match kept.filter(|kept| *kept <= self.events.len()) {
            Some(kept) => self.bytes -= self.events.drain(kept..).map(|rows| size(&rows)).sum::<usize>(),
            None => self.abandon(),
        }
    }

    pub(super) fn abandon(&mut self) {
        self.unknown
            .extend(std::mem::take(&mut self.maps).values().map(|map| table_id(map)));
        self.events.clear();
        self.bytes = 0;
        self.is_abandoned = true;
    }

    pub(super) fn tables(&self) -> Vec<TableId> {
        self.maps
            .values()
            .map(|map| table_id(map))
            .chain(self.unknown.iter().cloned())
            .collect()
    }
}

fn size(rows: &Rows) -> usize {
    rows.byte_len() + EVENT_BYTES
}
