//! Debezium's signals: their settings, their content and the file channel.

pub(crate) mod topic;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use towpath_config_files::text;
use towpath_connect::{ConnectorError, Pattern, Result, Value};
use towpath_connector_kit::{SettingError, Values};
use tracing::warn;

use self::topic::TopicSettings;
use crate::keys::NEEDS_JAVA;
use crate::{Row, TableId};

const CHANNELS: &str = "signal.enabled.channels";

#[derive(Clone, Debug)]
pub struct SignalSettings {
    /// The names in `signal.data.collection`.
    tables: Vec<String>,
    reads_tables: bool,
    /// `None` unless the `file` channel is enabled.
    pub file: Option<PathBuf>,
    /// `None` unless the `kafka` channel is enabled.
    pub(crate) topic: Option<TopicSettings>,
    pub poll_interval: Duration,
    pub chunk_size: usize,
}

impl SignalSettings {
    pub(crate) fn read<F>(values: &Values<'_, F>) -> Result<Self, SettingError> {
        // Accept `in-process` with only a warning, because nothing can write to that channel in Kafka Connect either.
        let known = ["source", "file", "kafka", "in-process"];
        let [source, file, kafka, _] = channels(values, CHANNELS, known, "`source`, `kafka` and `file`")?;
        let tables = values.list("signal.data.collection").iter();
        Ok(Self {
            tables: tables.map(|name| name.replace('"', "")).collect(),
            reads_tables: source,
            file: file.then(|| values.text("signal.file").into()),
            topic: kafka.then(|| TopicSettings::read(values)).transpose()?,
            poll_interval: values.duration_ms("signal.poll.interval.ms"),
            chunk_size: values.count("incremental.snapshot.chunk.size"),
        })
    }

    /// Whether this is a signal table. Its changes are captured whatever the filters say, but no snapshot reads it.
    pub fn is_table(&self, id: &TableId) -> bool {
        !self.tables.is_empty() && self.tables.contains(&id.to_string())
    }

    /// The qualified names of the signal tables, which need not exist.
    pub fn tables(&self) -> &[String] {
        &self.tables
    }

    /// Whether a signal table is in this schema or database.
    pub fn has_table_in(&self, namespace: &str) -> bool {
        let is_in = |name: &String| {
            name.strip_prefix(namespace)
                .is_some_and(|rest| rest.starts_with('.'))
        };
        self.tables.iter().any(is_in)
    }

    /// Whether the rows that are inserted into this table are signals.
    pub fn listens_to(&self, id: &TableId) -> bool {
        self.reads_tables && self.is_table(id)
    }

    /// Returns the signals in the file, one on each line, and empties it. A file without any signal is left as it is.
    pub async fn take_from_file(&self) -> Vec<Signal> {
        let Some(path) = &self.file else { return Vec::new() };
        let take = async {
            let bytes = tokio::fs::read(path).await?;
            let lines =
                || text::lines(&bytes).filter(|line| !line.as_ref().is_ok_and(|line| line.trim().is_empty()));
            let signals: Vec<Signal> = lines()
                .filter_map(|line| serde_json::from_str(&line.ok()?).ok())
                .collect();
            if signals.len() < lines().count() {
                warn!(file = %path.display(), "skipped lines of `signal.file` that are not JSON objects with `id` and `type`");
            }
            if !signals.is_empty() {
                tokio::fs::write(path, "").await?;
            }
            Ok(signals)
        };
        take.await.unwrap_or_else(|error: io::Error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(file = %path.display(), %error, "failed to read and empty `signal.file`");
            }
            Vec::new()
        })
    }
}

/// Returns which of the supported channels a list enables. `native` names them in the error.
pub(crate) fn channels<F, const N: usize>(
    values: &Values<'_, F>,
    key: &str,
    known: [&str; N],
    native: &str,
) -> Result<[bool; N], SettingError> {
    let names = values.list(key);
    if let Some(other) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(SettingError::new(
            key,
            format!("has the channel `{other}`, but only {native} run natively; {NEEDS_JAVA}"),
        ));
    }
    Ok(known.map(|channel| names.iter().any(|name| name == channel)))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Signal {
    pub id: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    data: Json,
}

#[derive(Debug)]
pub enum Action {
    Incremental(Scope),
    Blocking(Scope),
    /// The request of `kcctl backfill`, which names tables instead of matching them.
    Backfill(Backfill),
    /// The request of `kcctl backfill --cancel`.
    Cancel(Cancellation),
    /// The request of `kcctl resync`. Without tables, it applies to all.
    Resync(Vec<String>),
    /// Stops the snapshot of the tables in the scope, or of all tables if it names none.
    Stop(Scope),
    Pause,
    Resume,
    Log(String),
}

#[derive(Debug, Deserialize)]
pub struct Backfill {
    pub tables: Vec<String>,
    pub condition: Option<String>,
}

