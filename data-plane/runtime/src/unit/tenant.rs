//! Restricts an environment to a tenant's allowlists.

use std::sync::Arc;

use towpath_config::secrets::Resolved;
use towpath_config::tenant::{Tenant, TopicAccess, reject};
use towpath_connect::{ConfigMap, Result};
use towpath_kafka_api::Subscription;

use super::Environment;

impl Environment {
    /// Returns the environment for a connector of `tenant`. It resolves only the tenant's secrets.
    #[must_use]
    pub fn for_tenant(&self, tenant: Option<&Arc<Tenant>>) -> Self {
        let Some(tenant) = tenant else { return self.clone() };
        let rules = Arc::clone(tenant);
        let worker = Arc::clone(&self.plugins.worker);
        let resolve = Arc::clone(&self.resolve);
        Self {
            tenant: Some(Arc::clone(tenant)),
            resolve: Arc::new(move |config| {
                reject(&rules.reference_violations(config, &worker))?;
                resolve(config)
            }),
            ..self.clone()
        }
    }

    /// Resolves a stored connector's configuration, and checks it against the tenant's allowlists, which may have
    /// changed since it was validated.
    ///
    /// # Errors
    /// When a config provider cannot read a referenced value, the tenant may not use a setting, or the connector
    /// needs Kafka and the worker has none.
    pub fn resolved(&self, raw: &ConfigMap) -> Result<Resolved> {
        self.check_transport(raw)?;
        let resolved = self.resolved_unchecked(raw)?;
        if let Some(tenant) = &self.tenant {
            let config = &resolved.config;
            let plugins = &self.plugins;
            let connector = plugins.set.connector(config)?;
            let mut violations = tenant.plugin_violations(raw, config, &connector, &plugins.set.current());
            violations.extend(tenant.setting_violations(config, connector.kind(), &plugins.worker));
            reject(&violations)?;
        }
        Ok(resolved)
    }

    /// Returns the topics that a sink consumes. `topics.regex` matches only those that its tenant may read.
    ///
    /// # Errors
    /// `Config` when the configuration names no topics.
    pub fn subscription(&self, config: &ConfigMap) -> Result<Subscription> {
        let subscription = Subscription::from_config(config)?;
        Ok(match &self.tenant {
            Some(tenant) => tenant.narrow(subscription),
            None => subscription,
        })
    }

    /// Checks a topic whose name is known only at run time.
    ///
    /// # Errors
    /// `Config` if the connector's tenant may not use the topic.
    pub fn check_topic(&self, topic: &str, access: TopicAccess) -> Result<()> {
        let tenant = self.tenant.as_ref();
        tenant.map_or(Ok(()), |tenant| tenant.check_topic(topic, access))
    }
}
