//! Keeps a connector from being active in two clusters. A *rival* is Kafka Connect running a connector of the same name,
//! or a member of a sink's consumer group that is not a task of this cluster.
//!
//! A unit calls [`acquire`] before each start, and its supervisor polls [`lost`] until the run ends. A check that fails
//! does not keep a unit from starting, because that would turn a missing ACL or a slow broker into an outage. A sink
//! task that starts this way calls [`await_group_check`] before it opens partitions, so that it takes no rival's records.

mod conflict;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use towpath_backoff::{Backoff, Jitter};
use towpath_config::validation::OWNERSHIP_POLICY;
use towpath_connect::ConnectorError;
use towpath_kafka_api::{ClientError, ClientOwner};
use towpath_types::{TargetState, UnitState};
use tracing::{debug, error, info, warn};

use self::conflict::{Conflict, Sighting};
use super::supervise::UnitContext;
use crate::errors::trace;

/// The longest interval between checks.
const INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a check is repeated. Without jitter, tasks that started together keep sharing their requests.
const RECHECK: Backoff = Backoff::new(Duration::from_millis(250), INTERVAL).with_jitter(Jitter::None);
/// How long a start repeats checks that fail with a transient error.
const RETRY_DEADLINE: Duration = Duration::from_secs(2);
/// How long a unit waits for one check. Only the first read of a large config topic can take this long.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a sink task with partitions waits for the check of its group. The coordinator has just answered, so a check
/// that still fails after this time may never succeed.
const GROUP_CHECK_DEADLINE: Duration = Duration::from_secs(30);

/// What a unit knows about its rivals. It outlives the unit's runs, but not a restart that a user requests.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// Set while the unit may be active.
    claim: watch::Sender<Option<Claim>>,
    /// Set while a sink task must not open partitions, because every check of its group has failed.
    awaits_group_check: watch::Sender<bool>,
    /// A std mutex: never held across an await.
    conflict: Mutex<Option<Conflict>>,
}

#[derive(Clone, Debug)]
struct Claim {
    /// A sink's consumer, until its group has been checked. A consumer that joins later does not stop the task, because
    /// that consumer would then get all records.
    unchecked_group: Option<ClientOwner>,
    must_retry: bool,
}

impl Ownership {
    /// Ends the checks of a connector instance that was paused or stopped.
    pub(super) fn release(&self) {
        self.claim.send_replace(None);
        *self.conflict() = None;
    }

    /// Applies a check, and returns the conflict that remains.
    fn update(&self, sighting: &Sighting) -> Option<Conflict> {
        let now = Instant::now();
        let mut conflict = self.conflict();
        *conflict = match conflict.take() {
            Some(known) => known.update(sighting, now),
            None => sighting.rival().map(|rival| Conflict::new(rival, now)),
        };
        conflict.clone()
    }

