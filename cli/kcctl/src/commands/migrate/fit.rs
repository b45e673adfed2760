//! Determines how Towpath would run a configuration, by comparing the validation results of both clusters.

use towpath_types::defaults::{self, CHANGED_DEFAULTS, ChangedDefault, Scope};
use towpath_types::{ConnectorConfig, ErrorCode, Implementation, TargetState};

use super::args::AcceptedRisks;
use super::sample;
use super::sides::Sides;
use crate::api::{ApiError, ConfigInfos, WarningKind};
use crate::commands::apply::plan::has_schedule;
use crate::failure::CommandError;

const JAVA_HOST: &str = "java.host";
const NO_JAVA: &str = "none";
const CONVERTERS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];
/// Parts of the names of the source classes whose records have no fields with defaults.
const WITHOUT_FIELD_DEFAULTS: [&str; 2] = ["FileStreamSource", "Mirror"];

#[derive(Default)]
pub(super) struct Fit {
    /// Whether Towpath would run the connector natively or in Java. `None` if Towpath rejects the configuration.
    pub(super) implementation: Option<Implementation>,
    /// Everything that Towpath refuses, or that the user has to accept first. Any of these blocks the move.
    pub(super) problems: Vec<String>,
    /// What the problems are about, in words that follow "blocked by".
    pub(super) blocked_by: Vec<String>,
    /// A sentence for each setting that differs. Configured values are omitted because they may be secrets.
    pub(super) differences: Vec<String>,
    /// What the differences are about, in words that follow "differs in".
    pub(super) differs_in: Vec<String>,
    /// The validation's other warnings, and the checks that could not run.
    pub(super) warnings: Vec<String>,
    /// A sentence about the sampled records that match Towpath's converters, if there are any.
    pub(super) sample: Option<String>,
}

impl Fit {
    pub(super) fn blocked(cause: &str, problem: String) -> Self {
        let mut fit = Self::default();
        fit.add_problem(cause, problem);
        fit
    }

    pub(super) fn add_problem(&mut self, cause: &str, problem: String) {
        add_once(&mut self.blocked_by, cause);
        self.problems.push(problem);
    }

    pub(super) fn add_difference(&mut self, aspect: &str, difference: String) {
        add_once(&mut self.differs_in, aspect);
        self.differences.push(difference);
    }
}

fn add_once(list: &mut Vec<String>, item: &str) {
    if !list.iter().any(|known| known == item) {
        list.push(item.to_owned());
    }
}

pub(super) async fn check(
    sides: &Sides<'_>,
    name: &str,
    config: &ConnectorConfig,
    state: TargetState,
    accepted: AcceptedRisks,
) -> Result<Fit, CommandError> {
    let class = config.get("connector.class").unwrap_or_default();
    let refused = |problem| Fit::blocked("its configuration", problem);

    let sampled = sample::request(sides, name, config).await;
    let validated = sampled.as_ref().unwrap_or(config);
    let mut here = match sides.towpath.cluster.validate(class, validated).await {
        Ok(here) => here,
        Err(error) if error.is_unknown_class() => {
            let advice = error.class_advice().unwrap_or_else(|| {
                "put its jars on `plugin.path` of Towpath's workers, or run `towpath plugin install` there".to_owned()
            });
            let problem = format!("class `{class}` is missing: {advice}");
            return Ok(Fit::blocked("a missing class", problem));
        }
        Err(ApiError::Refused {
            status: 400 | 500,
            message,
            ..
        }) => return Ok(refused(message)),
        Err(error) => return Err(error.into()),
    };

    if state == TargetState::Stopped {
        if !has_schedule(config) {
            here.assume_stopped();
        }
    } else {
        // Towpath sees that the connector's replication slot is in use, but not that the original is the reader.
        let codes = &here.error_codes;
        here.warnings
            .retain(|warning| codes.get(&warning.message) != Some(ErrorCode::ResourceInUse));
    }

    let findings = sampled.map(|_| sample::take_findings(&mut here.warnings));
    let mut fit = Fit::default();
    for (key, errors) in here.errors() {
        fit.add_problem(&format!("`{key}`"), format!("`{key}`: {}", errors.join("; ")));
    }
    fit.implementation = match here.error_count {
        0 => Some(implementation(sides, class, config, &here).await?),
        count if fit.problems.is_empty() => return Ok(refused(format!("its validation has {count} errors"))),
        _ => None,
    };

    let there = sides.connect.cluster.validate(class, config).await;
    match &there {
        Ok(there) => {
            compare_converters(&mut fit, config, there, &here, accepted);
            compare_keys(&mut fit, config, there, &here);
        }
        Err(error) => fit
            .warnings
            .push(format!("the settings could not be compared: {error}")),
    }
    add_changed_defaults(&mut fit, config, &here);
    add_warnings(&mut fit, there.as_ref().ok(), &here, accepted);

    // Only a valid configuration is sampled.
    if here.error_count == 0 {
        sample::report(&mut fit, findings, accepted);
    }
    Ok(fit)
}

