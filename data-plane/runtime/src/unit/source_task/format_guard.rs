//! Preserves the record format of a native CDC task that does not set `debezium.version`, by detecting which Debezium
//! release's format its earlier records have. This runs before the task starts, and outside the connector, because the
//! release also applies to the transforms.

use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{ConnectorError, OffsetMap, OffsetReader, Result};
use towpath_kafka_api::{ClientError, ReadAs, Subscription};
use towpath_plugin_catalog::debezium::{DEBEZIUM_VERSION, DEFAULT_RELEASE, release_of};
use towpath_plugin_catalog::find_hosted;
use towpath_types::debezium::VERSION_NOTE;
use towpath_types::debezium::topics::sanitize;
use tracing::warn;

use super::offsets::read_from_store;
use super::processing::Processing;
use crate::debezium::{
    format_partition, is_default, keeps_format, setting, version_in_offset, version_in_topics,
};
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;

/// The oldest release that the native connectors imitate.
const OLDEST_RELEASE: (u16, u16) = (2, 7);
/// Debezium's offsets contain some of these fields. A position that a user has entered needs none of them.
const DEBEZIUM_FIELDS: [&str; 4] = ["ts_usec", "ts_sec", "server_id", "transaction_id"];

/// What a connector's offset and note reveal about its earlier records.
#[derive(Debug, PartialEq, Eq)]
enum Origin<'a> {
    /// Towpath wrote the earlier records, or there are none. `None` is the default release.
    Native(Option<&'a str>),
    /// Debezium wrote the earlier records, or a Towpath release that did not mark its offsets.
    Debezium,
    /// A user has given a new connector a position.
    Manual,
}

impl<'a> Origin<'a> {
    fn new(offset: Option<&'a OffsetMap>, noted: Option<&'a str>) -> Self {
        let Some(offset) = offset else {
            return Self::Native(noted);
        };
        if offset.iter().any(|(key, _)| key.starts_with("towpath_")) {
            Self::Native(version_in_offset(offset).or(noted))
        } else if DEBEZIUM_FIELDS.iter().any(|key| offset.get(key).is_some()) {
            Self::Debezium
        } else if noted.is_some() {
            Self::Native(noted)
        } else {
            Self::Manual
        }
    }
}

/// An offset reader that returns the offset that the format guard has already read, to avoid reading the offsets topic
/// again.
struct ExaminedOffset {
    partition: OffsetMap,
    offset: Option<OffsetMap>,
    others: Arc<dyn OffsetReader>,
}

#[async_trait]
impl OffsetReader for ExaminedOffset {
    async fn offsets(&self, partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        if partitions == std::slice::from_ref(&self.partition) {
            return Ok(vec![self.offset.clone()]);
        }
        self.others.offsets(partitions).await
    }
}

/// Replaces `start` and `processing` if the connector's earlier records are not in the default format. Returns the
/// task's offset reader.
///
/// # Errors
/// `Config` if the task would continue from Debezium's offset, and cannot keep its format.
pub(super) async fn apply(
    context: &UnitContext,
    start: &mut Arc<TaskStart>,
    processing: &mut Processing,
    offsets: Arc<dyn OffsetReader>,
) -> Result<Arc<dyn OffsetReader>> {
    let Some(partition) = format_partition(&context.environment, &start.config) else {
        return Ok(offsets);
    };

    let offset = offsets
        .offsets(std::slice::from_ref(&partition))
        .await?
        .pop()
        .flatten();

    let version = Box::pin(earlier_version(context, start, offset.as_ref())).await?;
    if let Some(version) = version.filter(|version| !is_default(version)) {
        let mut config = start.config.clone();
        let mut task_config = start.task_config.clone();
        config.insert(DEBEZIUM_VERSION, version.as_str());
        task_config.insert(DEBEZIUM_VERSION, version.as_str());
        *start = Arc::new(TaskStart {
            connector: Arc::clone(&start.connector),
            number: start.number,
            config,
            task_config,
        });
        *processing = Box::pin(Processing::prepare(context, start)).await?;
        let message = format!(
            "the connector keeps the format of its earlier records, that of Debezium {version}; set \
             `{DEBEZIUM_VERSION}={version}` to confirm it, or name another release to change it"
        );
        warn!("{message}");
        context.monitor.add_notice(DEBEZIUM_VERSION, message);
    }

    Ok(Arc::new(ExaminedOffset {
        partition,
        offset,
        others: offsets,
    }))
}

/// Stores the Debezium release of a task that has started in the connector's note.
pub(super) fn remember(context: &UnitContext, start: &TaskStart) {
    if keeps_format(&context.environment, &start.config) {
        let version = setting(&start.config, DEBEZIUM_VERSION).map_or_else(default_version, str::to_owned);
        context
            .monitor
            .set_notes([(VERSION_NOTE.to_owned(), version)].into());
    }
}

