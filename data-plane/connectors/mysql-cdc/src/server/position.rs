//! The connector's position in the binlog, and its form as a Debezium offset.
//!
//! A stream can only start between transactions, because rows are unreadable without their table map. A position inside
//! a transaction therefore holds the transaction's start, and how much of the transaction to skip when it is read
//! again.

use std::cmp::Ordering;
use std::sync::Arc;

use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};
use towpath_copy::connector::offset::VERSION_KEY;
use towpath_mysql_history::GTID_SETBACKS;
use towpath_mysql_wire::{Flavor, GtidSet, LogPosition};

const STEP_KEY: &str = "towpath_step";
const ROW_KEY: &str = "towpath_row";
const GTID_KEY: &str = "towpath_gtid";

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) file: Arc<str>,
    /// The start of the current transaction, or else the end of the last one.
    pub(crate) pos: u64,
    /// The completed transactions. `None` if the server has no GTIDs, or if the offset had none.
    pub(crate) gtids: Option<GtidSet>,
    /// The value of [`GTID_SETBACKS`].
    pub(crate) setbacks: i64,
    /// The part of the transaction at `pos` that has been processed.
    pub(crate) done: Option<Done>,
    /// The GTID of the transaction at `pos`. MySQL logs it just before that position.
    pub(crate) gtid: Option<Arc<str>>,
    pub(crate) server_id: u32,
    /// The time of the last transaction, in seconds.
    pub(crate) time: i64,
}

/// A place inside a transaction. Everything before it has been processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Done {
    /// The event's index, counted from `BEGIN`. `None` in a MySQL XA transaction, because Debezium does not recognize
    /// the start of one and would skip the events of the next transaction instead.
    pub(crate) event: Option<i64>,
    /// The same place, counting only rows events and statements. Unlike `event`, it does not depend on whether the server
    /// sends its annotations. `None` in an offset of Debezium.
    pub(crate) step: Option<i64>,
    /// The number of that event's rows that have been processed.
    pub(crate) row: i64,
}

impl Done {
    /// The number of an event's rows that were processed. `i64::MAX` stands for the whole event.
    pub(crate) fn rows_of(self, event: i64, step: i64) -> i64 {
        let order = match (self.step, self.event) {
            (Some(done), _) => step.cmp(&done),
            (None, Some(done)) => event.cmp(&done),
            (None, None) => Ordering::Greater,
        };
        match order {
            Ordering::Less => i64::MAX,
            Ordering::Equal => self.row,
            Ordering::Greater => 0,
        }
    }
}

impl Position {
    /// The position at which a snapshot starts.
    pub(crate) fn at(log: LogPosition) -> Self {
        Self {
            file: log.file.into(),
            pos: log.position,
            gtids: log.gtids,
            setbacks: 0,
            done: None,
            gtid: None,
            server_id: 0,
            time: towpath_clock::now_ms().div_euclid(1000),
        }
    }

    pub(crate) fn from_offset(flavor: Flavor, offset: &OffsetMap) -> Result<Self> {
        if offset.get(VERSION_KEY).is_some() {
            return Err(ConnectorError::config(
                "the offset belongs to an ordered copy; set `copy.ordered=true`, or reset the connector's offsets",
            ));
        }

        let text = |key| match offset.get(key) {
            Some(OffsetValue::String(text)) => Some(Arc::clone(text)),
            _ => None,
        };
        let count = |key| match offset.get(key) {
            None | Some(OffsetValue::Null) => Ok(None),
            Some(OffsetValue::Long(number)) if *number >= 0 => Ok(Some(*number)),
            Some(_) => Err(ConnectorError::config(format!(
                "`{key}` in the offset must be an integer that is not negative"
            ))),
        };

        let (Some(file), Some(pos)) = (text("file"), count("pos")?) else {
            return Err(ConnectorError::config(
                "the offset must have `file` and `pos`, such as `binlog.000003` and 154",
            ));
        };
        let gtids = text("gtids")
            .map(|text| GtidSet::parse(flavor, &text))
            .transpose();
        let event = count("event")?;
        let step = count(STEP_KEY)?;

        Ok(Self {
            file,
            pos: pos.cast_unsigned(),
            gtids: gtids.map_err(|error| {
                ConnectorError::config(format!("`gtids` in the offset is invalid: {error}"))
            })?,
            setbacks: count(GTID_SETBACKS)?.unwrap_or_default(),
            done: event.or(step).is_some().then_some(Done {
                event,
                step,
                row: count(ROW_KEY)?.or(count("row")?).unwrap_or_default(),
            }),
            gtid: text(GTID_KEY),
            server_id: count("server_id")?
                .and_then(|id| id.try_into().ok())
                .unwrap_or_default(),
            time: offset.get_long("ts_sec").unwrap_or_default(),
        })
    }

