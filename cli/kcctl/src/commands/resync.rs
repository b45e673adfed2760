//! `resync`: makes a pipeline load tables again.

use clap::Args;
use serde_json::json;
use towpath_rest::shell_word;
use towpath_types::copy::{DEFAULT_SCHEMA, SOURCE};
use towpath_wire::v1;

use super::backfill::warn_of_unknown_outcome;
use super::copy::{Goal, sinks_of};
use super::replicate::until_copied;
use crate::api::StoredConnectors;
use crate::args::OutputArgs;
use crate::failure::{CommandError, CopyError, ReplicateError, listed};
use crate::output::Outcomes;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
pub(crate) struct ResyncArgs {
    /// Name of the pipeline, or of one of its connectors
    #[arg(value_name = "PIPELINE NAME")]
    name: String,
    /// Copied tables, each as `schema.table`, or as `database.table` for MySQL and MariaDB [default: all]
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// Wait until readers see the loaded rows. --timeout limits only how long the pipeline may be blocked
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &ResyncArgs) -> Result<(), CommandError> {
    let stored = session.cluster.stored(true).await?;
    match find_ordered_source(&stored, &args.name) {
        Some(source) => Box::pin(resync_ordered(session, args, &stored, source)).await,
        None => Box::pin(resync_topic_per_table(session, args, &stored)).await,
    }
}

/// Requests the resync of an ordered copy. The request goes to the source connector, which need not belong to a
/// pipeline.
async fn resync_ordered(
    session: &Session<'_>,
    args: &ResyncArgs,
    stored: &StoredConnectors,
    source: &str,
) -> Result<(), CommandError> {
    // The same default as in `replicate --tables`.
    let schema = sinks_of(stored, source).find_map(|(_, config)| config.get(DEFAULT_SCHEMA));
    let prefix = format!("{}.", schema.unwrap_or("public"));
    let qualified = |table: &String| format!("{}{table}", if table.contains('.') { "" } else { &prefix });
    let tables: Vec<_> = args.tables.iter().map(qualified).collect();

    let request = v1::ResyncRequest {
        connector: source.to_owned(),
        tables: tables.clone(),
    };
    let accepted = session.cluster.resync(request).await;
    let accepted = accepted.inspect_err(|error| warn_of_unknown_outcome(session, source, error))?;

    let mut outcomes = report(session, args, source, &tables, &accepted);
    let mut result = Ok(());
    if args.wait && accepted.sinks.is_empty() {
        result = Err(CopyError::NoSink(source.to_owned()).into());
    } else if args.wait {
        let goal = Goal {
            source,
            sinks: &accepted.sinks,
            resync_id: accepted.id,
            tables: &tables,
            ..Goal::default()
        };
        result = Box::pin(goal.wait(session, &mut outcomes)).await;
    }

    outcomes.finish();
    result
}

async fn resync_topic_per_table(
    session: &Session<'_>,
    args: &ResyncArgs,
    stored: &StoredConnectors,
) -> Result<(), CommandError> {
    let name = &args.name;
    let pipelines = session.cluster.pipelines().await?;
    let has_connector = |pipeline: &&v1::Pipeline| {
        pipeline.source == *name || pipeline.targets.iter().any(|target| target.sink == *name)
    };
    let named = pipelines.iter().find(|pipeline| pipeline.name == *name);
    let pipeline = match named.or_else(|| pipelines.iter().find(has_connector)) {
        Some(pipeline) => pipeline,
        None if stored.contains_key(name) => return Err(CopyError::NoPipeline(name.clone()).into()),
        None => return Err(CopyError::NotFound(name.clone()).into()),
    };

    let request = v1::ResyncPipelineRequest {
        name: pipeline.name.clone(),
        tables: args.tables.clone(),
    };
    let accepted = session.cluster.resync_pipeline(request).await;
    let accepted = accepted.inspect_err(|error| warn_of_unknown_outcome(session, &pipeline.source, error))?;

    let mut outcomes = report(session, args, &pipeline.source, &args.tables, &accepted);
    let mut result = Ok(());
    if args.wait {
        result = Box::pin(until_copied(
            session,
            &pipeline.name,
            &[],
            args.output.format(),
            &mut outcomes,
        ))
        .await;
    }

    outcomes.finish();
    result.map_err(|error| match error {
        CommandError::Replicate(error) => ReplicateError::DuringResync(Box::new(error)).into(),
        other => other,
    })
}

fn report<'a>(
    session: &Session<'a>,
    args: &ResyncArgs,
    source: &str,
    tables: &[String],
    accepted: &v1::ResyncResponse,
) -> Outcomes<'a> {
    let mut what = if tables.is_empty() {
        "all tables".to_owned()
    } else {
        listed(tables)
    };
    if accepted.sinks.len() > 1 {
        what += &format!(" in {}", listed(&accepted.sinks));
    }

    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    outcomes.add(
        &sanitize_line(&format!("Requested a resync of {what}")),
        json!({"name": source, "action": "requested", "tables": tables, "id": accepted.id}),
    );
    if accepted.target_state != "RUNNING" {
        session.printer.warning(&sanitize_line(&format!(
            "the resync starts when {source} runs; `kcctl resume connector {}` resumes it",
            shell_word(source)
        )));
    }
    outcomes
}

/// Finds the source connector of an ordered copy by name. A pipeline's name is its source's `topic.prefix`.
fn find_ordered_source<'a>(stored: &'a StoredConnectors, name: &str) -> Option<&'a str> {
    let by_prefix = stored
        .iter()
        .filter(|(_, connector)| connector.config.get("topic.prefix").map(str::trim) == Some(name));
    let mut candidates = by_prefix.chain(stored.get_key_value(name));
    let (name, connector) = candidates.find(|(_, connector)| connector.config.is_ordered_copy())?;
    Some(connector.config.get(SOURCE).map_or(name.as_str(), str::trim))
}
