//! The form of [`Requests`] in an offset. The fields that start with `incremental_snapshot_` are Debezium's.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};

use super::unread::UnreadTables;
use super::{Collection, Cursor, Requests};
use crate::auto_backfill::{Extent, Withheld};
use crate::java_key;
use crate::signals::topic::TopicPosition;

const COLLECTIONS: &str = "incremental_snapshot_collections";
const LAST_KEY: &str = "incremental_snapshot_primary_key";
const MAXIMUM_KEY: &str = "incremental_snapshot_maximum_key";
const CORRELATION_ID: &str = "incremental_snapshot_correlation_id";
/// The field that is stored instead of `COLLECTIONS` and the two key fields while Debezium's task would fail on one of
/// the table names.
const OWN_COLLECTIONS: &str = "towpath_incremental_collections";
/// The field with the names of the automatic reads that have not started, by extent. `COLLECTIONS` has no room for
/// thousands of tables.
const AUTOMATIC: &str = "towpath_automatic_reads";
const CURSOR: &str = "towpath_incremental_cursor";
const PAUSED: &str = "towpath_incremental_paused";
const BLOCKING: &str = "towpath_blocking_snapshots";
const WITHHELD: &str = "towpath_withheld_tables";
/// The tables whose existing rows no snapshot has read. [`crate::FilterHistory`] restores this field.
pub(crate) const UNREAD: &str = "towpath_unread_tables";
const MISSED_AT: &str = "towpath_unread_times";
const REPEATED_SNAPSHOT: &str = "towpath_repeated_snapshot";
/// The field with the pending signals. `kcctl backfill` appends to it.
pub const SIGNALS: &str = "towpath_signals";
/// The position in the topic of the `kafka` signal channel.
const SIGNAL_POSITION: &str = "towpath_signal_position";