#[derive(Debug, Deserialize)]
pub struct Cancellation {
    /// The tables, or an empty list for all tables.
    pub tables: Vec<String>,
}

impl Cancellation {
    pub fn covers(&self, table: &str) -> bool {
        self.tables.is_empty() || self.tables.iter().any(|name| name == table)
    }
}

/// The tables of a snapshot signal, and how they are read.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Scope {
    data_collections: Vec<String>,
    r#type: Option<String>,
    additional_conditions: Vec<Condition>,
    /// The older form of a condition, which applies to every table.
    additional_condition: Option<String>,
    pub surrogate_key: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Condition {
    data_collection: String,
    filter: String,
}

impl Signal {
    /// Reads a row of a signal table. Returns `None` for Debezium's watermarks and for rows of another shape.
    pub fn from_row(row: &Row) -> Option<Self> {
        let Value::Struct(fields) = &row.value else {
            return None;
        };
        let [Value::String(id), Value::String(kind), data] = fields.values() else {
            warn!(
                "skipped a signal: the signal table must have the three text columns `id`, `type` and `data`"
            );
            return None;
        };
        let data = match data {
            Value::String(text) if !text.trim().is_empty() => {
                serde_json::from_str(text).unwrap_or_else(|_| Json::String(text.to_string()))
            }
            _ => Json::Null,
        };
        (!kind.starts_with("snapshot-window-")).then(|| Self {
            id: id.to_string(),
            kind: kind.to_string(),
            data,
        })
    }

    /// # Errors
    /// `Config` if the type is unknown or the data does not fit it.
    pub fn action(&self) -> Result<Action> {
        let invalid = |error| ConnectorError::config(format!("the signal's `data` is invalid: {error}"));
        let scope = || {
            Option::<Scope>::deserialize(&self.data)
                .map(Option::unwrap_or_default)
                .map_err(invalid)
        };

        Ok(match self.kind.as_str() {
            "execute-snapshot" => {
                let scope = scope()?;
                match scope.r#type.as_deref().map(str::to_ascii_lowercase).as_deref() {
                    _ if scope.is_empty() => {
                        return Err(ConnectorError::config("`data-collections` is missing"));
                    }
                    None | Some("incremental") => Action::Incremental(scope),
                    Some("blocking") => Action::Blocking(scope),
                    Some(_) => {
                        return Err(ConnectorError::config(
                            "`type` must be `incremental` or `blocking`",
                        ));
                    }
                }
            }
            "backfill" => Action::Backfill(Backfill::deserialize(&self.data).map_err(invalid)?),
            "cancel-backfill" => Action::Cancel(Cancellation::deserialize(&self.data).map_err(invalid)?),
            "resync" => Action::Resync(Vec::deserialize(&self.data["tables"]).map_err(invalid)?),
            "stop-snapshot" => Action::Stop(scope()?),
            "pause-snapshot" => Action::Pause,
            "resume-snapshot" => Action::Resume,
            "log" => Action::Log(self.data["message"].as_str().unwrap_or_default().to_owned()),
            other => {
                return Err(ConnectorError::config(format!(
                    "the signal type `{other}` is unknown"
                )));
            }
        })
    }
}

impl Scope {
    pub fn is_empty(&self) -> bool {
        self.data_collections.is_empty()
    }

    /// The names that `data-collections` selects, in its order. An entry that selects none is returned as it is.
    pub fn select(&self, names: &[String]) -> Vec<String> {
        let mut selected = Vec::new();
        for entry in &self.data_collections {
            let mut found = matching(entry, names);
            if found.is_empty() {
                found.push(entry);
            }
            for name in found {
                if !selected.contains(name) {
                    selected.push(name.clone());
                }
            }
        }
        selected
    }

    /// The filter of each table that has one: a condition, or a whole statement for a blocking snapshot.
    pub fn filters(&self, names: &[String]) -> BTreeMap<String, String> {
        let mut filters = BTreeMap::new();
        if let Some(filter) = &self.additional_condition {
            filters.extend(names.iter().map(|name| (name.clone(), filter.clone())));
        }
        // Iterate in reverse, so that the first condition that matches a table takes precedence.
        for condition in self.additional_conditions.iter().rev() {
            let found = matching(&condition.data_collection, names).into_iter();
            filters.extend(found.map(|name| (name.clone(), condition.filter.clone())));
        }
        filters.retain(|_, filter| !filter.trim().is_empty());
        filters
    }
}

/// Returns the names that an entry selects. An entry is a name, with or without double quotes, or else a regular
/// expression.
fn matching<'a>(entry: &str, names: &'a [String]) -> Vec<&'a String> {
    let entry = entry.trim();
    let unquoted = entry.replace('"', "");
    if let Some(name) = names.iter().find(|name| **name == unquoted) {
        return vec![name];
    }
    let Ok(pattern) = Pattern::compile(&format!("(?i){entry}")) else {
        return Vec::new();
    };
    names.iter().filter(|name| pattern.is_full_match(name)).collect()
}
