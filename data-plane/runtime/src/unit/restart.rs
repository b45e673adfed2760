//! `restart.policy`: whether and when a failed connector or task is restarted automatically.

use std::time::Duration;

use towpath_backoff::Backoff;
use towpath_config::handling::Handling;
use towpath_config::validation::RESTART_POLICY;
use towpath_connect::ConfigMap;

use crate::errors::FailureKind;

/// The initial delay, long enough for an alert to notice the FAILED state.
const FIRST_WAIT: Duration = Duration::from_secs(10);
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The longest delay with [`Handling::restarts_after_any_failure`], so that a copy resumes soon after a long outage.
const MAX_COPY_WAIT: Duration = Duration::from_secs(30);
/// The limit on consecutive restarts. Failures caused by an unavailable service do not count.
const MAX_RESTARTS: u32 = 10;
/// After running for this long, a connector or task has recovered, and its backoff and failure count are reset.
const RECOVERED_AFTER: Duration = Duration::from_secs(600);

/// The restart state of one connector instance or task.
#[derive(Debug)]
pub(super) struct Restarts {
    is_enabled: bool,
    after_any_failure: bool,
    backoff: Backoff,
    /// The number of consecutive failures of kind [`FailureKind::Unknown`].
    unknown_failures: u32,
}

impl Restarts {
    pub(super) fn from_config(config: &ConfigMap) -> Self {
        let policy = config.get(RESTART_POLICY).map(str::trim);
        let after_any_failure = Handling::from_config(config).restarts_after_any_failure;
        let max_wait = if after_any_failure {
            MAX_COPY_WAIT
        } else {
            MAX_WAIT
        };
        Self {
            is_enabled: policy != Some("none"),
            after_any_failure,
            backoff: Backoff::new(FIRST_WAIT, max_wait),
            unknown_failures: 0,
        }
    }

    /// Returns the delay before the automatic restart, or `None` if the connector or task stays FAILED.
    pub(super) fn next_wait(&mut self, failure_kind: FailureKind, ran_for: Duration) -> Option<Duration> {
        if ran_for >= RECOVERED_AFTER {
            self.backoff.reset();
            self.unknown_failures = 0;
        }
        let should_restart = match failure_kind {
            FailureKind::Permanent => false,
            FailureKind::Unknown => {
                self.unknown_failures = self.unknown_failures.saturating_add(1);
                self.unknown_failures <= MAX_RESTARTS
            }
            FailureKind::ServiceUnavailable => true,
        };
        (self.is_enabled && (should_restart || self.after_any_failure)).then(|| self.backoff.next_wait())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarts(policy: Option<&str>) -> Restarts {
        Restarts::from_config(
            &policy
                .map(|policy| (RESTART_POLICY, policy))
                .into_iter()
                .collect(),
        )
    }

    #[test]
    fn automatic_restarts_stop_when_the_budget_is_exhausted() {
        let mut restarts = restarts(None);
        let waits: Vec<_> = (0..20)
            .map_while(|_| restarts.next_wait(FailureKind::Unknown, Duration::ZERO))
            .collect();
        assert_eq!(waits.len(), 10);
        assert!(waits[0] >= FIRST_WAIT / 2 && waits[9] <= MAX_WAIT, "{waits:?}");
        assert!(
            restarts
                .next_wait(FailureKind::Unknown, RECOVERED_AFTER)
                .is_some(),
            "a unit that ran well has a new budget"
        );
    }

    #[test]
    fn permanent_failure_or_restart_policy_none_prevents_a_restart() {
        assert_eq!(
            restarts(None).next_wait(FailureKind::Permanent, Duration::ZERO),
            None
        );
        assert_eq!(
            restarts(Some("none")).next_wait(FailureKind::ServiceUnavailable, Duration::ZERO),
            None
        );
    }

    #[test]
    fn ordered_copy_restarts_soon_after_any_failure_unless_the_policy_is_none() {
        let copy = |policy| {
            let settings = [("copy.ordered", "true"), (RESTART_POLICY, policy)];
            Restarts::from_config(&ConfigMap::from_iter(settings))
        };
        for kind in [
            FailureKind::Permanent,
            FailureKind::Unknown,
            FailureKind::ServiceUnavailable,
        ] {
            let mut restarts = copy("on-failure");
            for _ in 0..100 {
                assert!(restarts.next_wait(kind, Duration::ZERO).unwrap() <= Duration::from_secs(30));
            }
            assert_eq!(copy("none").next_wait(kind, Duration::ZERO), None);
        }
    }

    #[test]
    fn restarts_continue_through_a_two_day_service_outage() {
        let mut restarts = restarts(None);
        let waits =
            (0..500).map_while(|_| restarts.next_wait(FailureKind::ServiceUnavailable, Duration::ZERO));
        assert!(waits.sum::<Duration>() > Duration::from_secs(2 * 86_400));
    }
}
