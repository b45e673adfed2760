//! Detects an independent server with the same `group.id`. Every server joins a small consumer group, with its
//! cluster's ID in its client ID. Kafka Connect's own group cannot be used, because a consumer in that group locks
//! Kafka Connect's workers out.
//!
//! A server starts only after it has seen itself in the group, and has seen no other cluster there. So if two servers
//! start together, at least one of them sees the other.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_kafka::Group;
use towpath_kafka_api::{ClientError, GroupMember, KafkaClients as _, NewTopic};

use super::kafka::{Kafka, owner};

const GROUP_SUFFIX: &str = "-towpath-servers";
const ADMISSION_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long this server may take to appear in a group whose coordinator responds.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// A member that stays in the group for this long is considered alive. No session expires during a group's first
/// rebalance, so this adds a margin of twice the brokers' default `group.initial.rebalance.delay.ms`. Twice, because
/// this server's own join extends that delay.
const ALIVE_AFTER: Duration = Group::SESSION_TIMEOUT.saturating_add(Duration::from_secs(7));
/// How much longer the cluster with the lower ID waits, so that only one of two simultaneous servers gives up.
const TIE_BREAK: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks. A server that gives up leaves the group within this time, so a member seen in two
/// consecutive checks must be running connectors.
const WATCH_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
#[error(
    "another Towpath server, \"{worker}\" at {host}, uses `group.id` \"{group_id}\" with its own data directory, so \
     connectors would run twice; to add capacity, run `towpath-worker` with `control.plane.endpoints` set to that \
     server's gRPC address; for a separate cluster, choose another `group.id` and other storage topics"
)]
pub(crate) struct TwinError {
    worker: String,
    host: String,
    group_id: String,
}

/// This server's membership in the group of servers.
pub(super) struct Presence<'a> {
    kafka: &'a Kafka,
    cluster: &'a str,
    /// `None` before joining, and if detection is disabled.
    group: Option<Group>,
}

impl<'a> Presence<'a> {
    pub(super) fn new(kafka: &'a Kafka, cluster: &'a str) -> Self {
        Self {
            kafka,
            cluster,
            group: None,
        }
    }

    /// Joins the group, and waits until no other cluster is in it. Cancels `reached` once Kafka has responded.
    pub(super) async fn admit(&mut self, reached: &CancellationToken) -> Result<(), TwinError> {
        let twin = loop {
            match self.find_twin(reached).await {
                Ok(twin) => break twin,
                Err(ClientError::Retriable(error)) => {
                    tracing::debug!(error, "cannot check for other servers yet");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        group = self.group_name(),
                        "another server with this `group.id` will not be detected; the check needs READ on this group, \
                         and `offset.storage.topic`"
                    );
                    self.group = None;
                    break None;
                }
            }
        };
        reached.cancel();
        twin.map_or(Ok(()), |twin| Err(self.error(&twin)))
    }

    /// Stays in the group, and reports a cluster that appears later, such as after a network partition.
    pub(super) async fn watch(&self) {
        let Some(group) = &self.group else { return };
        let mut seen = None;
        let mut reported = None;
        loop {
            let next_check = Instant::now() + WATCH_INTERVAL;
            while Instant::now() < next_check {
                if let Err(error) = group.poll().await {
                    tracing::debug!(%error, "cannot stay in the group of servers");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }

            let twin = self.other_cluster(group.members().await.unwrap_or_default());
            if let Some(member) = twin.as_ref().filter(|_| twin == seen && twin != reported) {
                tracing::error!(error = %self.error(member), "two clusters share a `group.id`; stop one of them");
                reported.clone_from(&twin);
            }
            seen = twin;
        }
    }

    pub(super) async fn leave(self) {
        if let Some(group) = self.group {
            group.leave().await;
        }
    }

    /// Returns a live member of another cluster.
    async fn find_twin(&mut self, reached: &CancellationToken) -> Result<Option<GroupMember>, ClientError> {
        if self.group.is_none() {
            self.group = Some(self.join().await?);
        }
        let group = self.group.as_ref().expect("the group was just joined");

        let began = Instant::now();
        let own = self.client_id();
        // List the members with a second client, because the member's own requests wait behind its join, which lasts
        // until the rebalance ends.
        let observer = self.client(self.topic()?)?;
        let mut suspect: Option<(GroupMember, Instant)> = None;

        loop {
            group.poll().await?;
            let members = observer.members().await?;
            reached.cancel();
            let has_joined = members.iter().any(|member| member.client_id == own);
            match (self.other_cluster(members), &suspect) {
                (None, _) if has_joined => return Ok(None),
                (None, _) if began.elapsed() > JOIN_TIMEOUT => {
                    return Err(ClientError::Fatal(
                        "the group could not be joined in time".to_owned(),
                    ));
                }
                (None, _) => {}
                (Some(twin), Some((known, since))) if twin == *known => {
                    let tie_break = if own < twin.client_id {
                        TIE_BREAK
                    } else {
                        Duration::ZERO
                    };
                    if since.elapsed() > ALIVE_AFTER + tie_break {
                        return Ok(Some(twin));
                    }
                }
                (Some(twin), _) => {
                    tracing::info!(
                        host = twin.host,
                        "waiting to see whether another server with this `group.id` is alive"
                    );
                    suspect = Some((twin, Instant::now()));
                }
            }

            tokio::time::sleep(if suspect.is_some() {
                POLL_INTERVAL
            } else {
                ADMISSION_INTERVAL
            })
            .await;
        }
    }

    async fn join(&self) -> Result<Group, ClientError> {
        let clients = &self.kafka.clients;
        let topic = self.topic()?;
        if !clients.topic_exists(&owner(), &topic.name).await? {
            clients.ensure_topic(&owner(), topic).await?;
        }
        let group = self.client(topic)?;
        group.join()?;
        Ok(group)
    }

    /// Returns the offsets topic. A consumer joins only for a topic that exists, and every server needs this one
    /// anyway.
    fn topic(&self) -> Result<&NewTopic, ClientError> {
        let offsets = self.kafka.offsets.as_ref();
        let topic = offsets.and_then(|offsets| offsets.topic.as_ref());
        topic.ok_or_else(|| ClientError::Config("`offset.storage.topic` is not set".to_owned()))
    }

    fn client(&self, topic: &NewTopic) -> Result<Group, ClientError> {
        let clients = &self.kafka.clients;
        clients.group(&self.group_name(), &self.client_id(), &topic.name)
    }

    /// Returns a member of another cluster, if any. It picks the lowest member ID, so that repeated calls return the
    /// same member for as long as it stays.
    fn other_cluster(&self, members: Vec<GroupMember>) -> Option<GroupMember> {
        let is_other = |member: &GroupMember| {
            let cluster = member.client_id.split_once('@').map(|(cluster, _)| cluster);
            cluster.is_some_and(|cluster| cluster != self.cluster)
        };
        members
            .into_iter()
            .filter(is_other)
            .min_by(|one, other| one.id.cmp(&other.id))
    }

    fn group_name(&self) -> String {
        format!("{}{GROUP_SUFFIX}", self.kafka.group_id)
    }

    fn client_id(&self) -> String {
        format!("{}@{}", self.cluster, self.kafka.worker_id)
    }

    fn error(&self, twin: &GroupMember) -> TwinError {
        TwinError {
            worker: twin.client_id.split_once('@').unwrap_or_default().1.to_owned(),
            host: twin.host.clone(),
            group_id: self.kafka.group_id.clone(),
        }
    }
}
