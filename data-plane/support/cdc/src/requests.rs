//! The snapshots that were requested while the connector streams, and their form in an offset.
//!
//! A signal is part of every offset from its arrival until it has been carried out, so a restart cannot lose it.

mod actions;
mod blocking;
mod chunk;
mod gaps;
mod incremental;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use towpath_connect::{ConnectorError, Finding, OffsetMap, OffsetValue, Result};

pub use self::chunk::{Chunk, ChunkBuffer, ChunkReader, ChunkRows, null_in_key, too_many_ties};
pub use self::incremental::Unreadable;
use crate::auto_backfill::{BackfillCounts, Extent, Withheld};
use crate::java_key::{self, JavaType};
use crate::metrics::count;
use crate::signals::topic::{Delivery, TopicPosition};
use crate::signals::{Signal, SignalSettings};
use crate::status::Reads;
use crate::verify::Repairs;
use crate::{Emitter, TableId};

const COLLECTIONS: &str = "incremental_snapshot_collections";
const LAST_KEY: &str = "incremental_snapshot_primary_key";
const MAXIMUM_KEY: &str = "incremental_snapshot_maximum_key";
const CORRELATION_ID: &str = "incremental_snapshot_correlation_id";
/// Replaces `COLLECTIONS` and the two keys while Debezium's task would fail on one of the names.
const OWN_COLLECTIONS: &str = "towpath_incremental_collections";
/// The names of the automatic reads that have not started, by extent. `COLLECTIONS` has no room for thousands.
const AUTOMATIC: &str = "towpath_automatic_reads";
const CURSOR: &str = "towpath_incremental_cursor";
const PAUSED: &str = "towpath_incremental_paused";
const BLOCKING: &str = "towpath_blocking_snapshots";
const WITHHELD: &str = "towpath_withheld_tables";
/// The tables whose existing rows no snapshot has read. [`crate::FilterHistory`] restores this field.
pub(crate) const UNREAD: &str = "towpath_unread_tables";
const MISSED_AT: &str = "towpath_unread_times";
const REPEATED_SNAPSHOT: &str = "towpath_repeated_snapshot";
/// `kcctl backfill` appends to this field.
pub const SIGNALS: &str = "towpath_signals";
/// The position in the topic of the `kafka` signal channel.
const SIGNAL_POSITION: &str = "towpath_signal_position";
/// How long a finished read is remembered, for a check that notices only afterwards that the table needed it.
const READS_KEPT_FOR: Duration = Duration::from_secs(300);

