//! Imports the connectors of Kafka Connect's config topic. Each connector is stopped in Kafka Connect, created in
//! Towpath, given its target state, and then marked as done. The marker in the config topic holds all progress, so a
//! restart can continue after any step.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use towpath_backoff::{Backoff, Jitter};
use towpath_connect::ConfigMap;
use towpath_kafka::Group;
use towpath_kafka_api::ClientError;
use towpath_types::debezium::{DEBEZIUM_VERSION, Unpinned, unpinned};
use towpath_types::{ConnectorConfig, TargetState};
use tracing::{info, warn};

use super::config_topic::{Connector, Marker};
use super::kafka::Kafka;
use super::local::{Existing, Local};
use super::status_topic::Statuses;
use super::{CheckError, TakeoverArgs};

/// The delay between rounds.
const RETRY_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(30)).with_jitter(Jitter::None);
/// How often to check whether Kafka Connect's workers have left.
const GROUP_INTERVAL: Duration = Duration::from_secs(2);
const VERSION_HINT: &str = "pass `--import-debezium-version` or set `TOWPATH_IMPORT_DEBEZIUM_VERSION`";

/// Why one connector was not imported in this round.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    #[error(transparent)]
    Kafka(#[from] ClientError),
    #[error("{}", .0.message())]
    Rejected(#[from] tonic::Status),
    #[error("its record in the config topic is malformed; create the connector through the REST API")]
    Malformed,
    #[error(
        "it was imported by the cluster with `group.id` \"{0}\"; give each cluster its own storage topics"
    )]
    OtherGroup(String),
    #[error("its Debezium release is unknown, and records differ between releases; {VERSION_HINT}")]
    UnknownRelease,
    #[error("a Kafka Connect worker has started; stop it")]
    ConnectStarted,
}

pub(super) struct Importer<'a> {
    args: TakeoverArgs,
    kafka: &'a Kafka,
    local: &'a Local,
    cluster: &'a str,
    /// The last error logged for each connector, so that a retry logs only a different one.
    logged: HashMap<String, String>,
}

/// What one round knows about Kafka Connect.
struct Round<'a> {
    topic: &'a str,
    group: Group,
    statuses: Option<Statuses>,
    /// The connectors in each offsets topic that has been read.
    offset_owners: HashMap<String, HashSet<String>>,
}

impl<'a> Importer<'a> {
    pub(super) fn new(args: TakeoverArgs, kafka: &'a Kafka, local: &'a Local, cluster: &'a str) -> Self {
        Self {
            args,
            kafka,
            local,
            cluster,
            logged: HashMap::new(),
        }
    }

    /// Returns when nothing is left to import. Without `--import`, only reports what could be imported.
    pub(super) async fn run(mut self) {
        let Some(topic) = self.kafka.config_topic.as_deref() else {
            if self.args.import {
                warn!("nothing is imported, because `config.storage.topic` is not set");
            }
            return;
        };

        let mut backoff = RETRY_BACKOFF;
        let mut logged = String::new();
        loop {
            let outcome = if self.args.import {
                self.round(topic).await
            } else {
                self.report(topic).await
            };
            match outcome {
                Ok(0) => return,
                Ok(_) => {}
                // Return silently, because the worker already warns if the config topic may not be read.
                Err(CheckError::Kafka(ClientError::Fatal(_))) if !self.args.import => return,
                Err(error) if self.args.import && error.to_string() != logged => {
                    logged = error.to_string();
                    warn!(topic, %error, "cannot import from Kafka Connect yet; retrying");
                }
                Err(error) => tracing::debug!(topic, %error, "cannot look for connectors to import"),
            }

            tokio::time::sleep(backoff.next_wait()).await;
        }
    }

    async fn report(&self, topic: &str) -> Result<usize, CheckError> {
        let found = self.unfinished_imports(topic).await?;
        let here = self.local.list().await?;
        let names: Vec<_> = found.keys().filter(|name| !here.contains_key(*name)).collect();
        if !names.is_empty() {
            warn!(
                topic,
                connectors = ?names,
                "Kafka Connect's config topic has connectors that do not run here; to import them, stop Kafka Connect and \
                 start this server with `--import` or `TOWPATH_IMPORT=true`"
            );
        }
        Ok(0)
    }

