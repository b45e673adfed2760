//! The sink's state: JSON values in the table `_state`. Later releases must read this format.
//!
//! ClickHouse has no compare-and-set. Instead, a task claims an *epoch* above all stored ones, and copies the state into
//! it. Every insert has a guard that fails unless the task's own write is the latest of the highest epoch. A stale
//! insert that has already passed its guard is harmless: its state is in an ignored epoch, and its rows have lower
//! versions than those of the replay.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use towpath_connect::ConnectorError;
use towpath_copy::sink::{Checkpoint, Mark, Place, Role, Stored, TargetError};
use uuid::Uuid;

use crate::client::{Client, Request};
use crate::errors::{FENCED, Result, STORAGE_LOST, diverged, guard};
use crate::storage::scales::DigitsById;
use crate::storage::{DURABILITY, Storage};
use crate::values::encode_string;

const TABLE: &str = "_state";
/// The keys of the values, besides the tables' numbers.
const HEAD: &str = "head";
const FOLDINGS: &str = "foldings";
/// The number of versions per millisecond. Versions start from the current time, so that they increase even after the
/// state was restored or lost.
const VERSIONS_PER_MS: u64 = 1 << 20;
/// The number of versions that a new task skips. It exceeds what its predecessor can have used since it last wrote the
/// state.
const TAKEOVER_GAP: u64 = 1 << 32;
/// The number of [`Head::abandoned`] ranges that are kept. Each needs a commit, and a replay takes only a few.
const MAX_ABANDONED: usize = 16;

/// A committed change of a visible table, whose DDL may not have run yet.
#[derive(Serialize, Deserialize)]
pub(crate) struct Switch {
    pub(crate) old: Option<Arc<Storage>>,
    pub(crate) new: Option<Arc<Storage>>,
}

/// One table's state and storages. An empty `state` means that the table was removed.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Entry {
    state: String,
    visible: Option<Arc<Storage>>,
    staging: Option<Arc<Storage>>,
}

#[derive(Default, Serialize, Deserialize)]
struct Head {
    token: i64,
    stream: String,
    /// This field and `source_time` are for users who query the state.
    next_offset: i64,
    source_time: i64,
    /// Each [`Mark`] as `(table number, is staging)`.
    marks: BTreeSet<(u64, bool)>,
    /// The marked keyless tables to which rows have only been added, each with a range that has those rows' numbers.
    #[serde(default)]
    appends: Vec<((u64, bool), Range<u64>)>,
    switches: Vec<Switch>,
    /// The last version that a committed transaction can have used, or 0 if an earlier release has committed.
    #[serde(default)]
    committed_version: u64,
    /// The versions that the latest interrupted transactions can have used, in ascending order.
    #[serde(default)]
    abandoned: Vec<Range<u64>>,
}

#[derive(Deserialize)]
struct Row {
    epoch: u64,
    version: u64,
    key: String,
    value: String,
}

/// The stored state and the open transaction. If a method fails, discard this value.
pub(crate) struct State {
    pub(crate) client: Arc<Client>,
    epoch: u64,
    /// The last version used. Epochs, serials and the numbers of keyless rows come from the same counter.
    version: u64,
    /// The version of this task's last write of the state.
    saved_version: u64,
    head: Head,
    foldings: String,
    committed: BTreeMap<u64, Entry>,
    transaction: Transaction,
    /// The table number and UUID of the storage that a cleanup is merging.
    cleaning: Option<(u64, String)>,
}

#[derive(Default)]
struct Transaction {
    token: i64,
    changed: BTreeMap<u64, Entry>,
    set_aside: BTreeMap<u64, Arc<Storage>>,
}

