//! Validates a connector configuration on a worker: framework keys, transforms and predicates, the connector's own keys
//! and checks, client overrides and converters. The result is the response of the REST API's `…/config/validate`.
//! Nothing is started: a temporary connector instance runs its checks and is dropped.

mod autoscale;
mod choice;
mod converters;
mod embedded;
mod exactly_once;
pub(crate) mod framework;
mod infos;
mod java_hash;
mod overrides;
mod own_keys;
mod plugin_keys;
mod remote;
mod report;
mod run_keys;
mod secrets;
mod sink;
mod tenant;
mod verify_keys;
mod warnings;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use towpath_connect::config_def::{Claim, ConfigWarning, KeyResult};
use towpath_connect::copy::check::SourcePreparation;
use towpath_connect::{ConfigKey, ConfigMap, ConverterRole, LookupError, PluginKind, hosts};
use towpath_plugin_catalog::versions::{self, VersionError};
use towpath_plugin_catalog::{
    CONNECTOR_CLASS, CONNECTOR_VERSION, ConnectorInstance, InstalledPlugin, InstalledPlugins, JAVA_HOST,
    find_connector,
};
use towpath_types::Implementation;

pub use infos::{ConfigInfo, ConfigInfos, ConfigKeyInfo};
pub use overrides::OverridePolicy;
pub use own_keys::{OWNERSHIP_POLICY, RESTART_POLICY, SAMPLING_RATIO, TRACING};
pub(crate) use warnings::{CONVERTERS, DELEGATE, converter_warnings};
pub use warnings::{SettingsCheck, Warning, WarningKind, WorkerContext, pipeline_warnings};

use crate::tenant::Tenant;
use converters::{Converter, SLOTS};
use report::{Checked, Report, evaluate};

/// Returns the keys that Kafka Connect defines for every connector of this kind.
pub fn kafka_connect_keys(kind: PluginKind) -> Vec<ConfigKey> {
    framework::keys(kind)
}

/// Returns the connector keys that Towpath adds.
pub fn towpath_keys() -> Vec<ConfigKey> {
    let keys = own_keys::keys().into_iter().chain(verify_keys::keys());
    keys.chain(autoscale::keys()).collect()
}

/// A configuration to validate.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The configuration as submitted, which is what responses and messages show.
    pub raw: &'a ConfigMap,
    /// The configuration with references resolved, which is what is validated.
    pub resolved: &'a ConfigMap,
    /// How long the connector's own checks may take.
    pub timeout: Duration,
}

/// Validation inputs that come from a stored connector of the same name and from the running worker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The implementation (native or Java) that the stored connector uses. It is kept unless the configuration selects
    /// the other implementation.
    pub kept: Option<Implementation>,
    /// The keys for which the stored connector already has a blocking warning. A blocking warning normally fails
    /// validation, but for these keys it remains only a warning.
    pub accepted_keys: &'a [String],
    pub worker: WorkerContext<'a>,
    /// The tenant whose allowlists apply.
    pub tenant: Option<&'a Tenant>,
}

/// The worker settings that validation depends on.
#[derive(Clone, Debug)]
pub struct WorkerDefaults {
    pub mode: Mode,
    pub key_converter: String,
    pub value_converter: String,
    pub header_converter: String,
    pub override_policy: OverridePolicy,
    /// `exactly.once.source.support=enabled`.
    pub exactly_once_source: bool,
}

/// How the worker was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A member of the cluster with this `group.id`.
    Distributed { group_id: String },
    /// A standalone worker, which does not support exactly-once sources.
    Standalone,
}

impl WorkerDefaults {
    fn is_distributed(&self) -> bool {
        self.group_id().is_some()
    }

    fn group_id(&self) -> Option<&str> {
        match &self.mode {
            Mode::Distributed { group_id } => Some(group_id),
            Mode::Standalone => None,
        }
    }

    fn converter(&self, role: ConverterRole) -> &str {
        match role {
            ConverterRole::Key => &self.key_converter,
            ConverterRole::Value => &self.value_converter,
            ConverterRole::Header => &self.header_converter,
        }
    }
}

