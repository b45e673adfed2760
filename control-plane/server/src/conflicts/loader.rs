//! Asks workers for the claims of stored connectors: after a leader change or an upgrade, and when a secret or a
//! server may have changed. Only connectors whose class can have claims cause a request.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, MissedTickBehavior};
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{ClusterState, Connector};
use towpath_types::{ConnectorConfig, ConnectorName, Selector};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::{Entry, Source, Usage, usage_of};
use crate::sessions::{AskError, Directory, LiveSession};
use crate::tenants::Tenant;

const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a worker's response.
const DEADLINE: Duration = Duration::from_secs(5);
/// The maximum number of concurrent requests for missing claims, and of reloads in one interval. Together they fit
/// into a worker's slots for background requests.
const MAX_REQUESTS: usize = 8;
/// The maximum number of workers that are asked about one connector. They may have different config providers.
const MAX_WORKERS: usize = 3;

/// A connector whose claims are needed.
struct Lookup {
    name: ConnectorName,
    config: Arc<ConnectorConfig>,
    workers: Vec<Arc<LiveSession>>,
    tenant: Option<v1::TenantRules>,
    /// Whether the worker may connect to the external system. False for a connector that is stopped or between runs,
    /// which must not wake its database.
    may_connect: bool,
}

/// Keeps the cache complete and free of deleted connectors. Runs until it is dropped.
pub(crate) async fn keep_claims_loaded(store: &dyn ClusterStore, directory: &Directory) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        store.read_local(|state| directory.claims.prune(state));
        load_missing_claims(store, directory).await;
        let now = Instant::now();
        let mut due = lookups(store, directory, |entry| {
            entry.is_some_and(|entry| entry.reload_at <= now)
        });
        // Oldest first, so that connectors that keep failing cannot starve the others.
        {
            let cache = directory.claims.lock();
            due.sort_by_key(|lookup| cache.stored.get(&lookup.name).map(|entry| entry.reload_at));
        }
        due.truncate(MAX_REQUESTS);
        load_all(store, directory, due, Source::System).await;
    }
}

/// Loads the claims that are not cached. Returns false if some are still missing because workers were gone or busy.
pub(crate) async fn load_missing_claims(store: &dyn ClusterStore, directory: &Directory) -> bool {
    let missing = || {
        lookups(store, directory, |entry| {
            entry.is_none_or(|entry| entry.is_provisional)
        })
    };
    if missing().is_empty() {
        return true;
    }
    let _loading = directory.claims.loading.lock().await;
    // Start with provisional claims from the unresolved configuration. Usually only a password is a reference, so these
    // claims are right even if a config provider later hangs or fails.
    let mut unknown = lookups(store, directory, |entry| entry.is_none());
    unknown.retain(|lookup| {
        lookup
            .config
            .iter()
            .any(|(_, value)| value.is_some_and(is_reference))
    });
    load_all(store, directory, unknown, Source::Unresolved).await;
    load_all(store, directory, missing(), Source::Providers).await
}

/// Whether a connector lacks even provisional claims.
pub(crate) fn has_unknown_claims(store: &dyn ClusterStore, directory: &Directory) -> bool {
    !lookups(store, directory, |entry| entry.is_none()).is_empty()
}

fn lookups(
    store: &dyn ClusterStore,
    directory: &Directory,
    is_wanted: impl Fn(Option<&Entry>) -> bool,
) -> Vec<Lookup> {
    let sessions = directory.sessions();
    let tenants = directory.tenants.current();
    let plugins = sessions.iter().flat_map(|session| &session.offer.plugins);
    let mut plugins: Vec<_> = plugins.filter(|plugin| plugin.has_claims).collect();
    plugins.sort_by(|a, b| a.class.cmp(&b.class));
    plugins.dedup_by(|a, b| a.class == b.class);
    if plugins.is_empty() {
        return Vec::new();
    }

    store.read_local(|state| {
        let cache = directory.claims.lock();
        let lookup = |name: &ConnectorName| {
            let connector = state.connector(name.as_str())?;
            let class = connector.class();
            let is_relevant = is_reference(class) || plugins.iter().any(|plugin| plugin.is_called(class));
            if !is_relevant || !is_wanted(cache.entry(state, name.as_str())) {
                return None;
            }

            let tenant = tenants.owner_of(name.as_str());
            let mut workers = workers_for(state, connector, &sessions);
            workers.truncate(MAX_WORKERS);

            (!workers.is_empty()).then(|| Lookup {
                name: name.clone(),
                config: Arc::clone(&connector.config),
                workers,
                tenant: tenant.and_then(Tenant::rules),
                may_connect: usage_of(connector) == Usage::Started,
            })
        };
        state.list().filter_map(lookup).collect()
    })
}