impl State {
    /// Reads the state as of one instant, without changing anything.
    pub(crate) async fn read(client: &Arc<Client>) -> Result<Self, ConnectorError> {
        let query = format!(
            "SELECT epoch, version, key, value FROM {} FINAL",
            client.table(TABLE)
        );
        let rows: Vec<Row> = match client.query(&query).await {
            Err(error) if error.is_any(&["UNKNOWN_DATABASE", "UNKNOWN_TABLE"]) => Vec::new(),
            outcome => outcome?,
        };

        // Use the highest epoch that has a head row. An epoch without one has only been claimed.
        let heads = rows.iter().filter(|row| row.key == HEAD);
        let epoch = heads.map(|row| row.epoch).max().unwrap_or_default();
        let mut state = Self {
            client: Arc::clone(client),
            epoch,
            version: rows.iter().map(|row| row.version).max().unwrap_or_default(),
            saved_version: 0,
            head: Head::default(),
            foldings: String::new(),
            committed: BTreeMap::new(),
            transaction: Transaction::default(),
            cleaning: None,
        };

        for row in rows.iter().filter(|row| row.epoch == epoch) {
            if row.key == HEAD {
                state.head = state.parse(&row.value)?;
            } else if row.key == FOLDINGS {
                state.foldings = state.parse(&row.value)?;
            } else if let Ok(number) = row.key.parse() {
                state.committed.insert(number, state.parse(&row.value)?);
            }
        }
        state.committed.retain(|_, entry| !entry.state.is_empty());
        Ok(state)
    }

    /// Creates the state if necessary, and fences its earlier writers.
    pub(crate) async fn take_over(client: &Arc<Client>) -> Result<Self> {
        let table = client.table(TABLE);
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {table} (epoch UInt64, version UInt64, key String, value String) \
             ENGINE ReplacingMergeTree(version) ORDER BY (epoch, key) SETTINGS {DURABILITY}"
        );
        client.execute(create).await?;

        let (latest,): (u64,) = client
            .query_one(&format!("SELECT max(version) FROM {table}"))
            .await?;
        let now = towpath_clock::now_ms().unsigned_abs() * VERSIONS_PER_MS;
        // Add a random part, so that tasks that start at the same time get different epochs.
        let epoch = now.max(latest + 1) + u64::from(Uuid::new_v4().as_fields().0);

        // Claim the epoch before reading the state, so that no task can act on a commit that the read has missed.
        client
            .execute(format!(
                "INSERT INTO {table} VALUES ({epoch}, {epoch}, 'claim', '')"
            ))
            .await?;
        let mut state = Self::read(client).await?;
        state.epoch = epoch;
        state.saved_version = epoch;
        state.version += TAKEOVER_GAP;
        state.abandon_versions();

        let mut values: Vec<_> = state
            .committed
            .iter()
            .map(|(number, entry)| value(number, entry))
            .collect();
        values.push(value(FOLDINGS, &state.foldings));
        state.save(values).await?;

