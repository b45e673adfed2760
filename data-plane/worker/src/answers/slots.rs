//! Limits the number of concurrent requests. Background requests are counted separately, so that they cannot displace
//! those of users.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use towpath_wire::v1::worker_request::Request;

/// The maximum number of concurrent requests of users. Further ones are rejected immediately.
const MAX_USER_REQUESTS: usize = 64;
/// The maximum number of concurrent background requests, which open Kafka clients, read secrets or start a JVM.
const MAX_BACKGROUND_REQUESTS: usize = 32;

#[derive(Debug)]
pub(super) struct Slots {
    users: Arc<Semaphore>,
    background: Arc<Semaphore>,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            users: Arc::new(Semaphore::new(MAX_USER_REQUESTS)),
            background: Arc::new(Semaphore::new(MAX_BACKGROUND_REQUESTS)),
        }
    }
}

impl Slots {
    /// Takes a slot. A background request that is answered from memory needs none.
    pub(super) fn take(
        &self,
        request: Option<&Request>,
    ) -> Result<Option<OwnedSemaphorePermit>, TryAcquireError> {
        let slots = match request {
            Some(
                Request::CheckRun(_)
                | Request::CheckPositions(_)
                | Request::CheckReadiness(_)
                | Request::MeasureUsage(_)
                | Request::ScaleTasks(_)
                | Request::Verify(_)
                | Request::RequestCommit(_),
            ) => {
                return Ok(None);
            }
            Some(
                Request::CheckBacklog(_)
                | Request::ReadSinkOffsets(_)
                | Request::ReadClaims(_)
                | Request::PreparePlugins(_),
            ) => &self.background,
            _ => &self.users,
        };
        Arc::clone(slots).try_acquire_owned().map(Some)
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::v1;

    use super::*;

    #[test]
    fn background_checks_leave_all_slots_to_users() {
        let slots = Slots::default();
        let take_all = |request: Request| -> Vec<_> {
            (0..200).filter_map(|_| slots.take(Some(&request)).ok()).collect()
        };
        let backlogs = take_all(Request::CheckBacklog(v1::CheckBacklog::default()));
        let runs = take_all(Request::CheckRun(v1::CheckRun::default()));
        let validations = take_all(Request::Validate(v1::ValidateConfig::default()));
        assert_eq!(
            (backlogs.len(), runs.len(), validations.len()),
            (MAX_BACKGROUND_REQUESTS, 200, MAX_USER_REQUESTS)
        );
    }
}
