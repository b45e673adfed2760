//! The sink's state, stored in a hidden index. A commit is one compare-and-set of the *head* document. Large data that
//! rarely changes is in immutable documents (*parts*), whose IDs the head stores. Later releases must read this format.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::{ConfigMap, ConnectorError, TopicPartition};
use towpath_copy::sink::{Checkpoint, Mark, Pages, Role, Stored, TargetError};
use towpath_search_client::client::{HttpResponse, rejection_error};
use towpath_search_client::index::identity;
use towpath_search_client::requests::{parsed, path};

use crate::cluster::{Cluster, Object, add_alias, object, remove_alias};
use crate::errors::{Result, is_transient};
use crate::journal::Trim;

const HEAD: &str = "head";
/// The suffix of the alias for writing the state. Writing to the index itself would recreate it after a deletion.
const WRITE_ALIAS_SUFFIX: &str = ".write";
/// The maximum size of [`Head::recent`], which keeps commits small.
const MAX_RECENT_TABLES: usize = 8;
/// The number of document versions per millisecond. Versions start from the current time, so that they increase even
/// after the state was restored or lost.
const VERSIONS_PER_MS: i64 = 1 << 20;
/// A new task skips this many document versions, which is more than the previous task can use within [`LEASE`].
const TAKEOVER_GAP: i64 = 1 << 28;
/// How long a task may write documents before it checks that no other task has taken over. It must be far below
/// `index.gc_deletes` (60 s), after which a stale write could bring back a deleted document.
const LEASE: Duration = Duration::from_secs(5);

/// An index that holds a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) name: String,
    /// The table's name. Only a visible table's index has this alias.
    pub(crate) alias: String,
    /// See [`State::identify`].
    pub(crate) identity: String,
    /// Whether the index is hidden from wildcard searches until it gets its alias.
    pub(crate) is_hidden: bool,
    /// Whether the index belongs to a hidden table. It never gets an alias, and stays hidden from wildcard searches.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_private: bool,
    /// Whether `_source` is known to have all vectors. Earlier releases did not ensure that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stores_vectors: bool,
    /// The types of the fields that templates have mapped.
    pub(crate) template_fields: BTreeMap<String, String>,
    /// The aliases that index templates define. They are added only when the index becomes visible.
    pub(crate) template_aliases: Object,
    /// The identity of the replaced sink's index, which is deleted so that the alias can take its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replaces: Option<String>,
    /// Whether documents include checksums of their values. Set if the index was created with an ingest pipeline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_checksums: bool,
    /// A hash of what index templates contributed when the index was created.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) template_digest: String,
    /// For each join of `copy.embed`, the index with which all documents agree. Empty if some may be outdated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) joined_indexes: Vec<String>,
}

/// A committed replacement of a table's index, for which the aliases may still have to be moved.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Switch {
    pub(crate) old: Option<Index>,
    pub(crate) new: Option<Index>,
}

/// One table's stored state and indexes. An empty `state` means that the table was removed.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Entry {
    state: String,
    visible: Option<Index>,
    staging: Option<Index>,
}

#[derive(Default, Serialize, Deserialize)]
struct Head {
    connector: String,
    token: i64,
    stream: String,
    /// This field and `source_time` are for users who query the state. The sink does not read them.
    next_offset: i64,
    source_time: i64,
    /// The last document version used. Index serial numbers and the IDs of parts come from the same counter.
    version: i64,
    /// The ID of the part that stores all tables. Entries in `recent` take precedence over it.
    base: Option<i64>,
    recent: BTreeMap<u64, Entry>,
    /// The ID of the part that stores [`Stored::foldings`].
    foldings: Option<i64>,
    /// Each [`Mark`] as `(table number, is staging)`.
    marks: BTreeSet<(u64, bool)>,
    switches: Vec<Switch>,
    /// The indexes of dropped tables that were set aside.
    kept: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    trims: Vec<Trim>,
    /// See [`State::unconfirmed`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unconfirmed: BTreeMap<String, BTreeSet<String>>,
    /// See [`State::withdrawn_aliases`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    withdrawn: BTreeMap<String, Object>,
}

#[derive(Deserialize)]
struct Document<T> {
    #[serde(rename = "_seq_no")]
    sequence: u64,
    #[serde(rename = "_primary_term")]
    term: u64,
    #[serde(rename = "_source")]
    source: Option<Source<T>>,
}

#[derive(Deserialize)]
struct Source<T> {
    towpath: T,
}