    pub(crate) fn to_offset(&self) -> OffsetMap {
        let positive = |number: Option<i64>| number.filter(|number| *number > 0).map(OffsetValue::Long);
        let event = self.done.and_then(|done| done.event);
        let row = self.done.map(|done| done.row);

        OffsetMap::of_distinct([
            ("ts_sec", Some(self.time.into())),
            ("file", Some(OffsetValue::String(Arc::clone(&self.file)))),
            ("pos", Some(self.pos.cast_signed().into())),
            (
                "gtids",
                self.gtids.as_ref().map(|set| set.to_string().as_str().into()),
            ),
            ("server_id", positive(Some(self.server_id.into()))),
            ("event", positive(event)),
            ("row", positive(row.filter(|_| event.is_some()))),
            (
                STEP_KEY,
                self.done.and_then(|done| done.step).map(OffsetValue::Long),
            ),
            (ROW_KEY, positive(row.filter(|_| event.is_none()))),
            (GTID_SETBACKS, positive(Some(self.setbacks))),
            (GTID_KEY, self.gtid.clone().map(OffsetValue::String)),
        ])
    }

    /// The position of a history record whose change the stream does not repeat when it resumes here.
    pub(crate) fn to_history(&self) -> OffsetMap {
        self.to_offset()
            .with("towpath_completed", OffsetValue::Boolean(true))
    }

    /// Moves to a place between two transactions, or to the start of one.
    pub(crate) fn move_to(&mut self, file: &Arc<str>, pos: u64) {
        if !Arc::ptr_eq(&self.file, file) {
            self.file = Arc::clone(file);
        }
        self.pos = pos;
        self.done = None;
        self.gtid = None;
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.file, self.pos)
    }
}

/// Orders two positions of one server. The number at the end of a file's name can grow by a digit.
pub(crate) fn compare(file: &str, position: u64, other: &LogPosition) -> Ordering {
    (file.len(), file, position).cmp(&(other.file.len(), other.file.as_str(), other.position))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(json: &str) -> Result<Position> {
        Position::from_offset(Flavor::MySql, &serde_json::from_str(json).unwrap())
    }

    #[test]
    fn debezium_offset_skips_already_processed_events_and_rows() {
        let found = position(r#"{"transaction_id":null,"file":"b.000003","pos":2345,"row":3,"event":2}"#);
        let done = found.unwrap().done.unwrap();
        assert_eq!([1, 2, 3].map(|event| done.rows_of(event, 0)), [i64::MAX, 3, 0]);
    }

    #[test]
    fn offset_inside_an_xa_transaction_omits_debezium_event_and_row_fields() {
        let mut inside = position(r#"{"file":"b.000003","pos":2345}"#).unwrap();
        inside.done = Some(Done {
            event: None,
            step: Some(1),
            row: 7,
        });
        let offset = inside.to_offset();
        assert_eq!((offset.get("event"), offset.get("row")), (None, None));
        let read = Position::from_offset(Flavor::MySql, &offset).unwrap();
        assert_eq!(read.done, inside.done);
    }

    #[test]
    fn malformed_offset_error_names_the_invalid_key() {
        for (json, key) in [
            (r#"{"pos":4}"#, "`file`"),
            (r#"{"file":"b.1","pos":"4"}"#, "`pos`"),
            (r#"{"file":"b.1","pos":4,"gtids":"1-10"}"#, "`gtids`"),
        ] {
            let error = position(json).err().unwrap();
            assert!(error.message().contains(key), "{json}: {error}");
        }
    }
}
