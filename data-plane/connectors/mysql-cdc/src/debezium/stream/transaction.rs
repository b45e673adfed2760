//! Follows the boundaries of transactions, and moves the position across them.

use std::sync::Arc;

use towpath_cdc::Batch;
use towpath_connect::{Result, Value};
use towpath_mysql_wire::{Flavor, Gtid, GtidSet};

use crate::debezium::records::Records;
use crate::server::position::{Done, Position};

/// How a group of events begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Opening {
    Begin,
    /// MySQL's `XA START`. The group ends when the transaction is prepared.
    Xa,
    /// MariaDB's GTID before a single statement, which has no commit and no transaction metadata.
    Standalone,
}

struct Open {
    opening: Opening,
    /// The index of the current event.
    event: i64,
    /// The number of rows events and statements before the current event.
    step: i64,
    /// The part that was processed before the stream restarted.
    repeated: Option<Done>,
}

pub(super) struct Transaction {
    /// The file that is being read.
    pub(super) file: Arc<str>,
    /// The GTID of the group that is being read, and its text.
    gtid: Option<(Gtid, Arc<str>)>,
    open: Option<Open>,
}

impl Transaction {
    pub(super) fn new(position: &Position) -> Self {
        Self {
            file: Arc::clone(&position.file),
            gtid: None,
            open: None,
        }
    }

    pub(super) fn opening(&self) -> Option<Opening> {
        self.open.as_ref().map(|open| open.opening)
    }

    pub(super) fn set_gtid(&mut self, gtid: Option<Gtid>, records: &mut Records) {
        self.gtid = gtid.map(|gtid| {
            let text = gtid.to_string().into();
            (gtid, text)
        });
        records.origin.gtid = self
            .gtid
            .as_ref()
            .map_or(Value::Null, |(_, text)| Value::from(&**text));
    }

    pub(super) fn count_event(&mut self) {
        if let Some(open) = &mut self.open {
            open.event += 1;
        }
    }

    pub(super) fn begin(
        &mut self,
        opening: Opening,
        pos: u64,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<()> {
        let position = &mut records.position;
        let gtid = self.gtid.as_ref().map(|(_, text)| text);
        // Resume inside a transaction only at the same file position. Another server can split the transaction into
        // different events, so there it is repeated as a whole.
        let is_resumed = position.pos == pos
            && position.file == self.file
            && position
                .gtid
                .as_ref()
                .zip(gtid)
                .is_none_or(|(stored, found)| stored == found);
        if !is_resumed {
            if let (Some(transactions), Some(_)) = (&mut records.common.emitter.transactions, position.done) {
                transactions.reset();
            }
            position.move_to(&self.file, pos);
        }

        match (gtid, &position.gtid) {
            (Some(gtid), _) => position.gtid = Some(Arc::clone(gtid)),
            (None, Some(stored)) => records.origin.gtid = Value::from(&**stored),
            (None, None) => {}
        }
        position.server_id = records.origin.server_id;
        position.time = records.origin.time_us / 1_000_000;

        self.open = Some(Open {
            opening,
            event: 0,
            step: 0,
            repeated: position.done,
        });

        let transactions = &mut records.common.emitter.transactions;
        if let Some(transactions) = transactions.as_mut().filter(|_| opening != Opening::Standalone) {
            let by_position = || format!("file={},pos={pos}", self.file);
            let id = position.gtid.as_deref().map_or_else(by_position, str::to_owned);
            transactions.set_label(id.clone());
            if let Some(record) = transactions.begin(&id, records.origin.time_us / 1000)? {
                batch.push(record);
            }
        }
        Ok(())
    }

    /// The number of the current event's rows that were processed before the stream restarted. `i64::MAX` stands for the
    /// whole event.
    pub(super) fn repeated_rows(&self) -> i64 {
        let rows = |open: &Open| Some(open.repeated?.rows_of(open.event, open.step));
        self.open.as_ref().and_then(rows).unwrap_or_default()
    }

    /// Records that `rows` of the current event's rows have been processed.
    #[inline]
    pub(super) fn advance(&self, rows: i64, position: &mut Position) {
        if let Some(open) = &self.open {
            position.done = Some(open.place(0, rows));
        }
    }

    /// Records that the current rows event or statement has been processed.
    pub(super) fn finish_step(&mut self, position: &mut Position) {
        let is_repeated = self.repeated_rows() == i64::MAX;
        if let Some(open) = &mut self.open {
            if !is_repeated {
                position.done = Some(open.place(1, 0));
            }
            open.step += 1;
        }
    }

    /// Moves a position past the current group, which ends at `end`.
    pub(super) fn pass(&self, end: u64, position: &mut Position) {
        match (&mut position.gtids, &self.gtid, &position.gtid) {
            (Some(gtids), Some((gtid, _)), _) => {
                position.setbacks += i64::from(gtids.is_out_of_order(gtid));
                gtids.add(gtid);
            }
            // A stream that starts at MySQL's `BEGIN` has not seen the GTID.
            (Some(gtids), None, Some(stored)) if self.open.is_some() => {
                if let Ok(stored) = GtidSet::parse(Flavor::MySql, stored) {
                    *gtids = gtids.union(&stored);
                }
            }
            _ => {}
        }
        position.move_to(&self.file, end);
    }

    /// Ends the current group at `end`.
    pub(super) fn commit(&mut self, end: u64, records: &mut Records, batch: &mut Batch) -> Result<()> {
        let position = &mut records.position;
        let origin = &mut records.origin;
        let common = &mut records.common;
        common.metrics.set_log_time(Some(origin.time_us / 1000));
        if matches!(self.opening(), Some(Opening::Begin | Opening::Xa))
            && let Some(transactions) = &mut common.emitter.transactions
            && let Some(record) = transactions.end(origin.time_us / 1000)?
        {
            batch.push(record);
        }

        self.pass(end, position);
        position.server_id = origin.server_id;
        position.time = origin.time_us / 1_000_000;
        self.open = None;
        self.gtid = None;
        origin.thread = Value::Null;
        origin.query = Value::Null;
        Ok(())
    }
}

impl Open {
    #[inline]
    fn place(&self, ahead: i64, row: i64) -> Done {
        Done {
            event: (self.opening != Opening::Xa).then_some(self.event + ahead),
            step: Some(self.step + ahead),
            row,
        }
    }
}
