//! Remembers the resources that source tasks create, such as replication slots, and drops them through their connector.
//! The caller decides when a pipeline has ended.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use towpath_config::secrets::masked;
use towpath_connect::error::Chain;
use towpath_connect::resource::CreatedResource;
use towpath_connect::{ConfigMap, ConnectorError, Result, SourceConnector};
use towpath_plugin_catalog::Constructor;

use crate::unit::Environment;

/// The resources that a source has created with one configuration.
#[derive(Clone, Debug)]
pub struct SourceResources {
    /// The configuration that created them, with secrets unresolved.
    pub config: ConfigMap,
    /// The resources, in order of creation.
    pub resources: Vec<CreatedResource>,
}

/// The resources that this worker's sources have created, including sources that were deleted since.
#[derive(Debug, Default)]
pub struct ResourceLog(Mutex<Vec<SourceResources>>);

/// The result of an attempt to drop a resource.
#[derive(Debug)]
pub enum DropOutcome {
    Dropped,
    /// The resource had already been dropped.
    Missing,
    /// The attempt failed. Contains the reason, with secrets masked.
    Failed(String),
}

impl ResourceLog {
    pub(crate) fn add(&self, config: &ConfigMap, resource: CreatedResource) {
        let mut sources = self.lock();
        match sources.iter_mut().find(|source| source.config == *config) {
            Some(source) if source.resources.contains(&resource) => {}
            Some(source) => source.resources.push(resource),
            None => sources.push(SourceResources {
                config: config.clone(),
                resources: vec![resource],
            }),
        }
    }

    fn forget(&self, resource: &CreatedResource) {
        for source in self.lock().iter_mut() {
            source.resources.retain(|other| other != resource);
        }
    }

    pub fn take(&self) -> Vec<SourceResources> {
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<SourceResources>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Drops the resources of sources whose tasks have stopped, within `timeout`. The call can be repeated after a failure.
/// The returned resources have their secrets masked.
pub async fn drop_all(
    environment: &Environment,
    sources: &[SourceResources],
    timeout: Duration,
) -> Vec<(CreatedResource, DropOutcome)> {
    let deadline = Instant::now() + timeout;
    let attempts = sources
        .iter()
        .map(|source| source.drop_all(environment, deadline));
    join_all(attempts).await.into_iter().flatten().collect()
}

/// Drops a resource that is named in the resolved configuration of a stopped source. Returns whether the resource
/// existed.
///
/// # Errors
/// If the connector has no such resource, or cannot drop it.
pub async fn drop_named(
    environment: &Environment,
    config: &ConfigMap,
    kind: &str,
    name: &str,
) -> Result<bool> {
    let mut resources = new_source(environment, config)?
        .copy()
        .resources(config)?
        .into_iter();
    let resource = resources
        .find(|resource| resource.kind == kind && resource.name == name)
        .ok_or_else(|| ConnectorError::config("only the native connector can drop it"))?;
    let existed = drop_one(environment, config, &resource).await?;
    environment.diagnostics.resources().forget(&resource);
    environment.diagnostics.used_slots().forget(&resource);
    Ok(existed)
}

/// Remembers the replication slot of a starting source, if it has one.
pub(crate) fn note_slot(environment: &Environment, raw: &ConfigMap, resolved: &ConfigMap) {
    let resources = new_source(environment, resolved).and_then(|source| source.copy().resources(resolved));
    let mut resources = resources.into_iter().flatten();
    if let Some(slot) = resources.find(|resource| resource.kind == "replication slot") {
        environment.diagnostics.used_slots().add(raw, slot);
    }
}

impl SourceResources {
    /// Returns the resources with their secrets masked, in the order in which to drop them.
    pub fn describe(&self, environment: &Environment) -> Vec<CreatedResource> {
        let _masking = environment.resolved_unchecked(&self.config);
        self.resources.iter().rev().map(mask).collect()
    }

    async fn drop_all(
        &self,
        environment: &Environment,
        deadline: Instant,
    ) -> Vec<(CreatedResource, DropOutcome)> {
        // Resolve on a blocking thread, because a config provider can block.
        let resolver = environment.clone();
        let raw = self.config.clone();
        let resolving = tokio::task::spawn_blocking(move || resolver.resolved_unchecked(&raw));
        let resolved = match timeout_at(deadline, resolving).await {
            Ok(Ok(resolved)) => resolved,
            Ok(Err(_)) | Err(_) => Err(ConnectorError::retriable(
                "a config provider did not respond in time",
            )),
        };

        let mut outcomes: Vec<(CreatedResource, DropOutcome)> = Vec::new();
        for resource in self.resources.iter().rev() {
            let outcome = match (&resolved, outcomes.last()) {
                (Err(error), _) => failure(error),
                // Keep this resource, because a later one that may need it could not be dropped. For example, another
                // reader of a replication slot still needs the publication.
                (Ok(_), Some((later, DropOutcome::Failed(_)))) => {
                    DropOutcome::Failed(format!("the {} must be dropped first", later.kind))
                }
                (Ok(resolved), _) => {
                    match timeout_at(deadline, drop_one(environment, &resolved.config, resource)).await {
                        Ok(Ok(true)) => DropOutcome::Dropped,
                        Ok(Ok(false)) => DropOutcome::Missing,
                        Ok(Err(error)) => failure(&error),
                        Err(_elapsed) => DropOutcome::Failed("the server did not respond in time".to_owned()),
                    }
                }
            };
            outcomes.push((mask(resource), outcome));
        }
        outcomes
    }
}

async fn drop_one(environment: &Environment, config: &ConfigMap, resource: &CreatedResource) -> Result<bool> {
    let source = new_source(environment, config)?;
    source.copy().drop_resource(config, resource).await
}

fn new_source(environment: &Environment, config: &ConfigMap) -> Result<Box<dyn SourceConnector>> {
    let Constructor::Source(new) = environment.plugins.set.connector(config)?.constructor else {
        return Err(ConnectorError::bug("the connector is not a source"));
    };
    Ok(new())
}

fn failure(error: &ConnectorError) -> DropOutcome {
    DropOutcome::Failed(masked(&Chain(error).to_string()).into_owned())
}

fn mask(resource: &CreatedResource) -> CreatedResource {
    CreatedResource {
        kind: resource.kind.clone(),
        name: masked(&resource.name).into_owned(),
        location: masked(&resource.location).into_owned(),
        drop_statement: masked(&resource.drop_statement).into_owned(),
    }
}