        if latest > 0 {
            client
                .execute(format!("ALTER TABLE {table} DELETE WHERE epoch < {epoch}"))
                .await?;
        }
        Ok(state)
    }

    pub(crate) fn to_stored(&self) -> Result<Stored, ConnectorError> {
        let decode = |text: &str| {
            BASE64_STANDARD
                .decode(text)
                .map(Bytes::from)
                .map_err(|_| self.damaged())
        };
        let tables = self.committed.values().map(|entry| decode(&entry.state));
        Ok(Stored {
            token: self.head.token,
            stream: decode(&self.head.stream)?,
            tables: tables.collect::<Result<_, _>>()?,
            foldings: decode(&self.foldings)?,
        })
    }

    pub(crate) fn next_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns a condition that fails its statement if another task has taken over, or the state was restored.
    pub(crate) fn guard(&self) -> String {
        let is_stale = format!(
            "(SELECT max((epoch, version)) != ({}, {}) FROM {})",
            self.epoch,
            self.saved_version,
            self.client.table(TABLE)
        );
        guard(&is_stale, FENCED)
    }

    /// Evaluates the guard on its own, for DDL, which cannot have a condition.
    pub(crate) async fn check_fence(&self) -> Result<()> {
        self.client
            .query_one::<(u8,)>(&format!("SELECT {}", self.guard()))
            .await?;
        Ok(())
    }

    /// Returns a table's storage as of the open transaction.
    pub(crate) fn storage(&self, table: Mark) -> Option<&Arc<Storage>> {
        let changed = self.transaction.changed.get(&table.number);
        let entry = changed.or(self.committed.get(&table.number))?;
        match table.role {
            Role::Visible => entry.visible.as_ref(),
            Role::Staging => entry.staging.as_ref(),
        }
    }

    /// Like [`Self::storage`], for a table that must have one.
    pub(crate) fn require_storage(&self, place: &Place) -> Result<Arc<Storage>> {
        let storage = self.storage(place.mark()).cloned();
        storage.ok_or_else(|| diverged(place, STORAGE_LOST).into())
    }

    /// Returns the last committed description of [`Self::storage`], unless the open transaction has created it.
    pub(crate) fn committed_storage(&self, table: Mark) -> Option<&Arc<Storage>> {
        let uuid = &self.storage(table)?.uuid;
        self.committed
            .get(&table.number)?
            .storages()
            .find(|storage| storage.uuid == *uuid)
    }

    /// Returns the committed storages, and those of the open transaction.
    pub(crate) fn storages(&self) -> impl Iterator<Item = &Arc<Storage>> {
        self.committed
            .values()
            .chain(self.transaction.changed.values())
            .flat_map(Entry::storages)
    }

    pub(crate) fn set_storage(&mut self, table: Mark, storage: Option<Storage>) {
        let entry = self.entry(table.number);
        match table.role {
            Role::Visible => entry.visible = storage.map(Arc::new),
            Role::Staging => entry.staging = storage.map(Arc::new),
        }
    }

    /// Changes the description of a table's storage, if it has one.
    pub(crate) fn update(&mut self, table: Mark, change: impl FnOnce(&mut Storage)) {
        if let Some(mut storage) = self.storage(table).map(|storage| Storage::clone(storage)) {
            change(&mut storage);
            self.set_storage(table, Some(storage));
        }
    }

    /// Forgets a visible table at the commit, without dropping it.
    pub(crate) fn set_aside(&mut self, number: u64) {
        let storage = self.entry(number).visible.take();
        self.transaction
            .set_aside
            .extend(storage.map(|storage| (number, storage)));
    }

    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.head.marks.iter().copied().map(from_stored_mark)
    }

    /// Whether the table needs a mark. A storage that the open transaction has created needs none, because a rollback
    /// discards it. A mark from [`Self::mark_appends`] does not count, because it covers only those rows.
    pub(crate) fn needs_mark(&self, table: Mark) -> bool {
        let stored = to_stored_mark(table);
        let has_appends = self.head.appends.iter().any(|(mark, _)| *mark == stored);
        self.committed_storage(table).is_some() && (has_appends || !self.head.marks.contains(&stored))
    }

    pub(crate) async fn mark(&mut self, tables: &[Mark]) -> Result<()> {
        self.head.marks.extend(tables.iter().copied().map(to_stored_mark));
        self.head
            .appends
            .retain(|(mark, _)| !tables.contains(&from_stored_mark(*mark)));
        self.save(Vec::new()).await
    }

    /// Marks keyless tables that are about to get rows whose numbers are among the next `count` versions.
    pub(crate) async fn mark_appends(&mut self, tables: &[Mark], count: u64) -> Result<()> {
        // Saving the state takes one version.
        let first = self.version + 2;
        for mark in tables.iter().copied().map(to_stored_mark) {
            self.head.marks.insert(mark);
            self.head.appends.push((mark, first..first + count));
        }
        self.save(Vec::new()).await
    }

    /// Returns and forgets the ranges of [`Self::mark_appends`]. The marks stay.
    pub(crate) fn take_appends(&mut self) -> BTreeMap<Mark, Vec<Range<u64>>> {
        let mut tables = BTreeMap::<_, Vec<_>>::new();
        for (mark, range) in take(&mut self.head.appends) {
            tables.entry(from_stored_mark(mark)).or_default().push(range);
        }
        tables
    }

    pub(crate) fn unmark(&mut self, table: Mark) {
        self.head.marks.remove(&to_stored_mark(table));
    }

    /// Stores whether a visible table has rows. Call it between transactions.
    pub(crate) async fn store_has_rows(&mut self, number: u64, has_rows: bool) -> Result<()> {
        let Some(entry) = self.committed.get_mut(&number) else {
            return Ok(());
        };
        if let Some(storage) = &mut entry.visible {
            Arc::make_mut(storage).has_rows = has_rows;
        }
        let changed = value(number, entry);
        self.save(vec![changed]).await
    }

    /// Notes that a cleanup may empty a visible table, which must not look like a user's truncation.
    pub(crate) async fn begin_cleanup(&mut self, number: u64, storage: &Storage) -> Result<()> {
        self.store_has_rows(number, false).await?;
        self.cleaning = Some((number, storage.uuid.clone()));
        Ok(())
    }

    /// Returns the table number and UUID of the storage that was cleaned.
    pub(crate) fn end_cleanup(&mut self) -> Option<(u64, String)> {
        self.cleaning.take()
    }

    pub(crate) fn is_cleaning(&self, storage: &Storage) -> bool {
        self.cleaning
            .as_ref()
            .is_some_and(|(_, uuid)| *uuid == storage.uuid)
    }

    /// Raises the digits of a table's storage. A rollback does not undo that, because it does not undo inserts.
    pub(crate) async fn widen(&mut self, table: Mark, needed: &DigitsById) -> Result<()> {
        let Some(uuid) = self.storage(table).map(|storage| storage.uuid.clone()) else {
            return Ok(());
        };
        if let Some(entry) = self.transaction.changed.get_mut(&table.number) {
            entry.widen(&uuid, needed);
        }
        let Some(entry) = self.committed.get_mut(&table.number) else {
            return Ok(());
        };

        let old = entry.visible.clone();
        entry.widen(&uuid, needed);
        if entry.visible != old {
            let new = entry.visible.clone();
            self.head.switches.push(Switch { old, new });
        }
        let changed = value(table.number, entry);
        self.save(vec![changed]).await
    }

    pub(crate) fn switches(&self) -> &[Switch] {
        &self.head.switches
    }

    pub(crate) async fn clear_switches(&mut self) -> Result<()> {
        self.head.switches.clear();
        self.save(Vec::new()).await
    }

    pub(crate) async fn reset(&mut self, stream: &[u8]) -> Result<()> {
        self.head.stream = BASE64_STANDARD.encode(stream);
        self.head.next_offset = 0;
        self.save(Vec::new()).await
    }

    /// Begins a transaction. Checks the fencing token only in memory, because each write has its own guard.
    pub(crate) fn begin(&mut self, expected: i64, token: i64) -> Result<()> {
        self.transaction.token = token;
        (self.head.token == expected)
            .then_some(())
            .ok_or(TargetError::Fenced)
    }

    pub(crate) fn roll_back(&mut self) {
        self.transaction = Transaction::default();
        self.abandon_versions();
    }

    /// Returns the condition that no interrupted transaction has written the row with this `version`. Such a row is
    /// ahead of the stream until the replay overwrites it.
    pub(crate) fn is_not_abandoned(&self, version: &str) -> String {
        let ranges = self.head.abandoned.iter();
        let tests =
            ranges.map(|range| format!("({version} < {} OR {version} >= {})", range.start, range.end));
        let tests: Vec<_> = tests.chain(["true".to_owned()]).collect();
        format!("({})", tests.join(" AND "))
    }

    fn abandon_versions(&mut self) {
        if self.head.committed_version == 0 {
            return;
        }

        let range = self.head.committed_version + 1..self.version + 1;
        let abandoned = &mut self.head.abandoned;
        abandoned.retain(|earlier| earlier.start < range.start);
        abandoned.push(range);
        abandoned.drain(..abandoned.len().saturating_sub(MAX_ABANDONED));
    }

    pub(crate) async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        for table in &checkpoint.tables {
            self.entry(table.number).state = BASE64_STANDARD.encode(&table.state);
        }
        for number in &checkpoint.removed {
            *self.entry(*number) = Entry::default();
        }

        let mut transaction = take(&mut self.transaction);
        let mut values = Vec::new();
        for (number, mut entry) in transaction.changed {
            entry.visible = entry.visible.map(at_destination);
            let old = self.committed.remove(&number).and_then(|before| before.visible);
            let new = transaction
                .set_aside
                .remove(&number)
                .map(at_destination)
                .or(entry.visible.clone());

            let is_unchanged = match (&old, &new) {
                (Some(old), Some(new)) => old.has_same_view(new),
                (old, new) => old == new,
            };
            if !is_unchanged {
                self.head.switches.push(Switch { old, new });
            }

            values.push(value(number, &entry));
            if !entry.state.is_empty() {
                self.committed.insert(number, entry);
            }
        }

        if let Some(foldings) = &checkpoint.foldings {
            self.foldings = BASE64_STANDARD.encode(foldings);
            values.push(value(FOLDINGS, &self.foldings));
        }

        self.head.token = transaction.token;
        self.head.stream = BASE64_STANDARD.encode(&checkpoint.stream);
        self.head.next_offset = checkpoint.offset;
        self.head.source_time = checkpoint.time;
        self.head.committed_version = self.version;
        self.head.marks.clear();
        self.head.appends.clear();
        self.save(values).await
    }

    /// Stores the head and `values` in one atomic insert.
    async fn save(&mut self, values: Vec<[String; 2]>) -> Result<()> {
        let version = self.next_version();
        let mut request = Request::with_rows(&format!(
            "INSERT INTO {} SELECT {}, {version}, key, value FROM input('key String, value String') WHERE {}",
            self.client.table(TABLE),
            self.epoch,
            self.guard()
        ));
        for text in value(HEAD, &self.head).into_iter().chain(values.into_flattened()) {
            encode_string(text.as_bytes(), &mut request.body);
        }
        self.client.execute(request).await?;
        self.saved_version = version;
        Ok(())
    }

    fn entry(&mut self, number: u64) -> &mut Entry {
        let committed = || self.committed.get(&number).cloned().unwrap_or_default();
        self.transaction.changed.entry(number).or_insert_with(committed)
    }

    fn parse<T: DeserializeOwned>(&self, value: &str) -> Result<T, ConnectorError> {
        serde_json::from_str(value).map_err(|_| self.damaged())
    }

    fn damaged(&self) -> ConnectorError {
        ConnectorError::data(format!(
            "the copy's state is damaged or from a newer release; upgrade Towpath, or drop {} to reload all tables",
            self.client.table(TABLE)
        ))
    }
}

