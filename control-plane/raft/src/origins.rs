//! Decides whether logged commands may carry an `Origin` (their time and caller), from which events are created.
//!
//! A node of an older version ignores the origin, so after its upgrade its state would differ from the other nodes'
//! (invariant 6). While such a node is a member, origins are stripped and no node records events. An unreachable node
//! is assumed to support events, because during an upgrade it restarts with the new version. If it restarts with the
//! old version, it only misses some events.
//!
//! Fields that were added to the origin later are handled in the same way. The steps of runs, verifications and known
//! loss are not stripped, because the leader creates no such step while a member lacks support for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_state::Origin;

use crate::election::PreVoteAnswer;
use crate::logins::GroupLogins;
use crate::members;
use crate::peer_disks::PeerDisks;
use crate::reachability::Reachability;
use crate::types::Raft;

const ASK_EVERY: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The features that at least one member lacks. Initially none, so that a new group records everything from the start.
#[derive(Debug, Default)]
pub(crate) struct Unsupported {
    events: AtomicBool,
    history: AtomicBool,
    runs: AtomicBool,
    user_state: AtomicBool,
    verifications: AtomicBool,
    losses: AtomicBool,
}

impl Unsupported {
    /// Removes the parts of the origin that some member does not support.
    pub(crate) fn strip(&self, mut origin: Origin) -> Option<Box<Origin>> {
        origin.keeps_history &= !self.history.load(Ordering::Relaxed);
        if !self.keeps_runs() {
            origin.notices.clear();
        }
        if self.user_state.load(Ordering::Relaxed) {
            origin.user_state = None;
        }
        if !self.keeps_losses() {
            origin.backfill = None;
            origin.behavior_version = None;
        }
        (!self.events.load(Ordering::Relaxed)).then(|| Box::new(origin))
    }

    pub(crate) fn keeps_runs(&self) -> bool {
        !self.runs.load(Ordering::Relaxed)
    }

    pub(crate) fn keeps_verifications(&self) -> bool {
        !self.verifications.load(Ordering::Relaxed)
    }

    pub(crate) fn keeps_losses(&self) -> bool {
        !self.losses.load(Ordering::Relaxed)
    }

    /// Updates the flags from the members' responses. Returns whether any flag changed.
    fn note(&self, answers: &[(u64, Option<PreVoteAnswer>)]) -> bool {
        let events = !members::all_can(answers, |answer| answer.keeps_events);
        let history = !members::all_can(answers, |answer| answer.keeps_history);
        let runs = !members::all_can(answers, |answer| answer.keeps_runs);
        let user_state = !members::all_can(answers, |answer| answer.keeps_user_state);
        let verifications = !members::all_can(answers, |answer| answer.keeps_verifications);
        let losses = !members::all_can(answers, |answer| answer.keeps_losses);
        let before = (
            self.events.swap(events, Ordering::Relaxed),
            self.history.swap(history, Ordering::Relaxed),
            self.runs.swap(runs, Ordering::Relaxed),
            self.user_state.swap(user_state, Ordering::Relaxed),
            self.verifications.swap(verifications, Ordering::Relaxed),
            self.losses.swap(losses, Ordering::Relaxed),
        );
        before != (events, history, runs, user_state, verifications, losses)
    }
}

/// Polls the members' capabilities until the store stops. Also runs on followers, which may become the leader at any
/// time.
pub(crate) async fn run(
    raft: Raft,
    peer_disks: Arc<PeerDisks>,
    unsupported: Arc<Unsupported>,
    reachability: Arc<Reachability>,
    logins: Arc<GroupLogins>,
    stop: CancellationToken,
) {
    let ask = async {
        loop {
            let answers = members::ask_all(&raft, &peer_disks, RESPONSE_TIMEOUT).await;
            reachability.note(
                answers
                    .iter()
                    .map(|(node, answer)| (*node, answer.map(|answer| answer.protocol))),
            );
            logins.note(
                answers
                    .iter()
                    .map(|(node, answer)| (*node, answer.map(|answer| answer.requires_logins))),
            );
            if unsupported.note(&answers) {
                let node = peer_disks.node();
                tracing::info!(node, ?unsupported, "the versions in the group have changed");
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    tokio::select! { () = stop.cancelled() => {}, () = ask => {} }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_and_scheduled_runs_are_disabled_until_all_nodes_support_them() {
        let unsupported = Unsupported::default();
        let with_member = |answer: &str| {
            unsupported.note(&[(2, serde_json::from_str(answer).unwrap())]);
            let origin = Origin {
                notices: vec![towpath_state::Notice::default()],
                ..Origin::default()
            };
            let notices = unsupported.strip(origin).unwrap().notices;
            (notices.len(), unsupported.keeps_runs())
        };
        let older = r#"{"granted":false,"keeps_events":true,"keeps_history":true}"#;
        let current = r#"{"granted":false,"keeps_events":true,"keeps_history":true,"keeps_runs":true}"#;
        assert_eq!(with_member(older), (0, false));
        assert_eq!(with_member(current), (1, true));
    }

    #[test]
    fn user_state_is_not_logged_until_all_nodes_support_it() {
        let unsupported = Unsupported::default();
        let stopped = Some(towpath_types::TargetState::Stopped);
        for (more, expected) in [("", None), (r#","keeps_user_state":true"#, stopped)] {
            let answer = format!(r#"{{"granted":false,"keeps_events":true,"keeps_runs":true{more}}}"#);
            unsupported.note(&[(2, serde_json::from_str(&answer).unwrap())]);
            let origin = Origin {
                user_state: stopped,
                ..Origin::default()
            };
            assert_eq!(unsupported.strip(origin).unwrap().user_state, expected);
        }
    }

    #[test]
    fn behavior_version_is_not_logged_until_all_nodes_support_it() {
        let unsupported = Unsupported::default();
        for (more, expected) in [("", None), (r#","keeps_losses":true"#, Some(2))] {
            let answer = format!(r#"{{"granted":false,"keeps_events":true{more}}}"#);
            unsupported.note(&[(2, serde_json::from_str(&answer).unwrap())]);
            let origin = Origin {
                behavior_version: Some(2),
                ..Origin::default()
            };
            assert_eq!(unsupported.strip(origin).unwrap().behavior_version, expected);
        }
    }

    #[test]
    fn config_history_is_disabled_until_all_nodes_support_it() {
        let unsupported = Unsupported::default();
        let keeps_history_beside = |answer: &str| {
            unsupported.note(&[(2, serde_json::from_str(answer).unwrap())]);
            let origin = Origin {
                keeps_history: true,
                ..Origin::default()
            };
            unsupported.strip(origin).unwrap().keeps_history
        };
        assert!(!keeps_history_beside(r#"{"granted":false,"keeps_events":true}"#));
        assert!(keeps_history_beside(
            r#"{"granted":false,"keeps_events":true,"keeps_history":true}"#
        ));
    }
}
