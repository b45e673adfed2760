//! Decides whether a connector may run beside its original, and derives the configuration with which it does.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use towpath_config::secrets::Resolved;
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, PluginKind, Result};
use towpath_plugin_catalog::{Constructor, InstalledPlugin, NewSink, NewSource};
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::Environment;
use towpath_types::ConnectorName;
use towpath_wire::v1;

const DEFAULT_DURATION_MS: u64 = 600_000;
const DEFAULT_LAG_TIMEOUT_MS: u32 = 60_000;
const DEFAULT_MIN_RECORDS: u32 = 10;

/// The packages of Java sources that write to replication slots or topics with their own clients.
const SELF_WRITING_PACKAGES: [&str; 2] = ["io.debezium.", "org.apache.kafka.connect.mirror."];

/// The keys that say where a sink writes. A scratch target must change one, so that a misspelled key cannot leave the
/// shadow writing to production's target.
const DESTINATION_KEYS: [&str; 9] = [
    "connection.url",
    "file",
    "http.api.url",
    "http.url",
    "s3.bucket.name",
    "aws.s3.bucket.name",
    "gcs.bucket.name",
    "azblob.container.name",
    "azure.storage.container.name",
];

/// The keys with which the converters of Confluent, Apicurio and AWS Glue register schemas.
const REGISTRATION_KEYS: [&str; 3] = [
    "auto.register.schemas",
    "apicurio.registry.auto-register",
    "schemaAutoRegistrationEnabled",
];

/// The prefixes of a converter's own keys, and of those that Debezium's converters pass to another converter.
const NESTED_CONVERTERS: [&str; 3] = ["", "delegate.converter.type.", "avro."];

const UNKNOWN_PLUGIN: &str = "Towpath does not know whether a second instance of this plugin or its query disturbs the \
                              first, as it would by consuming a queue; if it is harmless, pass `--allow-unknown-plugins`";

