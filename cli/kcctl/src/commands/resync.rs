//! `resync`: makes an ordered copy load tables again.

use clap::Args;
use serde_json::json;
use towpath_rest::shell_word;
use towpath_types::copy::{DEFAULT_SCHEMA, SOURCE};
use towpath_wire::v1;

use super::backfill::warn_of_unknown_outcome;
use super::copy::{Goal, sinks_of};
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
    let source = find_source(&stored, &args.name)?;
    // The same default as in `replicate --tables`.
    let schema = sinks_of(&stored, source).find_map(|(_, config)| config.get(DEFAULT_SCHEMA));
    let prefix = format!("{}.", schema.unwrap_or("public"));
    let qualified = |table: &String| format!("{}{table}", if table.contains('.') { "" } else { &prefix });
    let tables: Vec<_> = args.tables.iter().map(qualified).collect();
    let request = v1::ResyncRequest {
        connector: source.to_owned(),
        tables: tables.clone(),
    };
    let accepted = session.cluster.resync(request).await;
    let accepted = accepted.inspect_err(|error| warn_of_unknown_outcome(session, source, error))?;
    let mut what = if tables.is_empty() {
        "all tables".to_owned()
    } else {
        listed(&tables)
    };
    if accepted.sinks.len() > 1 {
        what += &format!(" in {}", listed(&accepted.sinks));
    }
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
    if args.wait && accepted.sinks.is_empty() {
        result = Err(CopyError::NoSink(source.to_owned()).into());
    } else if args.wait {
        let goal = Goal {
            source,
            sinks: &accepted.sinks,
            resync_id: accepted.id,
            tables: &tables,
            casts: None,
            must_catch_up: false,
        };
        result = Box::pin(goal.wait(session, &mut outcomes)).await;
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