/// The stored state and the open transaction. If any method fails, discard this value and read the state again.
pub(crate) struct State {
    cluster: Arc<Cluster>,
    /// The identity of the state's index.
    identity: String,
    head: Head,
    /// The query parameters that make the next write of the head fail if another task has changed it.
    condition: String,
    saved_at: Instant,
    committed: BTreeMap<u64, Entry>,
    transaction: Transaction,
}

#[derive(Default)]
struct Transaction {
    token: i64,
    changed: BTreeMap<u64, Entry>,
    set_aside: BTreeMap<u64, Index>,
    trims: Vec<Trim>,
}

impl State {
    /// Reads the state without changing anything.
    pub(crate) async fn read(cluster: &Arc<Cluster>) -> Result<Self, ConnectorError> {
        let mut state = Self {
            cluster: Arc::clone(cluster),
            identity: String::new(),
            head: Head::default(),
            condition: "op_type=create".to_owned(),
            saved_at: Instant::now(),
            committed: BTreeMap::new(),
            transaction: Transaction::default(),
        };

        let names = &cluster.names;
        let Some((condition, head)) = state.get::<Head>(HEAD).await? else {
            state.head.connector.clone_from(&names.connector);
            return Ok(state);
        };
        if head.connector != names.connector {
            return Err(ConnectorError::config(format!(
                "index \"{}\" has the state of connector \"{}\"; choose another connector name or index prefix",
                names.state, head.connector
            )));
        }

        state.committed = state.get_part(head.base).await?;
        state.committed.extend(head.recent.clone());
        state.committed.retain(|_, entry| !entry.state.is_empty());
        Ok(Self {
            head,
            condition,
            ..state
        })
    }

    /// Creates the state if necessary, and fences its earlier writers.
    pub(crate) async fn take_over(cluster: &Arc<Cluster>) -> Result<Self> {
        let mut state = Self::read(cluster).await?;
        let unprepared =
            |cause| ConnectorError::retriable("cannot prepare the copy's state").with_source(cause);
        state.identity = prepare_index(cluster).await.map_err(unprepared)?;
        state.head.version =
            (state.head.version + TAKEOVER_GAP).max(towpath_clock::now_ms() * VERSIONS_PER_MS);
        state.save().await?;
        Ok(state)
    }

    pub(crate) async fn to_stored(&self) -> Result<Stored, ConnectorError> {
        let decode = |text: &str| {
            BASE64_STANDARD
                .decode(text)
                .map(Bytes::from)
                .map_err(|_| self.incomplete())
        };
        let foldings: String = self.get_part(self.head.foldings).await?;
        Ok(Stored {
            token: self.head.token,
            stream: decode(&self.head.stream)?,
            tables: self
                .committed
                .values()
                .map(|entry| decode(&entry.state))
                .collect::<Result<_, _>>()?,
            foldings: decode(&foldings)?,
        })
    }

    pub(crate) fn next_version(&mut self) -> i64 {
        self.head.version += 1;
        self.head.version
    }

    /// Returns an ID that changes if either this index or the state's index is restored or recreated. Even when
    /// restored from one snapshot, the two may be inconsistent.
    pub(crate) fn identify(&self, definition: &Json) -> String {
        identity(definition) + &self.identity
    }

    pub(crate) fn is_intact(&self, index: &Index, settings: &Object) -> bool {
        settings
            .get(&index.name)
            .is_some_and(|found| self.identify(found) == index.identity)
    }

    /// Returns a table's index as of the open transaction.
    pub(crate) fn index(&self, table: Mark) -> Option<&Index> {
        let entry = self
            .transaction
            .changed
            .get(&table.number)
            .or(self.committed.get(&table.number))?;
        entry.index(table.role)
    }

    /// Returns the index that has this alias as of the open transaction.
    pub(crate) fn visible_index(&self, alias: &str) -> Option<&Index> {
        let changed = &self.transaction.changed;
        let unchanged = self
            .committed
            .iter()
            .filter(|(number, _)| !changed.contains_key(number));
        let mut indexes = unchanged
            .chain(changed)
            .filter_map(|(_, entry)| entry.visible.as_ref());
        indexes.find(|index| index.alias == alias)
    }

    pub(crate) fn set_index(&mut self, table: Mark, index: Option<Index>) {
        let entry = self.entry(table.number);
        match table.role {
            Role::Visible => entry.visible = index,
            Role::Staging => entry.staging = index,
        }
    }

    pub(crate) fn set_aside(&mut self, number: u64) {
        let index = self.entry(number).visible.take();
        self.transaction
            .set_aside
            .extend(index.map(|index| (number, index)));
    }

