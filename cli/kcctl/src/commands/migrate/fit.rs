//! Determines how Towpath would run a configuration, by comparing the validation results of both clusters.

use towpath_types::{ConnectorConfig, Implementation};

use super::args::AcceptedRisks;
use super::sides::Sides;
use crate::api::{ApiError, ConfigInfos, ConfigWarning, WarningKind};
use crate::failure::{CommandError, MigrateError};

const JAVA_HOST: &str = "java.host";
const NO_JAVA: &str = "none";
const CONVERTERS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];

pub(super) struct Fit {
    pub(super) implementation: Implementation,
    /// A sentence for each setting that differs. Configured values are omitted because they may be secrets.
    pub(super) differences: Vec<String>,
}

/// # Errors
/// [`MigrateError::Unfit`] with everything that Towpath refuses, or that the user has to accept first.
pub(super) async fn check(
    sides: &Sides<'_>,
    config: &ConnectorConfig,
    accepted: AcceptedRisks,
) -> Result<Fit, CommandError> {
    let class = config.get("connector.class").unwrap_or_default();
    let unfit = |problems| Err(MigrateError::Unfit(problems).into());
    let here = match sides.towpath.cluster.validate(class, config).await {
        Ok(here) => here,
        Err(error) if error.is_unknown_class() => {
            return unfit(vec![format!(
                "class `{class}` is missing: put its jars on `plugin.path` of Towpath's workers"
            )]);
        }
        Err(ApiError::Refused {
            status: 400 | 500,
            message,
        }) => return unfit(vec![message]),
        Err(error) => return Err(error.into()),
    };
    if here.error_count > 0 {
        return unfit(
            here.errors()
                .map(|(key, errors)| format!("`{key}`: {}", errors.join("; ")))
                .collect(),
        );
    }
    let implementation = implementation(sides, class, config, &here).await?;
    let mut problems = Vec::new();
    if !accepted.accept_unresolved {
        problems.extend(here.warnings.iter().filter_map(unresolved_reference));
    }
    let mut differences = match sides.connect.cluster.validate(class, config).await {
        Ok(there) => {
            if !accepted.accept_other_converter {
                problems.extend(other_converters(config, &there, &here));
            }
            differences(config, &there, &here, implementation)
        }
        Err(error) => vec![format!("the settings could not be compared: {error}")],
    };
    if !problems.is_empty() {
        return unfit(problems);
    }
    differences.extend(here.warnings.iter().map(ToString::to_string));
    Ok(Fit {
        implementation,
        differences,
    })
}

fn unresolved_reference(warning: &ConfigWarning) -> Option<String> {
    (warning.kind == WarningKind::Unresolved).then(|| {
        format!(
            "{warning}; fix this on Towpath's workers, or pass `--accept-unresolved` if the text is intended"
        )
    })
}

/// Reports the converters that the connector inherits from its worker and whose classes differ between the two
/// clusters.
fn other_converters(config: &ConnectorConfig, there: &ConfigInfos, here: &ConfigInfos) -> Vec<String> {
    let (there, here) = (there.defaults(), here.defaults());
    let differs = |key: &str| {
        let (old, new) = (there.get(key)?, here.get(key)?);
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

/// Determines the implementation, which a validation response does not name. It is native if forcing `java.host=none`
/// gives the same result.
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
        let native = sides.towpath.cluster.validate(class, &config).await?;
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
    implementation: Implementation,
) -> Vec<String> {
    let has_warning = |key: &str| here.warnings.iter().any(|warning| warning.key == key);
    let here = here.defaults();
    // Native plugins have their own version numbers, which are unrelated to those of the jars.
    let is_comparable = |key: &str| match key {
        "connector.plugin.version" => implementation == Implementation::Java,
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
        (false, Some(&new)) if !new.eq_ignore_ascii_case(old) && is_comparable(key) => Some(format!(
            "`{key}` defaults to {} in Kafka Connect and to {} in Towpath",
            shown(old),
            shown(new)
        )),
        _ => None,
    };
    there.defaults().into_iter().filter_map(difference).collect()
}
