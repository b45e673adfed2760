//! Tracks the secrets that a connector or task started with, and implements `config.action.reload` by polling them
//! for changes, or reading them again when they expire.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_config::secrets::{Masking, Provided, Resolved, Substituted, Ttls, check_provided, references};
use towpath_config::worker_config::{ProviderSettings, config_providers};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, Result};

use super::Environment;

const RELOAD: &str = "config.action.reload";
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A change must be stable for this long, so that a half-written file is not used.
const DEBOUNCE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct UnitSecrets {
    /// A std mutex: never held across an await.
    used: Mutex<Used>,
    has_references: Notify,
}

/// The provided values in use.
#[derive(Default)]
struct Used {
    provided: Provided,
    masking: Masking,
    /// When the values that have a TTL expire, by reference.
    expiries: BTreeMap<String, Instant>,
}

impl Used {
    fn note_ttls(&mut self, ttls: Ttls) {
        let now = Instant::now();
        let expiry = |(reference, ttl): (String, Duration)| Some((reference, now.checked_add(ttl)?));
        self.expiries.extend(ttls.into_iter().filter_map(expiry));
    }
}

impl UnitSecrets {
    /// Resolves `raw` and remembers the values used. Fails if a config provider cannot supply a referenced value.
    pub(super) fn resolve(&self, environment: &Environment, raw: &ConfigMap) -> Result<ConfigMap> {
        self.remember(environment.resolved(raw), environment, raw)
    }

    /// Like [`Self::resolve`], but for a task configuration. Skips the configuration checks, because the connector
    /// generated it from a configuration that has passed them.
    pub(super) fn resolve_task(&self, environment: &Environment, raw: &ConfigMap) -> Result<ConfigMap> {
        self.remember(environment.resolved_unchecked(raw), environment, raw)
    }

    fn remember(
        &self,
        resolved: Result<Resolved>,
        environment: &Environment,
        raw: &ConfigMap,
    ) -> Result<ConfigMap> {
        let resolved = resolved.inspect_err(|_| self.watch_unreadable(environment, raw))?;
        if !resolved.provided.is_empty() {
            self.has_references.notify_one();
        }
        // Remember a missing value too, so that its arrival counts as a change.
        let checked = check_provided(raw, &resolved.provided, &environment.plugins.worker);

        let mut used = self.used();
        used.provided.extend(resolved.provided);
        used.masking.merge(resolved.masking);
        used.note_ttls(resolved.ttls);
        checked.map(|()| resolved.config)
    }

    /// Watches values that cannot be read yet, so that they count as changed once they become readable.
    fn watch_unreadable(&self, environment: &Environment, raw: &ConfigMap) {
        let prefixes = watched_prefixes(&environment.plugins.worker);
        let unresolved: Provided = raw
            .iter()
            .flat_map(|(_, value)| references(value.unwrap_or_default()))
            .filter(|reference| prefixes.iter().any(|prefix| reference.starts_with(prefix)))
            .map(|reference| (reference.to_owned(), reference.to_owned()))
            .collect();
        if (environment.resolve)(&unresolved.iter().collect()).is_err() {
            self.used().provided.extend(unresolved);
            self.has_references.notify_one();
        }
    }

    pub(super) fn provided(&self) -> Provided {
        self.used().provided.clone()
    }

    /// Waits until a watched secret has changed, so that the connector or task should restart.
    pub(super) async fn changed(&self, environment: &Environment, config: &ConfigMap) {
        if config.get(RELOAD).map(str::trim) == Some("none") {
            return std::future::pending().await;
        }
        while self.provided().is_empty() {
            self.has_references.notified().await;
        }

        let prefixes = watched_prefixes(&environment.plugins.worker);
        let mut has_warned = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let renewed = self.has_renewed_values(environment).await;
            let edited = self.has_edited_values(environment, &prefixes).await;
            if matches!(renewed, Ok(true)) || matches!(edited, Ok(true)) {
                tracing::info!("a value from a config provider has changed; restarting");
                return;
            }

            let error = renewed.and(edited).err();
            if let Some(error) = &error
                && !has_warned
            {
                tracing::warn!(error = %Chain(error), "a secret cannot be read again; the old values stay in use");
            }
            has_warned = error.is_some();
        }
    }

    /// Whether a value that expires before the next check has changed. It is read only once, because a provider may
    /// issue new credentials on every call.
    async fn has_renewed_values(&self, environment: &Environment) -> Result<bool> {
        let next_check = Instant::now() + CHECK_INTERVAL;
        let expiring = {
            let used = self.used();
            let mut expiring = used.provided.clone();
            expiring.retain(|reference, _| used.expiries.get(reference).is_some_and(|at| *at <= next_check));
            expiring
        };

        let new = read_again(environment, &expiring).await?;
        // Keep the old expiry of a changed value, so that it stays due if the caller is cancelled before the restart.
        if differs(&new.config, &expiring) {
            return Ok(true);
        }

        let mut used = self.used();
        used.expiries
            .retain(|reference, _| !expiring.contains_key(reference));
        used.note_ttls(new.ttls);
        Ok(false)
    }

    /// Whether a value of a polled provider has changed, and is stable.
    async fn has_edited_values(&self, environment: &Environment, prefixes: &[String]) -> Result<bool> {
        let mut watched = self.provided();
        watched.retain(|reference, _| prefixes.iter().any(|prefix| reference.starts_with(prefix)));
        let new = read_again(environment, &watched).await?.config;
        if !differs(&new, &watched) {
            return Ok(false);
        }

        tokio::time::sleep(DEBOUNCE).await;
        let again = read_again(environment, &watched).await;
        Ok(again.is_ok_and(|again| again.config == new))
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the prefixes of references to the providers that are polled.
fn watched_prefixes(worker: &ConfigMap) -> Vec<String> {
    let providers = config_providers(worker)
        .into_iter()
        .filter(ProviderSettings::is_watched);
    providers
        .map(|provider| format!("${{{}:", provider.alias))
        .collect()
}

/// Resolves the references again. A value that has disappeared is an error rather than a change, so that a working task
/// is not restarted.
async fn read_again(environment: &Environment, old: &Provided) -> Result<Substituted> {
    if old.is_empty() {
        return Ok(ConfigMap::new().into());
    }

    let asked: ConfigMap = old.keys().map(|reference| (reference, reference)).collect();
    let resolve = Arc::clone(&environment.resolve);
    let new = tokio::task::spawn_blocking(move || resolve(&asked))
        .await
        .map_err(|cause| ConnectorError::bug("a config provider has panicked").with_source(cause))??;
    for (reference, before) in old {
        let now = new.config.get(reference).unwrap_or_default();
        if now != before && (now == reference || now.trim().is_empty()) {
            return Err(ConnectorError::config(format!("{reference} is missing or empty")));
        }
    }
    Ok(new)
}

fn differs(new: &ConfigMap, old: &Provided) -> bool {
    old.iter()
        .any(|(reference, before)| new.get(reference).unwrap_or_default() != before)
}
