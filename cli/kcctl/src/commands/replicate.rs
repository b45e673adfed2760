//! `replicate`: creates a CDC source and sinks that keep a copy of a database's tables.

mod adapt;
mod check;
mod create;
mod endpoint;
mod files;
mod parameters;
mod pipeline;
mod references;
mod strimzi;
mod tables;
mod targets;
mod topics;
mod types;
mod wait;

use clap::Args;
use serde_json::json;

use self::pipeline::Pipeline;
use self::strimzi::KafkaConnect;
use super::copy::{Goal, verify_command};
use crate::api::StoredConnectors;
use crate::args::OutputArgs;
use crate::failure::{CommandError, ReplicateError};
use crate::output::{self, Format, Outcomes};
use crate::session::Session;
use crate::untrusted_text::sanitize_trace;

/// The values are parsed by [`Pipeline::from_args`], because clap would repeat an invalid one in its message.
#[derive(Debug, Args)]
pub(crate) struct ReplicateArgs {
    /// Name of the pipeline, and prefix of its topics: letters, digits, `-` and `_`
    #[arg(value_name = "NAME")]
    name: String,
    /// The source: postgresql://, mysql:// or mariadb://USER[:PASSWORD]@HOST[:PORT]/DATABASE, with ?auth=iam for RDS IAM
    #[arg(long, value_name = "URL")]
    from: String,
    /// The target: a database URL, or elasticsearch:// or opensearch://HOST[:PORT][/INDEX_PREFIX], with +https for TLS,
    /// and ?api-key=KEY or ?aws-region=REGION for those logins. With --ordered, repeat it for several targets, or
    /// repeat the command to add one
    #[arg(long, value_name = "URL", required = true)]
    to: Vec<String>,
    /// The tables to copy, as comma-separated globs such as 'public.*,sales.orders' [default: all tables of the schema
    /// `public`, or of the MySQL database]
    #[arg(long, value_name = "GLOBS")]
    tables: Vec<String>,
    /// The tables to omit, as comma-separated globs
    #[arg(long, value_name = "GLOBS")]
    exclude_tables: Vec<String>,
    /// Copy whole transactions, table definitions, cascades and tables without a key, through one ordered topic. If the
    /// source needs preparation, standard output has the SQL script, and nothing is created
    #[arg(long)]
    ordered: bool,
    /// With --ordered, rename the copies of dropped tables instead of dropping them
    #[arg(long, requires = "ordered")]
    keep_dropped: bool,
    /// With --ordered, a rule for a type, column or table, as in 'tinyint(1)=boolean' or 'pages.body=text'. RULE is a type
    /// (text, binary, boolean, keep), what to do with values that the target cannot hold (null, park), rename:NAME for a
    /// column, or rename-table:NAME. Can be repeated; to add a rule to a pipeline, also repeat its existing ones
    #[arg(long = "cast", value_name = "SELECTOR=RULE", requires = "ordered")]
    casts: Vec<String>,
    /// The number of sink tasks. Each table is written by one task. Must be 1 with --ordered
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    tasks: u32,
    /// Adds or replaces a setting of the source connector
    #[arg(long, value_name = "KEY=VALUE")]
    source_config: Vec<String>,
    /// Adds or replaces a setting of each sink connector
    #[arg(long, value_name = "KEY=VALUE")]
    sink_config: Vec<String>,
    /// Only run the checks, and print the connectors as a file for `kcctl apply`
    #[arg(long)]
    dry_run: bool,
    /// Create nothing, and print the connectors as resources of this Strimzi `KafkaConnect`, for `kubectl apply`. With
    /// --dry-run, a target that has data or an existing slot is only a warning
    #[arg(long, value_name = "NAMESPACE/NAME", conflicts_with = "wait")]
    strimzi: Option<String>,
    /// Wait until the existing rows have been copied. --timeout limits only how long the pipeline may be blocked
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &ReplicateArgs) -> Result<(), CommandError> {
    let result = Box::pin(replicate(session, args)).await;
    if let Err(CommandError::Replicate(ReplicateError::Checks { script, .. })) = &result
        && !script.is_empty()
    {
        // On standard error, a name that equals a password would be masked.
        match args.output.format() {
            Format::Table => session.printer.line(&sanitize_trace(script)),
            format => output::print(session.printer, format, &json!({"script": script})),
        }
    }
    result
}

