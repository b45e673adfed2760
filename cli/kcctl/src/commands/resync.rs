//! `resync`: makes an ordered copy load tables again.

use clap::Args;
use serde_json::json;
use towpath_rest::shell_word;
use towpath_types::copy::SOURCE;
use towpath_wire::v1;

use super::backfill::warn_of_unknown_outcome;
use super::copy::Goal;
use crate::api::StoredConnectors;
use crate::args::OutputArgs;
use crate::failure::{CommandError, CopyError, listed};
use crate::output::Outcomes;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ResyncArgs {
    /// Name of the pipeline, or of one of its connectors
    #[arg(value_name = "NAME")]
    name: String,
    /// Copied tables, each as `schema.table` [default: all]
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
    let source = find_source(&stored, &args.name)?;
    // As in `replicate --tables`, the default schema is `public`.
    let qualified = |table: &String| format!("{}{table}", if table.contains('.') { "" } else { "public." });
    let tables: Vec<_> = args.tables.iter().map(qualified).collect();
    let request = v1::ResyncRequest {
        connector: source.to_owned(),
        tables: tables.clone(),
    };
    let accepted = session.cluster.resync(request).await;
    let accepted = accepted.inspect_err(|error| warn_of_unknown_outcome(session, source, error))?;
    let what = if tables.is_empty() {
        "all tables".to_owned()
    } else {
        listed(&tables)
    };
    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    outcomes.add(
        &format!("Requested a resync of {what}"),
        json!({"name": source, "action": "requested", "tables": tables, "id": accepted.id}),
    );
    if accepted.target_state != "RUNNING" {
        session.printer.warning(&format!(
            "the resync starts when {source} runs; `kcctl resume connector {}` resumes it",
            shell_word(source)
        ));
    }
    let mut result = Ok(());
    if args.wait {
        result = Err(CopyError::NoSink(source.to_owned()).into());
        for sink in &accepted.sinks {
            let goal = Goal {
                source,
                sink,
                resync_id: accepted.id,
                tables: &tables,
            };
            result = Box::pin(goal.wait(session, &mut outcomes)).await;
            if result.is_err() {
                break;
            }
        }
    }
    outcomes.finish();
    result
}

/// A pipeline's name is its source's `topic.prefix`.
fn find_source<'a>(stored: &'a StoredConnectors, name: &str) -> Result<&'a str, CopyError> {
    let by_prefix = stored
        .iter()
        .filter(|(_, connector)| connector.config.get("topic.prefix").map(str::trim) == Some(name));
    let candidates = by_prefix.chain(stored.get_key_value(name));
    match candidates.min_by_key(|(_, connector)| !connector.config.is_ordered_copy()) {
        None => Err(CopyError::NotFound(name.to_owned())),
        Some((name, connector)) if connector.config.is_ordered_copy() => {
            Ok(connector.config.get(SOURCE).map_or(name.as_str(), str::trim))
        }
        Some((name, _)) => Err(CopyError::NotOrdered(name.clone())),
    }
}
