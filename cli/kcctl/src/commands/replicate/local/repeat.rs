//! Makes a stored pipeline match a repeated command. Unless something has changed, no database has to be reachable.

use towpath_types::{Chain, ConnectorConfig, TargetState, copy};
use towpath_wire::v1::{ChangePipelineRequest, CreatePipelineRequest, Pipeline, PipelinePlan};

use crate::api::Change;
use crate::commands::pipelines::plan;
use crate::commands::replicate::{check, create};
use crate::failure::{CommandError, ReplicateError};
use crate::passwords;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// The source's keys for `--tables` and `--exclude-tables`.
const FILTERS: [&str; 2] = ["table.include.list", "table.exclude.list"];

/// Stops the pipeline's running connectors. Paused connectors copy nothing, and stay paused. Another pipeline
/// runs too, unless it is the only one: then NAME or the directory is wrong.
pub(super) async fn stop(session: &Session<'_>, pipeline: &str) -> Result<(), CommandError> {
    let source = format!("{pipeline}-source");
    let mut running = session.cluster.stored(true).await?;
    let has_pipeline = running.contains_key(&source);
    running.retain(|_, connector| connector.state == Some(TargetState::Running));
    for (name, connector) in &running {
        if connector.config.get(copy::SOURCE).unwrap_or(name) == source {
            session.cluster.change(name, Change::Stop).await?;
        } else if has_pipeline {
            let text = format!("connector \"{name}\" of another pipeline in this data directory runs too");
            session.printer.warning(&sanitize_line(&text));
        } else {
            return Err(ReplicateError::OtherPipeline(sanitize_line(name)).into());
        }
    }
    Ok(())
}

/// Applies the request and resumes the stopped connectors, unless the plan is invalid.
pub(super) async fn update(
    session: &Session<'_>,
    request: &CreatePipelineRequest,
    pipeline: &Pipeline,
) -> Result<PipelinePlan, CommandError> {
    let mut stored = session.cluster.stored(true).await?;
    let mut plan = create(session, request).await?;

    // The connectors are stopped, so these rules take effect only if the rest of the request is accepted too.
    if let Some(change) = rule_change(request, &plan, pipeline, |name| Some(&stored.get(name)?.config)) {
        let mut changed = Box::pin(session.cluster.change_pipeline(&change)).await?;
        changed.findings.retain(|finding| finding.code != "not-running");
        if !changed.is_valid {
            return Ok(changed);
        }
        report_rules(session, &change);
        stored = session.cluster.stored(true).await?;
        plan = create(session, request).await?;
        plan.findings.extend(changed.findings);
    }

    if let Some((planned, source)) = plan.connectors.first().zip(stored.get(&pipeline.source)) {
        let wanted = plan::config(planned, |_| String::new());
        if FILTERS
            .iter()
            .any(|key| wanted.get(key) != source.config.get(key))
        {
            plan = Box::pin(check_tables(session, request, &source.config, plan)).await?;
            if plan.is_valid {
                // Write the request's filters explicitly, because the server's own change could write different ones,
                // which the next run would mistake for a change.
                let mut patch = ConnectorConfig::new();
                patch.extend(FILTERS.map(|key| (key.to_owned(), wanted.get(key).map(str::to_owned))));
                session.cluster.patch_config(&pipeline.source, &patch).await?;
                session
                    .printer
                    .note("Changed the selected tables; the copies of omitted ones stay as they are");
                let warnings = plan.findings;
                plan = create(session, request).await?;
                plan.findings.extend(warnings);
            }
        }
    }

    advise_on_differences(&mut plan, pipeline);
    warn_of_alias(session, &plan, pipeline);
    resume(session, pipeline, &mut plan).await?;
    Ok(plan)
}

/// Reports the changed rules. A forgotten `--where` copies the rows that it excluded, so the warning quotes it.
fn report_rules(session: &Session<'_>, change: &ChangePipelineRequest) {
    session
        .printer
        .note("Changed `--where`, `--target-schema` or `--embed` to match this command");
    for earlier in &change.remove_conditions {
        let text =
            format!("this replaces `--where \"{earlier}\"`; a table without a condition gets all rows");
        session.printer.warning(&sanitize_line(&text));
    }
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

async fn resume(
    session: &Session<'_>,
    pipeline: &Pipeline,
    plan: &mut PipelinePlan,
) -> Result<(), CommandError> {
    let stored = session.cluster.stored(true).await?;
    let sinks = pipeline.targets.iter().map(|target| &target.sink);
    for name in sinks.chain([&pipeline.source]) {
        if stored.get(name).and_then(|connector| connector.state) == Some(TargetState::Stopped) {
            let prefix = format!("{name} ");
            plan.findings
                .retain(|finding| finding.code != "not-running" || !finding.message.starts_with(&prefix));
            if plan.is_valid {
                session.cluster.change(name, Change::Resume).await?;
            }
        }
    }
    Ok(())
}

/// Returns the change that replaces the stored rules with the request's, if the server has refused it and they differ.
fn rule_change<'a>(
    request: &CreatePipelineRequest,
    plan: &PipelinePlan,
    pipeline: &Pipeline,
    stored: impl Fn(&str) -> Option<&'a ConnectorConfig>,
) -> Option<ChangePipelineRequest> {
    // Make no change unless the command names all targets, because the change would also reach the targets that it
    // omits, as when it only adds one.
    if !has_all_targets(plan, pipeline) {
        return None;
    }

    let mut change = ChangePipelineRequest::default();
    let mut has_other_tables = false;
    for planned in &plan.connectors {
        let Some(old) = stored(&planned.name) else {
            continue;
        };
        let new = plan::config(planned, |_| String::new());
        let differs = |key| old.get(key) != new.get(key);
        has_other_tables |= FILTERS.into_iter().any(differs);
        if differs(copy::WHERE) {
            change
                .remove_conditions
                .extend(old.get(copy::WHERE).map(str::to_owned));
            change.conditions = Vec::from_iter(new.get(copy::WHERE).map(str::to_owned));
        }
        if differs(copy::EMBED) {
            change
                .remove_embeds
                .extend(old.get(copy::EMBED).map(str::to_owned));
            change.embeds = Vec::from_iter(new.get(copy::EMBED).map(str::to_owned));
        }
        if target_schemas(old) != target_schemas(&new) {
            change.remove_target_schemas.extend(target_schemas(old));
            change.target_schemas = target_schemas(&new);
        }
    }

    if plan.is_valid || change == ChangePipelineRequest::default() {
        return None;
    }
    // A new rule may name a new table.
    if has_other_tables {
        select_tables(&mut change, request);
    }

    change.name.clone_from(&request.name);
    change.return_findings = true;
    Some(change)
}

