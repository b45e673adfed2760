//! What the comparison knows about Debezium's records: which ones a shadow does not send, which fields differ between
//! any two runs, and which ones identify a change.

use serde_json::{Map, Value as Json};
use towpath_connect::{ConfigMap, RawHeader};

/// The time at which a change was processed, in an envelope.
const PROCESSING_TIMES: [&str; 3] = ["ts_ms", "ts_us", "ts_ns"];
/// The fields of `source` that depend on when the replication slot was created.
const SLOT_FIELDS: [&str; 2] = ["sequence", "xmin"];
/// The fields of `source` that give the position in PostgreSQL's log or in a binlog.
const POSITION_FIELDS: [&str; 4] = ["lsn", "file", "pos", "row"];
/// The prefix of the fields of `source` among the attributes of a CloudEvent.
const CLOUD_EVENT_PREFIX: &str = "iodebezium";
const RUN_HEADER: &str = "__debezium.context.runId";
const PREFIX_HEADER: &str = "__debezium.context.connectorLogicalName";

pub(super) struct Debezium {
    topic_prefix: String,
    notification_topic: Option<String>,
    /// The prefixes of the fields and headers that `ExtractNewRecordState` adds.
    added_prefixes: Vec<String>,
}

/// Why a record is not compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// A heartbeat or a notification, which each run sends at its own times.
    Housekeeping,
    Snapshot,
    OtherConnector,
}

impl Debezium {
    /// Returns `None` for any other connector.
    pub(super) fn from_config(class: &str, config: &ConfigMap) -> Option<Self> {
        let is_prefix =
            |key: &str| key.ends_with(".add.fields.prefix") || key.ends_with(".add.headers.prefix");
        let prefixes = config
            .iter()
            .filter(|(key, _)| is_prefix(key))
            .filter_map(|(_, prefix)| prefix);
        class.starts_with("io.debezium.").then(|| Self {
            topic_prefix: config.get("topic.prefix").unwrap_or_default().trim().to_owned(),
            notification_topic: config
                .get("notification.sink.topic.name")
                .map(|name| name.trim().to_owned()),
            added_prefixes: prefixes.chain(["__"]).map(str::to_owned).collect(),
        })
    }

    pub(super) fn exemption(
        &self,
        topic: &str,
        key: &Json,
        value: &Json,
        headers: &[RawHeader],
    ) -> Option<Exemption> {
        let header = headers.iter().find(|(name, _)| **name == *PREFIX_HEADER);
        let header = header.and_then(|(_, value)| str::from_utf8(value.as_ref()?).ok());
        let is_ours = header.is_none_or(|writer| writer.contains(&self.topic_prefix))
            && (!is_envelope(value)
                || value["source"]["name"]
                    .as_str()
                    .is_none_or(|name| name == self.topic_prefix));
        if !is_ours {
            return Some(Exemption::OtherConnector);
        }

        let is_heartbeat = topic.starts_with("__debezium-heartbeat.")
            || key
                .as_object()
                .is_some_and(|key| key.len() == 1 && key.contains_key("serverName"));
        if is_heartbeat || self.notification_topic.as_deref() == Some(topic) {
            return Some(Exemption::Housekeeping);
        }

        let marker = value["source"]["snapshot"]
            .as_str()
            .filter(|_| is_envelope(value))
            .or_else(|| value["iodebeziumsnapshot"].as_str());
        let is_read = |prefix: &String| !prefix.is_empty() && value[format!("{prefix}op")] == "r";
        let is_snapshot =
            marker.is_some_and(|marker| marker != "false") || self.added_prefixes.iter().any(is_read);
        is_snapshot.then_some(Exemption::Snapshot)
    }

    /// Whether a header, or a field that a transform has added, differs between any two runs.
    pub(super) fn is_volatile(&self, name: &str) -> bool {
        let is_added = |prefix: &String| {
            name.strip_prefix(prefix).is_some_and(|field| {
                let in_source = field
                    .strip_prefix("source_")
                    .or_else(|| field.strip_prefix("source."));
                PROCESSING_TIMES.contains(&field)
                    || in_source.is_some_and(|field| SLOT_FIELDS.contains(&field))
            })
        };
        name == RUN_HEADER || self.added_prefixes.iter().any(is_added)
    }

    /// Removes the fields that differ between any two runs. Returns whether there were any.
    pub(super) fn remove_volatile(&self, value: &mut Json) -> bool {
        let Json::Object(fields) = value else { return false };
        if fields.contains_key("specversion") && fields.contains_key("iodebeziumconnector") {
            remove_slot_attributes(fields);
            return true;
        }
        let count = fields.len();

        // An envelope may have been flattened. A row can have a column `ts_ms`, but hardly with these.
        let has_source = fields.keys().any(|name| name.starts_with("source"));
        let is_event = has_source && (fields.contains_key("op") || fields.contains_key("ddl"));
        let is_transaction = fields.contains_key("event_count") && fields.contains_key("data_collections");
        fields.retain(|name, _| {
            let is_own = (is_event || is_transaction) && self.is_volatile(&format!("__{name}"));
            !is_own && !self.is_volatile(name)
        });

        if let Some(Json::Object(source)) = fields.get_mut("source").filter(|_| is_event) {
            source.retain(|name, _| !SLOT_FIELDS.contains(&name.as_str()));
        }
        is_event || fields.len() < count
    }
}

/// Removes [`SLOT_FIELDS`] from a CloudEvent, whose ID ends with the sequence.
fn remove_slot_attributes(event: &mut Map<String, Json>) {
    event.retain(|name, _| {
        let field = name.strip_prefix(CLOUD_EVENT_PREFIX);
        field.is_none_or(|field| !SLOT_FIELDS.contains(&field))
    });
    if let Some(Json::String(id)) = event.get_mut("id")
        && let Some(start) = id.find(";sequence:")
    {
        id.truncate(start);
    }
}

fn is_envelope(value: &Json) -> bool {
    value["source"].is_object() && (value["op"].is_string() || value.get("ddl").is_some())
}

/// Returns the operation and the log position of a change event.
pub(super) fn position(value: &Json) -> Option<(&Json, [&Json; 4])> {
    let position = POSITION_FIELDS.map(|field| &value["source"][field]);
    let is_known = is_envelope(value) && position.iter().any(|field| !field.is_null());
    is_known.then_some((&value["op"], position))
}

/// Returns the time of the change in the database.
pub(super) fn changed_at_ms(value: &Json) -> Option<i64> {
    value["source"]["ts_ms"]
        .as_i64()
        .or_else(|| value["__source_ts_ms"].as_i64())
}