    /// Returns the table that had this index at the last commit.
    pub(crate) fn owner(&self, name: &str) -> Option<(u64, &Index)> {
        self.committed.iter().find_map(|(number, entry)| {
            let mut indexes = entry.visible.iter().chain(&entry.staging);
            Some((*number, indexes.find(|index| index.name == name)?))
        })
    }

    /// Whether the sink created this index and no longer uses it. Indexes that a newer task created do not count.
    pub(crate) fn is_unused(&self, name: &str) -> bool {
        let serial = self.cluster.names.serial(name);
        self.owner(name).is_none()
            && !self.head.kept.contains(name)
            && serial.is_some_and(|serial| serial <= self.head.version)
    }

    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.head.marks.iter().map(|&(number, is_staging)| Mark {
            number,
            role: if is_staging { Role::Staging } else { Role::Visible },
        })
    }

    /// Whether the table needs a [`Mark`] before a write that is unsafe to replay. An index created in this transaction
    /// needs none, because a rollback discards it.
    pub(crate) fn needs_mark(&self, table: Mark) -> bool {
        let is_new = self
            .index(table)
            .is_some_and(|index| self.owner(&index.name).is_none());
        !is_new && !self.marks().any(|mark| mark == table)
    }

    /// Stores a [`Mark`], so that the table is reloaded unless the transaction commits.
    pub(crate) async fn mark(&mut self, table: Mark) -> Result<()> {
        self.head
            .marks
            .insert((table.number, table.role == Role::Staging));
        self.save().await
    }

    /// The IDs of an index's documents whose embedded rows a request may still overwrite. The sink has sent or was about
    /// to send that request, but has not seen its response.
    pub(crate) fn unconfirmed(&self, index: &str) -> Option<&BTreeSet<String>> {
        self.head.unconfirmed.get(index)
    }

    /// Stores these IDs as unconfirmed, before their documents are written.
    pub(crate) async fn announce(&mut self, index: &str, ids: impl Iterator<Item = String>) -> Result<()> {
        self.head
            .unconfirmed
            .entry(index.to_owned())
            .or_default()
            .extend(ids);
        self.save().await
    }

    /// Notes that all writes to the index have been acknowledged. The next save stores that.
    pub(crate) fn confirm(&mut self, index: &str) {
        self.head.unconfirmed.remove(index);
    }

    /// The aliases that an index had before it was [withdrawn](crate::withdrawals).
    pub(crate) fn withdrawn_aliases(&self, index: &str) -> Option<&Object> {
        self.head.withdrawn.get(index)
    }

    pub(crate) async fn set_withdrawn(&mut self, index: &str, aliases: Option<Object>) -> Result<()> {
        self.head.withdrawn.remove(index);
        self.head
            .withdrawn
            .extend(aliases.map(|aliases| (index.to_owned(), aliases)));
        self.save().await
    }

    pub(crate) fn switches(&self) -> &[Switch] {
        &self.head.switches
    }

    pub(crate) async fn clear_switches(&mut self) -> Result<()> {
        for old in take(&mut self.head.switches)
            .into_iter()
            .filter_map(|switch| switch.old)
        {
            self.head.withdrawn.remove(&old.name);
        }
        self.save().await
    }

    pub(crate) fn trim(&mut self, pages: Option<&Pages>) {
        let trim = Trim::new(pages, self.next_version());
        self.transaction.trims.push(trim);
    }

    /// Deletes the pages that committed transactions have trimmed. It is safe to repeat, so the head is not saved.
    pub(crate) async fn apply_trims(&mut self) -> Result<(), ConnectorError> {
        for trim in take(&mut self.head.trims) {
            trim.apply(&self.cluster).await?;
        }
        Ok(())
    }

    /// Begins a transaction, and checks the token in memory only. A stale task is fenced later, by document versions
    /// and by its failing commit.
    pub(crate) fn begin(&mut self, expected: i64, token: i64) -> Result<()> {
        self.transaction.token = token;
        (self.head.token == expected)
            .then_some(())
            .ok_or(TargetError::Fenced)
    }

    /// Discards the open transaction. Returns whether it had changed any table's index.
    pub(crate) fn roll_back(&mut self) -> bool {
        !take(&mut self.transaction).changed.is_empty()
    }

    pub(crate) async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        for table in &checkpoint.tables {
            self.entry(table.number).state = BASE64_STANDARD.encode(&table.state);
        }
        for number in &checkpoint.removed {
            *self.entry(*number) = Entry::default();
        }
        self.apply_transaction();

        let mut unconfirmed = take(&mut self.head.unconfirmed);
        unconfirmed.retain(|index, _| self.owner(index).is_some());
        self.head.unconfirmed = unconfirmed;

        let mut replaced = Vec::new();
        if self.head.recent.len() > MAX_RECENT_TABLES {
            let id = self.put_part(json!(self.committed)).await?;
            replaced.extend(self.head.base.replace(id));
            self.head.recent.clear();
        }
        if let Some(foldings) = &checkpoint.foldings {
            let id = self.put_part(BASE64_STANDARD.encode(foldings).into()).await?;
            replaced.extend(self.head.foldings.replace(id));
        }

        self.head.stream = BASE64_STANDARD.encode(&checkpoint.stream);
        self.head.next_offset = checkpoint.offset;
        self.head.source_time = checkpoint.time;
        self.head.marks.clear();
        self.save().await?;

        for id in replaced {
            let path = path(&self.cluster.names.state, &format!("/_doc/{id}"));
            self.cluster.try_request(&Method::DELETE, &path).await?;
        }
        Ok(())
    }

    /// Once per [`LEASE`], checks that no other task has taken over. Call this before writing documents.
    pub(crate) async fn renew_lease(&mut self) -> Result<()> {
        if self.saved_at.elapsed() >= LEASE {
            self.save().await?;
        }
        Ok(())
    }

    /// Writes the head, without the open transaction's changes.
    pub(crate) async fn save(&mut self) -> Result<()> {
        let sent_at = Instant::now();
        self.condition = self
            .put(HEAD, &self.condition, &json!({ "towpath": self.head }))
            .await?;
        self.saved_at = sent_at;
        Ok(())
    }

    fn apply_transaction(&mut self) {
        let Transaction {
            token,
            changed,
            mut set_aside,
            trims,
        } = take(&mut self.transaction);
        self.head.token = token;
        self.head.trims.extend(trims);

        for (number, entry) in changed {
            let before = self.committed.remove(&number).unwrap_or_default();
            let kept = set_aside.remove(&number);
            self.head.kept.extend(kept.iter().map(|index| index.name.clone()));
            let mut old = before.visible;
            let mut new = kept.or(entry.visible.clone());
            // A change of only `joined_indexes` must not cause a switch, which would fail for a closed index.
            for index in old.iter_mut().chain(&mut new) {
                index.joined_indexes.clear();
            }
            if old != new {
                self.head.switches.push(Switch { old, new });
            }

            if !entry.state.is_empty() {
                self.committed.insert(number, entry.clone());
            }
            if let old @ Some(_) = before.staging.filter(|index| self.is_unused(&index.name)) {
                self.head.switches.push(Switch { old, new: None });
            }
            self.head.recent.insert(number, entry);
        }
    }

    fn entry(&mut self, number: u64) -> &mut Entry {
        let committed = || self.committed.get(&number).cloned().unwrap_or_default();
        self.transaction.changed.entry(number).or_insert_with(committed)
    }

    async fn get_part<T: DeserializeOwned + Default>(&self, id: Option<i64>) -> Result<T, ConnectorError> {
        let Some(id) = id else {
            return Ok(T::default());
        };
        let found = self.get(&id.to_string()).await?;
        let (_, content) = found.ok_or_else(|| self.incomplete())?;
        Ok(content)
    }

    async fn put_part(&mut self, content: Json) -> Result<i64> {
        self.add_document(&json!({ "towpath": content })).await
    }

    /// Stores an immutable document. Returns its ID, which is a new version.
    pub(crate) async fn add_document(&mut self, body: &Json) -> Result<i64> {
        let id = self.next_version();
        self.put(&id.to_string(), "op_type=index", body).await.map(|_| id)
    }

    /// Reads a state document. Returns the compare-and-set parameters for replacing it, and its content.
    async fn get<T: DeserializeOwned>(&self, id: &str) -> Result<Option<(String, T)>, ConnectorError> {
        let path = path(&self.cluster.names.state, &format!("/_doc/{id}"));
        let answer = self.cluster.admin.request(&Method::GET, &path, None).await?;
        if answer.status == 404 {
            return Ok(None);
        }
        let (condition, content) = self.parse(&answer, "reading")?;
        Ok(Some((condition, content.ok_or_else(|| self.incomplete())?)))
    }

    /// Writes a state document if `condition` holds. Returns the compare-and-set parameters for the next write.
    async fn put(&self, id: &str, condition: &str, body: &Json) -> Result<String> {
        let endpoint = format!("{WRITE_ALIAS_SUFFIX}/_doc/{id}?require_alias=true&{condition}");
        let path = path(&self.cluster.names.state, &endpoint);
        let mut retries = self.cluster.retry_window();
        loop {
            match self.cluster.admin.request(&Method::PUT, &path, Some(body)).await {
                Ok(answer) if matches!(answer.status, 404 | 409) => return Err(TargetError::Fenced),
                Ok(answer) => return Ok(self.parse::<()>(&answer, "writing")?.0),
                Err(error) => retries.wait(error).await?,
            }
        }
    }

    fn parse<T: DeserializeOwned>(
        &self,
        answer: &HttpResponse,
        action: &str,
    ) -> Result<(String, Option<T>), ConnectorError> {
        let name = &self.cluster.names.state;
        if answer.status == 401 {
            return Err(rejection_error("the login", answer));
        }
        // Other errors are retriable: the index may be closed for a restore, or the cluster temporarily read-only.
        if answer.status >= 400 {
            let what = format!("{action} index \"{name}\", which has the copy's state,");
            return Err(ConnectorError::retriable(
                rejection_error(&what, answer).to_string(),
            ));
        }

        let Document::<T> {
            sequence,
            term,
            source,
        } = parsed(answer, action, name)?;
        Ok((
            format!("if_seq_no={sequence}&if_primary_term={term}"),
            source.map(|source| source.towpath),
        ))
    }

    /// The error for incomplete state. It is retriable, because a concurrent commit may just have deleted a part.
    fn incomplete(&self) -> ConnectorError {
        ConnectorError::retriable(format!(
            "index \"{}\" has only a part of the copy's state; if this persists, delete that index, which reloads all tables",
            self.cluster.names.state
        ))
    }
}

