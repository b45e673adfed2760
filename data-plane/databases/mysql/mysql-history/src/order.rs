//! Orders the records of a history relative to an offset.

use std::cmp::Ordering;

use towpath_connect::{OffsetMap, OffsetValue};
use towpath_mysql_wire::GtidSet;

use crate::Scope;

/// The key that marks a position as already including its statement. Without it, `gtids` are those before the
/// statement, as in Debezium.
const COMPLETED: &str = "towpath_completed";
/// The key that counts *setbacks*: how often MariaDB's GTID sequence numbers have decreased since the snapshot, as
/// happens on a replica with its own writes.
pub const GTID_SETBACKS: &str = "towpath_gtid_setbacks";
const SNAPSHOT: &str = "snapshot";

/// Where a record is, relative to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordOrder {
    Before,
    /// The statement belongs to the transaction at which the stream resumes, so the stream may deliver it again.
    AtOffset,
    After,
}

pub(crate) struct Position<'a> {
    fields: &'a OffsetMap,
    /// The GTIDs of only those sources that the connector admits.
    gtids: Option<GtidSet>,
    all_gtids: Option<GtidSet>,
}

impl<'a> Position<'a> {
    pub(crate) fn new(fields: &'a OffsetMap, scope: &Scope) -> Self {
        let gtids = text(fields, "gtids").filter(|text| !text.trim().is_empty());
        let all_gtids = gtids.and_then(|text| GtidSet::parse(scope.flavor, text).ok());
        let mut gtids = all_gtids.clone();
        if let Some(gtids) = &mut gtids {
            gtids.retain_sources(&*scope.admits_gtid_source);
        }
        Self {
            fields,
            gtids,
            all_gtids,
        }
    }

    /// Whether a record with this position is before, at or after `offset`.
    pub(crate) fn order(&self, offset: &Position<'_>) -> RecordOrder {
        let record = self.fields;
        let by_file = compare_files(self.fields, offset.fields);
        let is_settled = is_snapshot(record) || record.get(COMPLETED).is_some();
        let same_transaction = if is_settled {
            RecordOrder::Before
        } else {
            RecordOrder::AtOffset
        };
        let before_if = |is_before| {
            if is_before {
                RecordOrder::Before
            } else {
                RecordOrder::After
            }
        };

        // Order by the setback counts if they differ, because sequence numbers cannot order two positions with a
        // setback between them. The binlog file order must agree, because the count restarts with a new snapshot or an
        // offset written by Debezium.
        let [own, reached] = [record, offset.fields].map(|fields| number(fields, GTID_SETBACKS));
        if own != reached && by_file == Some(own.cmp(&reached)) {
            return before_if(own < reached);
        }

        match (&self.gtids, &offset.gtids) {
            (Some(recorded), Some(reached)) if !recorded.is_subset_of(reached) => RecordOrder::After,
            (Some(recorded), Some(reached)) if !reached.is_subset_of(recorded) => RecordOrder::Before,
            // Compare the unfiltered GTID sets, because a statement from a source that the connector does not admit
            // leaves the filtered set unchanged.
            (Some(_), Some(_)) if record.get(COMPLETED).is_some() => {
                let sets = self.all_gtids.as_ref().zip(offset.all_gtids.as_ref());
                before_if(sets.is_none_or(|(recorded, reached)| recorded.is_subset_of(reached)))
            }
            (Some(_), Some(_)) if is_settled => RecordOrder::Before,
            // Use the binlog file to break the tie. Debezium ignores the file here, so it applies later statements if
            // its GTID set has stopped advancing.
            (Some(_), Some(_)) if is_snapshot(offset.fields) || by_file == Some(Ordering::Greater) => {
                RecordOrder::After
            }
            (Some(_), Some(_)) => RecordOrder::AtOffset,
            // GTIDs were enabled after the record was written.
            (None, Some(_)) => RecordOrder::Before,
            (recorded, None) => {
                let servers = [record, offset.fields].map(|fields| number(fields, "server_id"));
                match (servers, by_file) {
                    (_, Some(Ordering::Equal)) => same_transaction,
                    ([Some(first), Some(second)], _) if first != second => {
                        before_if(number(record, "ts_sec") <= number(offset.fields, "ts_sec"))
                    }
                    (_, Some(order)) => before_if(order.is_lt()),
                    // The binlog was renamed. A record without GTIDs is assumed to be from the earlier binlog.
                    (_, None) => before_if(recorded.is_none()),
                }
            }
        }
    }
}

pub(crate) fn is_snapshot(position: &OffsetMap) -> bool {
    !matches!(
        position.get(SNAPSHOT),
        None | Some(OffsetValue::Null | OffsetValue::Boolean(false))
    )
}

/// Compares by file and byte position. Returns `None` if the files have different base names.
pub(crate) fn compare_files(first: &OffsetMap, second: &OffsetMap) -> Option<Ordering> {
    let positions = number(first, "pos").cmp(&number(second, "pos"));
    Some(compare_file_names(text(first, "file")?, text(second, "file")?)?.then(positions))
}

/// Compares binlog file names by their numeric suffix, which can have more digits in a later file. Returns `None` if
/// the base names differ.
pub(crate) fn compare_file_names(first: &str, second: &str) -> Option<Ordering> {
    let first = first.rsplit_once('.')?;
    let second = second.rsplit_once('.')?;
    let order = first.1.parse::<u64>().ok()?.cmp(&second.1.parse().ok()?);
    (first.0 == second.0).then_some(order)
}

/// The position to store for a statement of the binlog. The progress of snapshots and transactions is omitted.
pub(crate) fn of_statement(offset: &OffsetMap) -> OffsetMap {
    select(
        offset,
        &[
            "ts_sec",
            "file",
            "pos",
            "gtids",
            "server_id",
            "event",
            COMPLETED,
            GTID_SETBACKS,
        ],
    )
}

/// The position to store for definitions that were read from the server, and are valid from the start of the offset's
/// transaction.
pub(crate) fn of_definitions(offset: &OffsetMap) -> OffsetMap {
    select(
        offset,
        &["ts_sec", "file", "pos", "gtids", "server_id", GTID_SETBACKS],
    )
    .with(SNAPSHOT, "INITIAL")
}

fn select(offset: &OffsetMap, keys: &[&'static str]) -> OffsetMap {
    let mut selected = OffsetMap::new();
    for &key in keys {
        // Omit empty values, because Debezium would order a record with an empty GTID set after an offset with the same
        // set.
        if let Some(value) = offset.get(key).filter(|_| text(offset, key) != Some("")) {
            selected.insert_static(key, value.clone());
        }
    }
    selected
}

pub(crate) fn text<'a>(position: &'a OffsetMap, key: &str) -> Option<&'a str> {
    match position.get(key)? {
        OffsetValue::String(text) => Some(text),
        _ => None,
    }
}

fn number(position: &OffsetMap, key: &str) -> Option<i64> {
    position
        .get_long(key)
        .or_else(|| text(position, key)?.parse().ok())
}
