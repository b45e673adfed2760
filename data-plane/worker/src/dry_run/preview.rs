//! Runs sample records through a configuration's transforms, for `POST /transforms/preview`. The caller sees the
//! output, so nothing may reach a secret: references stay unresolved, and neither converters nor hosted plugins run.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use towpath_config::secrets::references;
use towpath_config::tenant::{Tenant, TopicAccess, reject};
use towpath_config::validation::pipeline_warnings;
use towpath_connect::error::Chain;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, PluginKind, Result};
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins, PluginCatalog};
use towpath_runtime::pipeline::{Plugins, TransformChain};

use super::connector_side::ConnectorSide;
use super::record::Record;

const MAX_RECORDS: usize = 20;
const MAX_TRANSFORMS: usize = 50;
/// The limit on all records in a response. It is checked after each transform, because a chain can grow a record
/// exponentially.
const MAX_OUTPUT_BYTES: usize = 2 << 20;
const TIME_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
pub(crate) struct Preview {
    warnings: Vec<String>,
    results: Vec<RecordResult>,
}

#[derive(Debug, Default, Serialize)]
struct RecordResult {
    steps: Vec<Step>,
    dropped_by: Option<String>,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct Step {
    transform: String,
    record: Value,
}

struct Runner<'a> {
    /// The transforms in order, each with its alias.
    transforms: Vec<(&'a str, TransformChain)>,
    side: ConnectorSide,
    is_sink: bool,
    tenant: Option<&'a Tenant>,
    output_bytes: usize,
    deadline: Instant,
}

/// Runs `records` in order through one instance of each transform.
///
/// # Errors
/// When the configuration or a sample is invalid, or a limit is exceeded. A failing transform is part of the result.
pub(crate) fn run(
    config: &ConfigMap,
    records: &[Value],
    catalog: &PluginCatalog,
    tenant: Option<&Tenant>,
) -> Result<Preview> {
    let aliases: Vec<_> = aliases(config, "transforms").collect();
    check_count("records", records.len(), MAX_RECORDS)?;
    check_count("transforms", aliases.len(), MAX_TRANSFORMS)?;

    let connector = catalog.connector(config)?;
    let installed = catalog.current();
    if let Some(tenant) = tenant {
        reject(&tenant.plugin_violations(config, config, &connector, &installed))?;
    }

    let plugins = native_plugins(config, &installed)?;
    let transforms = aliases
        .into_iter()
        .map(|alias| Ok((alias, plugins.single_transform(config, alias)?)));
    let mut runner = Runner {
        transforms: transforms.collect::<Result<_>>()?,
        side: ConnectorSide::new(&installed, "")?,
        is_sink: connector.kind() == PluginKind::Sink,
        tenant,
        output_bytes: 0,
        deadline: Instant::now() + TIME_LIMIT,
    };

    let results = records.iter().zip(1..).map(|(sample, number): (_, u32)| {
        let result = runner.process(sample);
        result.map_err(|cause| ConnectorError::config(format!("record {number}")).with_source(cause))
    });
    Ok(Preview {
        results: results.collect::<Result<_>>()?,
        warnings: warnings(config, &plugins.set.current()),
    })
}

fn aliases<'a>(config: &'a ConfigMap, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let items = config.get(key).unwrap_or_default().split(',');
    items.map(str::trim).filter(|alias| !alias.is_empty())
}

fn check_count(key: &str, count: usize, limit: usize) -> Result<()> {
    if count <= limit {
        return Ok(());
    }
    Err(ConnectorError::config(format!(
        "`{key}` has {count} entries, but a preview takes at most {limit}"
    )))
}

/// Returns only the native plugins, without the worker configuration. A hosted transform, such as one that evaluates a
/// script, could read the worker's files and environment.
fn native_plugins(config: &ConfigMap, installed: &InstalledPlugins) -> Result<Plugins> {
    for (chain, kind) in [
        ("transforms", PluginKind::Transformation),
        ("predicates", PluginKind::Predicate),
    ] {
        for alias in aliases(config, chain) {
            let key = format!("{chain}.{alias}.type");
            let class = config.get(&key).unwrap_or_default().trim();
            if installed.find(kind, class).is_ok_and(InstalledPlugin::is_hosted) {
                return Err(ConnectorError::config(format!(
                    "`{key}` names a plugin from `plugin.path`, but a preview runs only native plugins; remove \
                     `{alias}` from `{chain}` to preview the others"
                )));
            }
        }
    }
    let native = installed.list(false).iter().filter(|plugin| !plugin.is_hosted());
    Ok(Plugins {
        set: PluginCatalog::new(InstalledPlugins::of(native.cloned())),
        worker: Arc::default(),
    })
}

fn warnings(config: &ConfigMap, plugins: &InstalledPlugins) -> Vec<String> {
    let is_used = |key: &str| key.starts_with("transforms.") || key.starts_with("predicates.");
    let unresolved = config
        .iter()
        .filter(|(key, value)| is_used(key) && references(value.unwrap_or_default()).next().is_some())
        .map(|(key, _)| {
            format!("`{key}`: a preview does not resolve references, and uses this one as plain text")
        });
    let others = pipeline_warnings(config, plugins)
        .into_iter()
        .filter(|warning| is_used(&warning.key))
        .map(|warning| format!("`{}`: {}", warning.key, warning.message));
    unresolved.chain(others).collect()
}

impl Runner<'_> {
    fn process(&mut self, sample: &Value) -> Result<RecordResult> {
        let (mut record, origin) = self.read(sample)?;
        let mut result = RecordResult::default();
        for (alias, transform) in &mut self.transforms {
            match transform.apply(&mut record, origin) {
                Ok(true) => {}
                Ok(false) => {
                    result.dropped_by = Some((*alias).to_owned());
                    return Ok(result);
                }
                Err(failure) => {
                    result.error = Some(format!("transform `{alias}`: {}", Chain(&failure.error)));
                    return Ok(result);
                }
            }

            let shown = self.side.show(record.clone())?;
            self.output_bytes += shown.to_string().len();
            check_limits(self.output_bytes, self.deadline)?;
            result.steps.push(Step {
                transform: (*alias).to_owned(),
                record: shown,
            });
        }

        if let Some(tenant) = self.tenant.filter(|_| !self.is_sink) {
            let denial = tenant.check_topic(&record.topic, TopicAccess::Write).err();
            result.error = denial.map(|error| Chain(&error).to_string());
        }
        Ok(result)
    }

    fn read(&mut self, sample: &Value) -> Result<(ConnectRecord, RecordOrigin)> {
        let mut sample = Record::deserialize(sample)
            .map_err(|cause| ConnectorError::config("it is not a valid record").with_source(cause))?;
        let origin = if self.is_sink {
            sample.partition.get_or_insert(0);
            let offset = sample.offset.take().unwrap_or_default();
            RecordOrigin::Sink { offset }
        } else {
            RecordOrigin::Source
        };
        Ok((self.side.read(&sample)?, origin))
    }
}

fn check_limits(output_bytes: usize, deadline: Instant) -> Result<()> {
    let exceeded = if output_bytes > MAX_OUTPUT_BYTES {
        format!("{MAX_OUTPUT_BYTES} bytes of output")
    } else if Instant::now() > deadline {
        format!("{} seconds", TIME_LIMIT.as_secs())
    } else {
        return Ok(());
    };
    Err(ConnectorError::config(format!(
        "the preview exceeds its limit of {exceeded}; use fewer or smaller records"
    )))
}

#[cfg(test)]
mod tests;
