//! Detects connectors that claim the same resource, such as a replication slot. Workers compute the claims, and the
//! leader caches them in memory. Nothing is replicated: a new leader asks the workers again.

mod conflict;
mod loader;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_state::{ClusterState, Connector};
use towpath_types::{ConnectorConfig, ConnectorName, Revision, TargetState};
use towpath_wire::v1::ResourceClaim;

pub(crate) use self::conflict::Conflict;
use self::conflict::{Claimant, Usage};
pub(crate) use self::loader::{has_unknown_claims, keep_claims_loaded, load_missing_claims, may_have_claims};
use crate::runs::settings_of;

/// How long claims are cached. They must expire because they can depend on a config provider, and on the identity of a
/// server.
const CLAIMS_TTL: Duration = Duration::from_secs(300);
/// The delay before claims that no worker could compute are requested again.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// A std mutex: never held across an await, and locked after the state.
    cache: Mutex<Cache>,
    /// Held while missing claims are requested, so that concurrent requests do not repeat the work.
    loading: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Cache {
    stored: BTreeMap<ConnectorName, Entry>,
    /// The claims of writes that may not have been applied yet.
    reserved: BTreeMap<ReservationId, Reservation>,
    last_id: u64,
}

#[derive(Debug)]
struct Entry {
    /// The connector's `config_revision`.
    revision: Revision,
    claims: Vec<ResourceClaim>,
    reload_at: Instant,
    /// Whether the claims come from [`Source::Unresolved`], and no worker has tried to resolve the references yet.
    is_provisional: bool,
    /// Whether this configuration has run in conflict with another. Two such connectors may run together again.
    has_run_in_conflict: bool,
}

/// What a worker consults to compute claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// Only the configuration, with its config provider references as text.
    Unresolved,
    /// Also the config providers.
    Providers,
    /// Also the external system.
    System,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReservationId(u64);

#[derive(Debug)]
struct Reservation {
    connector: ConnectorName,
    claims: Vec<ResourceClaim>,
    /// When the reservation expires. It lasts until then because a write whose request was cancelled or timed out may
    /// still be applied.
    expires: Instant,
}

/// A configuration that is about to be stored or started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    /// The stored connector that it replaces, if there is one with this name.
    pub(crate) name: &'a str,
    pub(crate) claims: &'a [ResourceClaim],
    /// Whether it will use the resources. A stopped connector conflicts with nothing.
    pub(crate) is_active: bool,
}

/// Whether a connector with this configuration would use its resources. `requested` applies only if the connector is
/// not `stored` yet.
pub(crate) fn will_be_active(
    stored: Option<&Connector>,
    config: &ConnectorConfig,
    requested: TargetState,
) -> bool {
    has_schedule(config) || stored.map_or(requested != TargetState::Stopped, is_started)
}

fn is_started(connector: &Connector) -> bool {
    connector.user_state() != TargetState::Stopped || connector.run_in_progress().is_some()
}

/// Whether the connector has a schedule, which starts runs even while the connector is stopped.
fn has_schedule(config: &ConnectorConfig) -> bool {
    settings_of(config).is_ok_and(|settings| settings.schedule.is_some())
}

pub(crate) fn is_active(connector: &Connector) -> bool {
    is_started(connector) || has_schedule(&connector.config)
}

fn usage_of(connector: &Connector) -> Usage {
    if has_schedule(&connector.config) {
        Usage::Scheduled
    } else if is_started(connector) {
        Usage::Started
    } else {
        Usage::Stopped
    }
}

impl Claims {
    /// Returns the cached claims of a stored connector.
    pub(crate) fn cached(&self, state: &ClusterState, name: &str) -> Vec<ResourceClaim> {
        self.lock().claims_of(state, name).to_vec()
    }

    /// Returns the conflicts that `candidate` would have, at most one for each key.
    pub(crate) fn check(&self, state: &ClusterState, candidate: Candidate<'_>) -> Vec<Conflict> {
        self.lock().check(state, candidate)
    }