/// Whether the value comes from a config provider, so that only a worker can resolve it.
fn is_reference(value: &str) -> bool {
    value.contains("${")
}

/// Replaces references with plain text, such that equal references give equal text.
fn without_references(config: &ConnectorConfig) -> ConnectorConfig {
    config
        .iter()
        .filter_map(|(key, value)| Some((key, value?.replace("${", "$("))))
        .collect()
}

/// Whether the worker can compute claims for connectors of this class.
pub(crate) fn may_have_claims(worker: &LiveSession, class: &str) -> bool {
    let mut plugins = worker.offer.plugins.iter();
    plugins.any(|plugin| plugin.has_claims && (is_reference(class) || plugin.is_called(class)))
}

/// Returns the workers that can compute the connector's claims, first those that are likely to have its secrets.
fn workers_for(
    state: &ClusterState,
    connector: &Connector,
    sessions: &[Arc<LiveSession>],
) -> Vec<Arc<LiveSession>> {
    let class = connector.class();
    let able = sessions.iter().filter(|session| may_have_claims(session, class));
    let mut workers: Vec<_> = able.cloned().collect();
    let holder = connector.unit.holder.as_ref().map(|holder| &holder.worker);
    let selector = connector.selector().parse::<Selector>().ok();
    workers.sort_by_key(|session| {
        let id = &session.reporter.worker;
        let selection = selector.as_ref().zip(state.workers().get(id));
        let is_selected = selection.is_some_and(|(selector, worker)| selector.is_met_by(&worker.labels));
        (holder != Some(id), !is_selected)
    });
    workers
}

/// Returns whether every connector now has an entry.
async fn load_all(
    store: &dyn ClusterStore,
    directory: &Directory,
    lookups: Vec<Lookup>,
    source: Source,
) -> bool {
    let loads: Vec<_> = lookups
        .into_iter()
        .map(|lookup| load(store, directory, lookup, source))
        .collect();
    let loaded: Vec<bool> = stream::iter(loads).buffer_unordered(MAX_REQUESTS).collect().await;
    !loaded.contains(&false)
}

async fn load(store: &dyn ClusterStore, directory: &Directory, lookup: Lookup, source: Source) -> bool {
    let request = Request::ReadClaims(v1::ReadClaims {
        config: Some(match source {
            Source::Unresolved => (&without_references(&lookup.config)).into(),
            Source::Providers | Source::System => (&*lookup.config).into(),
        }),
        may_connect: source == Source::System && lookup.may_connect,
    });

    let mut claims = None;
    let mut is_answered = false;
    for worker in &lookup.workers {
        match worker
            .ask_for(lookup.tenant.clone(), request.clone(), DEADLINE)
            .await
        {
            Ok(Answer::Claims(found)) => {
                claims = Some(found.claims);
                is_answered = true;
                break;
            }
            Ok(Answer::Error(v1::AnswerError { status: 503, .. })) | Err(AskError::Gone | AskError::Busy) => {
            }
            // Count an unresolvable reference as answered, so that it does not block other connectors. The connector's
            // status reports it.
            Ok(_) => is_answered = true,
            Err(AskError::TimedOut) => {
                is_answered = true;
                tracing::warn!(
                    connector = %lookup.name,
                    worker = %worker.reporter.worker,
                    "reading the connector's claims timed out, so its references are compared as text; check the worker's \
                     config providers"
                );
            }
        }
    }

    if is_answered {
        store.read_local(|state| {
            directory
                .claims
                .record(state, &lookup.name, &lookup.config, claims, source);
        });
    }
    is_answered
}
