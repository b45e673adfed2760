//! The sink's state, in a hidden index. A commit is one compare-and-set of the *head* document. Large parts that rarely
//! change are immutable documents to which the head refers. Later releases read this format.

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
use towpath_copy::sink::{Checkpoint, Mark, Role, Stored, TargetError};

use super::cluster::{Cluster, Object, add_alias, object, remove_alias};
use super::errors::Result;
use crate::client::{HttpResponse, rejection_error};
use crate::events::index::identity;
use crate::requests::{parsed, path};

const HEAD: &str = "head";
/// Ends the alias through which the state is written, so that a write cannot recreate a deleted index.
const WRITE_ALIAS: &str = ".write";
/// How many changed tables the head carries, which bounds the size of each commit.
const MAX_RECENT_TABLES: usize = 8;
/// Versions start from the clock, so that they also advance after the state was restored or lost.
const VERSIONS_PER_MS: i64 = 1 << 20;
/// More versions than a task can use within [`LEASE`].
const TAKEOVER_GAP: i64 = 1 << 28;
/// How long a task writes documents without checking for a successor. It is far below `index.gc_deletes` (60 s), for which
/// the version of a deleted document fences stale writes.
const LEASE: Duration = Duration::from_secs(5);

/// An index that holds a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) name: String,
    /// The table's name. Only a visible table's index has this alias.
    pub(super) alias: String,
    /// See [`State::identify`].
    pub(super) identity: String,
    /// Whether it is hidden from wildcards until it gets its alias.
    pub(super) is_hidden: bool,
    /// The types of the fields that templates have mapped.
    pub(super) template_fields: BTreeMap<String, String>,
    /// Withheld until the index is complete.
    pub(super) template_aliases: Object,
    /// The identity of the predecessor's index whose name becomes the alias.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replaces: Option<String>,
}

/// A committed change that the aliases may not reflect yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Switch {
    pub(super) old: Option<Index>,
    pub(super) new: Option<Index>,
}

/// A table. Without a `state`, it has been removed.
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
    /// Like `source_time`, only for people who query the target.
    next_offset: i64,
    source_time: i64,
    /// The last document version. It also numbers indexes and the state's other documents.
    version: i64,
    /// The ID of the document that has all tables, unless `recent` overrides them.
    base: Option<i64>,
    recent: BTreeMap<u64, Entry>,
    /// The ID of the document that has the foldings.
    foldings: Option<i64>,
    /// The tables' numbers, and whether the staging table is meant.
    marks: BTreeSet<(u64, bool)>,
    switches: Vec<Switch>,
    /// The indexes of dropped tables that were set aside.
    kept: BTreeSet<String>,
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

/// After an error of any method, the state must be read again.
pub(super) struct State {
    cluster: Arc<Cluster>,
    /// The identity of the state's index.
    identity: String,
    head: Head,
    /// The query parameters with which only the known head is replaced.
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
}

