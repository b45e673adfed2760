//! Asks workers whether sinks with different addresses write to one server. Each sink connects with its own credentials.
//!
//! A server that cannot be identified counts as a different server. Otherwise an abandoned sink would block repairs
//! forever.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use ring::digest::{SHA256, digest};
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::ClusterState;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::writers::{Container, Namesake, shared_target_error};
use crate::sessions::Directory;
use crate::tenants::Tenant;

/// The deadline for one worker's answer.
const DEADLINE: Duration = Duration::from_secs(5);
/// The deadline for all answers. The verification is not polled meanwhile.
const TOTAL_DEADLINE: Duration = Duration::from_secs(20);
/// The maximum number of concurrent requests. It leaves most of a worker's slots for background requests free.
const MAX_REQUESTS: usize = 4;
const UNCHECKED: &str =
    "no worker could check in time whether another sink writes the same target; repair again";

/// Fails if one of the `namesakes` writes the same table or index as `sink`.
pub(in crate::verifications) async fn check_aliases(
    store: &dyn ClusterStore,
    directory: &Directory,
    sink: &str,
    namesakes: &[Namesake],
) -> Result<(), String> {
    if namesakes.is_empty() {
        return Ok(());
    }
    let check = async {
        let Some(here) = identify(store, directory, sink).await? else {
            return Ok(());
        };

        let asked: Vec<_> = namesakes
            .iter()
            .map(|other| identify(store, directory, &other.sink))
            .collect();
        let answers: Vec<_> = stream::iter(asked).buffered(MAX_REQUESTS).collect().await;
        for (other, there) in namesakes.iter().zip(answers) {
            if there?.is_some_and(|there| is_same_place([&here, &there], &other.containers)) {
                return Err(shared_target_error(&other.target, "sink"));
            }
        }
        Ok(())
    };

    let checked = tokio::time::timeout(TOTAL_DEADLINE, check).await;
    checked.unwrap_or_else(|_| Err(UNCHECKED.to_owned()))
}

/// Returns the sink's claim. Its digest identifies the server, and its only part identifies the default container.
async fn identify(
    store: &dyn ClusterStore,
    directory: &Directory,
    sink: &str,
) -> Result<Option<v1::ResourceClaim>, String> {
    let mut workers = directory.sessions();
    let config = store.read_local(|state| {
        let connector = state.connector(sink)?;
        workers.retain(|session| {
            let worker = state.workers().get(&session.reporter.worker);
            worker.is_some_and(|worker| ClusterState::can_run(connector, worker))
        });
        Some(Arc::clone(&connector.config))
    });
    let Some(config) = config.filter(|_| !workers.is_empty()) else {
        return Ok(None);
    };

    let tenant = directory.tenants.current().owner_of(sink).and_then(Tenant::rules);
    let request = Request::ReadClaims(v1::ReadClaims {
        config: Some((&*config).into()),
        may_connect: true,
    });
    for worker in workers {
        match worker.ask_for(tenant.clone(), request.clone(), DEADLINE).await {
            Ok(Answer::Claims(mut found)) => return Ok(found.claims.pop()),
            Ok(Answer::Error(v1::AnswerError { status: 503, .. })) | Err(_) => {}
            Ok(_) => return Ok(None),
        }
    }
    Err(UNCHECKED.to_owned())
}

fn is_same_place(claims: [&v1::ResourceClaim; 2], containers: &[Container; 2]) -> bool {
    let [one, other] = [0, 1].map(|side: usize| match &containers[side] {
        Container::Default => claims[side].parts.first().cloned(),
        Container::Named(name) => Some(digest(&SHA256, name.as_bytes()).as_ref().to_vec()),
        Container::Unknown => None,
    });
    claims[0].digest == claims[1].digest && one.zip(other).is_none_or(|(one, other)| one == other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namesake_is_the_target_only_on_the_same_server_and_in_the_same_container() {
        let claim = |server: &str, default: &str| v1::ResourceClaim {
            digest: server.into(),
            parts: vec![digest(&SHA256, default.as_bytes()).as_ref().to_vec()],
            ..Default::default()
        };
        for (server, default, container, is_same) in [
            ("a", "eu", Container::Default, true),
            ("b", "eu", Container::Default, false),
            ("a", "us", Container::Default, false),
            ("a", "us", Container::Named("eu".to_owned()), true),
            ("a", "eu", Container::Named("us".to_owned()), false),
            ("a", "us", Container::Unknown, true),
        ] {
            let containers = [Container::Default, container];
            let found = is_same_place([&claim("a", "eu"), &claim(server, default)], &containers);
            assert_eq!(found, is_same, "{server} {default} {containers:?}");
        }
    }
}
