//! `info` and `get`.

use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::{Map, Value, json};
use towpath_rest::health::ConnectorHealth;
use towpath_rest::plugins::PluginInfo;

use super::diagnosis::without_class;
use super::health;
use super::selection::deduplicated;
use crate::api::{ConnectorStatus, Verdicts};
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Documents, Format};
use crate::session::Session;
use crate::style::Style;
use crate::table::{self, Column};
use crate::untrusted_text::sanitize_line;
use crate::version::{Feature, Version, require};

const ALL_PLUGINS: Feature = Feature::new("Listing plugins other than source and sink", Version::new(3, 2));
const READING_OFFSETS: Feature = Feature::new("Reading connector offsets", Version::new(3, 5));

#[derive(Debug, Args)]
pub(crate) struct PluginsArgs {
    /// Only these types
    #[arg(short, long, value_delimiter = ',', ignore_case = true, value_name = "TYPES")]
    pub(crate) types: Vec<PluginType>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum PluginType {
    Source,
    Sink,
    Transformation,
    Converter,
    HeaderConverter,
    Predicate,
}

#[derive(Debug, Args)]
pub(crate) struct OffsetsArgs {
    /// Names of connectors
    #[arg(value_name = "CONNECTOR NAME", required = true)]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// An entry of `get connectors -o json`.
#[derive(Serialize)]
struct ListedConnector<'a> {
    #[serde(flatten)]
    status: &'a ConnectorStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<&'a ConnectorHealth>,
}

pub(super) async fn info(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    let info = session.cluster.info().await?;
    let format = output.format();
    if format != Format::Table {
        let mut document = Map::new();
        document.insert("url".to_owned(), session.url.as_str().into());
        if let Value::Object(members) = json!(info) {
            document.extend(members);
        }
        output::print(session.printer, format, &document);
        return Ok(());
    }

    let mut pairs = table::Pairs::default();
    pairs
        .add("URL", &session.url)
        .add("Version", info.version)
        .add("Commit", info.commit);
    pairs.add("Kafka Cluster ID", info.kafka_cluster_id);
    if let Some(version) = info.towpath_version {
        pairs.add("Towpath Version", version);
    }
    session.printer.lines(&pairs.lines(str::to_owned));
    Ok(())
}

pub(super) async fn connectors(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    let mut statuses = session.cluster.statuses().await?;
    let verdicts = session.verdicts().await;
    let is_outdated = |status: &ConnectorStatus| {
        let verdict = verdicts.get(&status.name);
        verdict.is_some_and(|verdict| super::health::is_status_outdated(status, verdict))
    };
    if statuses.iter().any(is_outdated) {
        statuses = session.cluster.statuses().await?;
    }
    statuses.sort_by(|a, b| (&a.kind, &a.name).cmp(&(&b.kind, &b.name)));

    match output.format() {
        Format::Table => {
            for status in &mut statuses {
                if let Some(verdict) = verdicts.get(&status.name) {
                    health::show_starting(status, verdict);
                }
            }
            print_table(
                session,
                &connector_table(&statuses, &verdicts, session.printer.style()),
            );
            let without_verdict = statuses
                .iter()
                .filter(|status| !verdicts.contains_key(&status.name));
            for warning in without_verdict.filter_map(running_task_warning) {
                session.printer.warning(&warning);
            }
        }
        format => {
            let listed = statuses.iter().map(|status| ListedConnector {
                status,
                health: verdicts.get(&status.name),
            });
            output::print(session.printer, format, &listed.collect::<Vec<_>>());
        }
    }
    Ok(())
}

/// Describes the first RUNNING task that has a trace. Such a task is waiting or is skipping every record.
fn running_task_warning(status: &ConnectorStatus) -> Option<String> {
    let mut running = status.tasks.iter().filter(|task| task.status.state == "RUNNING");
    let (id, reason) =
        running.find_map(|task| Some((task.id, task.status.trace.as_deref()?.lines().next()?)))?;
    let name = &status.name;
    let reason = without_class(reason);
    Some(sanitize_line(&format!(
        "{name}: task {id} is RUNNING, but reports: {reason}"
    )))
}

/// Formats the table of connectors. Without verdicts, it has the columns of the Java kcctl.
pub(super) fn connector_table(statuses: &[ConnectorStatus], verdicts: &Verdicts, style: Style) -> String {
    let mut columns = vec![
        Column::new("NAME"),
        Column::new("TYPE"),
        Column::states("STATE"),
        Column::states("TASKS").wrapped(),
    ];
    if !verdicts.is_empty() {
        columns.extend([Column::painted("HEALTH", Style::verdict), Column::new("REASON")]);
    }

    let row = |status: &ConnectorStatus| {
        let tasks = status
            .tasks
            .iter()
            .map(|task| format!("{}: {}", task.id, task.status.state));
        let tasks = tasks.collect::<Vec<_>>().join(", ");
        let mut cells = vec![
            status.name.clone(),
            status.kind.clone(),
            status.connector.state.clone(),
            tasks,
        ];
        if let Some(verdict) = verdicts.get(&status.name) {
            cells.extend([health::label(verdict), health::short_reason(verdict)]);
        }
        cells
    };

    table::render(&columns, &statuses.iter().map(row).collect::<Vec<_>>(), style)
}

pub(super) async fn plugins(session: &Session<'_>, args: &PluginsArgs) -> Result<(), CommandError> {
    let common = |kind: &PluginType| matches!(kind, PluginType::Source | PluginType::Sink);
    if !args.types.iter().all(common) {
        require(&session.cluster, ALL_PLUGINS).await?;
    }
    let mut plugins = session.cluster.plugins().await?;
    if !args.types.is_empty() {
        plugins.retain(|plugin| {
            PluginType::from_str(&plugin.kind, false).is_ok_and(|kind| args.types.contains(&kind))
        });
    }
    plugins.sort_by(|a, b| (&a.kind, &a.class).cmp(&(&b.kind, &b.class)));
    match args.output.format() {
        Format::Table => print_table(session, &plugin_table(&plugins)),
        format => output::print(session.printer, format, &plugins),
    }
    Ok(())
}

pub(crate) fn plugin_table(plugins: &[PluginInfo]) -> String {
    let has_targets = plugins.iter().any(|plugin| plugin.target_url.is_some());
    let mut columns = Vec::from(["TYPE", "CLASS", "VERSION"].map(Column::new));
    columns.extend(has_targets.then(|| Column::new("TARGET URL")));
    let row = |plugin: &PluginInfo| {
        let version = plugin.version.as_deref().unwrap_or("n/a");
        let version = match &plugin.implementation {
            Some(implementation) => format!("{version} ({implementation})"),
            None => version.to_owned(),
        };
        let mut cells = vec![plugin.kind.clone(), plugin.class.clone(), version];
        cells.extend(has_targets.then(|| plugin.target_url.clone().unwrap_or_default()));
        cells
    };
    table::render(
        &columns,
        &plugins.iter().map(row).collect::<Vec<_>>(),
        Style::new(false),
    )
}

/// Prints offsets, as JSON by default so that the output can be sent back to the server.
pub(super) async fn offsets(session: &Session<'_>, args: &OffsetsArgs) -> Result<(), CommandError> {
    require(&session.cluster, READING_OFFSETS).await?;
    let format = args.output.output.unwrap_or(Format::Json);
    let mut documents = Documents::new(session.printer, format);
    let mut rows = Vec::new();

    for name in deduplicated(&args.names) {
        let offsets = session.cluster.offsets(&name).await?;
        if format != Format::Table {
            documents.print(&offsets);
            continue;
        }
        for entry in offsets.offsets {
            rows.push(vec![
                name.clone(),
                entry.partition.to_string(),
                entry.offset.to_string(),
            ]);
        }
    }

    if format == Format::Table {
        let columns = ["NAME", "PARTITION", "OFFSET"].map(Column::new);
        print_table(session, &table::render(&columns, &rows, session.printer.style()));
    }
    Ok(())
}

pub(super) fn print_table(session: &Session<'_>, table: &str) {
    session.printer.line("");
    session.printer.line(table);
    session.printer.line("");
}