impl Entry {
    fn index(&self, role: Role) -> Option<&Index> {
        match role {
            Role::Visible => self.visible.as_ref(),
            Role::Staging => self.staging.as_ref(),
        }
    }
}

/// Creates the state's index. Its explicit settings override any index template that is meant for the tables.
async fn create_index(cluster: &Cluster) -> Result<Json, ConnectorError> {
    let name = &cluster.names.state;
    let settings = json!({
        "hidden": true, "number_of_shards": 1,
        "refresh_interval": "30s", "default_pipeline": "_none", "final_pipeline": "_none",
    });
    let mappings = json!({
        "_source": { "enabled": true, "includes": [], "excludes": [] },
        "_routing": { "required": false },
        "properties": { "towpath": { "type": "object", "enabled": false } },
    });
    let body = json!({ "settings": settings, "mappings": mappings });
    // Auto-expanding replicas keep a single-node cluster green. Zone-aware clusters may reject them, hence the
    // fallback.
    let mut expanding = body.clone();
    expanding["settings"]["number_of_replicas"] = 0.into();
    expanding["settings"]["auto_expand_replicas"] = "0-1".into();
    match cluster.create(name, &expanding, name).await {
        Err(error) if !is_transient(&error) => cluster.create(name, &body, name).await,
        outcome => outcome,
    }
}