    /// Holds the claims of an active connector until [`Self::release`] is called, or for at most `timeout`. Of two
    /// concurrent writes that conflict, only one gets its reservation.
    ///
    /// # Errors
    /// Returns the conflicts that forbid the write.
    pub(crate) fn reserve(
        &self,
        state: &ClusterState,
        name: &ConnectorName,
        claims: &[ResourceClaim],
        timeout: Duration,
    ) -> Result<ReservationId, Vec<Conflict>> {
        let mut cache = self.lock();
        let candidate = Candidate {
            name: name.as_str(),
            claims,
            is_active: true,
        };
        let mut conflicts = cache.check(state, candidate);
        conflicts.retain(Conflict::is_forbidden);
        if !conflicts.is_empty() {
            return Err(conflicts);
        }

        cache.last_id += 1;
        let id = ReservationId(cache.last_id);
        let reservation = Reservation {
            connector: name.clone(),
            claims: claims.to_vec(),
            expires: Instant::now() + timeout,
        };
        cache.reserved.insert(id, reservation);
        Ok(id)
    }

    /// Ends a reservation whose write was rejected, or was applied and has its claims cached.
    pub(crate) fn release(&self, id: ReservationId) {
        self.lock().reserved.remove(&id);
    }

    /// Caches the claims of `config`, if it is still the connector's configuration. `claims` is `None` if no worker
    /// could compute them. In that case, any earlier claims of this configuration are kept; without earlier claims, it
    /// counts as having none.
    pub(crate) fn record(
        &self,
        state: &ClusterState,
        name: &ConnectorName,
        config: &ConnectorConfig,
        claims: Option<Vec<ResourceClaim>>,
        source: Source,
    ) {
        let stored = state.connector(name.as_str());
        let Some(connector) = stored.filter(|connector| *connector.config == *config) else {
            return;
        };

        let ttl = match (&claims, source) {
            (Some(_), Source::System) => CLAIMS_TTL,
            (Some(_), Source::Providers) => Duration::ZERO,
            (Some(_), Source::Unresolved) | (None, _) => RETRY_DELAY,
        };
        let mut cache = self.lock();
        let previous = cache.entry(state, name.as_str());
        if source == Source::Unresolved && previous.is_some() {
            return;
        }

        let entry = Entry {
            has_run_in_conflict: previous.is_some_and(|entry| entry.has_run_in_conflict),
            revision: connector.config_revision,
            claims: claims.unwrap_or_else(|| cache.claims_of(state, name.as_str()).to_vec()),
            reload_at: Instant::now() + ttl,
            is_provisional: source == Source::Unresolved,
        };
        cache.stored.insert(name.clone(), entry);
    }

    /// Returns the conflicts of all stored connectors that have any, at most one for each key.
    pub(crate) fn conflicts(&self, state: &ClusterState) -> BTreeMap<ConnectorName, Vec<Conflict>> {
        let cache = self.lock();
        let mut by_resource: HashMap<&[u8], Vec<(&ConnectorName, &Connector, &ResourceClaim)>> =
            HashMap::new();
        for (name, connector, claims) in cache.current(state) {
            for claim in claims {
                let users = by_resource.entry(claim.digest.as_slice()).or_default();
                // Count each connector only once, because its host list can name one server twice.
                if users.last().is_none_or(|(last, _, _)| *last != name) {
                    users.push((name, connector, claim));
                }
            }
        }
        by_resource.retain(|_, users| users.len() > 1 && users.iter().any(|(_, _, claim)| !claim.is_shared));

        let mut found: BTreeMap<ConnectorName, Vec<Conflict>> = BTreeMap::new();
        for users in by_resource.into_values() {
            let mut claimants: Vec<Claimant<'_>> = users
                .into_iter()
                .map(|(name, connector, claim)| Claimant {
                    name,
                    claim,
                    usage: usage_of(connector),
                })
                .collect();
            claimants.sort_by_key(|claimant| claimant.usage == Usage::Stopped);
            let exclusive: Vec<_> = claimants
                .iter()
                .copied()
                .filter(|other| !other.claim.is_shared)
                .collect();

            for own in &claimants {
                let others = if own.claim.is_shared {
                    &exclusive
                } else {
                    &claimants
                };
                if let Some(other) = others
                    .iter()
                    .find(|other| other.name != own.name && collide(own.claim, other.claim))
                {
                    let conflict = Conflict::new(own.claim, own.usage != Usage::Stopped, *other);
                    found.entry(own.name.clone()).or_default().push(conflict);
                }
            }
        }

        found.values_mut().for_each(conflict::keep_worst_per_key);
        found
    }

