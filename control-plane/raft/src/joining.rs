//! Makes a node a member, on its first start and after it has lost its disk. It asks the leader of an existing group to
//! add it. Only if there is none does the first node of the list form one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};
use towpath_state::ClusterState;
use towpath_types::{Chain, NodeId};

use crate::forming::{RESPONSE_TIMEOUT, Survey};
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::polling::POLL_INTERVAL;
use crate::standing::{Presence, Standing, is_voter};
use crate::types::{Member, Raft};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before each request to join. Attempts are unlimited, because the group may start hours later.
const REQUEST_DELAY: Duration = Duration::from_secs(1);
/// After this many election timeouts without a leader, a member checks that it still is one.
const DOUBT_TIMEOUTS: u32 = 3;

/// How long the only node of a list waits for a message from a group that has grown beyond that list.
const LISTEN_TIME: Duration = POLL_INTERVAL.saturating_add(Duration::from_secs(1));

/// Where a node looks for its group.
#[derive(Debug, Clone)]
pub enum Contacts {
    /// The gRPC address of a node of an existing group.
    Node(String),
    /// The members, including this node. [`RaftStore::set_member_list`](crate::RaftStore::set_member_list) overrides
    /// them.
    Members(BTreeMap<NodeId, Member>),
}

/// What joining needs from the server. An error is the reason, for the log and the readiness check.
#[async_trait]
pub trait JoinSupport: Send + Sync {
    /// Asks the leader to add this node, through the node with the gRPC address `via`.
    async fn request_membership(&self, via: &str) -> Result<(), String>;

    /// Returns the state from which a new group starts, if it is restored.
    async fn initial_state(&self) -> Result<Option<ClusterState>, String>;
}

pub(crate) struct Joining<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) peer_disks: &'a Arc<PeerDisks>,
    pub(crate) standing: &'a Standing,
    pub(crate) support: &'a dyn JoinSupport,
    pub(crate) election_timeout: Duration,
    pub(crate) started_at: Instant,
}

/// Why a node is still not a member.
enum Obstacle {
    /// Normal while a cluster starts.
    Waiting(String),
    Failed(String),
}