/// Returns a sink's target schemas, each as `SOURCE=TARGET`.
fn target_schemas(sink: &ConnectorConfig) -> Vec<String> {
    let casts = sink.get(copy::CASTS).unwrap_or_default().split(',');
    let names = casts.filter_map(|rule| rule.split_once("=rename-schema:"));
    names
        .map(|(source, target)| format!("{source}={target}"))
        .collect()
}

fn select_tables(change: &mut ChangePipelineRequest, request: &CreatePipelineRequest) {
    change.add_tables.clone_from(&request.tables);
    change.remove_tables.clone_from(&request.exclude_tables);
    if request.tables.is_empty() {
        change.add_tables.push("*".to_owned());
    }
}

/// Stores the source's new password for a removal. Unlike [`update`], it needs no other options, and no target.
pub(super) async fn update_password(
    session: &Session<'_>,
    url: &str,
    pipeline: &Pipeline,
) -> Result<(), CommandError> {
    const KEY: &str = "database.password";
    let Some(source) = session.cluster.stored(false).await?.remove(&pipeline.source) else {
        return Ok(());
    };

    let user = source.config.get("database.user").unwrap_or_default();
    let password = passwords::for_removal(session.printer, url, &pipeline.source_url, user);
    if let Some(password) = password.filter(|new| source.config.get(KEY) != Some(new.as_str())) {
        let patch = ConnectorConfig::from_iter([(KEY, password.as_str())]);
        // The server tests the login. `PGPASSWORD` may be the target's, so the stored password can still be right.
        if let Err(error) = session.cluster.patch_config(&pipeline.source, &patch).await {
            let text = format!(
                "using the stored password, because the new one failed the checks: {}",
                Chain(&error)
            );
            session.printer.warning(&sanitize_line(&text));
        }
    }
    Ok(())
}

/// Warns that the tables that occupy an added target may be the pipeline's own, under another host name.
fn warn_of_alias(session: &Session<'_>, plan: &PipelinePlan, pipeline: &Pipeline) {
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
        session.printer.warning(&sanitize_line(&text));
    }
}

/// Applies the rest of the request, such as a new password, and then checks its tables.
async fn check_tables(
    session: &Session<'_>,
    request: &CreatePipelineRequest,
    source: &ConnectorConfig,
    refusal: PipelinePlan,
) -> Result<PipelinePlan, CommandError> {
    let mut rest = request.clone();
    // A new sink would start at once, so it is added only after the tables have changed.
    let mut sinks = refusal.connectors.iter().skip(1);
    rest.target_urls
        .retain(|_| sinks.next().is_some_and(|sink| sink.action != plan::CREATE));
    if rest.target_urls.is_empty() {
        return Ok(refusal);
    }

    rest.exclude_tables.clear();
    let filters = FILTERS
        .into_iter()
        .filter_map(|key| Some((key.to_owned(), source.get(key)?.to_owned())));
    rest.source_config.extend(filters);
    let plan = create(session, &rest).await?;
    if !plan.is_valid {
        return Ok(plan);
    }

    let mut change = ChangePipelineRequest {
        name: request.name.clone(),
        dry_run: true,
        return_findings: true,
        ..ChangePipelineRequest::default()
    };
    select_tables(&mut change, request);
    // Only this call checks added tables as strictly as those of a new pipeline.
    let mut plan = session.cluster.change_pipeline(&change).await?;
    if plan.is_valid {
        plan = check(session, request).await?;
        plan.findings
            .retain(|finding| finding.severity == "ERROR" || finding.code == "no-table");
    }

    for finding in plan
        .findings
        .iter_mut()
        .filter(|finding| finding.code == "taken-name")
    {
        finding.fix =
            "drop or rename that table in the target, or omit it with `--exclude-tables`".to_owned();
    }
    Ok(plan)
}
