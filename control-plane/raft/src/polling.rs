//! Polls the other members, to learn which are reachable, which protocol they have and which require logins.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::election::PreVoteAnswer;
use crate::logins::GroupLogins;
use crate::members;
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::reachability::Reachability;
use crate::standing::Report;
use crate::types::Raft;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The polling task. Runs until the store stops, also on followers, which may become the leader at any time.
pub(crate) async fn run(
    raft: Raft,
    peer_disks: Arc<PeerDisks>,
    reachability: Arc<Reachability>,
    logins: Arc<GroupLogins>,
    stop: CancellationToken,
) {
    let poll = async {
        loop {
            let answers = poll_all(&raft, &peer_disks).await;
            let answers = answers.iter().map(|(node, answer)| (*node, answer.as_ref()));
            reachability.note(
                answers
                    .clone()
                    .map(|(node, answer)| (node, answer.map(|answer| answer.protocol))),
            );
            logins.note(answers.map(|(node, answer)| (node, answer.map(|answer| answer.requires_logins))));

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! { () = stop.cancelled() => {}, () = poll => {} }
}

/// Polls every other member. The answer is `None` for a member that does not respond.
async fn poll_all(raft: &Raft, peer_disks: &Arc<PeerDisks>) -> Vec<(u64, Option<PreVoteAnswer>)> {
    let members = members::list(raft);
    let others = members
        .iter()
        .filter(|known| known.node.get() != peer_disks.node());
    let polls = others.map(async |known| {
        let node = known.node.get();
        let peer = Peer::new(node, &known.member, peer_disks.clone());
        (node, peer.poll(RESPONSE_TIMEOUT).await)
    });
    join_all(polls).await
}

/// Polls every other member, and returns the reports of those that respond.
pub(crate) async fn reports(raft: &Raft, peer_disks: &Arc<PeerDisks>) -> BTreeMap<u64, Report> {
    let answers = poll_all(raft, peer_disks).await.into_iter();
    answers
        .filter_map(|(node, answer)| Some((node, answer?.report)))
        .collect()
}
