//! The `kafka` signal channel. A background task reads the topic, so an unavailable cluster cannot delay the stream. It
//! ends when its [`SignalTopic`] is dropped.
//!
//! The position in the topic is stored in the source offset together with the signals before it, so a crash neither
//! loses nor repeats a signal. Debezium knows only the consumer group's offset, so the stored position is also
//! committed to the group.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::topic_log::{InboxBatch, TopicInbox, TopicLogs};
use towpath_connect::{ConfigMap, ConnectorError, Finding, FindingKind, Result, Severity};
use towpath_connector_kit::{SettingError, Values};
use towpath_types::quoted;
use tracing::{Instrument, debug, warn};

use super::{CHANNELS, Signal};
use crate::claims::value;
use crate::{RELEASE_KEY, Release};

pub(crate) const TOPIC: &str = "signal.kafka.topic";
pub(crate) const BROKERS: &str = "signal.kafka.bootstrap.servers";
pub(crate) const GROUP: &str = "signal.kafka.groupId";
pub(crate) const COMMITS: &str = "signal.kafka.consumer.offset.commit.enabled";
pub(crate) const CONSUMER: &str = "signal.consumer.";
const RESET: &str = "auto.offset.reset";
/// The maximum size of one signal, and the total size at which a [`Delivery`] takes no more signals. Sizes are limited
/// because signals are part of every offset until they have been executed.
const MAX_SIGNAL_BYTES: usize = 64 << 10;
/// How long a stopping task waits for the consumer group to get its position.
const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct TopicSettings {
    pub(crate) topic: String,
    /// The key of this connector's signals, which is `topic.prefix`.
    key: String,
    pub(crate) consumer: ConfigMap,
}

/// Omits the client settings, which may contain passwords.
impl fmt::Debug for TopicSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic {}", self.topic)
    }
}

impl TopicSettings {
    pub(super) fn read<F>(values: &Values<'_, F>) -> Result<Self, SettingError> {
        let brokers = values.optional(BROKERS).ok_or_else(|| {
            let rest =
                format!("must be set to the brokers of the signal topic, because `{CHANNELS}` has `kafka`");
            SettingError::new(BROKERS, rest)
        })?;
        let key = values.text("topic.prefix").to_owned();
        let topic = values.optional(TOPIC);
        let topic = topic.map_or_else(|| format!("{key}-signal"), str::to_owned);
        crate::naming::check_topic_part(TOPIC, &topic)?;
        let mut consumer = values.given.with_prefix(CONSUMER);
        for (name, default) in [("bootstrap.servers", brokers), ("group.id", values.text(GROUP))] {
            if consumer.get(name).is_none() {
                consumer.insert(name, default);
            }
        }
        if consumer.get(RESET).is_none() && starts_at_end(values)? {
            consumer.insert(RESET, "latest");
        }
        Ok(Self { topic, key, consumer })
    }
}

/// Whether a task without a position skips the topic's existing signals. Before 3.0.5, Debezium does that by default and
/// commits only when it stops cleanly, so the topic can hold signals that were carried out long ago.
fn starts_at_end<F>(values: &Values<'_, F>) -> Result<bool, SettingError> {
    let (release, version) = Release::parse(values.text(RELEASE_KEY))?;
    let patch = version
        .split('.')
        .nth(2)
        .and_then(|number| number.parse::<u16>().ok());
    let is_early_patch = release == Release::new(3, 0) && patch.is_some_and(|patch| patch < 5);
    Ok((is_early_patch || !release.is_at_least(3, 0)) && !values.flag(COMMITS))
}

/// Warns about a channel that cannot receive signals, and about the settings of a disabled `kafka` channel.
pub(crate) fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let channels = config.get(CHANNELS).unwrap_or_default();
    let has = |name| channels.split(',').any(|channel| channel.trim() == name);
    let mut warnings = Vec::new();
    if has("in-process") {
        let message =
            "the channel `in-process` has no effect, because only Debezium's embedded engine can write to it";
        warnings.push(ConfigWarning::new(CHANNELS, message));
    }
    if !has("kafka") {
        let is_for_kafka =
            |key: &&str| [TOPIC, BROKERS, GROUP, COMMITS].contains(key) || key.starts_with(CONSUMER);
        let keys = config.iter().map(|(key, _)| key).filter(is_for_kafka);
        let message = format!("this key has no effect unless `{CHANNELS}` has `kafka`");
        let set = keys.filter(|key| value(config, key).is_some());
        warnings.extend(set.map(|key| ConfigWarning::new(key, &message)));
    }
    warnings
}

