//! Sends a worker its assignment whenever it changes, as a delta from the last one sent. Changes that occur while the
//! worker is slow to read are coalesced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_raft::Reads as _;
use towpath_state::{ClusterState, DesiredUnit, Release};
use towpath_types::{ConnectorKind, ConnectorName, Revision, UnitId};
use towpath_wire::parts::PART_BYTES;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message;

use super::Sessions;
use super::admission::check_protocol;
use super::end::SessionEnd;
use super::live::LiveSession;
use super::messages::{desired_unit, release, text_bytes};
use super::questions::AskError;
use crate::losses::{Hold, hold_of};
use crate::runs::assigned_run;
use crate::tenants::TenantSet;
use crate::traces::TracedChanges;

/// The pause after a message, for each of the worker's units, because comparing assignments takes time for each. The
/// first change of a burst is sent immediately, and the rest together.
const PAUSE_PER_UNIT: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(50);
/// The approximate size of a unit in a message, excluding its configurations.
const FRAME_BYTES: usize = 100;

/// The topics that sink tasks must not read. They depend on losses, which change no revision.
type Holds = BTreeMap<UnitId, Hold>;

/// The units that a worker should run and those that it should release.
#[derive(Debug, Default, PartialEq)]
struct Wanted {
    units: BTreeMap<UnitId, DesiredUnit>,
    releases: Vec<Release>,
    tenants: Arc<TenantSet>,
    /// The runs in which the tasks start.
    runs: BTreeMap<ConnectorName, v1::AssignedRun>,
    holds: Holds,
}

pub(super) async fn tell(sessions: &Sessions, session: &LiveSession) -> SessionEnd {
    let store = &sessions.store;
    let traced = &sessions.directory.traced_changes;
    let mut changes = store.subscribe();
    let mut log = store.metrics();
    let mut flushes = session.requested_flushes.subscribe();
    let mut reloads = sessions.directory.tenants.changes();
    let mut seen: Option<Revision> = None;
    let mut said: Option<Wanted> = None;
    let mut shares = SentShares::default();

    loop {
        changes.borrow_and_update();
        let applied_index = log.borrow().applied_index;
        let flush = *flushes.borrow_and_update();
        let tenants = sessions.directory.tenants.current();
        if said
            .as_ref()
            .is_some_and(|said| !Arc::ptr_eq(&said.tenants, &tenants) && said.tenants != tenants)
        {
            seen = None;
            shares.layout = None;
        }

        let now = match store.read_local(|state| look(state, session, seen.zip(said.as_ref()), &tenants)) {
            Ok(now) => now,
            Err(ending) => return ending,
        };
        seen = Some(now.revision);
        if let Some((_, wanted)) = &now.news {
            session
                .observations
                .retain(|unit| wanted.units.contains_key(unit));
        }

        // Send the shares first, so that a task never starts without its limit.
        if shares.update(sessions, session).await.is_err() {
            return SessionEnd::Closed;
        }

        let mut pause = Duration::ZERO;
        if let Some((revision, wanted)) = now.news
            && said.as_ref() != Some(&wanted)
        {
            let told = tell_change(session, traced, revision, &said.unwrap_or_default(), &wanted).await;
            if told.is_err() {
                return SessionEnd::Closed;
            }

            let units = u32::try_from(wanted.units.len()).unwrap_or(u32::MAX);
            said = Some(wanted);
            pause = (PAUSE_PER_UNIT * units).min(MAX_PAUSE);
        }

        session.completed_flushes.send_replace(flush);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }

        // Biased, so that the simulation is reproducible from its seed.
        let changed = tokio::select! {
            biased;
            () = session.shares_due.notified() => {
                shares.layout = None;
                Ok(())
            }
            changed = changes.changed() => changed,
            changed = reloads.changed() => changed,
            changed = flushes.changed() => changed,
            // An entry that changes no revision can still begin or end a hold.
            changed = async { log.wait_for(|now| now.applied_index != applied_index).await.map(drop) } => changed,
        };
        if changed.is_err() {
            return SessionEnd::Stopping;
        }
    }
}

/// The shares of rate limits that the worker was sent last.
#[derive(Default)]
struct SentShares {
    /// The layout revision at which they were last checked.
    layout: Option<Revision>,
    shares: Option<v1::RateShares>,
}

impl SentShares {
    async fn update(&mut self, sessions: &Sessions, session: &LiveSession) -> Result<(), AskError> {
        let checked = self.layout;
        let current = sessions.store.read_local(|state| {
            let layout = Some(state.layout_revision());
            let limits = &sessions.directory.rate_limits;
            (layout != checked).then(|| (layout, limits.shares_of(state, &session.reporter.worker)))
        });
        let Some((layout, shares)) = current else {
            return Ok(());
        };

        self.layout = layout;
        if self.shares.as_ref() == Some(&shares) {
            return Ok(());
        }
        self.shares = Some(shares.clone());
        session.send(Message::RateShares(shares)).await
    }
}