impl Entry {
    fn storages(&self) -> impl Iterator<Item = &Arc<Storage>> {
        self.visible.iter().chain(&self.staging)
    }

    fn widen(&mut self, uuid: &str, needed: &DigitsById) {
        let storages = self.visible.iter_mut().chain(&mut self.staging);
        for storage in storages.filter(|storage| storage.uuid == uuid) {
            Arc::make_mut(storage).widen(needed);
        }
    }
}

fn to_stored_mark(mark: Mark) -> (u64, bool) {
    (mark.number, mark.role == Role::Staging)
}

fn from_stored_mark((number, is_staging): (u64, bool)) -> Mark {
    Mark {
        number,
        role: if is_staging { Role::Staging } else { Role::Visible },
    }
}

/// Returns the approximate time, in milliseconds since 1970, at which the session that used `version` began.
pub(crate) fn session_start_ms(version: u64) -> u64 {
    version / VERSIONS_PER_MS
}

/// Returns a row's key and value.
fn value(key: impl ToString, content: &impl Serialize) -> [String; 2] {
    [key.to_string(), json!(content).to_string()]
}

/// Describes a storage as it will be after its switch.
fn at_destination(mut storage: Arc<Storage>) -> Arc<Storage> {
    if let Some(destination) = storage.destination.clone() {
        let moved = Arc::make_mut(&mut storage);
        moved.table = destination;
        moved.destination = None;
    }
    storage
}