/// The offset of the next record in a signal topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicPosition {
    pub(crate) topic: String,
    pub(crate) offset: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topic_id: Option<String>,
}

/// The outcome of a read.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) signals: Vec<Signal>,
    /// The position after the signals. `None` until the topic has been found.
    pub(crate) position: Option<TopicPosition>,
    pub(crate) has_more: bool,
}

#[derive(Debug, Default)]
struct Status {
    /// The position that this task last gave to the consumer group.
    committed: Option<i64>,
    read_finding: Option<Finding>,
    commit_finding: Option<Finding>,
}

#[derive(Debug)]
pub(crate) struct SignalTopic {
    topic: String,
    deliveries: mpsc::Receiver<Delivery>,
    /// The position that the consumer group should have.
    durable: watch::Sender<Option<i64>>,
    status: watch::Receiver<Status>,
    _reader: JoinSet<()>,
}

impl SignalTopic {
    /// Starts to read at the stored position, unless that belongs to another topic.
    pub(crate) async fn open(
        settings: &TopicSettings,
        interval: Duration,
        logs: &dyn TopicLogs,
        stored: Option<TopicPosition>,
    ) -> Result<Self> {
        let inbox = logs.open_inbox(&settings.topic, &settings.consumer).await;
        let mut inbox = inbox.map_err(|error| ConnectorError::new(error.kind(), describe(&error)))?;
        let stored = stored.filter(|stored| stored.topic == settings.topic);
        if let Some(id) = stored.as_ref().and_then(|stored| stored.topic_id.clone()) {
            inbox.restore_topic_id(id);
        }

        let (sender, deliveries) = mpsc::channel(1);
        let (durable, durable_receiver) = watch::channel(None);
        let (status_sender, status) = watch::channel(Status::default());
        let reader = Reader {
            inbox,
            settings: settings.clone(),
            position: stored.map(|stored| stored.offset),
            deliveries: sender,
            durable: durable_receiver,
            status: status_sender,
        };

        let mut tasks = JoinSet::new();
        tasks.spawn(reader.run(interval).in_current_span());
        Ok(Self {
            topic: settings.topic.clone(),
            deliveries,
            durable,
            status,
            _reader: tasks,
        })
    }

    pub(crate) fn take(&mut self) -> Option<Delivery> {
        self.deliveries.try_recv().ok()
    }

    /// Moves the consumer group to a position that is durably stored.
    pub(crate) fn commit(&self, position: &TopicPosition) {
        if position.topic == self.topic && *self.durable.borrow() != Some(position.offset) {
            self.durable.send_replace(Some(position.offset));
        }
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let status = self.status.borrow();
        let finding = status.read_finding.as_ref().or(status.commit_finding.as_ref());
        finding.into_iter().cloned().collect()
    }

    /// Waits for the last commit, so that Debezium can take over without repeating a signal.
    pub(crate) async fn close(mut self) {
        let durable = *self.durable.borrow();
        let committed = self.status.wait_for(|status| status.committed == durable);
        if timeout(FINAL_COMMIT_TIMEOUT, committed).await.is_err() {
            warn!(
                topic = self.topic,
                "stopped before the consumer group had the position in the signal topic"
            );
        }
    }
}

struct Reader {
    inbox: Box<dyn TopicInbox>,
    settings: TopicSettings,
    position: Option<i64>,
    deliveries: mpsc::Sender<Delivery>,
    durable: watch::Receiver<Option<i64>>,
    status: watch::Sender<Status>,
}

