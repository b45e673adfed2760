//! `replicate`: asks the server to check or create a pipeline, which keeps a copy of a database's tables.

pub(crate) mod files;
mod strimzi;
mod wait;

use std::collections::BTreeMap;

use clap::Args;
use towpath_types::ErrorCode;
use towpath_wire::v1;

use self::strimzi::KafkaConnect;
pub(super) use self::wait::until_copied;
use super::copy::{Goal, verify_command};
use super::pipelines::plan;
use crate::api::if_found;
use crate::args::OutputArgs;
use crate::failure::{Attempt, CommandError, ReplicateError};
use crate::libpq::{self, Client};
use crate::output::{Format, Outcomes};
use crate::passwords;
use crate::printer::Printer;
use crate::session::Session;

const MAX_NAME_LENGTH: usize = 64;
const CHECKS: &str = "the checks of the source and the target";

/// The options that `towpath replicate` also has. clap does not parse the URLs and settings, because it would repeat
/// an invalid one in its message.
#[derive(Debug, Args)]
pub struct PipelineArgs {
    /// Name of the pipeline, and prefix of its topics: letters, digits, `-` and `_`
    #[arg(value_name = "NAME")]
    pub name: String,
    /// The source: postgresql://, mysql:// or mariadb://USER[:PASSWORD]@HOST[:PORT]/DATABASE, with ?auth=iam for RDS IAM
    #[arg(long, value_name = "URL", required = true)]
    from: Option<String>,
    /// The target: a database URL, including clickhouse://, or
    /// elasticsearch:// or opensearch://HOST[:PORT][/INDEX_PREFIX], with +https for TLS,
    /// and ?api-key=KEY or ?aws-region=REGION for those logins. `kcctl get plugins` lists the targets of plugins.
    /// Repeat the option for several targets, or repeat the command to add one
    #[arg(long, value_name = "URL", required = true)]
    to: Vec<String>,
    /// The tables to copy, as comma-separated globs such as 'public.*,sales.orders' [default: all tables of the schema
    /// `public`, or of the MySQL database; with --embed and only search targets, the tables that the rules name]
    #[arg(long, value_name = "GLOBS")]
    tables: Vec<String>,
    /// The tables to omit, as comma-separated globs
    #[arg(long, value_name = "GLOBS")]
    exclude_tables: Vec<String>,
    /// The columns to omit, as comma-separated globs such as 'users.password_hash,*.api_key'. Can be added
    /// later, which removes them from the copy
    #[arg(long, value_name = "TABLE.COLUMN")]
    exclude_columns: Vec<String>,
    /// Replace the values of these columns. HOW is stars (the default), hash:SALT, truncate:N, or none
    /// to copy a column that is suspected of holding secrets. Can be repeated, and added later
    #[arg(long = "mask", value_name = "TABLE.COLUMN[=HOW]")]
    masks: Vec<String>,
    /// Rename the copies of dropped tables instead of dropping them
    #[arg(long)]
    keep_dropped: bool,
    /// Make all tables wait while one cannot take changes, not only those that share transactions with it
    #[arg(long)]
    lockstep: bool,
    /// A rule for a type, column or table, as in 'tinyint(1)=boolean' or 'pages.body=text'. RULE is a type
    /// (text, binary, boolean, float, decimal(P,S), keep), what to do with values that the target cannot hold (null,
    /// replace, park), rename:NAME for a column, or rename-table:NAME. Can be repeated; to add a rule to a pipeline, also
    /// repeat its existing ones
    #[arg(long = "cast", value_name = "SELECTOR=RULE")]
    casts: Vec<String>,
    /// Copy only the rows of a table that match, as in "articles: status = 'published'". Can be repeated
    #[arg(long = "where", value_name = "TABLE: CONDITION")]
    conditions: Vec<String>,
    /// Put the tables of a schema or MySQL database into another schema, as in public=shop. A target
    /// without schemas uses it as a prefix. Can be repeated
    #[arg(long = "target-schema", value_name = "SOURCE=TARGET")]
    target_schemas: Vec<String>,
    /// Add joined rows to the documents in search targets, as in
    /// 'articles.author: authors(name) ON author_id=id'. Can be repeated
    #[arg(long = "embed", value_name = "TABLE.FIELD: JOINS")]
    embeds: Vec<String>,
    /// Overwrite the copy that a removed pipeline of this name has left, including what applications have
    /// written to it since
    #[arg(long)]
    adopt: bool,
    /// Copy whole transactions, table definitions, cascades and tables without a key, through one ordered topic. This is the
    /// default for a new pipeline. If the source needs preparation, standard output has the SQL script, and nothing is created
    #[arg(long)]
    ordered: bool,
    /// With --topic-per-table, the number of sink tasks. Each table is written by one task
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
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReplicateArgs {
    #[command(flatten)]
    pipeline: PipelineArgs,
    /// Send each table through its own topic, as Debezium's change events. Such a pipeline has one target, and no rules for
    /// rows, columns or types. A repeated command keeps its pipeline's format
    #[arg(long, conflicts_with_all = ["ordered", "adopt"])]
    topic_per_table: bool,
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
    let printer = session.printer;
    let format = args.output.format();
    let mut request = request(&args.pipeline)?;
    apply_libpq_variables(printer, &mut request, Client::Workers)?;
    let strimzi = args
        .strimzi
        .as_deref()
        .map(|text| KafkaConnect::parse(text, &request.name));
    let strimzi = strimzi.transpose()?;

    request.ordered = is_ordered(session, args).await?;

    let is_check = args.pipeline.dry_run || strimzi.is_some();
    let submit = async |request: &v1::CreatePipelineRequest| {
        if is_check {
            check(session, request).await
        } else {
            unless_interrupted(create(session, request), ReplicateError::InterruptedRequest).await
        }
    };

    let mut plan = Box::pin(submit(&request)).await?;
    // Add local passwords only after a login has failed without one, because a cluster must not store a password that
    // it does not need.
    if add_passwords(printer, &mut request, |field| lacks_password(&plan, field)) {
        plan = Box::pin(submit(&request)).await?;
    }

    if strimzi.is_none() && plan::has_changes(&plan) {
        session.warn_of_operator().await;
    }
    plan::report(session, &plan, format, Attempt::Create)?;
    match strimzi {
        Some(cluster) => cluster.print(printer, &plan, format),
        None if args.pipeline.dry_run => files::print(printer, &plan, format),
        None => Box::pin(list_and_wait(session, args, &plan, request.ordered)).await?,
    }
    Ok(())
}

/// Without an option, an existing pipeline keeps its format, and a new one is ordered.
async fn is_ordered(session: &Session<'_>, args: &ReplicateArgs) -> Result<bool, CommandError> {
    if args.pipeline.ordered || args.topic_per_table {
        return Ok(args.pipeline.ordered);
    }
    let source = format!("{}-source", args.pipeline.name);
    let stored = if_found(session.cluster.connector(&source).await)?;
    Ok(stored.is_none_or(|source| source.config.is_ordered_copy()))
}

pub(crate) async fn check(
    session: &Session<'_>,
    request: &v1::CreatePipelineRequest,
) -> Result<v1::PipelinePlan, CommandError> {
    session.printer.waiting_for(CHECKS);
    let send = async || session.cluster.check_pipeline(request).await;
    Ok(session.submit_pipeline(true, send).await?)
}

pub(crate) async fn create(
    session: &Session<'_>,
    request: &v1::CreatePipelineRequest,
) -> Result<v1::PipelinePlan, CommandError> {
    session.printer.waiting_for(CHECKS);
    let send = async || session.cluster.create_pipeline(request).await;
    Ok(session.submit_pipeline(false, send).await?)
}

pub(crate) fn apply_libpq_variables(
    printer: &Printer,
    request: &mut v1::CreatePipelineRequest,
    client: Client,
) -> Result<(), ReplicateError> {
    let targets = request.target_urls.iter_mut().map(|url| ("--to", url));
    for (flag, url) in std::iter::once(("--from", &mut request.source_url)).chain(targets) {
        let applied = libpq::apply_variables(url, client, &crate::config::variable)?;
        let added = Vec::from_iter(applied.split(['?', '&']).filter(|part| !url.contains(part)));
        if !added.is_empty() {
            printer.status(&format!(
                "Using `{}` for `{flag}`, as psql would",
                added.join("&")
            ));
        }
        *url = applied;
    }
    Ok(())
}

/// Adds local passwords to the URLs of the fields that need one. Returns whether it has added any.
pub fn add_passwords(
    printer: &Printer,
    request: &mut v1::CreatePipelineRequest,
    is_needed: impl Fn(&str) -> bool,
) -> bool {
    let source = std::iter::once(("source_url", "--from", &mut request.source_url));
    let targets = request
        .target_urls
        .iter_mut()
        .map(|url| ("target_urls", "--to", url));
    let mut has_added = false;
    for (_, flag, url) in source.chain(targets).filter(|(field, ..)| is_needed(field)) {
        if let Some(completed) = passwords::complete(printer, url) {
            printer.status(&format!(
                "Using the password in {} for `{flag}`",
                completed.origin
            ));
            *url = completed.url;
            has_added = true;
        }
    }
    has_added
}

/// Whether the login of a URL in this field failed for lack of a password.
fn lacks_password(plan: &v1::PipelinePlan, field: &str) -> bool {
    let is_other_url =
        |name: &String| ["source_url", "target_urls"].contains(&name.as_str()) && name != field;
    plan.findings.iter().any(|finding| {
        let is_about_other = [&finding.field, &finding.key].into_iter().any(is_other_url);
        let needs_password = finding.code == ErrorCode::NeedsPassword.as_str();
        finding.severity == "ERROR" && needs_password && !is_about_other
    })
}

/// Fails with `error` after Ctrl-C.
async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, impl Into<CommandError>>>,
    error: ReplicateError,
) -> Result<T, CommandError> {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => Err(error.into()),
        result = work => result.map_err(Into::into),
    }
}

