//! `apply`: makes connectors match their documents. It leaves unchanged connectors alone and continues after a failure.

mod check;
pub(super) mod plan;
pub(super) mod prune;
mod quotas;
mod verdicts;
mod wait;

use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt, stream};
use towpath_types::TargetState;

use self::check::explained;
use self::plan::Plan;
use self::quotas::Forecast;
use super::batch::{Action, Batch};
use super::input::{self, StrimziArgs};
use crate::api::{Change, NewConnector, StoredConnectors};
use crate::args::OutputArgs;
use crate::documents::Document;
use crate::failure::{ApplyError, CommandError};
use crate::session::{CONCURRENT_REQUESTS, Session};
use crate::untrusted_text::sanitize_line;

/// Up to this many changes are applied sequentially, in document order. More are applied concurrently.
const MAX_SEQUENTIAL: usize = 16;

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// Files (JSON, YAML or properties), directories with their subdirectories, or `-` for standard input
    #[arg(short, long = "file", required = true, num_args = 1.., value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Name of the connector, if the file does not specify one
    #[arg(short, long)]
    pub(crate) name: Option<String>,
    /// Only validate the configurations, and show what --prune would delete
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Delete connectors that were applied from this directory and are no longer in it; the directory needs a
    /// .kcctl-source file with its name
    #[arg(long)]
    pub(crate) prune: bool,
    /// Wait up to --timeout until the connectors reach their target state and each task has moved its first records
    /// or has none, then show their health
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) strimzi: StrimziArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(crate) async fn run(session: &Session<'_>, args: &ApplyArgs) -> Result<(), CommandError> {
    let mut input = input::read(session.printer, &args.files, &args.strimzi)?;
    let given = args.name.as_deref();
    check_names(session, &input.documents, args)?;

    let stored = plan::fetch(session, &input.documents).await?;
    let obsolete = if args.prune {
        prune::obsolete(&input, given, &stored)?
    } else {
        Vec::new()
    };
    prune::withhold_doubtful_sources(&mut input, given, &stored, session.printer);

    let plan = |document| Plan::new(document, given, &stored, session.printer);
    let plans: Vec<_> = input.documents.iter().map(plan).collect();

    if args.dry_run {
        let all: Vec<_> = plans.iter().collect();
        let forecast = Forecast::fetch(session, &all, &obsolete, &stored).await?;
        return check::dry_run(session, &plans, &obsolete, &forecast, args.output.format()).await;
    }

    let mut batch = Batch::new(session, args.output.format(), plans.len() + obsolete.len());
    apply_and_prune(session, &plans, &obsolete, &stored, &mut batch).await;
    if args.wait {
        wait::until_ready(session, &plans, &mut batch).await;
    } else {
        verdicts::show_current(session, &plans, |name| !batch.has_failed(name)).await;
    }

    batch.finish()
}

fn check_names(session: &Session<'_>, documents: &[Document], args: &ApplyArgs) -> Result<(), CommandError> {
    let given = args.name.as_deref();
    if given.is_some() && documents.len() > 1 {
        return Err(CommandError::OneNameForMany);
    }
    for document in documents {
        if let Some((given, own)) = given.zip(document.name.as_deref())
            && given != own
        {
            session.printer.warning(&format!(
                "--name is ignored: the document already has the name \"{own}\""
            ));
        }
        if !args.dry_run || args.prune {
            input::name_of(document, given)?;
        }
    }
    Ok(())
}

