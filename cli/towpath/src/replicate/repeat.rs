//! Makes a stored pipeline match a repeated command. Unless something has changed, no database has to be reachable.

use clap::Args;
use towpath_kcctl::embedded::{Client, password_for_removal, sanitize_line};
use towpath_types::{Chain, ConnectorConfig, TargetState, copy};
use towpath_wire::v1::{CreatePipelineRequest, Pipeline, PipelinePlan, UpdateRules};

use super::error::CopyError;

// The options that remove the rules of an earlier run. A doc comment would replace the command's description.
#[derive(Debug, Args)]
pub(super) struct RemovalArgs {
    /// Copy all rows of this table again. The rules of earlier runs stay until an option like this one removes them,
    /// and repeating it has no effect
    #[arg(long = "remove-where", value_name = "TABLE")]
    conditions_to_remove: Vec<String>,
    /// Remove this embedded field
    #[arg(long = "remove-embed", value_name = "TABLE.FIELD")]
    embeds_to_remove: Vec<String>,
    /// Copy these excluded tables again
    #[arg(long, value_name = "GLOBS")]
    remove_exclude_tables: Vec<String>,
    /// Copy these excluded columns again
    #[arg(long, value_name = "TABLE.COLUMN")]
    remove_exclude_columns: Vec<String>,
    /// Copy the values of these masked columns again
    #[arg(long = "remove-mask", value_name = "TABLE.COLUMN")]
    remove_masks: Vec<String>,
}

impl RemovalArgs {
    pub(super) fn to_request(&self) -> UpdateRules {
        UpdateRules {
            remove_conditions: self.conditions_to_remove.clone(),
            remove_embeds: self.embeds_to_remove.clone(),
            remove_exclude_tables: self.remove_exclude_tables.clone(),
            remove_exclude_columns: self.remove_exclude_columns.clone(),
            remove_masks: self.remove_masks.clone(),
        }
    }
}

/// Stops the pipeline's running connectors. Paused connectors copy nothing, and stay paused. Another pipeline
/// runs too, unless it is the only one: then NAME or the directory is wrong.
pub(super) async fn stop(client: &Client<'_>, pipeline: &str) -> Result<(), CopyError> {
    let source = format!("{pipeline}-source");
    let mut running = client.stored(true).await?;
    let has_pipeline = running.contains_key(&source);
    running.retain(|_, connector| connector.state == Some(TargetState::Running));
    for (name, connector) in &running {
        if connector.config.get(copy::SOURCE).unwrap_or(name) == source {
            client.stop(name).await?;
        } else if has_pipeline {
            let text = format!("connector \"{name}\" of another pipeline in this data directory runs too");
            client.printer().warning(&sanitize_line(&text));
        } else {
            return Err(CopyError::OtherPipeline(sanitize_line(name)));
        }
    }
    Ok(())
}

/// Applies the request and resumes the stopped connectors, unless the plan is invalid.
pub(super) async fn update(
    client: &Client<'_>,
    request: &CreatePipelineRequest,
    pipeline: &Pipeline,
) -> Result<PipelinePlan, CopyError> {
    let mut plan = client.create(request).await?;

    advise_on_differences(&mut plan, pipeline);
    warn_of_alias(client, &plan, pipeline);
    if plan.is_valid {
        resume(client, pipeline).await?;
    }
    Ok(plan)
}

fn advise_on_differences(plan: &mut PipelinePlan, pipeline: &Pipeline) {
    let mut fix = "repeat the earlier options; ".to_owned();
    if !has_all_targets(plan, pipeline) {
        fix.push_str("to change `--where`, `--target-schema` or `--embed`, give every target in `--to`; ");
    }
    fix.push_str("or run with `--remove` first, after which all tables are loaded again");
    for finding in plan
        .findings
        .iter_mut()
        .filter(|finding| finding.code == "differs")
    {
        finding.fix.clone_from(&fix);
    }
}

fn has_all_targets(plan: &PipelinePlan, pipeline: &Pipeline) -> bool {
    let mut targets = pipeline.targets.iter();
    targets.all(|target| plan.connectors.iter().any(|planned| planned.name == target.sink))
}

async fn resume(client: &Client<'_>, pipeline: &Pipeline) -> Result<(), CopyError> {
    let stored = client.stored(true).await?;
    let sinks = pipeline.targets.iter().map(|target| &target.sink);
    for name in sinks.chain([&pipeline.source]) {
        if stored.get(name).and_then(|connector| connector.state) == Some(TargetState::Stopped) {
            client.resume(name).await?;
        }
    }
    Ok(())
}

/// Stores the source's new password for a removal. Unlike [`update`], it needs no other options, and no target.
pub(super) async fn update_password(
    client: &Client<'_>,
    url: &str,
    pipeline: &Pipeline,
) -> Result<(), CopyError> {
    const KEY: &str = "database.password";
    let Some(source) = client.stored(false).await?.remove(&pipeline.source) else {
        return Ok(());
    };

    let user = source.config.get("database.user").unwrap_or_default();
    let password = password_for_removal(client.printer(), url, &pipeline.source_url, user);
    if let Some(password) = password.filter(|new| source.config.get(KEY) != Some(new.as_str())) {
        let patch = ConnectorConfig::from_iter([(KEY, password.as_str())]);
        // The server tests the login. `PGPASSWORD` may be the target's, so the stored password can still be right.
        if let Err(error) = client.patch_config(&pipeline.source, &patch).await {
            let text = format!(
                "using the stored password, because the new one failed the checks: {}",
                Chain(&error)
            );
            client.printer().warning(&sanitize_line(&text));
        }
    }
    Ok(())
}

/// Warns that the tables that occupy an added target may be the pipeline's own, under another host name.
fn warn_of_alias(client: &Client<'_>, plan: &PipelinePlan, pipeline: &Pipeline) {
    let is_added = |sink: &str| pipeline.targets.iter().all(|target| target.sink != sink);
    if plan
        .findings
        .iter()
        .any(|finding| finding.code == "taken-name" && is_added(&finding.connector))
    {
        let urls: Vec<_> = pipeline
            .targets
            .iter()
            .map(|target| target.url.as_str())
            .collect();
        let text = format!(
            "the pipeline already copies to {}; if `--to` is another address of the same target, drop \
             nothing, and repeat the earlier address",
            urls.join(" and ")
        );
        client.printer().warning(&sanitize_line(&text));
    }
}