pub(crate) fn request(args: &PipelineArgs) -> Result<v1::CreatePipelineRequest, ReplicateError> {
    // Check the name here although the server checks it too, because the server logs the name, which may be a misplaced
    // URL with a password.
    let name = args.name.clone();
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.is_empty() || name.len() > MAX_NAME_LENGTH || !name.chars().all(is_valid) {
        return Err(ReplicateError::Name(MAX_NAME_LENGTH));
    }

    let mut sink_config = parse_settings(&args.sink_config, "--sink-config")?;
    if args.lockstep {
        sink_config.insert(towpath_types::copy::LOCKSTEP.to_owned(), "true".to_owned());
    }

    Ok(v1::CreatePipelineRequest {
        name,
        source_url: args.from.clone().unwrap_or_default(),
        target_urls: args.to.clone(),
        tables: args.tables.clone(),
        exclude_tables: args.exclude_tables.clone(),
        ordered: true,
        keep_dropped: args.keep_dropped,
        casts: args.casts.clone(),
        tasks: Some(args.tasks),
        source_config: parse_settings(&args.source_config, "--source-config")?,
        sink_config,
        allow_existing: args.dry_run,
        return_findings: true,
        conditions: args.conditions.clone(),
        target_schemas: args.target_schemas.clone(),
        embeds: args.embeds.clone(),
        exclude_columns: args.exclude_columns.clone(),
        masks: args.masks.clone(),
        update_rules: None,
        adopt: args.adopt,
    })
}

