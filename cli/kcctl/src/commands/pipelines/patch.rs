//! `patch pipeline`: adds or removes tables and rules, or switches to the ordered format.

use std::collections::BTreeSet;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use serde_json::json;
use towpath_wire::v1;

use super::plan::{self, KEEP};
use crate::args::OutputArgs;
use crate::commands::copy::{Goal, LIVE};
use crate::commands::replicate::until_copied;
use crate::failure::{Attempt, CommandError, listed};
use crate::output::Outcomes;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct PatchPipelineArgs {
    /// Name of the pipeline
    #[arg(value_name = "PIPELINE NAME", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Also copy these tables, written as in `replicate --tables`
    #[arg(long, value_name = "GLOBS", group = "change")]
    add_tables: Vec<String>,
    /// Let added tables overwrite what an ordered pipeline of this name has copied before
    #[arg(long, requires = "add_tables")]
    adopt: bool,
    /// Stop updating these tables. Their copies remain
    #[arg(long, value_name = "GLOBS", group = "change")]
    remove_tables: Vec<String>,
    /// Remove these columns from the copies, written as in `replicate --exclude-columns`
    #[arg(long, value_name = "TABLE.COLUMN", group = "change")]
    exclude_columns: Vec<String>,
    /// Copy these excluded columns again
    #[arg(long, value_name = "TABLE.COLUMN", group = "change")]
    remove_exclude_columns: Vec<String>,
    /// Set or replace the mask of these columns, and reload their tables
    #[arg(long = "mask", value_name = "TABLE.COLUMN[=HOW]", group = "change")]
    masks: Vec<String>,
    /// Copy the values of these masked columns again
    #[arg(long = "remove-mask", value_name = "TABLE.COLUMN", group = "change")]
    remove_masks: Vec<String>,
    /// Set or replace a table's row condition, and reload the table
    #[arg(long = "where", value_name = "TABLE: CONDITION", group = "change")]
    conditions: Vec<String>,
    /// Copy all rows of this table again
    #[arg(long = "remove-where", value_name = "TABLE", group = "change")]
    remove_conditions: Vec<String>,
    /// Move the copies of a schema's tables, in all targets
    #[arg(long = "target-schema", value_name = "SOURCE=TARGET", group = "change")]
    target_schemas: Vec<String>,
    /// Move the copies of this schema's tables back to their default place
    #[arg(long = "remove-target-schema", value_name = "SOURCE", group = "change")]
    remove_target_schemas: Vec<String>,
    /// Set or replace an embedded field, in all search targets
    #[arg(long = "embed", value_name = "TABLE.FIELD: JOINS", group = "change")]
    embeds: Vec<String>,
    /// Remove this embedded field
    #[arg(long = "remove-embed", value_name = "TABLE.FIELD", group = "change")]
    remove_embeds: Vec<String>,
    /// Switch to the ordered format. This cannot be undone
    #[arg(long, group = "change", conflicts_with_all = ["add_tables", "remove_tables"])]
    ordered: bool,
    /// Only run the checks
    #[arg(long)]
    dry_run: bool,
    /// Wait until the copy has the change
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(session: &Session<'_>, args: &PatchPipelineArgs) -> Result<(), CommandError> {
    let before = session.cluster.pipeline(&args.name).await?;
    session.warn_of_operator().await;

    let request = v1::ChangePipelineRequest {
        name: args.name.clone(),
        add_tables: args.add_tables.clone(),
        remove_tables: args.remove_tables.clone(),
        ordered: args.ordered,
        dry_run: args.dry_run,
        return_findings: true,
        adopt: args.adopt,
        conditions: args.conditions.clone(),
        remove_conditions: args.remove_conditions.clone(),
        target_schemas: args.target_schemas.clone(),
        remove_target_schemas: args.remove_target_schemas.clone(),
        embeds: args.embeds.clone(),
        remove_embeds: args.remove_embeds.clone(),
        exclude_columns: args.exclude_columns.clone(),
        masks: args.masks.clone(),
        remove_exclude_columns: args.remove_exclude_columns.clone(),
        remove_masks: args.remove_masks.clone(),
    };

    session
        .printer
        .waiting_for("the checks of the source and the target");
    let change = async || session.cluster.change_pipeline(&request).await;
    let plan = session.submit_pipeline(args.dry_run, change).await?;
    plan::report(session, &plan, args.output.format(), Attempt::Change)?;

    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    if args.dry_run {
        preview(&plan, &mut outcomes);
    } else {
        plan::list_connectors(&plan, &mut outcomes);
    }

    let mut result = Ok(());
    if args.wait {
        result = Box::pin(wait(session, args, &before, &plan, &mut outcomes)).await;
    }
    outcomes.finish();
    result
}

fn preview(plan: &v1::PipelinePlan, outcomes: &mut Outcomes<'_>) {
    for v1::PlannedConnector { name, action, .. } in &plan.connectors {
        let (action, sentence) = match action.as_str() {
            KEEP => ("unchanged", format!("Connector {name} is unchanged")),
            _ => ("update", format!("Would update connector {name}")),
        };
        outcomes.add(&sanitize_line(&sentence), json!({"name": name, "action": action}));
    }
    if !plan.tables.is_empty() {
        let sentence = sanitize_line(&format!("Would copy {}", listed(&plan.tables)));
        outcomes.add(&sentence, json!({"tables": plan.tables, "action": "copy"}));
    }
}

/// Waits until the copy has the change. The server does not count reports from before the change. An ordered sink must
/// also confirm each table, because a new leader cannot tell which configuration a report follows.
async fn wait(
    session: &Session<'_>,
    args: &PatchPipelineArgs,
    before: &v1::Pipeline,
    plan: &v1::PipelinePlan,
    outcomes: &mut Outcomes<'_>,
) -> Result<(), CommandError> {
    if !before.ordered && !args.ordered {
        return Box::pin(until_copied(
            session,
            &args.name,
            &plan.tables,
            args.output.format(),
            outcomes,
        ))
        .await;
    }

    let selected: BTreeSet<_> = plan.tables.iter().collect();
    let mut added = BTreeSet::new();
    let mut removed = BTreeSet::new();
    // Find the added and removed tables. Skip that after a switch to the ordered format, when all tables are awaited,
    // and if the plan has no tables because the source was not checked.
    for target in before
        .targets
        .iter()
        .filter(|_| before.ordered && !selected.is_empty())
    {
        let live = target.tables.iter().filter(|table| table.state == LIVE);
        let live: BTreeSet<_> = live.map(|table| &table.name).collect();
        added.extend(selected.difference(&live).copied());
        let known = target.tables.iter().map(|table| &table.name);
        removed.extend(known.filter(|name| !selected.contains(name)));
    }

    let [added, removed] = [added, removed].map(|names| names.into_iter().cloned().collect::<Vec<_>>());
    let sinks: Vec<_> = before.targets.iter().map(|target| target.sink.clone()).collect();
    let goal = Goal {
        source: &before.source,
        sinks: &sinks,
        resync_id: 0,
        tables: &added,
        added: &added,
        removed: &removed,
        must_catch_up: plan::must_catch_up(plan),
        // A changed rule reloads only some tables, so the row counts of the others are outdated.
        is_continued: !args.ordered && args.add_tables.is_empty() && args.remove_tables.is_empty(),
    };
    Box::pin(goal.wait(session, outcomes)).await
}
