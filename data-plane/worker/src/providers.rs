//! A worker's config providers, which resolve `${provider:path:key}` in configurations.

use std::sync::Arc;

use towpath_builtins::config_providers::{ConfigProvider, ConfigProviders, Environment};
use towpath_config::secrets::{Resolve, Substituted};
use towpath_connect::{ConfigMap, Result};
use towpath_kubernetes::{ApiSettings, Kind, KubernetesConfigProvider};
use towpath_plugin_host::Hosted;

/// Builds the resolver from the providers that the worker configuration declares.
///
/// # Errors
/// If a provider's class is unknown or its parameters are invalid.
pub(crate) fn resolver(file: &ConfigMap, hosted: &Hosted) -> Result<Arc<Resolve>> {
    let others = |class: &str, params: &ConfigMap| other_provider(class, params, hosted);
    let providers = ConfigProviders::from_worker_with(file, &Environment::new(variable), others)?;
    Ok(Arc::new(move |raw| {
        let (config, ttls) = providers.resolve(raw)?;
        Ok(Substituted { config, ttls })
    }))
}

/// Creates a Kubernetes provider, or a Java provider from `plugin.path`.
fn other_provider(
    class: &str,
    params: &ConfigMap,
    hosted: &Hosted,
) -> Result<Option<Box<dyn ConfigProvider>>> {
    let Some(kind) = Kind::from_class(class) else {
        return hosted.config_provider(class, params);
    };
    let settings = ApiSettings::from_environment(variable);
    // If no API server is configured, prefer Strimzi's own JAR, which can also find the server in a kubeconfig file.
    if !settings.has_server()
        && let Some(original) = hosted.config_provider(class, params)?
    {
        return Ok(Some(original));
    }
    Ok(Some(Box::new(KubernetesConfigProvider::new(
        kind, params, settings,
    ))))
}

/// Reads an environment variable. Only config providers may read variables with user-chosen names.
fn variable(name: &str) -> Option<String> {
    std::env::var_os(name)?.into_string().ok()
}