/// The result of a validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validation {
    pub infos: ConfigInfos,
    /// The full class name that `connector.class` resolved to.
    pub class: &'static str,
    /// Source or sink.
    pub kind: PluginKind,
    /// The implementation that was validated and will run.
    pub implementation: Option<Implementation>,
    /// Warnings about settings. A blocking one is also an error in `infos`, unless its key is in `accepted_keys`.
    pub warnings: Vec<Warning>,
    /// Codes for some of the errors and warnings, each with its message.
    pub causes: Vec<(&'static str, String)>,
    /// What the source of an ordered copy has found in its database.
    pub preparation: Option<Box<SourcePreparation>>,
    /// The result of the plugin's claim probe, if the connector's checks have made the probe unnecessary.
    pub probed_claims: Option<Vec<Claim>>,
    /// Whether the worker's or the tenant's allowlist has refused a host of the configuration.
    has_forbidden_host: bool,
}

/// An error that prevents validation from producing a result. `Display` gives the user-facing message.
#[derive(Debug, thiserror::Error)]
pub enum ValidationError {
    #[error("Connector config {config} contains no connector type")]
    NoConnectorType {
        /// The configuration without its secrets.
        config: String,
    },
    #[error(transparent)]
    UnknownClass(#[from] LookupError),
    #[error("{0}")]
    VersionRange(String),
    /// A client override whose value cannot be parsed.
    #[error("Invalid value {text} for configuration {key}: {problem}")]
    Override {
        key: String,
        full_key: String,
        problem: String,
        text: String,
    },
    #[error(
        "Request timed out. The worker is currently performing multi-property validation for the connector; check that \
         the system it connects to answers"
    )]
    TimedOut,
    #[error("The validation of connector {class} panicked; this is a bug of the connector")]
    Panicked { class: &'static str },
}

impl ValidationError {
    /// The HTTP status of the response.
    pub fn status(&self) -> u16 {
        match self {
            Self::NoConnectorType { .. }
            | Self::UnknownClass(_)
            | Self::VersionRange(_)
            | Self::Override { .. } => 400,
            Self::TimedOut | Self::Panicked { .. } => 500,
        }
    }
}

/// Validates the configuration of a new connector.
///
/// # Errors
/// When the connector class is missing or unknown, a version range or client override cannot be parsed, or the
/// connector's checks time out or panic. All other problems are reported in the result.
pub async fn validate(
    request: Request<'_>,
    plugins: &InstalledPlugins,
    worker: &WorkerDefaults,
) -> Result<Validation, ValidationError> {
    validate_with(Options::default(), request, plugins, worker).await
}

/// Like [`validate`], for a connector that may already be stored.
///
/// # Errors
/// The same as [`validate`].
pub async fn validate_with(
    options: Options<'_>,
    request: Request<'_>,
    plugins: &InstalledPlugins,
    worker: &WorkerDefaults,
) -> Result<Validation, ValidationError> {
    let config = request.resolved;
    let name = config
        .get(CONNECTOR_CLASS)
        .ok_or_else(|| ValidationError::NoConnectorType {
            config: secrets::printed(request.raw),
        })?;
    let asked = config.get(CONNECTOR_VERSION).unwrap_or(versions::LATEST);
    versions::VersionRange::parse(asked).map_err(ValidationError::VersionRange)?;
    let newest = find_connector(plugins, name, config)?;
    let chosen = match options.kept.filter(|_| config.get(JAVA_HOST).is_none()) {
        // A connector that runs in Java must not become native because its version is missing.
        Some(Implementation::Java) => versions::select(plugins, newest, Some(asked)),
        Some(Implementation::Native) => versions::select_stored(plugins, newest, Some(asked)),
        None => versions::select_connector(plugins, newest, Some(asked)),
    };
    let plugin = *chosen.as_ref().unwrap_or(&newest);

    let context = Context {
        name,
        raw: request.raw,
        config,
        plugins,
        worker,
        plugin,
        options,
    };
    let mut validation = match chosen {
        Ok(_) => tokio::time::timeout(request.timeout, Box::pin(choice::validate(context)))
            .await
            .map_err(|_| ValidationError::TimedOut)?
            .map_err(|error| secrets::hide_in_error(error, request))?,
        Err(unmet) => context.with_missing_version(&unmet),
    };
    secrets::hide_resolved(&mut validation.infos, request);
    Ok(validation)
}

