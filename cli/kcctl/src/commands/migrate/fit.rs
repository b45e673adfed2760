//! Determines how Towpath would run a configuration, by comparing the validation results of both clusters.

use towpath_types::defaults::{self, CHANGED_DEFAULTS, ChangedDefault, Scope};
use towpath_types::{ConnectorConfig, Implementation, TargetState};

use super::args::AcceptedRisks;
use super::sample;
use super::sides::Sides;
use crate::api::{ApiError, ConfigInfos, WarningKind};
use crate::commands::apply::plan::has_schedule;
use crate::failure::CommandError;

const JAVA_HOST: &str = "java.host";
const NO_JAVA: &str = "none";
const CONVERTERS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];

#[derive(Default)]
pub(super) struct Fit {
    /// Whether Towpath would run the connector natively or in Java. `None` if Towpath rejects the configuration.
    pub(super) implementation: Option<Implementation>,
    /// Everything that Towpath refuses, or that the user has to accept first. Any of these blocks the move.
    pub(super) problems: Vec<String>,
    /// A sentence for each setting that differs. Configured values are omitted because they may be secrets.
    pub(super) differences: Vec<String>,
    /// A sentence about the sampled records that match Towpath's converters, if there are any.
    pub(super) sample: Option<String>,
}

pub(super) async fn check(
    sides: &Sides<'_>,
    name: &str,
    config: &ConnectorConfig,
    state: TargetState,
    accepted: AcceptedRisks,
) -> Result<Fit, CommandError> {
    let class = config.get("connector.class").unwrap_or_default();
    let refused = |problem| Fit {
        problems: vec![problem],
        ..Fit::default()
    };

    let sampled = sample::request(sides, name, config).await;
    let validated = sampled.as_ref().unwrap_or(config);
    let mut here = match sides.towpath.cluster.validate(class, validated).await {
        Ok(here) => here,
        Err(error) if error.is_unknown_class() => {
            let advice = error.class_advice().unwrap_or_else(|| {
                "put its jars on `plugin.path` of Towpath's workers, or run `towpath plugin install` there".to_owned()
            });
            return Ok(refused(format!("class `{class}` is missing: {advice}")));
        }
        Err(ApiError::Refused {
            status: 400 | 500,
            message,
            ..
        }) => return Ok(refused(message)),
        Err(error) => return Err(error.into()),
    };

    if state == TargetState::Stopped && !has_schedule(config) {
        here.assume_stopped();
    }

    let findings = sampled.map(|_| sample::take_findings(&mut here.warnings));
    let errors = here.errors();
    let mut problems: Vec<_> = errors
        .map(|(key, errors)| format!("`{key}`: {}", errors.join("; ")))
        .collect();
    let implementation = match here.error_count {
        0 => Some(implementation(sides, class, config, &here).await?),
        count if problems.is_empty() => return Ok(refused(format!("its validation has {count} errors"))),
        _ => None,
    };

    let mut differences = match sides.connect.cluster.validate(class, config).await {
        Ok(there) => {
            if !accepted.accept_other_converter {
                problems.extend(other_converters(config, &there, &here));
            }
            differences(config, &there, &here, implementation)
        }
        Err(error) => vec![format!("the settings could not be compared: {error}")],
    };

    if let Some(implementation) = implementation {
        differences.extend(changed_defaults(config, &here, implementation));
    }

    for warning in &here.warnings {
        match warning.kind {
            WarningKind::Unresolved if !accepted.accept_unresolved => problems.push(format!(
                "{warning}; fix this on Towpath's workers, or pass `--accept-unresolved` if the text is intended"
            )),
            // Skip a blocking warning that validation has already reported as an error.
            WarningKind::Blocking if here.errors().any(|(key, _)| key == warning.key) => {}
            _ => differences.push(warning.to_string()),
        }
    }

    let mut fit = Fit {
        implementation,
        problems,
        differences,
        sample: None,
    };
    // Only a valid configuration is sampled.
    if here.error_count == 0 {
        sample::report(&mut fit, findings, accepted);
    }
    Ok(fit)
}