    /// Returns the connectors whose import this cluster has not finished.
    async fn unfinished_imports(&self, topic: &str) -> Result<BTreeMap<String, Connector>, ClientError> {
        let mut found = self.kafka.connectors(topic).await?;
        let is_finished = |marker: &Marker| marker.is_done && marker.cluster == self.cluster;
        found.retain(|_, connector| !connector.marker.as_ref().is_some_and(is_finished));
        Ok(found)
    }

    /// Tries each unfinished connector once, and returns how many are left.
    async fn round(&mut self, topic: &str) -> Result<usize, CheckError> {
        if self.unfinished_imports(topic).await?.is_empty() {
            info!(topic, "no connectors are left to import");
            return Ok(0);
        }

        let group = self.kafka.connect_group(topic)?;
        self.wait_until_empty(&group).await?;
        let mut round = Round {
            topic,
            group,
            statuses: self.kafka.statuses().await?,
            offset_owners: HashMap::new(),
        };

        let found = self.unfinished_imports(topic).await?;
        let here = self.local.list().await?;
        let mut left = 0;
        for (name, connector) in found {
            let existing = here.get(&name).copied();
            let Err(error) = self.import(&mut round, &name, &connector, existing).await else {
                continue;
            };
            left += 1;
            if self.logged.insert(name.clone(), error.to_string()) != Some(error.to_string()) {
                warn!(connector = name, %error, "connector not imported; retrying");
            }
        }

        if left == 0 {
            info!(topic, "no connectors are left to import");
        }
        Ok(left)
    }

    async fn wait_until_empty(&self, group: &Group) -> Result<(), ClientError> {
        let mut has_logged = false;
        while let Some(worker) = group.members().await?.pop() {
            if !std::mem::replace(&mut has_logged, true) {
                warn!(
                    group_id = self.kafka.group_id,
                    host = worker.host,
                    "the import waits until all Kafka Connect workers have stopped; a killed worker counts until its \
                     `session.timeout.ms` has passed"
                );
            }
            tokio::time::sleep(GROUP_INTERVAL).await;
        }
        Ok(())
    }

    async fn import(
        &self,
        round: &mut Round<'_>,
        name: &str,
        connector: &Connector,
        existing: Option<Existing>,
    ) -> Result<(), ImportError> {
        let earlier = connector.marker.as_ref();
        if let Some(other) = earlier.filter(|marker| marker.group_id != self.kafka.group_id) {
            return Err(ImportError::OtherGroup(other.group_id.clone()));
        }

        let mut marker = Marker {
            cluster: self.cluster.to_owned(),
            group_id: self.kafka.group_id.clone(),
            state: earlier.map_or(connector.state, |marker| marker.state),
            is_done: false,
        };
        let is_in_progress = earlier == Some(&marker);

        let existing = match existing {
            Some(existing) if is_in_progress && existing.is_stopped => existing,
            Some(existing) => return self.keep(round, name, connector, existing, marker).await,
            None => self.create(round, name, connector, &marker).await?,
        };

        let mut state = marker.state;
        if state != TargetState::Stopped && earlier.is_some() && existing.is_after_restore {
            state = TargetState::Stopped;
            warn!(
                connector = name,
                "this connector stays stopped, because it was imported before and the restored backup lacks it; resume \
                 it, or delete it again"
            );
        } else if state != TargetState::Stopped {
            if existing.is_source && self.would_start_over(round, name, connector).await? {
                state = TargetState::Stopped;
            }
            // Check again that Kafka Connect has no workers, because one that joined before the connector was marked
            // may have started it.
            require_empty(&round.group).await?;
            self.local.set_state(name, state).await?;
        }

        marker.is_done = true;
        self.kafka.mark(round.topic, name, &marker).await?;
        if earlier.is_some_and(|earlier| earlier.is_done) {
            warn!(
                connector = name,
                "imported again, because the data directory is not the one of the first import; changes made in Towpath \
                 since then are lost"
            );
        }
        info!(connector = name, %state, "connector imported");
        Ok(())
    }