    fn conflict(&self) -> MutexGuard<'_, Option<Conflict>> {
        self.conflict.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claim {
    fn new(consumer: Option<&ClientOwner>, sighting: &Sighting) -> Self {
        Self {
            unchecked_group: consumer.filter(|_| sighting.must_retry_group).cloned(),
            must_retry: sighting.must_retry(),
        }
    }
}

/// Waits until the unit has no rival, and reports the wait. `consumer` is that of a sink task. Returns `false` if the
/// unit is asked to stop first. Cancel-safe.
pub(super) async fn acquire(context: &UnitContext, consumer: Option<&ClientOwner>, version: &str) -> bool {
    let policy = context.spec.connector_config.get(OWNERSHIP_POLICY);
    // A shadow run exists to run concurrently with Kafka Connect. It writes nothing there, and joins no group.
    if policy.map(str::trim) == Some("shared") || context.environment.settings.is_shadow {
        return true;
    }

    context.ownership.claim.send_replace(None);
    let waiting = Box::pin(wait_for_rivals(context, consumer, version));
    let Some(sighting) = context.stop.run_until_cancelled(waiting).await else {
        return false;
    };
    let ownership = &context.ownership;
    ownership
        .awaits_group_check
        .send_replace(sighting.must_retry_group);
    ownership
        .claim
        .send_replace(Some(Claim::new(consumer, &sighting)));
    true
}

/// Waits until [`lost`] has found no rival in the group of a sink task that started unchecked. Returns `false` if the run
/// is stopped first, as it is if there is a rival.
///
/// The task cannot wait for this before it joins. While any broker is down, a group that does not exist yet looks the same
/// as one whose coordinator is down.
pub(super) async fn await_group_check(context: &UnitContext) -> bool {
    let is_awaited = &context.ownership.awaits_group_check;
    if !*is_awaited.borrow() {
        return true;
    }

    let mut changes = is_awaited.subscribe();
    let checked = async { changes.wait_for(|is_awaited| !is_awaited).await.is_ok() };
    let checked = timeout(GROUP_CHECK_DEADLINE, checked);
    let Some(result) = context.stop.run_until_cancelled(checked).await else {
        return false;
    };
    if result.is_err() {
        warn!("cannot check whether the consumer group has members outside this cluster; consuming anyway");
        is_awaited.send_replace(false);
    }
    true
}

/// Completes when a rival is found after the unit has started. The unit must then stop, and call [`acquire`] again.
pub(super) async fn lost(context: &UnitContext) {
    let ownership = &context.ownership;
    let mut claims = ownership.claim.subscribe();
    loop {
        let claim = claims.borrow_and_update().clone();
        let found = async {
            match claim {
                Some(claim) => Box::pin(watch_for_rival(context, claim)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            _changed = claims.changed() => {}
            () = found => break,
        }
    }
    ownership.claim.send_replace(None);
}

/// Returns the first check that allows the start.
async fn wait_for_rivals(context: &UnitContext, consumer: Option<&ClientOwner>, version: &str) -> Sighting {
    let began = Instant::now();
    let mut backoff = RECHECK;
    let mut since = began;
    let mut shown = None;

    loop {
        let sighting = check(context, consumer, since).await;
        since = Instant::now();
        match context.ownership.update(&sighting) {
            Some(conflict) => report(context, &conflict, version, &mut shown),
            None if sighting.must_retry() && began.elapsed() < RETRY_DEADLINE => {}
            None => {
                if shown.is_some() {
                    info!("the connector is no longer active elsewhere; starting");
                    context.monitor.clear_wait();
                    context.report(UnitState::Restarting, Some(version));
                }
                return sighting;
            }
        }

        sleep(backoff.next_wait()).await;
    }
}

async fn watch_for_rival(context: &UnitContext, mut claim: Claim) {
    let mut backoff = RECHECK;
    loop {
        let since = Instant::now();
        sleep(if claim.must_retry {
            backoff.next_wait()
        } else {
            INTERVAL
        })
        .await;

        let consumer = claim.unchecked_group.as_ref();
        let sighting = check(context, consumer, since).await;
        if let Some(conflict) = context.ownership.update(&sighting) {
            error!(
                cause = conflict.cause(),
                "stopping, because the connector is active in two places"
            );
            return;
        }
        if !sighting.must_retry_group {
            context.ownership.awaits_group_check.send_replace(false);
        }
        claim = Claim::new(consumer, &sighting);
    }
}

/// Looks for rivals. The state in Kafka Connect may come from a request that another unit began after `since`.
async fn check(context: &UnitContext, consumer: Option<&ClientOwner>, since: Instant) -> Sighting {
    let clients = &context.environment.clients;
    let connector = context.spec.unit.connector_name().as_str();
    let group = async {
        match consumer {
            Some(consumer) => clients.foreign_member(consumer).await,
            None => Ok(None),
        }
    };
    let (kafka_connect, group) = tokio::join!(
        with_timeout(clients.kafka_connect_state(connector, since.into_std())),
        with_timeout(group)
    );

    if let Err(ClientError::Fatal(error)) = &group {
        warn!(
            error,
            "cannot check whether the consumer group has members outside this cluster"
        );
    }
    Sighting {
        must_retry_kafka_connect: matches!(kafka_connect, Err(ClientError::Retriable(_))),
        must_retry_group: matches!(group, Err(ClientError::Retriable(_))),
        kafka_connect: kafka_connect.ok(),
        consumer: group.ok().flatten(),
    }
}

async fn with_timeout<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let timed_out = |_| Err(ClientError::Retriable("the check timed out".to_owned()));
    let result = timeout(CHECK_TIMEOUT, request).await.unwrap_or_else(timed_out);
    result.inspect_err(|error| debug!(%error, "cannot check whether the connector is active elsewhere"))
}

/// Shows the conflict in the unit's status and health, unless `shown` says that it is there already.
fn report(
    context: &UnitContext,
    conflict: &Conflict,
    version: &str,
    shown: &mut Option<(UnitState, String)>,
) {
    let state = match *context.target.borrow() {
        TargetState::Running => UnitState::Restarting,
        TargetState::Paused | TargetState::Stopped => UnitState::Paused,
    };
    let cause = conflict.cause();
    let current = Some((state, cause.clone()));
    if *shown == current {
        return;
    }
    *shown = current;

    let fix = conflict.fix(context.spec.unit.connector_name().as_str());
    warn!(
        cause,
        fix, "not started, because the connector is active elsewhere"
    );
    let trace = trace::from_error(&ConnectorError::retriable(format!("{cause}; {fix}")));
    context.report_reason(state, &trace, version);
    context.monitor.set_waiting_for_rival(trace, cause, fix);
}