async fn earlier_version(
    context: &UnitContext,
    start: &TaskStart,
    offset: Option<&OffsetMap>,
) -> Result<Option<String>> {
    let mut stored = read_from_store(&context.environment, &start.connector).await?;
    let noted = stored.notes.remove(VERSION_NOTE);
    let is_manual = match Origin::new(offset, noted.as_deref()) {
        Origin::Native(version) => return Ok(version.map(str::to_owned)),
        Origin::Debezium => false,
        Origin::Manual => true,
    };

    let found = version_in_records(context, start).await?;
    let problem = match found.or(noted).or_else(|| jar_version(context, start)) {
        Some(version) if is_supported(&version) => return Ok(Some(version)),
        _ if is_manual => return Ok(None),
        Some(version) => format!(
            "Debezium {version} wrote the connector's earlier records, and the native connector does not have that \
             format; install that release's JAR and set `java.host=shared`"
        ),
        None => format!(
            "the connector's offset appears to be Debezium's, whose record format depends on its release, and the \
             release could not be detected; set `{DEBEZIUM_VERSION}` to the release that ran last, such as `3.1`"
        ),
    };

    Err(ConnectorError::config(format!(
        "{problem}, or set `{DEBEZIUM_VERSION}={}` for the default format",
        default_version()
    )))
}

/// Detects the Debezium release from the connector's records. Reads only the tables' topics, because the newest schema
/// change event can be several releases old.
async fn version_in_records(context: &UnitContext, start: &TaskStart) -> Result<Option<String>> {
    let prefix = sanitize(setting(&start.config, "topic.prefix").unwrap_or_default()).replace('.', r"\.");
    let topics = Subscription::Pattern(format!(r"{prefix}\.[^.]+\.[^.]+"));
    let clients = Arc::clone(&context.environment.clients);
    let owner = start.owner("producer.override.");
    // With transforms, trust only the default release, because the records that name a release may be older than
    // records that were unwrapped or routed elsewhere.
    let is_reliable = setting(&start.config, "transforms").is_none();
    match version_in_topics(clients, owner, ReadAs::Producer, topics).await {
        Ok(found) => Ok(found.filter(|version| is_reliable || is_default(version))),
        Err(ClientError::Retriable(error)) => Err(ConnectorError::retriable(format!(
            "cannot detect the Debezium release of the connector's records: {error}; set `{DEBEZIUM_VERSION}` to skip this"
        ))),
        Err(error) => {
            warn!(%error, "cannot detect the Debezium release of the connector's records");
            Ok(None)
        }
    }
}

/// Returns the version of the connector's installed JAR if that is the default release. Validation lets a native
/// connector replace such a JAR without setting `debezium.version`.
fn jar_version(context: &UnitContext, start: &TaskStart) -> Option<String> {
    let catalog = &context.environment.plugins.set;
    let class = catalog.connector(&start.config).ok()?.class;
    let version = find_hosted(&catalog.current(), class).ok()?.version;
    is_default(version).then(|| version.to_owned())
}

fn is_supported(version: &str) -> bool {
    release_of(version).is_some_and(|release| (OLDEST_RELEASE..=DEFAULT_RELEASE).contains(&release))
}

fn default_version() -> String {
    format!("{}.{}", DEFAULT_RELEASE.0, DEFAULT_RELEASE.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_of_an_offset_is_debezium_only_without_towpath_fields() {
        let noted = Some("3.1");
        for (offset, noted, expected) in [
            ("null", None, Origin::Native(None)),
            ("null", noted, Origin::Native(noted)),
            (
                r#"{"lsn":1,"towpath_debezium_version":"2.7"}"#,
                noted,
                Origin::Native(Some("2.7")),
            ),
            (
                r#"{"lsn":1,"ts_usec":2,"towpath_system_id":"3"}"#,
                None,
                Origin::Native(None),
            ),
            (r#"{"lsn":1,"ts_usec":2}"#, noted, Origin::Debezium),
            (r#"{"file":"b.1","pos":4,"ts_sec":2}"#, None, Origin::Debezium),
            (
                r#"{"file":"b.1","pos":4,"transaction_id":null}"#,
                None,
                Origin::Debezium,
            ),
            (r#"{"file":"b.1","pos":4}"#, None, Origin::Manual),
            (r#"{"lsn":1}"#, noted, Origin::Native(noted)),
        ] {
            let parsed: Option<OffsetMap> = serde_json::from_str(offset).unwrap();
            assert_eq!(Origin::new(parsed.as_ref(), noted), expected, "{offset}");
        }
    }
}