/// Applies the plans, and then deletes the obsolete connectors. Connectors that were rejected only for a quota are
/// applied again afterwards, if pruning frees enough of it.
async fn apply_and_prune(
    session: &Session<'_>,
    plans: &[Plan<'_>],
    obsolete: &[String],
    stored: &StoredConnectors,
    batch: &mut Batch<'_>,
) {
    let all: Vec<_> = plans.iter().collect();
    let mut over_quota = apply_all(session, &all, batch).await;
    let waiting: Vec<_> = over_quota.iter().map(|(plan, _)| *plan).collect();

    // Do not prune after a failure, because the failed connector may be the replacement of an obsolete one.
    let may_prune = !batch.has_failures();
    let pruned = if may_prune { obsolete } else { &[] };
    // Without a forecast nothing is deleted, and the server's errors are reported.
    let forecast = Forecast::fetch(session, &waiting, pruned, stored)
        .await
        .unwrap_or_default();

    let all_fit = waiting.iter().all(|plan| forecast.fits(&plan.label));
    if all_fit {
        batch.delete(pruned).await;
        over_quota = apply_all(session, &waiting, batch).await;
    }

    for (plan, error) in over_quota {
        batch.failed(&plan.label, "applied", error);
    }
    let has_pruned = may_prune && all_fit;
    if !has_pruned && !obsolete.is_empty() {
        session
            .printer
            .warning("nothing was pruned, because not all connectors were applied");
    }
}

/// Applies the plans and reports the results. Connectors that exceed a quota are not reported, but returned with their
/// errors.
async fn apply_all<'a>(
    session: &Session<'_>,
    plans: &[&'a Plan<'a>],
    batch: &mut Batch<'_>,
) -> Vec<(&'a Plan<'a>, CommandError)> {
    let changes = plans.iter().filter(|plan| plan.changes_anything()).count();
    let at_a_time = if changes > MAX_SEQUENTIAL {
        CONCURRENT_REQUESTS
    } else {
        1
    };
    let results =
        stream::iter(plans.iter().copied()).map(|plan| async move { (plan, apply(session, plan).await) });
    let mut results = std::pin::pin!(results.buffered(at_a_time));

    let mut over_quota = Vec::new();
    while let Some((plan, result)) = results.next().await {
        match result {
            Ok(actions) => batch.done(&plan.label, &actions),
            Err(error) if quotas::is_over_quota(&error) => over_quota.push((plan, error)),
            Err(error) => batch.failed(&plan.label, "applied", error),
        }
    }
    over_quota
}

async fn apply(session: &Session<'_>, plan: &Plan<'_>) -> Result<Vec<Action>, CommandError> {
    let cluster = &session.cluster;
    let name = &plan.label;
    if let Some(key) = plan.masked_key() {
        return Err(ApplyError::Masked(key.to_owned()).into());
    }

    let mut actions = Vec::new();
    if plan.stored.is_none() {
        let connector = NewConnector {
            name: name.clone(),
            config: plan.config.clone(),
            initial_state: plan.state_at_creation(),
        };
        match session.create(&connector).await {
            // Another client created the connector in the meantime, so update it instead.
            Err(error) if error.already_exists() => {}
            Err(error) => return Err(explained(session, error).await),
            Ok(()) => {
                session.print_warnings(name, &session.warnings_of(name).await);
                return Ok(vec![Action::Created]);
            }
        }
    }

    // Pause or stop before the update, and resume after it, so that the connector runs only with its new configuration.
    match plan.state_to_request() {
        Some(TargetState::Paused) => cluster.change(name, Change::Pause).await?,
        Some(TargetState::Stopped) => cluster.change(name, Change::Stop).await?,
        Some(TargetState::Running) | None => {}
    }

    if plan.changes_config() {
        actions.push(match session.put_config(name, &plan.config).await {
            Ok(true) => Action::Created,
            Ok(false) => Action::Updated,
            Err(error) => {
                if let Some(state @ (TargetState::Paused | TargetState::Stopped)) = plan.state_change() {
                    let text = format!("{name}: it is now {state}, but keeps its old configuration");
                    session.printer.warning(&sanitize_line(&text));
                }
                return Err(explained(session, error).await);
            }
        });
        session.print_warnings(name, &session.warnings_of(name).await);
    }

    if plan.state_to_request() == Some(TargetState::Running) {
        cluster.change(name, Change::Resume).await?;
    }

    actions.extend(plan.state_change().map(Action::from));
    if actions.is_empty() {
        actions.push(Action::Unchanged);
    }
    Ok(actions)
}
