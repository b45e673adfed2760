//! `describe connector`.

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream, try_join};
use serde_json::{Map, Value, json};
use towpath_rest::diagnostics::UnitDiagnostics;
use towpath_rest::health::{ConnectorHealth, HealthReason, STARTING};
use towpath_types::secrets::HIDDEN;
use towpath_wire::v1::CopyStatus;

use super::get::connector_table;
use super::secrets::Secrets;
use super::selection::{self, Selection};
use super::{copy, diagnosis, health};
use crate::api::{
    ApiError, ConfigWarning, ConnectorInfo, ConnectorStatus, TaskConfig, TaskStatus, UnitStatus, Verdicts,
    if_found,
};
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{Documents, Format};
use crate::session::{CONCURRENT_REQUESTS, Session};
use crate::style::Style;
use crate::table::Pairs;
use crate::untrusted_text::{sanitize_line, sanitize_trace};

/// The state shown for a newly created connector that has no status yet.
const NO_STATE: &str = "UNASSIGNED";

#[derive(Debug, Args)]
pub(crate) struct DescribeConnectorArgs {
    #[command(flatten)]
    pub(crate) selection: Selection,
    /// Show the configurations of the tasks too
    #[arg(long)]
    pub(crate) tasks_config: bool,
    /// Also show secrets
    #[arg(long)]
    pub(crate) show_secrets: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// The optional parts of a description.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shown {
    pub(super) task_configs: bool,
    pub(super) secrets: bool,
}

/// Everything that `describe` prints for one connector.
struct Description {
    info: ConnectorInfo,
    status: Option<ConnectorStatus>,
    /// The task configurations. `None` unless `--tasks-config` was given.
    task_configs: Option<Vec<TaskConfig>>,
    /// The connector's active topics. `None` if the server does not track topics.
    topics: Option<Vec<String>>,
    /// Diagnostics of the connector instance and its tasks, omitting those with nothing to report.
    diagnostics: Vec<UnitDiagnostics>,
    warnings: Vec<ConfigWarning>,
    /// `None` if the server has no verdicts.
    health: Option<ConnectorHealth>,
    /// The ordered copies of which the connector is the source or the sink.
    copies: Vec<CopyStatus>,
}

pub(super) async fn connectors(
    session: &Session<'_>,
    args: &DescribeConnectorArgs,
) -> Result<(), CommandError> {
    let names = selection::names(session, &args.selection).await?;
    let format = args.output.format();
    let shown = Shown {
        task_configs: args.tasks_config,
        secrets: args.show_secrets,
    };
    describe(session, &names, shown, format).await
}

/// Describes connectors in the given order.
pub(super) async fn describe(
    session: &Session<'_>,
    names: &[String],
    shown: Shown,
    format: Format,
) -> Result<(), CommandError> {
    let mut documents = Documents::new(session.printer, format);
    let requests = stream::iter(names)
        .map(|name| ask(session, name, shown))
        .buffered(CONCURRENT_REQUESTS);
    let mut requests = std::pin::pin!(requests);
    while let Some(mut description) = requests.try_next().await? {
        if format == Format::Table {
            if let (Some(status), Some(verdict)) = (&mut description.status, &description.health) {
                health::show_starting(status, verdict);
            }
            session.printer.lines(&description.lines(session.printer.style()));
            let reasons = description.health.iter().flat_map(|health| &health.reasons);
            let is_shown =
                |warning: &ConfigWarning| reasons.clone().any(|reason| health::covers(reason, warning));
            description.warnings.retain(|warning| !is_shown(warning));
        } else {
            documents.print(&description.document());
            if description
                .info
                .config
                .iter()
                .any(|(_, value)| value == Some(HIDDEN))
                && !shown.secrets
            {
                // Warn that secrets are hidden, because scripts that export configurations would otherwise lose their
                // passwords unnoticed.
                let name = sanitize_line(&description.info.name);
                session.printer.warning(&format!(
                    "{name}: secrets are hidden; add `--show-secrets` to export them"
                ));
            }
        }
        session.print_warnings(&description.info.name, &description.warnings);
    }
    Ok(())
}