impl Reader {
    async fn run(mut self, interval: Duration) {
        let deliveries = self.deliveries.clone();
        let mut pause = Duration::ZERO;
        loop {
            // The channel stays full during a snapshot, so the signals wait in the topic.
            let next_read = async {
                sleep(pause).await;
                deliveries.reserve().await
            };
            tokio::select! {
                permit = next_read => {
                    let Ok(permit) = permit else { return };
                    let delivery = self.read().await;
                    pause = if delivery.has_more { Duration::ZERO } else { interval };
                    permit.send(delivery);
                }
                changed = self.durable.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            self.commit().await;
        }
    }

    async fn read(&mut self) -> Delivery {
        let mut delivery = Delivery::default();
        let finding = match self.inbox.read(self.position).await {
            Ok(Some(batch)) => {
                delivery = self.deliver(batch);
                None
            }
            Ok(None) => {
                let message = format!("the signal topic \"{}\" does not exist", self.settings.topic);
                let fix = "create it with one partition before you send a signal";
                Some(Finding::new(FindingKind::MissingInput, Severity::Notice, message, fix).with_key(TOPIC))
            }
            Err(error) => {
                let fix =
                    "check the brokers and `signal.consumer.*`; changes are still captured, and signals wait";
                let finding = Finding::new(
                    FindingKind::Unavailable,
                    Severity::Degraded,
                    describe(&error),
                    fix,
                );
                Some(finding.with_key(BROKERS))
            }
        };

        self.status
            .send_modify(|status| report(&mut status.read_finding, finding));
        delivery
    }

    fn deliver(&mut self, batch: InboxBatch) -> Delivery {
        let TopicSettings { topic, key, .. } = &self.settings;

        let mut signals = Vec::new();
        let mut bytes = 0;
        let mut next = batch.next;
        let mut has_more = batch.has_more;
        for record in batch.records {
            let offset = record.offset;
            if bytes >= MAX_SIGNAL_BYTES {
                next = offset;
                has_more = true;
                break;
            }
            match (record.key, record.value) {
                (Some(found), Some(value)) if found == key.as_bytes() => {
                    match parse(&value, format!("{topic}-{offset}")) {
                        Ok(signal) => {
                            signals.push(signal);
                            bytes += value.len();
                        }
                        Err(reason) => warn!(topic, offset, "skipped a signal: {reason}"),
                    }
                }
                (None, _) => warn!(
                    topic,
                    offset, "skipped a signal without a key; use the value of `topic.prefix`"
                ),
                (Some(_), _) => debug!(
                    topic,
                    offset, "skipped a tombstone, or a signal for another connector"
                ),
            }
        }

        self.position = Some(next);
        Delivery {
            signals,
            position: Some(TopicPosition {
                topic: topic.clone(),
                offset: next,
                topic_id: self.inbox.topic_id(),
            }),
            has_more,
        }
    }

    /// Commits the durable position to the consumer group. A commit that fails is retried after the next read.
    async fn commit(&mut self) {
        let committed = self.status.borrow().committed;
        let durable = *self.durable.borrow_and_update();
        let Some(position) = durable.filter(|_| durable != committed) else {
            return;
        };
        let finding = self.inbox.commit(position).await.err().map(|error| {
            let fix = "let the client read this consumer group, or Debezium would repeat signals after a switch to it";
            Finding::new(FindingKind::Setting, Severity::Notice, describe(&error), fix).with_key(GROUP)
        });
        self.status.send_modify(|status| {
            if finding.is_none() {
                status.committed = durable;
            }
            report(&mut status.commit_finding, finding);
        });
    }
}

/// Replaces a finding, and logs it if it is new.
fn report(current: &mut Option<Finding>, finding: Option<Finding>) {
    if let Some(new) = finding.as_ref().filter(|_| *current != finding) {
        warn!("{new}");
    }
    *current = finding;
}

fn describe(error: &ConnectorError) -> String {
    let cause = quoted::replace_prefixes(error.message(), &[("consumer.", "signal.consumer.")]);
    format!("the `kafka` signal channel: {cause}")
}

/// Parses a signal. Unlike the other channels, the topic needs no `id`. The error does not quote the record.
pub(crate) fn parse(value: &[u8], default_id: String) -> Result<Signal, &'static str> {
    #[derive(Deserialize)]
    struct Content {
        id: Option<String>,
        r#type: String,
        #[serde(default)]
        data: Json,
    }

    if value.len() > MAX_SIGNAL_BYTES {
        return Err("it is larger than 64 KiB; divide its tables among several signals");
    }
    let content: Content = serde_json::from_slice(value).map_err(
        |_| "it must be a JSON object with the string `type`, and optionally `data` and the string `id`",
    )?;
    Ok(Signal {
        id: content.id.unwrap_or(default_id),
        kind: content.r#type,
        data: content.data,
    })
}