fn add_warnings(fit: &mut Fit, there: Option<&ConfigInfos>, here: &ConfigInfos, accepted: AcceptedRisks) {
    let original_keys = there.map(ConfigInfos::defaults).unwrap_or_default();
    for warning in &here.warnings {
        let key = format!("`{}`", warning.key);
        match warning.kind {
            WarningKind::Unresolved if !accepted.accept_unresolved => fit.add_problem(
                "an unresolved reference",
                format!("{warning}; fix this on Towpath's workers, or pass `--accept-unresolved` if the text is intended"),
            ),
            // Skip a blocking warning that validation has already reported as an error.
            WarningKind::Blocking if here.errors().any(|(key, _)| key == warning.key) => {}
            WarningKind::Blocking | WarningKind::Unresolved => fit.add_difference(&key, warning.to_string()),
            WarningKind::Unknown if original_keys.contains_key(warning.key.as_str()) => {
                fit.add_difference(&key, warning.to_string());
            }
            WarningKind::Unknown | WarningKind::Worker | WarningKind::Advisory => {
                fit.warnings.push(warning.to_string());
            }
        }
    }
}

/// Reports the converters that the connector inherits from its worker and whose classes differ between the two
/// clusters.
fn compare_converters(
    fit: &mut Fit,
    config: &ConnectorConfig,
    there: &ConfigInfos,
    here: &ConfigInfos,
    accepted: AcceptedRisks,
) {
    let there = there.defaults();
    let here = here.defaults();
    for key in CONVERTERS.into_iter().filter(|key| config.get(key).is_none()) {
        let Some((old, new)) = there.get(key).zip(here.get(key)) else {
            continue;
        };
        // Older versions of Kafka Connect do not show the worker's converters, and a worker may use a short name.
        if old.is_empty() || old == new || new.ends_with(&format!(".{old}")) {
            continue;
        }

        let difference = format!(
            "`{key}` defaults to `{old}` in Kafka Connect and to `{new}` in Towpath, so the format of records may change"
        );
        if accepted.accept_other_converter {
            fit.add_difference("converters", difference);
        } else {
            let fix = "set it in the connector or on Towpath's workers, or pass `--accept-other-converter`";
            fit.add_problem("another converter", format!("{difference}; {fix}"));
        }
    }
}

/// Describes each default that gives other data than in Kafka Connect, with the setting that restores the original.
fn add_changed_defaults(fit: &mut Fit, config: &ConnectorConfig, here: &ConfigInfos) {
    let Some(implementation) = fit.implementation else {
        return;
    };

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

    // A converter's defaults concern only the nulls in fields.
    let class = config.get("connector.class").unwrap_or_default();
    if WITHOUT_FIELD_DEFAULTS.iter().any(|name| class.contains(name)) && config.get("transforms").is_none() {
        found.retain(|(_, changed)| !matches!(changed.scope, Scope::Converters(_)));
    }

    for (key, changed) in found {
        let is_inherited = inherited.iter().any(|converter| key.starts_with(converter));
        let difference = format!(
            "in Towpath, {}; for the original behavior, set `{key}={}`{}",
            changed.behavior,
            changed.original,
            if is_inherited { " on the workers" } else { "" }
        );
        fit.add_difference(changed.aspect, difference);
    }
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

/// Reports the keys that only the original knows, and those whose defaults differ.
fn compare_keys(fit: &mut Fit, config: &ConnectorConfig, there: &ConfigInfos, here: &ConfigInfos) {
    let has_warning = |key: &str| here.warnings.iter().any(|warning| warning.key == key);
    let is_explained = |key: &str| {
        CONVERTERS.contains(&key) || CHANGED_DEFAULTS.iter().any(|changed| key.ends_with(changed.key))
    };
    let here = here.defaults();

    // Native plugins have their own version numbers, which are unrelated to those of the jars.
    let is_java = fit.implementation == Some(Implementation::Java);
    let is_comparable = |key: &str| match key {
        "connector.plugin.version" => is_java,
        // Debezium's MySQL connector declares another default than it uses.
        "topic.naming.strategy" => false,
        _ => !key.ends_with(".plugin.version"),
    };
    // A plugin that declares no default derives the value in its code, so there is nothing to compare.
    let differ = |old: &str, new: &str| !old.is_empty() && !new.is_empty() && !new.eq_ignore_ascii_case(old);

    for (key, old) in there.defaults() {
        let difference = match (config.contains_key(key), here.get(key)) {
            (true, None) if !has_warning(key) => format!("`{key}` is set, but Towpath does not know it"),
            (false, Some(new)) if differ(old, new) && is_comparable(key) && !is_explained(key) => {
                format!("`{key}` defaults to `{old}` in Kafka Connect and to `{new}` in Towpath")
            }
            _ => continue,
        };
        fit.add_difference(&format!("`{key}`"), difference);
    }
}