async fn replicate(session: &Session<'_>, args: &ReplicateArgs) -> Result<(), CommandError> {
    let mut pipeline = Pipeline::from_args(args)?;
    let strimzi = args
        .strimzi
        .as_deref()
        .map(|text| KafkaConnect::parse(text, &pipeline));
    let strimzi = strimzi.transpose()?;
    session.printer.hide(pipeline.secrets());
    for warning in &pipeline.warnings {
        session.printer.warning(warning);
    }
    let stored = session.cluster.stored(true).await?;
    create::require_same_format(&pipeline, &stored)?;
    pipeline.keep_identity(&stored);
    pipeline.name_sinks(&stored);
    let differences = create::differences(&pipeline, &stored);
    if strimzi.is_none() && has_changes(&pipeline, &stored) {
        session.warn_of_operator().await;
    }
    if args.dry_run || strimzi.is_some() {
        check::run(session, &mut pipeline, &stored, args.dry_run).await?;
        if !differences.is_empty() {
            let text = format!("the pipeline exists, but {}", differences.join(", and "));
            session.printer.warning(&text);
        }
        // The API shows offsets and topics only for a connector that exists, so they cannot be checked.
        if strimzi.is_some() && !stored.contains_key(&pipeline.source.name) {
            session.printer.warning(
                "if a deleted pipeline had this NAME, the resources continue from its offsets and topics, and may \
                 not copy the existing rows; for a new copy, choose an unused NAME",
            );
        }
        match strimzi {
            Some(cluster) => cluster.print(session.printer, &pipeline, args.output.format()),
            None => files::print(session.printer, &pipeline, args.output.format()),
        }
        return Ok(());
    }
    if !differences.is_empty() {
        let name = pipeline.name;
        return Err(ReplicateError::Differs { name, differences }.into());
    }
    Box::pin(create_and_wait(session, args, pipeline, &stored)).await
}

async fn create_and_wait(
    session: &Session<'_>,
    args: &ReplicateArgs,
    mut pipeline: Pipeline,
    stored: &StoredConnectors,
) -> Result<(), CommandError> {
    let has_idle = create::warn_of_idle(session, &pipeline, stored);
    let mut tables = None;
    if has_changes(&pipeline, stored) {
        tables = Some(check::run(session, &mut pipeline, stored, false).await?);
        create::run(session, &pipeline, stored).await?;
    }
    let casts = Box::pin(create::add_casts(session, &pipeline, stored)).await?;
    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    list_connectors(&pipeline, stored, &mut outcomes);
    let source = &pipeline.source.name;
    let sinks = Vec::from_iter(pipeline.sinks.iter().map(|sink| sink.name.clone()));
    let mut result = Ok(());
    if args.wait && args.ordered {
        let goal = Goal {
            source,
            sinks: &sinks,
            resync_id: 0,
            tables: &[],
            casts,
            must_catch_up: stored.contains_key(source) && (tables.is_some() || !has_idle),
        };
        result = Box::pin(goal.wait(session, &mut outcomes)).await;
    } else if args.wait {
        let waiting = wait::Waiting::new(session, &pipeline, tables, args.output.format());
        result = Box::pin(waiting.until_copied(&mut outcomes)).await;
    }
    outcomes.finish();
    if result.is_ok() && args.output.format() == Format::Table {
        for sink in &sinks {
            let text = format!("To check the copy, run `{}`", verify_command(source, sink));
            session.printer.note(&text);
        }
    }
    result
}

fn has_changes(pipeline: &Pipeline, stored: &StoredConnectors) -> bool {
    pipeline
        .sinks
        .iter()
        .any(|sink| create::is_affected(sink, stored))
}

fn list_connectors(pipeline: &Pipeline, stored: &StoredConnectors, outcomes: &mut Outcomes<'_>) {
    for connector in pipeline.connectors() {
        let name = &connector.name;
        let (action, sentence) = match stored.get(name) {
            None => ("created", format!("Created connector {name}")),
            Some(_) if create::is_affected(connector, stored) => {
                ("updated", format!("Updated connector {name}"))
            }
            Some(_) => ("unchanged", format!("Connector {name} is unchanged")),
        };
        outcomes.add(&sentence, json!({"name": name, "action": action}));
    }
}