type Field = (&'static str, OffsetValue);

/// The requests as the fields of an offset. They are serialized once, so that each record only has to share them.
///
/// Invariant: the fields never change. [`Requests::refresh`] replaces them all.
#[derive(Debug, Default)]
pub(super) struct OffsetFields {
    fields: Vec<Field>,
    /// The approximate size of `fields` as JSON.
    bytes: usize,
}

impl OffsetFields {
    pub(super) fn encode(requests: &Requests) -> Self {
        let mut fields = queue_fields(requests);

        if !requests.signals.is_empty() {
            fields.push((SIGNALS, json(&requests.signals)));
        }
        if let Some(position) = requests.channels.topic_position() {
            fields.push((SIGNAL_POSITION, json(position)));
        }
        if !requests.blocking.is_empty() {
            fields.push((BLOCKING, json(&requests.blocking)));
        }

        if let Some(tables) = requests.withheld.stored() {
            fields.push((WITHHELD, json(&tables)));
        }
        if !requests.unread.names().is_empty() {
            fields.push((UNREAD, json(requests.unread.names())));
        }
        if requests.gaps.is_snapshot_repeated() {
            fields.push((REPEATED_SNAPSHOT, OffsetValue::Boolean(true)));
        }
        let missed_times = requests.unread.missed_times();
        if !missed_times.is_empty() {
            fields.push((MISSED_AT, json(&missed_times)));
        }

        let sizes = fields.iter().map(|(_, value)| match value {
            OffsetValue::String(text) => text.len() + text.matches('"').count(),
            _ => 0,
        });
        let bytes = sizes.sum();
        Self { fields, bytes }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn store(&self, offset: &mut OffsetMap) {
        for (key, value) in &self.fields {
            offset.insert_static(key, value.clone());
        }
    }
}

/// The fields of the incremental snapshot.
fn queue_fields(requests: &Requests) -> Vec<Field> {
    let mut tables = Vec::new();
    let mut automatic = BTreeMap::<_, Vec<_>>::new();
    for table in requests.queue.iter().filter(|table| !table.is_unmatched) {
        match table.automatic.filter(|_| !tables.is_empty()) {
            Some(extent) => automatic.entry(extent).or_default().push(&table.name),
            None => tables.push(table),
        }
    }
    if tables.is_empty() {
        return Vec::new();
    }

    let start = Cursor::default();
    let cursor = if requests.cursor.is_private {
        &start
    } else {
        &requests.cursor
    };

    let mut fields = Vec::new();
    if !automatic.is_empty() {
        fields.push((AUTOMATIC, json(&automatic)));
    }
    if tables.iter().all(|table| table.has_name_that_debezium_parses()) {
        let [after, maximum] = cursor.java_keys();
        fields.extend([
            (COLLECTIONS, json(&tables)),
            (LAST_KEY, after.into()),
            (MAXIMUM_KEY, maximum.into()),
        ]);
    } else {
        fields.push((OWN_COLLECTIONS, json(&tables)));
    }

    let correlation_id = requests.correlation_id.as_deref();
    fields.push((
        CORRELATION_ID,
        correlation_id.map_or(OffsetValue::Null, Into::into),
    ));
    fields.push((CURSOR, json(cursor)));
    if requests.is_paused {
        fields.push((PAUSED, OffsetValue::Boolean(true)));
    }
    fields
}

/// Decodes the requests from an offset. The caller must call [`Requests::refresh`] on the result.
pub(super) fn decode(offset: &OffsetMap) -> Result<Requests> {
    let keys = [LAST_KEY, MAXIMUM_KEY].map(|name| text(offset, name).unwrap_or(java_key::NULL));
    let cursor = Cursor::restore(parsed(offset, CURSOR)?, keys);

    let mut queue: Vec<Collection> = parsed(offset, COLLECTIONS)?
        .or(parsed(offset, OWN_COLLECTIONS)?)
        .unwrap_or_default();
    let automatic: BTreeMap<Extent, Vec<String>> = parsed(offset, AUTOMATIC)?.unwrap_or_default();
    for (extent, names) in automatic {
        queue.extend(names.iter().map(|name| Collection::automatic(name, extent)));
    }

    let mut requests = Requests {
        signals: parsed(offset, SIGNALS)?.unwrap_or_default(),
        cursor: if queue.is_empty() {
            Cursor::default()
        } else {
            cursor
        },
        is_paused: !queue.is_empty() && offset.get(PAUSED) == Some(&OffsetValue::Boolean(true)),
        queue,
        correlation_id: text(offset, CORRELATION_ID).map(str::to_owned),
        blocking: parsed(offset, BLOCKING)?.unwrap_or_default(),
        withheld: Withheld::new(parsed(offset, WITHHELD)?.unwrap_or_default()),
        unread: UnreadTables::new(parsed(offset, MISSED_AT)?.unwrap_or_default()),
        ..Requests::default()
    };
    requests
        .gaps
        .set_snapshot_repeated(offset.get(REPEATED_SNAPSHOT).is_some());
    Ok(requests)
}

pub(super) fn withheld_names(offset: &OffsetMap) -> Vec<String> {
    let tables = parsed::<BTreeMap<String, IgnoredAny>>(offset, WITHHELD);
    tables.ok().flatten().unwrap_or_default().into_keys().collect()
}

pub(super) fn topic_position(offset: &OffsetMap) -> Result<Option<TopicPosition>> {
    parsed(offset, SIGNAL_POSITION)
}

/// The position in the signal topic at which Debezium could continue from this offset. `None` while the offset has
/// requests in a form that Debezium would discard.
pub(crate) fn portable_topic_position(offset: &OffsetMap) -> Option<TopicPosition> {
    let has_own_requests = [SIGNALS, BLOCKING].iter().any(|key| offset.get(key).is_some());
    parsed(offset, SIGNAL_POSITION)
        .ok()?
        .filter(|_| !has_own_requests)
}

fn text<'a>(offset: &'a OffsetMap, key: &str) -> Option<&'a str> {
    match offset.get(key) {
        Some(OffsetValue::String(text)) => Some(text),
        _ => None,
    }
}

fn parsed<T: DeserializeOwned>(offset: &OffsetMap, key: &str) -> Result<Option<T>> {
    text(offset, key)
        .map(serde_json::from_str)
        .transpose()
        .map_err(|error| {
            ConnectorError::config(format!(
                "`{key}` in the offset is invalid: {error}; correct or remove it with `kcctl patch offsets`"
            ))
        })
}

fn json(value: &impl Serialize) -> OffsetValue {
    serde_json::to_string(value).map_or(OffsetValue::Null, |text| text.as_str().into())
}
