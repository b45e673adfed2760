//! Describes a sink's topics, and the input that the sink cannot read: missing topics, and records that Kafka has
//! deleted.

use std::ops::Range;

use towpath_connect::{ConfigMap, ConnectorError, Finding, FindingKind, Severity, TopicPartition};

/// The maximum number of missing topics that a message lists.
const MAX_NAMED_TOPICS: usize = 10;

/// The topics that a sink consumes.
#[derive(Clone, Debug, Hash)]
pub enum Subscription {
    /// The topics listed in `topics`.
    Topics(Vec<String>),
    /// The Java regex in `topics.regex`. It must match the whole topic name.
    Pattern(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedTopic {
    /// See [`towpath_connect::SinkTaskContext::topic_id`].
    pub id: String,
    pub partitions: usize,
}

/// A sink's progress in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SinkPosition {
    /// The sink needs no record before this offset.
    pub next: i64,
    /// There is no record to read between this offset and `next`.
    pub records_end: i64,
    /// The last known end of the log.
    pub log_end: i64,
}

/// Offsets that Kafka deleted before the consumer had read them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostRecords {
    pub partition: TopicPartition,
    /// The topic ID that the consumer knows. It distinguishes these offsets from the same offsets in a recreated topic.
    pub topic_id: Option<String>,
    /// The lost offsets: from the consumer's position to the start of the log, or to a deleted topic's last known end.
    pub offsets: Range<i64>,
    pub cause: LossCause,
}

/// Why [`LostRecords`] cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossCause {
    /// Retention or a user has deleted the offsets.
    Retention,
    /// Like `Retention`, and `auto.offset.reset=latest` has skipped the rest of the log.
    RetentionAndReset,
    /// Like `Retention`, for one offset that may have held only a transaction marker.
    RecordOrMarker,
    /// The topic was deleted. The offsets are empty if it is unknown where the topic ended.
    TopicDeleted,
    /// The topic was deleted while a task that had read it to the end was running. The offset range is empty.
    ReadTopicDeleted,
    /// The topic was deleted. No record is known to be unread, but no task saw where the topic ended. The offset range
    /// is empty.
    UnknownTopicEnd,
}

impl std::fmt::Display for LostRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let TopicPartition { topic, partition } = &self.partition;
        let first = self.offsets.start;
        let last = self.offsets.end - 1;
        let offsets = if first == last {
            format!("offset {first}")
        } else {
            format!("offsets {first} to {last}")
        };

        write!(f, "topic \"{topic}\", partition {partition}: ")?;
        match self.cause {
            LossCause::Retention => write!(f, "Kafka deleted {offsets}, which the task had not read"),
            LossCause::RetentionAndReset => write!(
                f,
                "Kafka deleted {offsets}, which the task had not read, and `auto.offset.reset=latest` skipped any later \
                 records too"
            ),
            LossCause::ReadTopicDeleted => write!(
                f,
                "the topic was deleted after the sink had read it to its last known end"
            ),
            LossCause::UnknownTopicEnd => write!(
                f,
                "the topic was deleted or recreated, and the sink may have missed its last records"
            ),
            LossCause::RecordOrMarker => write!(
                f,
                "Kafka deleted {offsets}, which the task had not read. It held one record, or only a transaction marker"
            ),
            LossCause::TopicDeleted if self.offsets.is_empty() => write!(
                f,
                "the topic was deleted while the task was not reading it, so any records from offset {first} on are lost"
            ),
            LossCause::TopicDeleted => {
                write!(f, "the topic was deleted before the sink had confirmed {offsets}")
            }
        }
    }
}

impl Subscription {
    /// Reads `topics.regex`, or else `topics`, ignoring empty and duplicate items.
    ///
    /// # Errors
    /// `Config` when neither is set.
    pub fn from_config(config: &ConfigMap) -> towpath_connect::Result<Self> {
        let text = |key: &str| config.get(key).map(str::trim).filter(|text| !text.is_empty());
        if let Some(pattern) = text("topics.regex") {
            return Ok(Self::Pattern(pattern.to_owned()));
        }
        let mut topics: Vec<String> = Vec::new();
        for topic in text("topics")
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|topic| !topic.is_empty())
        {
            if !topics.iter().any(|known| known == topic) {
                topics.push(topic.to_owned());
            }
        }
        if topics.is_empty() {
            return Err(ConnectorError::config(
                "Must configure one of topics or topics.regex",
            ));
        }
        Ok(Self::Topics(topics))
    }

    /// Describes the subscribed topics that do not exist. `existing` lists the topics that do exist.
    pub fn missing_input<'a>(&self, existing: impl IntoIterator<Item = &'a str>) -> Option<Finding> {
        let existing: std::collections::HashSet<&str> = existing.into_iter().collect();
        let severity = if existing.is_empty() {
            Severity::Failing
        } else {
            Severity::Degraded
        };
        let finding = |message: &str, fix| Finding::new(FindingKind::MissingInput, severity, message, fix);

        let topics = match self {
            Self::Topics(topics) => topics,
            Self::Pattern(_) if !existing.is_empty() => return None,
            Self::Pattern(pattern) => {
                let message = format!("no topic matches `topics.regex` (`{pattern}`)");
                let fix = "check the pattern and the consumer's ACLs";
                return Some(finding(&message, fix).with_key("topics.regex"));
            }
        };

        let mut missing = topics.iter().filter(|topic| !existing.contains(topic.as_str()));
        let named = missing.by_ref().take(MAX_NAMED_TOPICS);
        let names: Vec<String> = named.map(|topic| format!("\"{topic}\"")).collect();
        let message = match (names.len(), names.join(", "), missing.count()) {
            (0, ..) => return None,
            (1, name, _) => format!("topic {name} does not exist"),
            (_, names, 0) => format!("topics {names} do not exist"),
            (_, names, more) => format!("topics {names} and {more} more do not exist"),
        };

        let fix = match names.len() {
            1 => "create it, or correct `topics`",
            _ => "create them, or correct `topics`",
        };
        Some(finding(&message, fix).with_key("topics"))
    }
}