/// Reports the converters that the connector inherits from its worker and whose classes differ between the two
/// clusters.
fn other_converters(config: &ConnectorConfig, there: &ConfigInfos, here: &ConfigInfos) -> Vec<String> {
    let there = there.defaults();
    let here = here.defaults();
    let differs = |key: &str| {
        let old = there.get(key)?;
        let new = here.get(key)?;
        // Older versions of Kafka Connect do not show the worker's converters, and a worker may use a short name.
        let is_same = old.is_empty() || old == new || new.ends_with(&format!(".{old}"));
        (!is_same && config.get(key).is_none()).then(|| {
            format!(
                "`{key}` defaults to `{old}` in Kafka Connect and to `{new}` in Towpath, so the format of records may \
                 change; set it in the connector or on Towpath's workers, or pass `--accept-other-converter`"
            )
        })
    };
    CONVERTERS.into_iter().filter_map(differs).collect()
}

/// Describes each default that gives other data than in Kafka Connect, with the setting that restores the original.
fn changed_defaults(
    config: &ConnectorConfig,
    here: &ConfigInfos,
    implementation: Implementation,
) -> Vec<String> {
    let inherited = CONVERTERS.into_iter().filter(|key| config.get(key).is_none());
    let inherited: Vec<&str> = inherited.collect();
    let mut whole = config.clone();
    for (key, class) in here.defaults() {
        if inherited.contains(&key) {
            whole.insert(key, class);
        }
    }

    // A connector that runs from its jar keeps its own defaults. The worker sets those of MirrorMaker.
    let keeps_defaults = |changed: &ChangedDefault| {
        implementation == Implementation::Java
            && matches!(changed.scope, Scope::Connectors(_))
            && !changed.key.ends_with("isolation.level")
    };
    let mut found = defaults::affecting(&whole);
    found.retain(|(_, changed)| !keeps_defaults(changed));

    let describe = |(key, changed): (String, &ChangedDefault)| {
        let is_inherited = inherited.iter().any(|converter| key.starts_with(converter));
        format!(
            "in Towpath, {}; for the original behavior, set `{key}={}`{}",
            changed.behavior,
            changed.original,
            if is_inherited { " on the workers" } else { "" }
        )
    };
    found.into_iter().map(describe).collect()
}

/// Determines whether Towpath would run the connector natively or in Java, which a validation response does not say.
/// The connector is native if validating with `java.host=none` gives the same result.
async fn implementation(
    sides: &Sides<'_>,
    class: &str,
    config: &ConnectorConfig,
    chosen: &ConfigInfos,
) -> Result<Implementation, ApiError> {
    let is_native = if let Some(host) = config.get(JAVA_HOST) {
        host.trim() == NO_JAVA
    } else {
        let mut config = config.clone();
        config.insert(JAVA_HOST, NO_JAVA);
        let mut native = sides.towpath.cluster.validate(class, &config).await?;
        // Ignore conflicts with other connectors, because they do not depend on the implementation.
        native.assume_stopped();
        let keys = native.defaults();
        native.error_count == 0 && chosen.defaults().keys().all(|key| keys.contains_key(key))
    };
    Ok(if is_native {
        Implementation::Native
    } else {
        Implementation::Java
    })
}

fn differences(
    config: &ConnectorConfig,
    there: &ConfigInfos,
    here: &ConfigInfos,
    implementation: Option<Implementation>,
) -> Vec<String> {
    let has_warning = |key: &str| here.warnings.iter().any(|warning| warning.key == key);
    let is_explained = |key: &str| CHANGED_DEFAULTS.iter().any(|changed| key.ends_with(changed.key));
    let here = here.defaults();

    // Native plugins have their own version numbers, which are unrelated to those of the jars.
    let is_comparable = |key: &str| match key {
        "connector.plugin.version" => implementation == Some(Implementation::Java),
        _ => !key.ends_with(".plugin.version"),
    };
    let shown = |value: &str| {
        if value.is_empty() {
            "nothing".to_owned()
        } else {
            format!("`{value}`")
        }
    };

    let difference = |(key, old): (&str, &str)| match (config.contains_key(key), here.get(key)) {
        (true, None) if !has_warning(key) => Some(format!("`{key}` is set, but Towpath does not know it")),
        (false, Some(&new)) if !new.eq_ignore_ascii_case(old) && is_comparable(key) && !is_explained(key) => {
            Some(format!(
                "`{key}` defaults to {} in Kafka Connect and to {} in Towpath",
                shown(old),
                shown(new)
            ))
        }
        _ => None,
    };
    there.defaults().into_iter().filter_map(difference).collect()
}