fn parse_settings(
    pairs: &[String],
    option: &'static str,
) -> Result<BTreeMap<String, String>, ReplicateError> {
    let parse = |pair: &String| match pair.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        _ => Err(ReplicateError::Setting(option)),
    };
    pairs.iter().map(parse).collect()
}

async fn list_and_wait(
    session: &Session<'_>,
    args: &ReplicateArgs,
    plan: &v1::PipelinePlan,
    is_ordered: bool,
) -> Result<(), CommandError> {
    let format = args.output.format();
    let mut outcomes = Outcomes::new(session.printer, format);
    plan::list_connectors(plan, &mut outcomes);

    let mut names = plan.connectors.iter().map(|connector| connector.name.clone());
    let source = names.next().unwrap_or_default();
    let sinks: Vec<_> = names.collect();
    let mut result = Ok(());
    if args.wait && is_ordered {
        let goal = Goal {
            source: &source,
            sinks: &sinks,
            must_catch_up: plan::must_catch_up(plan),
            ..Goal::default()
        };
        let copied = Box::pin(goal.wait(session, &mut outcomes));
        result = unless_interrupted(copied, ReplicateError::InterruptedOrdered).await;
    } else if args.wait {
        result = Box::pin(until_copied(
            session,
            &args.pipeline.name,
            &plan.tables,
            format,
            &mut outcomes,
        ))
        .await;
    }
    outcomes.finish();

    if result.is_ok() && format == Format::Table {
        let commands = match session.resolve_pipeline(&args.pipeline.name).await {
            Ok(Some(_)) => vec![verify_command(&args.pipeline.name, "")],
            _ => sinks.iter().map(|sink| verify_command(&source, sink)).collect(),
        };
        for command in commands {
            let text = format!("To check the copy, run `{command}`");
            session.printer.note(&text);
        }
    }
    result
}