#[derive(Clone, Copy)]
struct Context<'a> {
    /// `connector.class` as submitted.
    name: &'a str,
    raw: &'a ConfigMap,
    config: &'a ConfigMap,
    plugins: &'a InstalledPlugins,
    worker: &'a WorkerDefaults,
    plugin: &'a InstalledPlugin,
    options: Options<'a>,
}

impl Context<'_> {
    fn outcome(&self, infos: ConfigInfos) -> Validation {
        Validation {
            infos,
            class: self.plugin.class,
            kind: self.plugin.kind(),
            implementation: self.plugin.implementation,
            warnings: Vec::new(),
            causes: Vec::new(),
            preparation: None,
            probed_claims: None,
            has_forbidden_host: false,
        }
    }

    async fn validate(&self) -> Result<Validation, ValidationError> {
        if let Some(rejected) = tenant::rejection(self) {
            return Ok(rejected);
        }

        let (validation, has_forbidden_host) = hosts::watch(Box::pin(self.check_keys())).await;
        Ok(Validation {
            has_forbidden_host,
            ..validation?
        })
    }

    async fn check_keys(&self) -> Result<Validation, ValidationError> {
        let kind = self.plugin.kind();
        let instance = ConnectorInstance::new(self.plugin).map_err(|_| {
            ValidationError::UnknownClass(LookupError::WrongKind {
                class: self.plugin.class,
                wanted: PluginKind::Source,
            })
        })?;
        let mut report = Report::default();
        let converters = self.framework(&mut report, framework::keys(kind), Some(self.worker));
        own_keys::check(&mut report, self.raw);
        verify_keys::check(&mut report, self.raw, kind);
        autoscale::check(&mut report, self.raw, kind);
        choice::check(&mut report, self);
        for chain in embedded::CHAINS {
            embedded::add(&mut report, chain, self.config, self.plugins).await;
        }
        match &instance {
            ConnectorInstance::Source(source) => {
                exactly_once::check(&mut report, source.as_ref(), self.config, self.worker);
            }
            ConnectorInstance::Sink(_) => sink::check(&mut report, self.config, self.worker),
        }
        self.refuse_nulls(&mut report);
        let mut of_converters = Vec::new();
        for key in converters::PART_ORDER {
            if let Some(converter) = converters.iter().find(|converter| converter.slot.key == key) {
                of_converters.extend(converter.own_keys(&mut report, self.config).await);
            }
        }
        let own_warnings = self.check_own_keys(&mut report, &instance).await?;
        choice::check_debezium_version(&mut report, self);
        for violation in crate::ordered_copy::violations(self.raw, self.config, self.plugin) {
            report.add_error(&violation.key, violation.to_string());
        }

        let mut parts = overrides::parts(kind, self.config, self.worker)?;
        parts.extend(of_converters);
        let mut validation = self.outcome(report.finish(self.name, parts));
        let check = SettingsCheck {
            raw: self.raw,
            resolved: Some(self.config),
            plugins: self.plugins,
            worker: self.options.worker,
        };
        validation.warnings = check.warnings_for(self.plugin);
        for warning in own_warnings {
            match warning.error_code() {
                Some(code) => validation.causes.push((code, check.advisory(warning).message)),
                None => validation.warnings.push(check.advisory(warning)),
            }
        }
        if let ConnectorInstance::Source(source) = &instance {
            let redact = |(code, cause)| (code, check.advisory(cause).message);
            let causes = source.copy().validation_causes();
            validation.causes.extend(causes.into_iter().map(redact));
            validation.preparation = source.copy().source_preparation().map(Box::new);
            validation.probed_claims = source.copy().probed_claims(self.config);
        }
        warnings::refuse_blocking(
            &mut validation.infos,
            &validation.warnings,
            self.options.accepted_keys,
        );
        Ok(validation)
    }

    /// Builds the result for a connector whose requested version is not installed. It lists only the common keys.
    fn with_missing_version(&self, unmet: &VersionError) -> Validation {
        let mut report = Report::default();
        self.framework(&mut report, framework::common(), None);
        for key in [CONNECTOR_CLASS, CONNECTOR_VERSION] {
            report.add_error(key, unmet.to_string());
        }
        self.refuse_nulls(&mut report);
        self.outcome(report.finish(self.name, []))
    }

    /// Validates the framework's keys. See [`converters::Slot::check`] for the meaning of `worker`.
    fn framework(
        &self,
        report: &mut Report,
        keys: Vec<ConfigKey>,
        worker: Option<&WorkerDefaults>,
    ) -> Vec<Converter<'_>> {
        let mut converters = Vec::new();
        let mut keys = keys.into_iter();
        while let Some(mut key) = keys.next() {
            if let Some(slot) = SLOTS.into_iter().find(|slot| slot.key == key.name) {
                let version = keys.next().expect("the version of a converter follows its class");
                let converter = slot.check((key, version), self.config, self.plugins, worker);
                converter.add_to(report);
                converters.push(converter);
                continue;
            }
            if key.name == CONNECTOR_VERSION {
                key = plugin_keys::with_version_of(key, Some(self.plugin), self.plugins);
            }
            let found = evaluate(&key, self.config);
            report.put(Checked::new(key, found));
        }
        converters
    }

    fn refuse_nulls(&self, report: &mut Report) {
        let nulls = self.config.iter().filter(|(_, value)| value.is_none());
        report.refuse_nulls(nulls.map(|(key, _)| key));
    }

    /// Validates the connector's own keys. If the framework defines the same key, the connector's result wins.
    /// Returns the warnings of the connector's checks.
    async fn check_own_keys(
        &self,
        report: &mut Report,
        instance: &ConnectorInstance,
    ) -> Result<Vec<ConfigWarning>, ValidationError> {
        let def = self.plugin.config_def();
        let internal = |name: &str| def.key(name).is_some_and(|key| key.internal);
        let remote = remote::results(self.plugin, "", self.config, report, CONNECTOR_CLASS).await;
        if let Some(results) = remote {
            for key in def.keys().iter().filter(|key| !key.internal) {
                report.define(key.clone());
            }
            for result in results.into_iter().filter(|result| !internal(&result.name)) {
                report.revise(result);
            }
            return Ok(Vec::new());
        }

        let mut results = def.validate(self.config);
        let warnings = self.run_connector_checks(instance, &mut results).await?;
        results.retain(|result| !internal(&result.name));
        for key in def.keys().iter().filter(|key| !key.internal) {
            let found = results
                .iter()
                .position(|result| result.name == key.name)
                .map(|place| results.remove(place));
            report.put(Checked::new(key.clone(), found));
        }
        for result in results {
            match report.found(&result.name) {
                Some(known) => *known = result,
                None => report.put_undefined(result),
            }
        }

        for (name, values) in instance.recommended_values() {
            report.recommend(&name, values);
        }
        Ok(warnings)
    }

    /// Runs the connector's own checks, which can span several keys.
    async fn run_connector_checks(
        &self,
        instance: &ConnectorInstance,
        results: &mut Vec<KeyResult>,
    ) -> Result<Vec<ConfigWarning>, ValidationError> {
        let checks = instance.validate(self.config, results);
        // The instance and the results are not used after a panic.
        let checked = AssertUnwindSafe(checks).catch_unwind().await;
        checked.map_err(|_| ValidationError::Panicked {
            class: self.plugin.class,
        })
    }
}