/// A shadow that may run.
#[derive(Debug)]
pub struct Plan {
    /// The worker's environment, for reading. The tasks get an isolated one.
    pub(crate) environment: Environment,
    /// The connector's name in Kafka Connect.
    pub(crate) connector: Arc<str>,
    /// The name of the shadow's tasks. Plugins store state and fence sessions by name, so it is unique.
    pub(crate) name: ConnectorName,
    /// The configuration in Kafka Connect.
    pub(crate) original: Resolved,
    /// The configuration of the shadow's tasks, with its secrets unresolved.
    pub(crate) raw: ConfigMap,
    pub(crate) role: Role,
    pub(crate) duration: Duration,
    pub(crate) lag_timeout: Duration,
    pub(crate) min_records: u64,
    pub(crate) ignored: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum Role {
    Source(SourcePlan),
    Sink(Box<SinkPlan>),
}

#[derive(Debug)]
pub(crate) struct SourcePlan {
    pub(crate) topics: Vec<String>,
    /// The offsets to start at, or `None` for a source that reads only new data.
    pub(crate) offsets: Option<Vec<(OffsetMap, OffsetMap)>>,
}

#[derive(Debug)]
pub(crate) struct SinkPlan {
    pub(crate) plugin: InstalledPlugin,
    /// The configuration that writes to the scratch target, if there is one.
    pub(crate) scratch: Option<Resolved>,
}

impl Plan {
    /// Resolves the secrets, which may block.
    ///
    /// # Errors
    /// `Config` if the connector cannot run without disturbing its original.
    pub fn new(
        mut environment: Environment,
        name: ConnectorName,
        request: v1::StartShadowRequest,
    ) -> Result<Self> {
        let mut raw: ConfigMap = request.config.iter().collect();
        let original = environment.resolved(&raw)?;
        let plugin = environment.plugins.set.connector(&original.config)?;
        raw.insert("name", name.as_str());

        let role = match &plugin.constructor {
            Constructor::Source(_) if !request.scratch.is_empty() => {
                return Err(ConnectorError::config("only a sink has a scratch target"));
            }
            Constructor::Source(new) => {
                Role::Source(plan_source(&plugin, new, &original.config, &mut raw, &request)?)
            }
            _ => Role::Sink(Box::new(plan_sink(
                plugin,
                &environment,
                &original.config,
                &mut raw,
                &request,
            )?)),
        };

        if request.allow_unknown_plugins {
            forbid_registration(&mut environment.plugins, &mut raw);
        } else {
            let native = environment.plugins.native_only(UNKNOWN_PLUGIN);
            match role {
                Role::Source(_) => drop(native.source_pipeline(&original.config)?),
                Role::Sink(_) => drop(native.sink_pipeline(&original.config)?),
            }
        }

        Ok(Self {
            environment,
            connector: request.connector.into(),
            name,
            original,
            raw,
            role,
            duration: Duration::from_millis(request.duration_ms.unwrap_or(DEFAULT_DURATION_MS)),
            lag_timeout: Duration::from_millis(
                request.lag_timeout_ms.unwrap_or(DEFAULT_LAG_TIMEOUT_MS).into(),
            ),
            min_records: request.min_records.unwrap_or(DEFAULT_MIN_RECORDS).max(1).into(),
            ignored: request.ignore,
        })
    }
}

impl SinkPlan {
    /// Returns the constructor of a native sink. A hosted one cannot read its target.
    pub(crate) fn native(&self) -> Option<&NewSink> {
        match &self.plugin.constructor {
            Constructor::Sink(new) if !self.plugin.is_hosted() => Some(new),
            _ => None,
        }
    }
}

fn plan_source(
    plugin: &InstalledPlugin,
    new: &NewSource,
    original: &ConfigMap,
    raw: &mut ConfigMap,
    request: &v1::StartShadowRequest,
) -> Result<SourcePlan> {
    let class = plugin.class;
    if plugin.is_hosted()
        && SELF_WRITING_PACKAGES
            .iter()
            .any(|package| class.starts_with(package))
    {
        return Err(ConnectorError::config(format!(
            "`{class}` would run from its jar, and write to the slot or the topics that Kafka Connect's instance uses; \
             `kcctl migrate plan` shows why it does not run natively"
        )));
    }

    let shadowing = if plugin.is_hosted() {
        None
    } else {
        new().shadowing(original)?
    };
    let resumes = match shadowing {
        Some(shadowing) => {
            apply_changes(raw, original, &shadowing.config);
            shadowing.resumes
        }
        None if request.allow_unknown_plugins => true,
        None => return Err(ConnectorError::config(format!("`{class}`: {UNKNOWN_PLUGIN}"))),
    };

    let parse = |offset: &v1::ShadowOffset| {
        let map = |json| {
            serde_json::from_str(json).map_err(|cause| {
                ConnectorError::config("each partition and offset must be a flat JSON object")
                    .with_source(cause)
            })
        };
        Ok((map(&offset.partition_json)?, map(&offset.offset_json)?))
    };
    let offsets = resumes.then(|| request.offsets.iter().map(parse).collect::<Result<_>>());
    Ok(SourcePlan {
        topics: request.topics.clone(),
        offsets: offsets.transpose()?,
    })
}

/// Changes `raw` as a plugin has changed its resolved form, so that the other keys keep their references to secrets.
fn apply_changes(raw: &mut ConfigMap, before: &ConfigMap, after: &ConfigMap) {
    for (key, _) in before.iter().filter(|(key, _)| !after.contains_key(key)) {
        raw.remove(key);
    }
    for (key, value) in after.iter() {
        if let Some(value) = value.filter(|value| before.get(key) != Some(value)) {
            raw.insert(key, value);
        }
    }
}

fn plan_sink(
    plugin: InstalledPlugin,
    environment: &Environment,
    original: &ConfigMap,
    raw: &mut ConfigMap,
    request: &v1::StartShadowRequest,
) -> Result<SinkPlan> {
    // Use one task, because there is no consumer group that would divide the partitions.
    raw.insert("tasks.max", "1");
    if request.scratch.is_empty() {
        return Ok(SinkPlan {
            plugin,
            scratch: None,
        });
    }

    for (key, value) in &request.scratch {
        raw.insert(key, value);
    }
    let scratch = environment.resolved(raw)?;

    if !plugin.is_hosted() {
        require_other_destination(original, &scratch.config)?;
    } else if !request.allow_unknown_plugins {
        return Err(ConnectorError::config(format!(
            "`{}`: {UNKNOWN_PLUGIN}",
            plugin.class
        )));
    }
    Ok(SinkPlan {
        plugin,
        scratch: Some(scratch),
    })
}

fn require_other_destination(original: &ConfigMap, scratch: &ConfigMap) -> Result<()> {
    let used = Vec::from_iter(
        DESTINATION_KEYS
            .into_iter()
            .filter(|key| original.contains_key(key)),
    );
    if used.is_empty() {
        return Err(ConnectorError::config(
            "this sink cannot have a scratch target; omit `--scratch`",
        ));
    }

    let is_unchanged = |key: &&str| original.get(key).map(str::trim) == scratch.get(key).map(str::trim);
    if used.iter().any(is_unchanged) {
        return Err(ConnectorError::config(format!(
            "the scratch target would be production's; give `{}` another value with `--scratch`",
            used.join("` and `")
        )));
    }

    // An existing file could be production's under another path.
    match scratch.get("file").map(str::trim) {
        Some(file) if Path::new(file).exists() => Err(ConnectorError::config(format!(
            "the scratch file `{file}` exists; check that it is not production's, and then delete it"
        ))),
        _ => Ok(()),
    }
}

/// Turns off the registration of schemas in Java converters, which cannot use a scratch registry.
fn forbid_registration(plugins: &mut Plugins, raw: &mut ConfigMap) {
    let installed = plugins.set.current();
    for converter in ["key.converter", "value.converter"] {
        let settings = if raw.contains_key(converter) {
            &mut *raw
        } else {
            Arc::make_mut(&mut plugins.worker)
        };
        let class = settings.get(converter).unwrap_or_default().trim();
        let found = installed
            .find(PluginKind::Converter, class)
            .ok()
            .map(|found| found.class);
        // Check every implementation of the class, because a connector's settings can select the Java one.
        let mut all = installed.list(false).iter();
        if all.any(|plugin| plugin.is_hosted() && Some(plugin.class) == found) {
            for key in REGISTRATION_KEYS {
                for nested in NESTED_CONVERTERS {
                    settings.insert(format!("{converter}.{nested}{key}"), "false");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scratch_target_must_change_the_destination() {
        let config = ConfigMap::from_iter([
            ("connection.url", "jdbc:postgresql://db/shop"),
            ("topics", "orders"),
        ]);
        for (scratch, is_accepted) in [
            (("connection.url", "jdbc:postgresql://db/scratch"), true),
            (("connection.url", " jdbc:postgresql://db/shop"), false),
            (("conection.url", "jdbc:postgresql://db/scratch"), false),
            (("table.name.format", "scratch_${topic}"), false),
            (("file", "scratch.txt"), false),
        ] {
            let mut changed = config.clone();
            changed.insert(scratch.0, scratch.1);
            let outcome = require_other_destination(&config, &changed);
            assert_eq!(outcome.is_ok(), is_accepted, "{scratch:?}");
        }
    }
}