impl Joining<'_> {
    pub(crate) async fn run(&self, contacts: &Contacts) -> Infallible {
        let mut led_at = Instant::now();
        loop {
            if self.standing.has_leader() {
                led_at = Instant::now();
            }

            let outcome = match contacts {
                _ if !self.must_join(led_at) => Ok(()),
                Contacts::Node(via) => {
                    let asked = self.request([via.as_str()]).await;
                    sleep(REQUEST_DELAY).await;
                    asked.map_err(Obstacle::Failed)
                }
                Contacts::Members(members) => {
                    let listed = self.standing.listed();
                    self.join_or_form(listed.as_ref().unwrap_or(members), led_at)
                        .await
                }
            };

            self.report(outcome.err());
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn must_join(&self, led_at: Instant) -> bool {
        let node = self.peer_disks.node();
        let is_listed = self
            .standing
            .listed()
            .map(|listed| listed.contains_key(&NodeId(node)));
        if is_listed == Some(false) || self.standing.presence() != Presence::Staying {
            return false;
        }

        let metrics = self.raft.metrics().borrow().clone();
        let membership = &metrics.membership_config;
        let is_learner = membership.membership().get_node(&node).is_some() && !is_voter(&metrics, node);
        let floor = self.peer_disks.vote_floor();
        let lacks_own_admission = floor.is_some() && *membership.log_id() <= floor;
        if self.standing.is_empty() || is_learner || lacks_own_admission {
            return true;
        }

        // Without a member list, a node that an operator has removed stays out.
        let is_ignored = led_at.elapsed() > DOUBT_TIMEOUTS * self.election_timeout;
        is_ignored && (is_listed.is_some() || self.peer_disks.is_mismatched())
    }

    async fn join_or_form(
        &self,
        members: &BTreeMap<NodeId, Member>,
        led_at: Instant,
    ) -> Result<(), Obstacle> {
        let survey = Survey::take(members, self.peer_disks).await;
        // A node with another ID can still forward the request.
        let contacts: Vec<NodeId> = survey
            .in_use
            .iter()
            .chain(survey.refusing.keys())
            .copied()
            .collect();
        let Some(first) = contacts.first() else {
            return self.form(members, survey).await;
        };

        // The group may have just been formed with this node in it.
        sleep(REQUEST_DELAY).await;
        if self.standing.check_replication().is_ok() || !self.must_join(led_at) {
            return Ok(());
        }
        self.check_own_address(members).await?;

        let addresses: Vec<&str> = contacts
            .iter()
            .map(|node| members[node].api_address.as_str())
            .collect();
        self.request(addresses).await.map_err(|reason| {
            Obstacle::Failed(match survey.refusing.get(first) {
                Some(refusal) => format!(
                    "the node at {} refused: {refusal}; check each node's `--node-id` and member list",
                    members[first].peer_address
                ),
                None if self.standing.is_empty() => format!(
                    "node {first} has the data of a cluster, so no new one is formed or restored, and {reason}"
                ),
                None => reason,
            })
        })
    }

    /// Fails if another process has this node's ID and address. The leader would take it for this one.
    async fn check_own_address(&self, members: &BTreeMap<NodeId, Member>) -> Result<(), Obstacle> {
        let node = self.peer_disks.node();
        let Some(own) = members.get(&NodeId(node)) else {
            return Ok(());
        };

        match Peer::new(node, own, self.peer_disks.clone())
            .identify(None, RESPONSE_TIMEOUT)
            .await
        {
            Ok(identity) if identity.disk != self.peer_disks.own() => Err(Obstacle::Failed(format!(
                "another process is node {node} at {}: correct `--node-id`",
                own.peer_address
            ))),
            _ => Ok(()),
        }
    }

    /// Forms the group if this node is the first, and no sign of an existing group is left.
    async fn form(&self, members: &BTreeMap<NodeId, Member>, survey: Survey) -> Result<(), Obstacle> {
        let own = self.peer_disks.node();
        if !self.standing.is_empty() {
            return Ok(());
        }
        if let Some((node, error)) = survey.silent.first_key_value() {
            return Err(Obstacle::Waiting(format!(
                "node {node} does not answer at {} ({error}), and may have a cluster's data: a new cluster forms only \
                 when all its nodes run",
                members[node].peer_address
            )));
        }
        if let Some(first) = members.keys().next().filter(|first| first.get() != own) {
            return Err(Obstacle::Waiting(format!(
                "all nodes are empty, and node {first} has not formed the group; if that lasts, read its log"
            )));
        }
        if self.peer_disks.is_mismatched() {
            return Err(Obstacle::Failed(format!(
                "a running cluster has a node {own}, but the member list names none of its other nodes: add them to it"
            )));
        }
        if members.len() == 1 && self.started_at.elapsed() < LISTEN_TIME {
            return Ok(());
        }

        let state = self.support.initial_state().await.map_err(Obstacle::Failed)?;
        let formed = survey.form(self.raft, self.peer_disks, members, state).await;
        formed.map_err(|error| Obstacle::Failed(Chain(&error).to_string()))
    }

    /// Tries each address. The error is that of the first.
    async fn request(&self, addresses: impl IntoIterator<Item = &str>) -> Result<(), String> {
        let mut refusal = None;
        for via in addresses {
            match self.support.request_membership(via).await {
                Ok(()) => {
                    tracing::info!(
                        node = self.peer_disks.node(),
                        via,
                        "this node is a member of the group"
                    );
                    return Ok(());
                }
                Err(reason) => refusal = refusal.or(Some(reason)),
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Publishes the obstacle, and logs it if it is new.
    fn report(&self, obstacle: Option<Obstacle>) {
        let reason = obstacle
            .as_ref()
            .map(|(Obstacle::Waiting(reason) | Obstacle::Failed(reason))| reason.clone());
        if !self.standing.set_obstacle(reason) {
            return;
        }

        let node = self.peer_disks.node();
        match obstacle {
            Some(Obstacle::Waiting(reason)) => tracing::info!(node, reason, "waiting for the other nodes"),
            Some(Obstacle::Failed(error)) => {
                tracing::warn!(node, error, "could not join the group yet; retrying");
            }
            None => {}
        }
    }
}
