//! The hooks that database copies need from a connector, beyond Kafka Connect's contract. Not part of the stable API.

use std::any::Any;

use async_trait::async_trait;
use towpath_types::copy::check::{SourcePreparation, TargetCheck};
use towpath_types::copy::check_settings;

use crate::config::ConfigMap;
use crate::config_def::{Claim, ConfigWarning};
use crate::error::{ConnectorError, Result};
use crate::resource::CreatedResource;
use crate::target::TargetDeclaration;

/// A connector that can be one end of a database copy. The worker calls these methods on an instance that has not been
/// started.
#[async_trait]
pub trait CopyExtension: Send + Sync {
    /// Declares the URLs for which `kcctl replicate` creates this sink.
    fn target_declaration(&self) -> Option<TargetDeclaration> {
        None
    }

    /// Returns codes for some of the errors and warnings of the preceding validation, each with its key and message.
    fn validation_causes(&self) -> Vec<(&'static str, ConfigWarning)> {
        Vec::new()
    }

    /// Returns what the preceding validation has found for an ordered copy, if it could read the source.
    fn source_preparation(&self) -> Option<SourcePreparation> {
        None
    }

    /// Returns what the plugin's [claim probe](crate::ConfigDef::probe_claims_with) would, if the preceding validation
    /// has identified the server. The worker then skips the probe.
    fn probed_claims(&self, _config: &ConfigMap) -> Option<Vec<Claim>> {
        None
    }

    /// Connects the reader with which `kcctl verify` checks an ordered copy. Returns `None` for any other configuration.
    ///
    /// # Errors
    /// If the configuration is invalid, or the database is unavailable.
    async fn reader(&self, _config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
        Ok(None)
    }

    /// Returns the resources that a task with this configuration may create, without contacting the database.
    ///
    /// # Errors
    /// If the configuration is invalid.
    fn resources(&self, _config: &ConfigMap) -> Result<Vec<CreatedResource>> {
        Ok(Vec::new())
    }

    /// Drops one of [`Self::resources`], and returns whether it still existed. Called while no tasks are running.
    ///
    /// # Errors
    /// If the database is unavailable, or refuses.
    async fn drop_resource(&self, _config: &ConfigMap, _resource: &CreatedResource) -> Result<bool> {
        Err(ConnectorError::config("the connector cannot drop its resources"))
    }
}

/// Returns what the validation of a sink is asked to check. It is empty unless the validation is for a pipeline.
///
/// This is not a hook of [`CopyExtension`], because a third party's target, or a sink that another connector wraps,
/// receives only the configuration.
pub fn target_check(config: &ConfigMap) -> TargetCheck {
    check_settings::decode_check(|key| config.get(key))
}

/// The extension of every connector that takes no part in copies.
#[derive(Debug)]
pub(crate) struct NoExtension;

impl CopyExtension for NoExtension {}

/// A reader of one end of an ordered copy. Only `towpath_copy::verify` implements this trait, and has the functions that
/// open and use a reader. This crate cannot name the readers' types, because every plugin would then have to build the
/// copy's Protobuf messages.
pub trait CopyReader: Any + Send {}