impl State {
    /// Reads the state without changing anything.
    pub(super) async fn read(cluster: &Arc<Cluster>) -> Result<Self, ConnectorError> {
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
    pub(super) async fn take_over(cluster: &Arc<Cluster>) -> Result<Self> {
        let mut state = Self::read(cluster).await?;
        let unprepared =
            |cause| ConnectorError::retriable("cannot prepare the copy's state").with_source(cause);
        state.identity = prepare_index(cluster).await.map_err(unprepared)?;
        state.head.version =
            (state.head.version + TAKEOVER_GAP).max(towpath_clock::now_ms() * VERSIONS_PER_MS);
        state.save().await?;
        Ok(state)
    }

    pub(super) async fn to_stored(&self) -> Result<Stored, ConnectorError> {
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

    pub(super) fn next_version(&mut self) -> i64 {
        self.head.version += 1;
        self.head.version
    }

    /// Returns text that changes if the index or the state is restored or recreated. A snapshot does not have both as of
    /// the same moment.
    pub(super) fn identify(&self, definition: &Json) -> String {
        identity(definition) + &self.identity
    }

    pub(super) fn is_intact(&self, index: &Index, settings: &Object) -> bool {
        settings
            .get(&index.name)
            .is_some_and(|found| self.identify(found) == index.identity)
    }

    /// Returns a table's index as of the open transaction.
    pub(super) fn index(&self, table: Mark) -> Option<&Index> {
        let entry = self
            .transaction
            .changed
            .get(&table.number)
            .or(self.committed.get(&table.number))?;
        entry.index(table.role)
    }

    pub(super) fn set_index(&mut self, table: Mark, index: Option<Index>) {
        let entry = self.entry(table.number);
        match table.role {
            Role::Visible => entry.visible = index,
            Role::Staging => entry.staging = index,
        }
    }

    pub(super) fn set_aside(&mut self, number: u64) {
        let index = self.entry(number).visible.take();
        self.transaction
            .set_aside
            .extend(index.map(|index| (number, index)));
    }

    /// Returns the table that had this index at the last commit.
    pub(super) fn owner(&self, name: &str) -> Option<(u64, &Index)> {
        self.committed.iter().find_map(|(number, entry)| {
            Some((
                *number,
                entry
                    .visible
                    .iter()
                    .chain(&entry.staging)
                    .find(|index| index.name == name)?,
            ))
        })
    }

    /// Whether the sink has named an index, but has no use for it. A later serial number is a successor's.
    pub(super) fn is_stray(&self, name: &str) -> bool {
        self.owner(name).is_none()
            && !self.head.kept.contains(name)
            && self
                .cluster
                .names
                .serial(name)
                .is_some_and(|serial| serial <= self.head.version)
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.head.marks.iter().map(|&(number, is_staging)| Mark {
            number,
            role: if is_staging { Role::Staging } else { Role::Visible },
        })
    }

    /// Has the table reloaded unless the transaction commits. An index that the transaction has created needs no mark.
    pub(super) async fn mark(&mut self, table: Mark) -> Result<()> {
        let is_new = self
            .index(table)
            .is_some_and(|index| self.owner(&index.name).is_none());
        if !is_new
            && self
                .head
                .marks
                .insert((table.number, table.role == Role::Staging))
        {
            self.save().await?;
        }
        Ok(())
    }

    pub(super) fn switches(&self) -> &[Switch] {
        &self.head.switches
    }

    pub(super) async fn clear_switches(&mut self) -> Result<()> {
        self.head.switches.clear();
        self.save().await
    }

    /// Sends no request: versions fence a stale task's documents, and its commit fails.
    pub(super) fn begin(&mut self, expected: i64, token: i64) -> Result<()> {
        self.transaction.token = token;
        (self.head.token == expected)
            .then_some(())
            .ok_or(TargetError::Fenced)
    }

    /// Returns whether the transaction had changed any table's index.
    pub(super) fn roll_back(&mut self) -> bool {
        !take(&mut self.transaction).changed.is_empty()
    }

    pub(super) async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        for table in &checkpoint.tables {
            self.entry(table.number).state = BASE64_STANDARD.encode(&table.state);
        }
        for number in &checkpoint.removed {
            *self.entry(*number) = Entry::default();
        }
        self.apply_transaction();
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
        (self.head.next_offset, self.head.source_time) = (checkpoint.offset, checkpoint.time);
        self.head.marks.clear();
        self.save().await?;
        for id in replaced {
            self.cluster
                .optional(
                    &Method::DELETE,
                    &path(&self.cluster.names.state, &format!("/_doc/{id}")),
                )
                .await?;
        }
        Ok(())
    }

    /// Call this before writing documents.
    pub(super) async fn renew_lease(&mut self) -> Result<()> {
        if self.saved_at.elapsed() >= LEASE {
            self.save().await?;
        }
        Ok(())
    }

    /// Writes the head, without the open transaction's changes.
    pub(super) async fn save(&mut self) -> Result<()> {
        let sent_at = Instant::now();
        self.condition = self.put(HEAD, &self.condition, json!(self.head)).await?;
        self.saved_at = sent_at;
        Ok(())
    }

    fn apply_transaction(&mut self) {
        let Transaction {
            token,
            changed,
            mut set_aside,
        } = take(&mut self.transaction);
        self.head.token = token;
        for (number, entry) in changed {
            let before = self.committed.remove(&number).unwrap_or_default();
            let kept = set_aside.remove(&number);
            self.head.kept.extend(kept.iter().map(|index| index.name.clone()));
            let (old, new) = (before.visible, kept.or(entry.visible.clone()));
            if old != new {
                self.head.switches.push(Switch { old, new });
            }
            if !entry.state.is_empty() {
                self.committed.insert(number, entry.clone());
            }
            if let old @ Some(_) = before.staging.filter(|index| self.is_stray(&index.name)) {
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
        match id {
            Some(id) => Ok(self
                .get(&id.to_string())
                .await?
                .ok_or_else(|| self.incomplete())?
                .1),
            None => Ok(T::default()),
        }
    }

    async fn put_part(&mut self, content: Json) -> Result<i64> {
        let id = self.next_version();
        self.put(&id.to_string(), "op_type=index", content)
            .await
            .map(|_| id)
    }

    /// Returns the condition for replacing a document, and its content.
    async fn get<T: DeserializeOwned>(&self, id: &str) -> Result<Option<(String, T)>, ConnectorError> {
        let path = path(&self.cluster.names.state, &format!("/_doc/{id}"));
        let answer = self.cluster.admin.ask(&Method::GET, &path, None).await?;
        if answer.status == 404 {
            return Ok(None);
        }
        let (condition, content) = self.parse(&answer, "reading")?;
        Ok(Some((condition, content.ok_or_else(|| self.incomplete())?)))
    }

    /// Returns the condition for the next write.
    async fn put(&self, id: &str, condition: &str, content: Json) -> Result<String> {
        let endpoint = format!("{WRITE_ALIAS}/_doc/{id}?require_alias=true&{condition}");
        let (path, body) = (
            path(&self.cluster.names.state, &endpoint),
            json!({ "towpath": content }),
        );
        let mut retries = self.cluster.retry_window();
        loop {
            match self.cluster.admin.ask(&Method::PUT, &path, Some(&body)).await {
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
        // The index may be closed for a restore, or the cluster read-only.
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

    /// Retriable, because a concurrent commit deletes the documents that it replaces.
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

/// Returns the identity of the state's index. It overrides what templates for the tables' indexes would give it.
async fn prepare_index(cluster: &Cluster) -> Result<String, ConnectorError> {
    let name = &cluster.names.state;
    let settings = json!({
        "hidden": true, "number_of_shards": 1, "number_of_replicas": 0, "auto_expand_replicas": "0-1",
        "refresh_interval": "30s", "default_pipeline": "_none", "final_pipeline": "_none",
    });
    let mappings = json!({
        "_source": { "enabled": true, "includes": [], "excludes": [] },
        "_routing": { "required": false },
        "properties": { "towpath": { "type": "object", "enabled": false } },
    });
    let definition = match cluster.list(name, "").await?.remove(name) {
        Some(definition) => definition,
        None => {
            cluster
                .create(name, &json!({ "settings": settings, "mappings": mappings }), name)
                .await?
        }
    };
    let (own, aliases) = (format!("{name}{WRITE_ALIAS}"), object(&definition["aliases"]));
    if !aliases.contains_key(&own) {
        let mut actions = Vec::from_iter(aliases.keys().map(|alias| remove_alias(name, alias)));
        actions.push(add_alias(name, &own, &json!({ "is_hidden": true })));
        cluster.change_aliases(actions).await?;
    }
    Ok(identity(&definition))
}

/// Forgets the position and the source, but not which indexes are the sink's.
pub(crate) async fn reset(
    config: &ConfigMap,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<(), ConnectorError> {
    let mut state = State::read(&Cluster::from_config(config)?).await?;
    let stream = state.to_stored().await?.reset_stream(offsets)?;
    if state.head.stream.is_empty() {
        return Ok(());
    }
    (state.head.stream, state.head.next_offset) = (BASE64_STANDARD.encode(stream), 0);
    let unchanged = |cause| ConnectorError::retriable("cannot reset the copy's state").with_source(cause);
    state.save().await.map_err(unchanged)
}