async fn ask(session: &Session<'_>, name: &str, shown: Shown) -> Result<Description, CommandError> {
    let cluster = &session.cluster;
    let status = async { if_found(cluster.status(name).await) };
    let task_configs = async {
        if shown.task_configs {
            cluster.task_configs(name).await.map(Some)
        } else {
            Ok(None)
        }
    };
    let topics = async {
        match cluster.topics(name).await {
            Ok(mut topics) => {
                topics.sort();
                Ok(Some(topics))
            }
            // Topic tracking is disabled, or the server is older than Kafka 2.5.
            Err(error) if error.is_forbidden() || error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    };

    // A diagnostics error is only a warning: the rest of the description matters most when workers are failing.
    let diagnostics = async { Ok(cluster.diagnostics(name).await) };
    let answers = try_join!(cluster.connector(name), status, task_configs, topics, diagnostics);
    let (info, status, task_configs, topics, diagnostics) = match answers {
        Ok(answers) => answers,
        Err(error) => return Err(not_found(session, name, error).await),
    };

    let diagnostics = diagnostics.unwrap_or_else(|error| {
        let warning = format!("could not get the diagnostics of connector \"{name}\": {error}");
        session.printer.warning(&warning);
        None
    });
    let units = diagnostics.into_iter().flat_map(|diagnostics| diagnostics.units);

    let copies = Box::pin(copy::statuses(session, &info))
        .await
        .unwrap_or_else(|error| {
            let warning = format!("could not get the tables of connector \"{name}\": {error}");
            session.printer.warning(&sanitize_line(&warning));
            Vec::new()
        });

    let mut description = Description {
        info,
        status,
        task_configs,
        topics,
        diagnostics: units.filter(UnitDiagnostics::has_findings).collect(),
        warnings: session.warnings_of(name).await,
        health: session.verdict_of(name).await,
        copies,
    };

    if let Some(health) = &description.health
        && let Some(status) = &description.status
        && super::health::is_status_outdated(status, health)
    {
        description.status = if_found(cluster.status(name).await)?;
    }
    if !shown.secrets {
        description.hide_secrets(session).await;
    }
    Ok(description)
}

/// Adds the list of existing connectors to a not-found error.
async fn not_found(session: &Session<'_>, name: &str, error: ApiError) -> CommandError {
    if !error.is_not_found() {
        return error.into();
    }
    match session.cluster.statuses().await {
        Ok(statuses) => CommandError::ConnectorNotFound {
            name: name.to_owned(),
            available: format!(
                "\n{}\n",
                connector_table(&statuses, &Verdicts::new(), Style::new(false))
            ),
        },
        Err(error) => error.into(),
    }
}

impl Description {
    /// Masks secrets. If the connector's class cannot be described, as when its workers are down, only the values that
    /// look like secrets are masked, because the user then needs the configuration to find the cause.
    async fn hide_secrets(&mut self, session: &Session<'_>) {
        let of_tasks = self.task_configs.iter().flatten().map(|task| &task.config);
        let mut secrets = Secrets::guess(&of_tasks.chain([&self.info.config]).collect::<Vec<_>>());
        if let Some(class) = self.info.config.get("connector.class")
            && let Err(error) = if_found(secrets.add_declared(session, class).await)
        {
            session.printer.warning(&sanitize_line(&format!(
                "only values that look like secrets are hidden, because `{class}` cannot be described: {error}"
            )));
        }

        secrets.hide_in_config(&mut self.info.config);
        for task in self.task_configs.iter_mut().flatten() {
            secrets.hide_in_config(&mut task.config);
        }
    }

    /// Builds the JSON output: the fields that the Java kcctl prints, followed by the additional ones.
    fn document(&self) -> Map<String, Value> {
        let Value::Object(mut document) = json!(self.info) else {
            return Map::new();
        };
        if let Some(ConnectorStatus { connector, tasks, .. }) = &self.status {
            document.insert(
                "status".to_owned(),
                json!({"connector": connector, "tasks": tasks}),
            );
        }
        if let Some(implementation) = self.implementation() {
            document.insert("implementation".to_owned(), json!(implementation));
        }
        if let Some(task_configs) = &self.task_configs {
            document.insert("task_configs".to_owned(), json!(task_configs));
        }
        if let Some(topics) = &self.topics {
            document.insert("topics".to_owned(), json!(topics));
        }
        if !self.diagnostics.is_empty() {
            document.insert("diagnostics".to_owned(), json!(self.diagnostics));
        }
        if !self.warnings.is_empty() {
            document.insert("warnings".to_owned(), json!(self.warnings));
        }
        if let Some(health) = &self.health {
            document.insert("health".to_owned(), json!(health));
        }
        if !self.copies.is_empty() {
            document.insert("copies".to_owned(), json!(self.copies));
        }
        document
    }

    fn reasons(&self) -> &[HealthReason] {
        self.health
            .as_ref()
            .map_or(&[], |health| health.reasons.as_slice())
    }

    fn implementation(&self) -> Option<&str> {
        self.status.as_ref()?.implementation.as_deref()
    }

    fn lines(&self, style: Style) -> Vec<String> {
        let mut pairs = Pairs::default();
        let kind = self
            .status
            .as_ref()
            .map_or(&self.info.kind, |status| &status.kind);
        pairs.add("Name", &self.info.name);
        if let Some(verdict) = &self.health {
            pairs.add("Health", health::details(verdict, style));
        }
        pairs.add("Type", kind);
        if let Some(implementation) = self.implementation() {
            pairs.add("Implementation", implementation);
        }
        match &self.status {
            Some(status) => {
                add_unit(&mut pairs, "", &status.connector, style);
                add_trace(&mut pairs, "", &status.connector);
            }
            None => {
                let is_starting = self
                    .health
                    .as_ref()
                    .is_some_and(|health| !health.starting.is_empty());
                pairs.add(
                    "State",
                    style.states(if is_starting { STARTING } else { NO_STATE }),
                );
            }
        }
        let mut lines = pairs.lines(str::to_owned);
        lines.extend(self.diagnosis(None, ""));

        lines.push(format!("{}:", style.heading("Config")));
        lines.extend(config_pairs(&self.info.config, "  ").lines(str::to_owned));

        lines.push(format!("{}:", style.heading("Tasks")));
        for task in self.status.iter().flat_map(|status| &status.tasks) {
            lines.push(format!("  {}:", task.id));
            lines.extend(self.task_lines(task, style));
            lines.extend(self.diagnosis(Some(task.id), "    "));
        }

        if let Some(topics) = &self.topics {
            lines.push(format!("{}:", style.heading("Topics")));
            lines.extend(topics.iter().map(|topic| format!("  {topic}")));
        }
        lines.extend(self.copies.iter().flat_map(|status| copy::lines(status, style)));
        lines
    }

    fn diagnosis(&self, task: Option<u32>, indent: &str) -> Vec<String> {
        let unit = self.diagnostics.iter().find(|unit| unit.task == task);
        let lines = unit.map_or_else(Vec::new, |unit| diagnosis::lines(unit, self.reasons(), indent));
        // Error messages can quote record contents, so sanitize them for the terminal.
        lines.iter().map(|line| sanitize_trace(line)).collect()
    }

    fn task_lines(&self, task: &TaskStatus, style: Style) -> Vec<String> {
        let mut pairs = Pairs::default();
        add_unit(&mut pairs, "    ", &task.status, style);
        let config = self
            .task_configs
            .iter()
            .flatten()
            .find(|config| config.id.task == task.id);
        if let Some(config) = config {
            pairs.add_heading("    Config");
            for (key, value) in sorted(&config.config) {
                pairs.add(format!("      {key}"), value);
            }
        }
        add_trace(&mut pairs, "    ", &task.status);
        pairs.lines(|key| match key {
            "    Config" => format!("    {}", style.heading("Config")),
            other => other.to_owned(),
        })
    }
}

fn add_unit(pairs: &mut Pairs, indent: &str, unit: &UnitStatus, style: Style) {
    pairs.add(format!("{indent}State"), style.states(&unit.state));
    pairs.add(format!("{indent}Worker ID"), &unit.worker_id);
}

fn add_trace(pairs: &mut Pairs, indent: &str, unit: &UnitStatus) {
    match (&unit.trace, unit.state.as_str()) {
        // For an unassigned unit, the trace explains why no worker runs it.
        (Some(reason), NO_STATE) => {
            pairs.add(format!("{indent}Reason"), reason);
        }
        // For a FAILED connector or task, the trace is its error. In other states, the trace says what it is waiting
        // for.
        (Some(trace), _) => {
            pairs.add(
                format!("{indent}Trace"),
                sanitize_trace(trace.trim_end()).replace("Caused by", "      Caused by"),
            );
        }
        (None, _) => {}
    }
}

fn config_pairs(config: &towpath_types::ConnectorConfig, indent: &str) -> Pairs {
    let mut pairs = Pairs::default();
    for (key, value) in sorted(config) {
        pairs.add(format!("{indent}{key}"), value);
    }
    pairs
}

fn sorted(config: &towpath_types::ConnectorConfig) -> Vec<(&str, &str)> {
    let mut entries: Vec<_> = config
        .iter()
        .map(|(key, value)| (key, value.unwrap_or("null")))
        .collect();
    entries.sort_unstable();
    entries
}