struct Now {
    /// The revision at which the worker's assignment last changed.
    revision: Revision,
    /// The new assignment, or `None` if it has not changed since the last check.
    news: Option<(Revision, Wanted)>,
}

/// Reads the worker's assignment. Fails if the worker was removed, has a newer session, or has become too old.
fn look(
    state: &ClusterState,
    session: &LiveSession,
    seen: Option<(Revision, &Wanted)>,
    tenants: &Arc<TenantSet>,
) -> Result<Now, SessionEnd> {
    let worker = &session.reporter.worker;
    let known = state.workers().get(worker);
    if known.is_none_or(|known| known.session != session.reporter.session) {
        return Err(SessionEnd::Over);
    }
    // The worker can have registered while the cluster's protocol was being raised.
    check_protocol(state, worker, session.offer.protocol)?;

    let revision = state.assignment_revision(worker);
    let wanted = || {
        let units = state.desired_units(worker).into_iter();
        let units: BTreeMap<_, _> = units.map(|desired| (desired.unit.clone(), desired)).collect();
        let tasks = units.keys().filter(|unit| unit.task_number().is_some());
        let runs = tasks.map(UnitId::connector_name).filter_map(|name| {
            let run = assigned_run(state.connector(name.as_str())?)?;
            Some((name.clone(), run))
        });
        Wanted {
            runs: runs.collect(),
            holds: holds(state, &units),
            units,
            releases: state.releases(worker),
            tenants: Arc::clone(tenants),
        }
    };

    let is_current =
        seen.is_some_and(|(seen, said)| seen == revision && said.holds == holds(state, &said.units));
    let news = (!is_current).then(|| (state.revision(), wanted()));
    Ok(Now { revision, news })
}

fn holds(state: &ClusterState, units: &BTreeMap<UnitId, DesiredUnit>) -> Holds {
    units
        .values()
        .filter(|desired| desired.kind == ConnectorKind::Sink && desired.unit.task_number().is_some())
        .filter_map(|desired| {
            let hold = hold_of(state, desired.unit.connector_name().as_str())?;
            Some((desired.unit.clone(), hold))
        })
        .collect()
}

impl Wanted {
    fn rules_for(&self, unit: &UnitId) -> Option<v1::TenantRules> {
        self.tenants.owner_of(unit.connector_name().as_str())?.rules()
    }

    fn encode(&self, desired: &DesiredUnit) -> v1::DesiredUnit {
        let hold = self.holds.get(&desired.unit);
        v1::DesiredUnit {
            tenant: self.rules_for(&desired.unit),
            run: (desired.unit.task_number())
                .and_then(|_| self.runs.get(desired.unit.connector_name()).cloned()),
            held_topics: hold.map(|hold| hold.topics.clone()).unwrap_or_default(),
            is_hold_suspended: hold.is_some_and(|hold| hold.is_suspended),
            ..desired_unit(desired)
        }
    }
}

async fn tell_change(
    session: &LiveSession,
    traced: &TracedChanges,
    revision: Revision,
    before: &Wanted,
    now: &Wanted,
) -> Result<(), AskError> {
    let mut message = v1::AssignmentChange {
        revision: revision.get(),
        ..v1::AssignmentChange::default()
    };
    let mut bytes = 0;
    let mut last: Option<&DesiredUnit> = None;

    let is_reloaded = !Arc::ptr_eq(&before.tenants, &now.tenants);
    let has_new_rules = |unit: &UnitId| is_reloaded && before.rules_for(unit) != now.rules_for(unit);
    let has_new_holds = |unit: &UnitId| before.holds.get(unit) != now.holds.get(unit);
    let changed = now.units.iter().filter(|(unit, desired)| {
        before.units.get(unit) != Some(desired) || has_new_rules(unit) || has_new_holds(unit)
    });

    for (_, desired) in changed {
        let config = text_bytes(&desired.config);
        let own = desired.task_config.as_deref().map_or(0, text_bytes);
        if bytes + config + own > PART_BYTES && !message.units.is_empty() {
            let part = v1::AssignmentChange {
                units: std::mem::take(&mut message.units),
                more: true,
                ..message.clone()
            };
            session.send(Message::AssignmentChange(part)).await?;
            bytes = 0;
            last = None;
        }

        let mut unit = now.encode(desired);
        let carried = traced.context_of(&desired.unit, desired.epoch);
        unit.trace_context = carried.map(|carried| v1::TraceContext {
            traceparent: carried.traceparent,
            tracestate: carried.tracestate,
        });
        if last.is_some_and(|last| Arc::ptr_eq(&last.config, &desired.config)) {
            unit.connector_config = None;
        } else {
            bytes += config;
        }
        bytes += own + FRAME_BYTES;
        message.units.push(unit);
        last = Some(desired);
    }

    let gone = before.units.keys().filter(|unit| !now.units.contains_key(unit));
    message.gone = gone.map(Into::into).collect();
    message.releases = now.releases.iter().map(release).collect();
    session.send(Message::AssignmentChange(message)).await
}
