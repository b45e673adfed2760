//! Observes whether the nodes replicate the log, from their readiness and their metrics.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use towpath_testkit::{TimedOut, wait_until};

use crate::clients::Api;
use crate::journal::Journal;
use crate::oracles::stale_nodes::StaleNodes;
use crate::plan::{Machine, NODES};

/// The time allowed for each step of a recovery. A dead connection that only the kernel ends lasts 15 minutes.
const RECOVERY: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls every node for the [`StaleNodes`] oracle, until it is dropped.
#[derive(Debug)]
pub struct Monitor {
    /// A std mutex: never held across an await.
    oracle: Arc<Mutex<StaleNodes>>,
    _polling: JoinSet<()>,
}

impl Monitor {
    pub fn start(api: &Api, journal: &Arc<Journal>) -> Self {
        let oracle: Arc<Mutex<StaleNodes>> = Arc::default();
        let mut polling = JoinSet::new();
        for (node, rest) in api.rest.iter().cloned().enumerate() {
            let oracle = Arc::clone(&oracle);
            let journal = Arc::clone(journal);
            polling.spawn(async move {
                loop {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    let status = rest.status().await.ok();
                    let mut oracle = oracle.lock().unwrap_or_else(PoisonError::into_inner);
                    oracle.note(node, status.as_ref(), journal.now());
                }
            });
        }
        Self {
            oracle,
            _polling: polling,
        }
    }

    pub fn violations(&self) -> Vec<String> {
        let oracle = self.oracle.lock().unwrap_or_else(PoisonError::into_inner);
        oracle.violations()
    }
}

/// Waits until one node is the leader, and returns its index.
///
/// # Errors
/// On timeout, with a description of what was last seen. The same applies to the functions below.
pub async fn leader(api: &Api) -> Result<usize, TimedOut> {
    let find = || async {
        let mut leaders = Vec::new();
        for (node, rest) in api.rest.iter().enumerate() {
            if rest.is_leader().await? {
                leaders.push(node);
            }
        }
        match leaders[..] {
            [leader] => Ok(leader),
            _ => Err(format!("the indexes of the leaders are {leaders:?}")),
        }
    };
    wait_until("one leader", RECOVERY, find).await
}

/// Waits until a change that is sent to this node is accepted.
pub async fn write_through(api: &Api, node: usize) -> Result<(), TimedOut> {
    let what = format!("a change through {}", Machine::Node(node));
    wait_until(&what, RECOVERY, || api.write_probe(node)).await
}

/// Makes a change through each node, and waits until every node has applied them all, is ready, and votes.
pub async fn wait(api: &Api) -> Result<(), TimedOut> {
    for node in 0..NODES {
        write_through(api, node).await?;
    }

    let index = wait_until("the nodes' log indexes", RECOVERY, || newest_index(api)).await?;
    wait_until("all nodes to replicate", RECOVERY, || all_replicate(api, index)).await
}

async fn newest_index(api: &Api) -> Result<u64, String> {
    let mut newest = 0;
    for rest in &api.rest {
        newest = newest.max(rest.status().await?.applied_index);
    }
    Ok(newest)
}

async fn all_replicate(api: &Api, index: u64) -> Result<(), String> {
    for (node, rest) in api.rest.iter().enumerate() {
        let status = rest.status().await?;
        if status.readiness.is_err() || status.applied_index < index {
            let node = Machine::Node(node);
            return Err(format!("{node} must apply entry {index}, but has {status:?}"));
        }
    }

    // Check the votes last, because a node that has lost its disk is listed as a voter until it is replaced.
    let members = api.grpc[0].members().await.map_err(|status| status.to_string())?;
    if members.len() == NODES && members.iter().all(|member| member.has_vote) {
        Ok(())
    } else {
        Err(format!("the members are {members:?}"))
    }
}