/// Call [`Self::refresh`] after changing a field.
#[derive(Debug, Default)]
pub struct Requests {
    /// The signals that have not been carried out.
    pub signals: Vec<Signal>,
    /// The tables of the incremental snapshot. The first one is being read.
    pub queue: Vec<Collection>,
    pub cursor: Cursor,
    pub is_paused: bool,
    /// The id of the last signal that added to `queue`.
    pub correlation_id: Option<String>,
    pub blocking: Vec<Blocking>,
    /// These precede the other reads, and are not part of the offset.
    pub repairs: Repairs,
    pub(crate) withheld: Withheld,
    pub(crate) backfills: BackfillCounts,
    pub(crate) reads: Arc<Reads>,
    /// See [`Self::add_unread`].
    pub(crate) unread: BTreeSet<String>,
    /// See [`Self::add_missed`].
    missed_at: BTreeMap<String, i64>,
    /// See [`Self::mark_snapshot_repeated`].
    is_snapshot_repeated: bool,
    /// See [`Self::report_lost_changes`].
    lost_changes: Option<Finding>,
    /// The tables of [`Self::report_abandoned_reloads`], each with the time of its report.
    abandoned_reloads: BTreeMap<String, i64>,
    /// When a requested snapshot last finished each table. Older entries are dropped after [`READS_KEPT_FOR`].
    read_at: BTreeMap<String, Instant>,
    /// The tables of the last requested snapshot that was abandoned, until they are read.
    pub(crate) abandoned: Vec<String>,
    /// See [`Self::take_restart`].
    pub(crate) is_restarted: bool,
    fields: Vec<(&'static str, OffsetValue)>,
    /// See [`Self::stored_bytes`].
    bytes: usize,
    file_read_at: Option<Instant>,
    /// The position after the signals that were received from the signal topic.
    topic_position: Option<TopicPosition>,
    /// Whether the signal topic may have signals that have not been received. A run must not end before it has them.
    pub(crate) awaits_topic: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Collection {
    #[serde(rename = "incremental_snapshot_collections_id")]
    pub name: String,
    #[serde(rename = "incremental_snapshot_collections_additional_condition")]
    pub condition: Option<String>,
    #[serde(rename = "incremental_snapshot_collections_surrogate_key")]
    pub surrogate_key: Option<String>,
    #[serde(rename = "incremental_snapshot_collections_correlation_id")]
    pub correlation_id: Option<String>,
    /// Set if `auto.backfill` queued the read. Debezium and earlier releases ignore it, and read the whole table.
    #[serde(
        rename = "towpath_automatic",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub automatic: Option<Extent>,
    /// Whether `name` is an entry of a signal that matched no table. Such an entry is only reported. It is not stored,
    /// because Debezium fails on an offset with a name that it cannot parse.
    #[serde(skip)]
    pub is_unmatched: bool,
}

impl Collection {
    fn covers_table(&self) -> bool {
        let has_condition = self
            .condition
            .as_ref()
            .is_some_and(|condition| !condition.trim().is_empty());
        !has_condition && self.automatic != Some(Extent::OneRow)
    }

    /// Quoting the name would not help, because Debezium stores it again without quotes.
    fn has_name_that_debezium_parses(&self) -> bool {
        let is_special = |letter: char| letter.is_whitespace() || "\"'`".contains(letter);
        self.name
            .split('.')
            .all(|part| !part.is_empty() && !part.contains(is_special))
    }
}

/// The position in the table that is being read. Keys are the text of their columns.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies the table and its key columns. `None` at the start, and if Debezium stored the position.
    pub signature: Option<String>,
    /// The last key that was emitted.
    pub after: Option<Vec<String>>,
    /// The greatest key when the table was started. Later rows come from the log.
    pub maximum: Option<Vec<String>>,
    pub rows: usize,
    /// How many of `rows` could not be converted, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_rows: Option<usize>,
    /// `after` and `maximum` in Debezium's form.
    #[serde(skip)]
    serialized: Option<[String; 2]>,
    /// The attempts at the next chunk that have failed with a transient error.
    #[serde(skip)]
    failures: u32,
    /// The stream runs alone until this time.
    #[serde(skip)]
    retry_at: Option<Instant>,
    #[serde(skip)]
    lock_logged_at: Option<Instant>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Blocking {
    pub tables: Vec<String>,
    /// The statements that replace the default `SELECT`, by table.
    pub statements: BTreeMap<String, String>,
    /// The connector's own record of what has been read.
    pub progress: serde_json::Value,
    /// The attempts that have failed since `progress` last changed.
    #[serde(default)]
    pub failures: u32,
}

impl Blocking {
    fn whole_tables(&self) -> impl Iterator<Item = &String> {
        self.tables
            .iter()
            .filter(|table| !self.statements.contains_key(*table))
    }
}

impl Cursor {
    /// Starts the table again unless the position is valid for this key. `types` is `None` if a column has no known
    /// Java type. Returns whether a position was discarded.
    pub fn bind(&mut self, signature: &str, types: Option<&[JavaType]>) -> bool {
        let fits = |key: &Option<Vec<String>>| {
            key.as_ref()
                .zip(types)
                .is_some_and(|(key, types)| key.len() == types.len())
        };
        let is_valid = match &self.signature {
            Some(stored) => stored == signature,
            None => fits(&self.after) && fits(&self.maximum),
        };
        let had_position = self.after.is_some()
            || self
                .serialized
                .as_ref()
                .is_some_and(|[after, _]| after != java_key::NULL);
        if !is_valid {
            *self = Self::default();
        }
        self.signature = Some(signature.to_owned());
        had_position && !is_valid
    }

    /// If the key has no Java form, Debezium would start the table again.
    pub fn advance(&mut self, after: Vec<String>, types: Option<&[JavaType]>) {
        let encode = |key: &[String]| java_key::encode(types?, key);
        self.serialized = encode(&after)
            .zip(self.maximum.as_deref().and_then(encode))
            .map(Into::into);
        (self.after, self.failures) = (Some(after), 0);
    }
}

impl Requests {
    /// # Errors
    /// `Config` if a field is malformed.
    pub fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let key = |name| text(offset, name).unwrap_or(java_key::NULL);
        let mut cursor = parsed(offset, CURSOR)?.unwrap_or_else(|| Cursor {
            after: java_key::decode(key(LAST_KEY)),
            maximum: java_key::decode(key(MAXIMUM_KEY)),
            ..Cursor::default()
        });
        cursor.serialized = Some([LAST_KEY, MAXIMUM_KEY].map(|name| key(name).to_owned()));
        let mut queue: Vec<Collection> = parsed(offset, COLLECTIONS)?
            .or(parsed(offset, OWN_COLLECTIONS)?)
            .unwrap_or_default();
        let automatic: BTreeMap<Extent, Vec<String>> = parsed(offset, AUTOMATIC)?.unwrap_or_default();
        for (extent, names) in automatic {
            queue.extend(names.iter().map(|name| Collection::automatic(name, extent)));
        }
        let mut requests = Self {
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
            missed_at: parsed(offset, MISSED_AT)?.unwrap_or_default(),
            is_snapshot_repeated: offset.get(REPEATED_SNAPSHOT).is_some(),
            ..Self::default()
        };
        requests.refresh();
        Ok(requests)
    }

    pub fn has_work(&self) -> bool {
        let is_waiting = self.is_paused || self.cursor.retry_at.is_some_and(|at| Instant::now() < at);
        let is_idle = self.signals.is_empty() && self.blocking.is_empty() && self.repairs.is_empty();
        !(is_idle && (self.queue.is_empty() || is_waiting))
    }

    /// Like [`Self::has_work`], but also true during the delay before a failed read is retried, and until the signal
    /// topic has been read.
    pub fn has_pending_reads(&self) -> bool {
        self.has_work() || self.awaits_topic || !(self.is_paused || self.queue.is_empty())
    }

    pub fn receive(&mut self, signals: Vec<Signal>) {
        if !signals.is_empty() {
            self.signals.extend(signals);
            self.refresh();
        }
    }

    /// Receives the signals in `signal.file`, unless it was read within `signal.poll.interval.ms`.
    pub async fn poll_file(&mut self, settings: &SignalSettings) {
        if settings.file.is_some()
            && self
                .file_read_at
                .is_none_or(|at| at.elapsed() >= settings.poll_interval)
        {
            self.file_read_at = Some(Instant::now());
            self.receive(settings.take_from_file().await);
        }
    }

    /// Receives signals from the signal topic. They enter the offset together with the position after them.
    pub(crate) fn receive_from_topic(&mut self, delivery: Delivery) {
        self.awaits_topic = delivery.has_more;
        if delivery.position.is_some() && delivery.position != self.topic_position {
            self.topic_position = delivery.position;
            self.signals.extend(delivery.signals);
            self.refresh();
        }
    }

    /// Restores the position in the signal topic, and returns it.
    pub(crate) fn restore_topic_position(&mut self, stored: &OffsetMap) -> Result<Option<TopicPosition>> {
        self.topic_position = parsed(stored, SIGNAL_POSITION)?;
        self.refresh();
        Ok(self.topic_position.clone())
    }

    /// The names of the tables in `queue`.
    pub fn names(&self) -> Vec<String> {
        self.queue
            .iter()
            .map(|collection| collection.name.clone())
            .collect()
    }

    /// Remembers tables whose existing rows are missing from the topics, until a snapshot has read them.
    pub fn add_unread(&mut self, tables: &[TableId]) {
        let room = crate::filter_history::MAX_ADDED_TABLES.saturating_sub(self.unread.len());
        self.unread
            .extend(tables.iter().take(room).map(TableId::to_string));
        self.refresh();
    }

    /// Forgets the unread tables whose names `is_obsolete` accepts.
    pub(crate) fn remove_unread(&mut self, is_obsolete: &dyn Fn(&str) -> bool) {
        let count = self.unread.len();
        self.unread.retain(|name| !is_obsolete(name));
        if self.unread.len() < count {
            self.refresh();
        }
    }

    pub(crate) fn was_read_since(&self, table: &TableId, since: Instant) -> bool {
        self.read_at
            .get(&table.to_string())
            .is_some_and(|at| *at >= since)
    }

    pub(crate) fn complete_snapshot(&mut self) {
        self.unread.clear();
        self.is_snapshot_repeated = false;
        self.refresh();
    }

    /// The tables that a queued or running snapshot reads completely.
    pub(crate) fn tables_being_read(&self) -> BTreeSet<&String> {
        let queued = self
            .queue
            .iter()
            .filter(|read| !self.is_paused && read.covers_table())
            .map(|read| &read.name);
        queued
            .chain(self.blocking.iter().flat_map(Blocking::whole_tables))
            .collect()
    }

    /// Notes that all rows of the table have been emitted.
    fn mark_read(&mut self, table: &str) {
        let now = Instant::now();
        self.read_at.retain(|_, at| now - *at < READS_KEPT_FOR);
        self.read_at.insert(table.to_owned(), now);
        self.unread.remove(table);
    }

    /// Notes the outcome of a requested snapshot of these tables.
    fn note_outcome(&mut self, tables: &[String], has_succeeded: bool) {
        if has_succeeded {
            self.abandoned.retain(|name| !tables.contains(name));
        } else {
            self.abandoned = tables.to_vec();
        }
    }

    /// Serializes the offset's fields, so that [`Self::store`] only has to share them.
    pub fn refresh(&mut self) {
        let mut fields = Vec::new();
        let (mut tables, mut automatic) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for table in self.queue.iter().filter(|table| !table.is_unmatched) {
            match table.automatic.filter(|_| !tables.is_empty()) {
                Some(extent) => automatic.entry(extent).or_default().push(&table.name),
                None => tables.push(table),
            }
        }
        fields.extend((!automatic.is_empty()).then(|| (AUTOMATIC, json(&automatic))));
        if !tables.is_empty() {
            if tables.iter().all(|table| table.has_name_that_debezium_parses()) {
                let keys = self.cursor.serialized.as_ref();
                let [after, maximum] =
                    keys.map_or([java_key::NULL; 2], |keys| keys.each_ref().map(String::as_str));
                fields.extend([
                    (COLLECTIONS, json(&tables)),
                    (LAST_KEY, after.into()),
                    (MAXIMUM_KEY, maximum.into()),
                ]);
            } else {
                fields.push((OWN_COLLECTIONS, json(&tables)));
            }
            fields.extend([
                (
                    CORRELATION_ID,
                    self.correlation_id
                        .as_deref()
                        .map_or(OffsetValue::Null, Into::into),
                ),
                (CURSOR, json(&self.cursor)),
            ]);
            fields.extend(self.is_paused.then_some((PAUSED, OffsetValue::Boolean(true))));
        }
        fields.extend((!self.signals.is_empty()).then(|| (SIGNALS, json(&self.signals))));
        fields.extend(
            self.topic_position
                .as_ref()
                .map(|position| (SIGNAL_POSITION, json(position))),
        );
        fields.extend((!self.blocking.is_empty()).then(|| (BLOCKING, json(&self.blocking))));
        fields.extend(self.withheld.stored().map(|tables| (WITHHELD, json(&tables))));
        fields.extend((!self.unread.is_empty()).then(|| (UNREAD, json(&self.unread))));
        fields.extend(
            self.is_snapshot_repeated
                .then_some((REPEATED_SNAPSHOT, OffsetValue::Boolean(true))),
        );
        let times = self
            .unread
            .iter()
            .filter_map(|name| self.missed_at.get_key_value(name));
        let times = BTreeMap::from_iter(times);
        fields.extend((!times.is_empty()).then(|| (MISSED_AT, json(&times))));
        self.fields = fields;
        let bytes = self.fields.iter().map(|(_, value)| match value {
            OffsetValue::String(text) => text.len() + text.matches('"').count(),
            _ => 0,
        });
        self.bytes = bytes.sum();
        self.withheld.note_queue(&self.queue);
        self.backfills.note_queue(&self.queue);
        self.reads = Arc::new(self.to_reads());
    }

    fn to_reads(&self) -> Reads {
        // In reverse, so that the read in progress replaces a later one of its table.
        let queued = self.queue.iter().enumerate().rev();
        let queued = queued
            .filter(|(_, read)| !read.is_unmatched && read.automatic != Some(Extent::OneRow))
            .map(|(index, read)| {
                (
                    read.name.clone(),
                    if index == 0 { count(self.cursor.rows) } else { 0 },
                )
            });
        let blocking = self.blocking.iter().flat_map(|request| &request.tables);
        let with_reason = |name: String| {
            self.withheld_reason(&name)
                .map(|reason| (name, reason.to_owned()))
        };
        Reads {
            is_pending: !(self.signals.is_empty() && self.queue.is_empty() && self.blocking.is_empty()),
            rows: blocking.map(|name| (name.clone(), 0)).chain(queued).collect(),
            withheld: self
                .withheld_tables()
                .into_iter()
                .filter_map(with_reason)
                .collect(),
        }
    }

    /// The approximate size of the offset's fields as JSON.
    pub fn stored_bytes(&self) -> usize {
        self.bytes
    }

    /// Restores the requests and the emitter's transaction from a stored offset.
    ///
    /// # Errors
    /// `Config` if a field is malformed.
    pub fn restore(emitter: &mut Emitter, stored: Option<&OffsetMap>) -> Result<Self> {
        let Some(stored) = stored else {
            return Ok(Self::default());
        };
        if let Some(transactions) = &mut emitter.transactions {
            transactions.restore(stored);
        }
        Self::from_offset(stored)
    }

    /// Adds the emitter's transaction and the requests to the offset of a log position.
    #[inline]
    pub fn store(&self, emitter: &Emitter, mut offset: OffsetMap) -> OffsetMap {
        if let Some(transactions) = &emitter.transactions {
            transactions.store(&mut offset);
        }
        self.store_fields(&mut offset);
        offset
    }

    #[inline]
    pub(crate) fn store_fields(&self, offset: &mut OffsetMap) {
        for (key, value) in &self.fields {
            offset.insert_static(key, value.clone());
        }
    }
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