    /// Notes the connectors that run in conflict now. Call it before a stop, so that a client which stops a connector
    /// to change its offsets, as `kcctl backfill` does, can resume it.
    pub(crate) fn note_running_conflicts(&self, state: &ClusterState) {
        let mut found = self.conflicts(state);
        found.retain(|_, conflicts| conflicts.iter().any(Conflict::is_harmful));
        let mut cache = self.lock();
        for name in found.keys() {
            if let Some(entry) = cache.stored.get_mut(name) {
                entry.has_run_in_conflict = true;
            }
        }
    }

    /// Forgets deleted connectors, replaced configurations and expired reservations.
    fn prune(&self, state: &ClusterState) {
        let mut cache = self.lock();
        let now = Instant::now();
        cache.reserved.retain(|_, reservation| reservation.expires > now);
        cache
            .stored
            .retain(|name, entry| entry.connector(state, name.as_str()).is_some());
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    /// Returns the connector, if it still has the configuration that this entry describes.
    fn connector<'s>(&self, state: &'s ClusterState, name: &str) -> Option<&'s Connector> {
        let connector = state.connector(name)?;
        (connector.config_revision == self.revision).then_some(connector)
    }
}

impl Cache {
    fn entry(&self, state: &ClusterState, name: &str) -> Option<&Entry> {
        let entry = self.stored.get(name)?;
        entry.connector(state, name).map(|_| entry)
    }

    fn claims_of(&self, state: &ClusterState, name: &str) -> &[ResourceClaim] {
        self.entry(state, name).map_or(&[], |entry| &entry.claims)
    }

    fn current<'a>(
        &'a self,
        state: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a ConnectorName, &'a Connector, &'a [ResourceClaim])> {
        self.stored.iter().filter_map(move |(name, entry)| {
            Some((
                name,
                entry.connector(state, name.as_str())?,
                entry.claims.as_slice(),
            ))
        })
    }

    fn check(&self, state: &ClusterState, candidate: Candidate<'_>) -> Vec<Conflict> {
        let held = self.claims_of(state, candidate.name);
        let was_active = state.connector(candidate.name).is_some_and(is_active);
        let has_run_in_conflict = |name: &str| {
            self.entry(state, name)
                .is_some_and(|entry| entry.has_run_in_conflict)
        };

        let stored = self
            .current(state)
            .map(|(name, connector, claims)| (name, Some(connector), claims));
        let reserved = self.reserved.values();
        let reserved = reserved.map(|reserved| (&reserved.connector, None, reserved.claims.as_slice()));

        let mut conflicts = Vec::new();
        for (name, connector, claims) in stored.chain(reserved) {
            if name.as_str() == candidate.name {
                continue;
            }
            for claim in claims {
                let Some(own) = candidate.claims.iter().find(|own| collide(own, claim)) else {
                    continue;
                };
                let usage = connector.map_or(Usage::Started, usage_of);
                let mut conflict = Conflict::new(own, candidate.is_active, Claimant { name, claim, usage });
                let ran_together = was_active
                    || [candidate.name, name.as_str()]
                        .into_iter()
                        .all(has_run_in_conflict);
                conflict.is_new = !ran_together || !held.iter().any(|held| collide(held, claim));
                conflicts.push(conflict);
            }
        }

        conflict::keep_worst_per_key(&mut conflicts);
        conflicts
    }
}

fn collide(one: &ResourceClaim, other: &ResourceClaim) -> bool {
    one.digest == other.digest && (disturbs(one, other) || disturbs(other, one))
}

/// Whether the owner of `one` can remove something that the owner of `other` needs.
fn disturbs(one: &ResourceClaim, other: &ResourceClaim) -> bool {
    if one.is_shared {
        return false;
    }
    let kept: HashSet<_> = one.parts.iter().collect();
    other.parts.is_empty() || !other.parts.iter().all(|part| kept.contains(part))
}
