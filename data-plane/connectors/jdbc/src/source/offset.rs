//! Source partitions and offsets, in the formats that the Java connectors store.

use std::sync::{Arc, LazyLock};

use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};
use towpath_java_time::moment::Moment;
use towpath_sql_client::table::TableId;

use super::keys::choices::Mode;

const INCREMENTING: &str = "incrementing";
const TIMESTAMP: &str = "timestamp";
const TIMESTAMP_NANOS: &str = "timestamp_nanos";
/// The state of [`crate::source::look_back`].
pub(crate) const LOOK_BACK: &str = "towpath_look_back";
const PROTOCOL: &str = "protocol";
const TABLE: &str = "table";
const QUERY: &str = "query";

/// The offset keys, shared so that creating a row's offset allocates no strings.
static KEYS: LazyLock<[Arc<str>; 3]> =
    LazyLock::new(|| [INCREMENTING, TIMESTAMP, TIMESTAMP_NANOS].map(Arc::from));

/// The read position. A component is `None` if the mode does not use it or it is not known yet. Positions
/// sort in the order in which rows are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) timestamp: Option<Moment>,
    pub(crate) incrementing: Option<i64>,
}

impl Position {
    /// Parses a stored offset. `timestamp_nanos` holds the entire fractional second, so it replaces the fraction in
    /// `timestamp`.
    pub(crate) fn from_map(map: &OffsetMap) -> Self {
        let timestamp = map.get_long(TIMESTAMP).map(|millis| {
            let moment = Moment::from_millis(millis);
            match map.get_long(TIMESTAMP_NANOS) {
                Some(nanos) => Moment::new(moment.seconds(), nanos),
                None => moment,
            }
        });
        Self {
            incrementing: map.get_long(INCREMENTING),
            timestamp,
        }
    }

    pub(crate) fn to_map(self) -> OffsetMap {
        let [incrementing, timestamp, nanos] = &*KEYS;
        let Some(moment) = self.timestamp else {
            return match self.incrementing {
                Some(id) => OffsetMap::single(Arc::clone(incrementing), OffsetValue::Long(id)),
                None => OffsetMap::new(),
            };
        };
        let mut map = OffsetMap::single(Arc::clone(nanos), OffsetValue::Long(moment.nanos().into()));
        if let Some(id) = self.incrementing {
            map.insert(Arc::clone(incrementing), id);
        }
        map.insert(Arc::clone(timestamp), moment.millis());
        map
    }
}

/// Computes the offset for each record as rows are read in order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Advance {
    /// All rows up to this position have been read.
    complete: Position,
    conservative: bool,
}

impl Advance {
    /// Starts at the position `start`. With `conservative`, the offset advances to a timestamp only at the last row
    /// that has it, so a restart between rows with the same timestamp loses none of them.
    pub(crate) fn new(start: Position, conservative: bool) -> Self {
        Self {
            complete: start,
            conservative,
        }
    }

    pub(crate) fn position(&self) -> Position {
        self.complete
    }

    pub(crate) fn is_conservative(&self) -> bool {
        self.conservative
    }

    /// Returns the offset for the record of `row`. `next` is the following row in the result, if any.
    pub(crate) fn carried_by(&mut self, row: Position, next: Option<Position>) -> Position {
        if !self.conservative || next.is_none_or(|next| next.timestamp != row.timestamp) {
            self.complete = row;
        }
        self.complete
    }
}

/// The source partition of a table or query.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    /// The partition that records are emitted with.
    pub(crate) current: Arc<OffsetMap>,
    /// The partitions used by other versions of the Java connector. They are read if `current` has no offset.
    pub(crate) others: Vec<OffsetMap>,
}

impl Partition {
    pub(crate) fn for_query() -> Self {
        Self {
            current: Arc::new(OffsetMap::new().with(QUERY, "query")),
            others: Vec::new(),
        }
    }

    /// Creates the partition for a table. Pass the database name as `catalog` if some Java driver versions prefix it.
    pub(crate) fn for_table(table: &TableId, mode: Mode, catalog: Option<&str>) -> Self {
        let bare = OffsetMap::new().with(TABLE, table.name.as_str());
        if mode == Mode::Bulk {
            return Self {
                current: Arc::new(bare),
                others: Vec::new(),
            };
        }
        let named = |name: String| OffsetMap::new().with(PROTOCOL, "1").with(TABLE, name.as_str());
        let with_catalog = catalog.map(|catalog| named(format!("{catalog}.{table}")));
        Self {
            current: Arc::new(named(table.to_string())),
            others: with_catalog.into_iter().chain([bare]).collect(),
        }
    }
}

/// Validates a user-supplied partition and offset.
///
/// # Errors
/// Returns a `Config` error that describes the expected format.
pub(crate) fn check(partition: Option<&OffsetMap>, offset: &OffsetMap) -> Result<()> {
    if !partition.is_some_and(is_partition) {
        return Err(ConnectorError::config(
            "a source partition of this connector is `{\"protocol\":\"1\",\"table\":\"SCHEMA.TABLE\"}`, \
             `{\"table\":\"TABLE\"}` or `{\"query\":\"query\"}`",
        ));
    }
    for (key, value) in offset.iter().filter(|(key, _)| *key != LOOK_BACK) {
        if ![INCREMENTING, TIMESTAMP, TIMESTAMP_NANOS].contains(&key) {
            return Err(ConnectorError::config(format!(
                "a source offset of this connector has no key `{key}`; it has `incrementing`, `timestamp` (milliseconds \
                 since 1970) and `timestamp_nanos`"
            )));
        }
        if !matches!(value, OffsetValue::Long(_)) {
            return Err(ConnectorError::config(format!(
                "`{key}` of a source offset must be an integer"
            )));
        }
    }
    Ok(())
}