    /// Stops the connector in the config topic, and creates it here as stopped.
    async fn create(
        &self,
        round: &Round<'_>,
        name: &str,
        connector: &Connector,
        marker: &Marker,
    ) -> Result<Existing, ImportError> {
        let config = connector.config.as_ref().ok_or(ImportError::Malformed)?;
        let (config, lacks_release) = self.with_release(round, name, config).await?;
        // Validate before stopping the connector, because a connector that Towpath rejects must stay active in Kafka
        // Connect.
        if marker.state != TargetState::Stopped {
            self.local.validate(&config).await?;
        }

        require_empty(&round.group).await?;
        if connector.marker.as_ref() != Some(marker) {
            self.kafka.mark(round.topic, name, marker).await?;
        }
        let created = self.local.create_stopped(name, &config).await?;

        if lacks_release {
            warn!(
                connector = name,
                "the Debezium release of its transforms is unknown, so they follow the newest; set `{DEBEZIUM_VERSION}` \
                 in the connector"
            );
        }
        Ok(created)
    }

    /// Leaves a connector that already exists here as it is.
    async fn keep(
        &self,
        round: &Round<'_>,
        name: &str,
        connector: &Connector,
        existing: Existing,
        mut marker: Marker,
    ) -> Result<(), ImportError> {
        if existing.is_stopped && connector.state != TargetState::Stopped {
            warn!(
                connector = name,
                "not imported, because it exists here and is stopped, as after a rollback; resume it, or delete it and \
                 restart this server"
            );
            return Ok(());
        }

        require_empty(&round.group).await?;
        marker.is_done = true;
        self.kafka.mark(round.topic, name, &marker).await?;
        info!(
            connector = name,
            "connector already exists here and keeps its configuration"
        );
        Ok(())
    }

    /// Sets `debezium.version` where the records depend on it. Also returns whether transforms are left without it.
    async fn with_release(
        &self,
        round: &Round<'_>,
        name: &str,
        config: &ConnectorConfig,
    ) -> Result<(ConnectorConfig, bool), ImportError> {
        let statuses = round.statuses.as_ref();
        let given = self.args.import_debezium_version.as_deref();
        let given = given.filter(|version| !version.is_empty());
        let recorded = statuses.and_then(|statuses| statuses.version(name));
        let version = match unpinned(config) {
            None => return Ok((config.clone(), false)),
            Some(Unpinned::Transform(_)) => given.map(str::to_owned),
            Some(Unpinned::OtherConnector(_)) => given.or(recorded).map(str::to_owned),
            Some(Unpinned::NativeConnector(_)) => Some(match given.or(recorded) {
                Some(version) => version.to_owned(),
                None => {
                    let topics = statuses.map_or(&[][..], |statuses| statuses.topics(name));
                    let found = self.kafka.debezium_version(topics).await;
                    found.ok_or(ImportError::UnknownRelease)?
                }
            }),
        };

        let mut config = config.clone();
        let is_unknown = version.is_none();
        if let Some(version) = version {
            config.insert(DEBEZIUM_VERSION, version);
        }
        Ok((config, is_unknown))
    }

    /// Whether a source has no offsets although it may have written records. Logs a warning if it has no offsets.
    async fn would_start_over(
        &self,
        round: &mut Round<'_>,
        name: &str,
        connector: &Connector,
    ) -> Result<bool, ClientError> {
        let entries = connector.config.iter().flat_map(ConnectorConfig::iter);
        let config: ConfigMap = entries.filter_map(|(key, value)| Some((key, value?))).collect();
        let topics = self.kafka.offsets.as_ref().map(|offsets| offsets.topics(&config));

        for topic in topics.unwrap_or_default() {
            if !round.offset_owners.contains_key(&topic.name) {
                let owners = self.kafka.offset_owners(&topic.name).await?;
                round.offset_owners.insert(topic.name.clone(), owners);
            }
            if round.offset_owners[&topic.name].contains(name) {
                return Ok(false);
            }
        }

        if round
            .statuses
            .as_ref()
            .is_some_and(|statuses| statuses.topics(name).is_empty())
        {
            warn!(
                connector = name,
                "this source has no offsets, and starts from the beginning"
            );
            return Ok(false);
        }

        warn!(
            connector = name,
            "this source stays stopped, because it has no offsets and could repeat its records; check that \
             `offset.storage.topic` is Kafka Connect's, and then resume it"
        );
        Ok(true)
    }
}

async fn require_empty(group: &Group) -> Result<(), ImportError> {
    if group.members().await?.is_empty() {
        Ok(())
    } else {
        Err(ImportError::ConnectStarted)
    }
}