/// Creates the state's index and its write alias if they are missing. Returns the index's identity.
async fn prepare_index(cluster: &Cluster) -> Result<String, ConnectorError> {
    let name = &cluster.names.state;
    let definition = match cluster.list(name, "").await?.remove(name) {
        Some(definition) => definition,
        None => create_index(cluster).await?,
    };

    let own = format!("{name}{WRITE_ALIAS_SUFFIX}");
    let aliases = object(&definition["aliases"]);
    if !aliases.contains_key(&own) {
        let mut actions: Vec<_> = aliases.keys().map(|alias| remove_alias(name, alias)).collect();
        actions.push(add_alias(name, &own, &json!({ "is_hidden": true })));
        cluster.change_aliases(actions).await?;
    }
    Ok(identity(&definition))
}

/// Resets the sink's offset: clears the stored position, source and journals, but keeps the list of the sink's indexes.
pub(crate) async fn reset(
    config: &ConfigMap,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<(), ConnectorError> {
    let mut state = State::read(&Cluster::from_config(config)?).await?;
    let stream = state.to_stored().await?.reset_stream(offsets)?;
    if state.head.stream.is_empty() {
        return Ok(());
    }
    state.head.stream = BASE64_STANDARD.encode(stream);
    state.head.next_offset = 0;
    // Trim beyond the last committed version, so that the pages appended after the last commit are deleted too.
    state.head.trims = vec![Trim::new(None, state.head.version + TAKEOVER_GAP)];
    let unchanged = |cause| ConnectorError::retriable("cannot reset the copy's state").with_source(cause);
    state.save().await.map_err(unchanged)
}
