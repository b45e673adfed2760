//! The worker side of `kcctl test`. Reads a configuration and records as JSON from standard input, runs the records
//! through a task's pipeline, and prints each result. It starts no connector and opens no connection.

mod connector_side;
pub(crate) mod preview;
mod record;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_config::secrets::references;
use towpath_config::validation::{WarningKind, pipeline_warnings};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, Plugin, PluginKind, Result};
use towpath_plugin_catalog::{InstalledPlugins, PluginCatalog};
use towpath_runtime::pipeline::{Failure, Plugins, SinkPipeline, SourcePipeline};
use towpath_types::missing_class::install_advice;
use tracing_subscriber::EnvFilter;

use crate::registry;
use connector_side::ConnectorSide;
use record::Record;

/// What to do about an unknown class. Installing it, as on a worker, would not help.
const MISSING_CLASS_ADVICE: &str = "A test runs no Java plugins. To test a plugin in another language, list its folder \
    under `plugins` in the test file.";
/// Shows warnings, and whatever plugins print.
const LOG_LEVELS: &str = "warn,towpath_plugin_host::process::log=info";

#[derive(Deserialize)]
struct Request {
    config: Vec<(String, String)>,
    worker: Vec<(String, String)>,
    /// The folders of plugins in other languages.
    #[serde(default)]
    plugins: Vec<PathBuf>,
    kind: Option<Kind>,
    records: Vec<Value>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Source,
    Sink,
}

#[derive(Serialize)]
struct Answer {
    kind: Kind,
    warnings: Vec<String>,
    outcomes: Vec<Outcome>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Record(Value),
    Dropped,
    Failed(String),
}

enum Pipeline {
    Source(SourcePipeline),
    Sink(SinkPipeline),
}

pub(crate) fn run(plugins: Vec<Plugin>) -> ExitCode {
    // Log to stderr, because transforms report problems there, such as records that they leave unchanged.
    let log = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false);
    log.with_env_filter(EnvFilter::new(LOG_LEVELS))
        .without_time()
        .init();
    let answer = serde_json::from_reader(io::stdin().lock())
        .map_err(|cause| ConnectorError::config("the worker cannot read the request").with_source(cause))
        .and_then(|request| answer(request, plugins))
        .map_err(|error| Chain(&error).to_string());
    let json = serde_json::to_string(&answer).expect("the answer has a JSON form");
    writeln!(io::stdout(), "{json}").map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn answer(request: Request, plugins: Vec<Plugin>) -> Result<Answer> {
    let set = PluginCatalog::new(installed_plugins(&request, plugins)?);
    let config: ConfigMap = request.config.into_iter().collect();
    let plugins = Plugins {
        set,
        worker: Arc::new(request.worker.into_iter().collect()),
    };
    let installed = plugins.set.current();
    let kind = kind_of(&config, request.kind, &installed)?;
    let warnings = check_keys(&config, &installed)?;

    let mut pipeline = match kind {
        Kind::Source => Pipeline::Source(plugins.source_pipeline(&config)?),
        Kind::Sink => Pipeline::Sink(plugins.sink_pipeline(&config)?),
    };

    let mut side = ConnectorSide::new(&installed, "in.")?;
    let outcomes = request.records.iter().enumerate().map(|(index, written)| {
        Record::parse(written)
            .and_then(|record| pipeline.process(&record, &mut side))
            .map_err(|cause| ConnectorError::config(format!("case {}", index + 1)).with_source(cause))
    });

    Ok(Answer {
        kind,
        warnings,
        outcomes: outcomes.collect::<Result<_>>()?,
    })
}

