//! Tracks the secrets that a connector or task started with, and implements `config.action.reload` by polling them
//! for changes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use towpath_config::secrets::{Masking, Provided, Resolved, check_provided, references};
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
    /// The provided values in use, and the guard that masks them. A std mutex: never held across an await.
    used: Mutex<(Provided, Masking)>,
    has_references: Notify,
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

        let (provided, masking) = &mut *self.used();
        provided.extend(resolved.provided);
        masking.merge(resolved.masking);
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
            self.used().0.extend(unresolved);
            self.has_references.notify_one();
        }
    }

    pub(super) fn provided(&self) -> Provided {
        self.used().0.clone()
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
            let mut watched = self.provided();
            watched.retain(|reference, _| prefixes.iter().any(|prefix| reference.starts_with(prefix)));

            let found = new_values(environment, &watched).await;
            if let Err(error) = &found
                && !has_warned
            {
                tracing::warn!(error = %Chain(error), "a secret cannot be read again; the old values stay in use");
            }
            has_warned = found.is_err();
            let Ok(Some(new)) = found else {
                continue;
            };

            tokio::time::sleep(DEBOUNCE).await;
            if new_values(environment, &watched)
                .await
                .is_ok_and(|again| again == Some(new))
            {
                tracing::info!("a value from a config provider has changed; restarting");
                return;
            }
        }
    }

    fn used(&self) -> MutexGuard<'_, (Provided, Masking)> {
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

/// Resolves the references again, and returns `None` if no value has changed. A value that has disappeared is an error
/// rather than a change, so that a working task is not restarted.
async fn new_values(environment: &Environment, old: &Provided) -> Result<Option<ConfigMap>> {
    let asked: ConfigMap = old.keys().map(|reference| (reference, reference)).collect();
    let resolve = Arc::clone(&environment.resolve);
    let new = tokio::task::spawn_blocking(move || resolve(&asked))
        .await
        .map_err(|cause| ConnectorError::bug("a config provider has panicked").with_source(cause))??;
    let mut has_changed = false;
    for (reference, before) in old {
        let now = new.get(reference).unwrap_or_default();
        if now != before && (now == reference || now.trim().is_empty()) {
            return Err(ConnectorError::config(format!("{reference} is missing or empty")));
        }
        has_changed |= now != before;
    }
    Ok(has_changed.then_some(new))
}
