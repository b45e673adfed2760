//! Creates trace spans for requests and proposals, and remembers each connector's last traced change, so that the
//! workers that start its units can continue the trace. Changes are kept only in the leader's memory, so an election
//! may end a trace.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Body;
use http::Request;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _, StoreError};
use towpath_state::{Change, ClusterState, Origin, Outcome};
use towpath_telemetry::{Operation, PropagatedContext};
use towpath_types::{ConnectorName, Epoch, Revision, UnitId};

/// Paths that are not traced, because monitoring systems poll them every few seconds.
const UNTRACED: [&str; 3] = ["/health", "/ready", "/metrics"];
/// Maximum number of remembered changes. A larger burst comes from a script, and only its latest changes are kept.
const MAX_CHANGES: usize = 1_000;
/// How long a change is remembered. A unit that starts later than this is not added to the change's trace.
const RETENTION: Duration = Duration::from_secs(300);

/// Starts the span of a REST request.
pub(crate) fn request_span(request: &Request<Body>, route: Option<String>) -> Operation {
    let path = request.uri().path();
    if UNTRACED.contains(&path) {
        return Operation::default();
    }
    Operation::http_server(request.headers(), request.method(), path, route)
}

/// Proposes a change within its own span.
pub(crate) async fn propose(
    change: Change,
    origin: Origin,
    store: &dyn ClusterStore,
    changes: &TracedChanges,
) -> Result<Outcome, StoreError> {
    let (name, connector) = span_name_and_connector(&change);
    let operation = Operation::begin(&format!("propose {name}"));
    if let Some(connector) = connector {
        operation.set("towpath.connector", connector.as_str().to_owned());
        if let Some(carried) = operation
            .span_context()
            .as_ref()
            .and_then(PropagatedContext::from_span_context)
        {
            // Remember the change before writing it, because the first unit may be assigned before the proposal
            // returns.
            let known = store.read_local(ClusterState::revision);
            changes.remember(connector, carried, known);
        }
    }

    let outcome = operation.run(store.propose_from(change, origin)).await;
    match &outcome {
        Ok(Ok(applied)) => {
            let revision = i64::try_from(applied.revision.get()).unwrap_or(i64::MAX);
            operation.set("towpath.revision", revision);
        }
        Ok(Err(refusal)) => operation.failed("refused".to_owned(), refusal.to_string()),
        Err(error) => operation.failed("not_written".to_owned(), error.to_string()),
    }
    outcome
}

/// Returns the span name of a change that a user requested, and the connector whose units it may start.
fn span_name_and_connector(change: &Change) -> (&'static str, Option<&ConnectorName>) {
    match change {
        Change::PutConnector { name, .. } => ("PutConnector", Some(name)),
        Change::DeleteConnector { name, .. } => ("DeleteConnector", Some(name)),
        Change::SetTargetState(update) => ("SetTargetState", Some(&update.name)),
        Change::RestartUnits { name, .. } => ("RestartUnits", Some(name)),
        Change::AlterOffsets { connector, .. } | Change::AlterSinkOffsets { connector, .. } => {
            ("AlterOffsets", Some(connector))
        }
        Change::ResetOffsets { connector, .. } => ("ResetOffsets", Some(connector)),
        Change::ResetTopics { connector } => ("ResetTopics", Some(connector)),
        Change::SetDraining { .. } => ("SetDraining", None),
        Change::SetLoggerLevel { .. } => ("SetLoggerLevel", None),
        Change::UseJoinToken { .. } => ("UseJoinToken", None),
        _ => ("command", None),
    }
}

/// The last traced change of each connector.
#[derive(Debug, Default)]
pub(crate) struct TracedChanges(Mutex<BTreeMap<ConnectorName, TracedChange>>);

#[derive(Debug)]
struct TracedChange {
    carried: PropagatedContext,
    at: Instant,
    /// The state's revision before the change. A run with this or an earlier epoch was not caused by the change.
    known: Revision,
    /// The epoch of each unit's run that belongs to the trace. Later runs of the unit were not caused by the change.
    runs: BTreeMap<UnitId, Epoch>,
}

impl TracedChanges {
    fn remember(&self, connector: &ConnectorName, carried: PropagatedContext, known: Revision) {
        let at = Instant::now();
        let runs = BTreeMap::new();
        let change = TracedChange {
            carried,
            at,
            known,
            runs,
        };

        let mut changes = self.lock();
        changes.retain(|_, change| change.at.elapsed() < RETENTION);
        changes.insert(connector.clone(), change);
        if changes.len() > MAX_CHANGES {
            let oldest = changes.iter().min_by_key(|(_, change)| change.at);
            let oldest = oldest.map(|(connector, _)| connector.clone());
            changes.retain(|connector, _| Some(connector) != oldest.as_ref());
        }
    }

    /// Returns the trace context for the worker that starts this run. Repeated calls for the same run return the same
    /// context.
    pub(crate) fn context_of(&self, unit: &UnitId, epoch: Epoch) -> Option<PropagatedContext> {
        let mut changes = self.lock();
        let change = changes.get_mut(unit.connector_name())?;
        if epoch.get() <= change.known.get() || change.at.elapsed() >= RETENTION {
            return None;
        }
        let first = *change.runs.entry(unit.clone()).or_insert(epoch);
        (first == epoch).then(|| change.carried.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ConnectorName, TracedChange>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