fn is_partition(partition: &OffsetMap) -> bool {
    let is_text = |key: &str| matches!(partition.get(key), Some(OffsetValue::String(_)));
    let is_table = is_text(TABLE) && partition.iter().all(|(key, _)| key == TABLE || key == PROTOCOL);
    let is_query = is_text(QUERY) && partition.iter().len() == 1;
    is_table || is_query
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(json: &str) -> OffsetMap {
        serde_json::from_str(json).unwrap()
    }

    fn at(millis: i64) -> Position {
        Position {
            incrementing: None,
            timestamp: Some(Moment::from_millis(millis)),
        }
    }

    #[test]
    fn source_offset_json_matches_the_java_connector() {
        let json = r#"{"timestamp_nanos":0,"incrementing":5001,"timestamp":1672835217000}"#;
        let position = Position::from_map(&map(json));
        assert_eq!(position.incrementing, Some(5001));
        assert_eq!(position.timestamp, Some(Moment::from_millis(1_672_835_217_000)));
        assert_eq!(serde_json::to_string(&position.to_map()).unwrap(), json);
        let only_id = Position {
            incrementing: Some(7),
            timestamp: None,
        };
        assert_eq!(
            serde_json::to_string(&only_id.to_map()).unwrap(),
            r#"{"incrementing":7}"#
        );
    }

    #[test]
    fn timestamp_nanos_overrides_the_millisecond_fraction() {
        let with = Position::from_map(&map(r#"{"timestamp":1500,"timestamp_nanos":500123456}"#));
        assert_eq!(with.timestamp, Some(Moment::new(1, 500_123_456)));
        let json = serde_json::to_string(&with.to_map()).unwrap();
        assert_eq!(json, r#"{"timestamp_nanos":500123456,"timestamp":1500}"#);
        let without = Position::from_map(&map(r#"{"timestamp":1500}"#));
        assert_eq!(without.timestamp, Some(Moment::from_millis(1500)));
        let before_epoch = Position::from_map(&map(r#"{"timestamp":-500,"timestamp_nanos":500000000}"#));
        assert_eq!(before_epoch.timestamp, Some(Moment::from_millis(-500)));
    }

    #[test]
    fn offset_advances_to_a_timestamp_only_after_its_last_row() {
        let rows = [at(1), at(1), at(2)];
        let carried = |conservative| {
            let mut advance = Advance::new(at(0), conservative);
            let next = |index: usize| rows.get(index + 1).copied();
            let carry = |(index, row): (usize, &Position)| advance.carried_by(*row, next(index));
            rows.iter().enumerate().map(carry).collect::<Vec<_>>()
        };
        assert_eq!(carried(true), [at(0), at(1), at(2)]);
        assert_eq!(carried(false), rows);
    }

    #[test]
    fn source_partition_json_matches_the_java_connector() {
        let table = TableId {
            container: Some("demo".to_owned()),
            name: "accounts".to_owned(),
        };
        let json = |map: &OffsetMap| serde_json::to_string(map).unwrap();
        let partition = Partition::for_table(&table, Mode::Timestamp, Some("bank"));
        assert_eq!(
            json(&partition.current),
            r#"{"protocol":"1","table":"demo.accounts"}"#
        );
        let others: Vec<String> = partition.others.iter().map(json).collect();
        let with_catalog = r#"{"protocol":"1","table":"bank.demo.accounts"}"#;
        assert_eq!(others, [with_catalog, r#"{"table":"accounts"}"#]);
        let bulk = Partition::for_table(&table, Mode::Bulk, None);
        assert_eq!(json(&bulk.current), r#"{"table":"accounts"}"#);
        assert_eq!(json(&Partition::for_query().current), r#"{"query":"query"}"#);
    }

    #[test]
    fn malformed_offsets_are_rejected() {
        let fine =
            |partition, offset| check(Some(&map(partition)), &map(offset)).map_err(|error| error.to_string());
        let five = r#"{"incrementing":5}"#;
        fine(r#"{"protocol":"1","table":"a.b"}"#, five).unwrap();
        fine(r#"{"table":"b"}"#, "{}").unwrap();
        fine(r#"{"query":"query"}"#, r#"{"timestamp":1,"timestamp_nanos":0}"#).unwrap();
        fine(r#"{"file":"b"}"#, five).unwrap_err();
        fine(r#"{"table":7}"#, five).unwrap_err();
        check(None, &map(five)).unwrap_err();
        assert!(
            fine(r#"{"table":"b"}"#, r#"{"position":5}"#)
                .unwrap_err()
                .contains("position")
        );
        assert!(
            fine(r#"{"table":"b"}"#, r#"{"incrementing":"5"}"#)
                .unwrap_err()
                .contains("integer")
        );
    }
}