/// Returns the native plugins and those that the test names. Installed plugins are ignored, so that a test has the same
/// result on every machine.
fn installed_plugins(request: &Request, native: Vec<Plugin>) -> Result<InstalledPlugins> {
    let mut hosted = Vec::new();
    for folder in &request.plugins {
        let found = towpath_plugin_host::manifest_plugins(folder);
        hosted.extend(found.map_err(|cause| ConnectorError::config("`plugins`").with_source(cause))?);
    }
    let mut installed = registry::with_hosted(native, hosted);

    // These texts are shown only for the classes that are not found.
    for (key, class) in request.config.iter().chain(&request.worker) {
        if matches!(key.rsplit('.').next(), Some("type" | "converter")) {
            let class = class.trim();
            let advice = match install_advice(class) {
                Some(on_workers) => format!("{MISSING_CLASS_ADVICE} Outside tests: {on_workers}"),
                None => MISSING_CLASS_ADVICE.to_owned(),
            };
            installed.load_failures.insert(class.to_owned(), advice);
        }
    }
    Ok(installed)
}

fn kind_of(config: &ConfigMap, stated: Option<Kind>, plugins: &InstalledPlugins) -> Result<Kind> {
    let class = config.get("connector.class").unwrap_or_default().trim();
    let known = plugins.find_connector(class).ok().map(|plugin| {
        if plugin.kind() == PluginKind::Source {
            Kind::Source
        } else {
            Kind::Sink
        }
    });
    if known.zip(stated).is_some_and(|(known, stated)| known != stated) {
        return Err(ConnectorError::config(format!(
            "`type` contradicts the class `{class}`; leave it out"
        )));
    }
    known.or(stated).ok_or_else(|| {
        ConnectorError::config(
            "`connector.class` names no built-in connector; add `type: source` or `type: sink` to the test",
        )
    })
}

/// Returns the configuration warnings. Fails on a config provider reference, because a test cannot resolve it and would
/// run a different pipeline from the real one.
fn check_keys(config: &ConfigMap, plugins: &InstalledPlugins) -> Result<Vec<String>> {
    let warnings = pipeline_warnings(config, plugins);
    for (key, value) in config.iter() {
        let is_used = ["transforms.", "predicates.", ".converter.", "debezium.version"]
            .iter()
            .any(|part| key.contains(part))
            && !warnings
                .iter()
                .any(|warning| warning.key == key && warning.kind == WarningKind::Unknown);
        if is_used && references(value.unwrap_or_default()).next().is_some() {
            return Err(ConnectorError::config(format!(
                "a test does not resolve the reference in `{key}`; give it a value under `config`"
            )));
        }
    }
    Ok(warnings
        .iter()
        .map(|warning| format!("`{}`: {}", warning.key, warning.message))
        .collect())
}

impl Pipeline {
    /// Processes one record. A record that fails is an [`Outcome`]; an error means that the test itself is invalid.
    fn process(&mut self, record: &Record, side: &mut ConnectorSide) -> Result<Outcome> {
        let made = match self {
            Self::Source(pipeline) => match pipeline.process(side.read(record)?) {
                Ok(sent) => sent.as_ref().map(record::show_sent),
                Err(failure) if pipeline.lookup(&failure).is_some() => {
                    return Err(registry_required_error(&failure));
                }
                Err(failure) => return Ok(failed(&failure)),
            },
            Self::Sink(pipeline) => {
                let mut put = Vec::new();
                if let Err(failure) = pipeline.process(&record.consumed()?, &mut put) {
                    return match pipeline.lookup(&failure, std::iter::empty()) {
                        Some(_) => Err(registry_required_error(&failure)),
                        None => Ok(failed(&failure)),
                    };
                }
                put.pop().map(|put| side.show(put.record)).transpose()?
            }
        };
        Ok(made.map_or(Outcome::Dropped, Outcome::Record))
    }
}

fn failed(
    Failure {
        stage, class, error, ..
    }: &Failure,
) -> Outcome {
    Outcome::Failed(format!("{} in {class}: {}", stage.name(), Chain(error)))
}

/// Returns the error for a converter that needs a schema registry. A test must not register schemas in a real registry.
fn registry_required_error(failure: &Failure) -> ConnectorError {
    ConnectorError::config(format!(
        "{} needs a schema registry, and a test contacts none; replace it with JsonConverter under `config`",
        failure.class
    ))
}
