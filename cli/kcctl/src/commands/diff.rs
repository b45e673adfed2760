//! `diff`: what `apply` would change, or what has changed between two revisions.

use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use towpath_rest::events::KeyChange;
use towpath_types::ConnectorConfig;
use towpath_types::secrets::HIDDEN;

use super::apply::plan::{self, Plan};
use super::apply::prune;
use super::events::difference;
use super::history::{History, changes};
use super::input::{self, StrimziArgs};
use super::secrets::Secrets;
use crate::args::OutputArgs;
use crate::documents::{Document, Input};
use crate::failure::{CommandError, HistoryError};
use crate::output::{self, Format};
use crate::printer::Printer;
use crate::session::{CONCURRENT_REQUESTS, Session};
use crate::untrusted_text::sanitize_line;

/// The key under which a change of the target state is listed.
const STATE: &str = "(state)";

#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// Name of the connector; with --file, selects one connector from the files
    #[arg(value_name = "CONNECTOR NAME", required_unless_present = "files")]
    pub(crate) name: Option<String>,
    /// Show what `apply` would change: files, directories, or `-` for standard input
    #[arg(short, long = "file", num_args = 1.., value_name = "FILE", conflicts_with_all = ["from", "to"])]
    pub(crate) files: Vec<PathBuf>,
    /// The revision to compare from [default: the revision before --to]
    #[arg(long, value_name = "REVISION")]
    pub(crate) from: Option<u64>,
    /// The revision to compare to [default: the current revision]
    #[arg(long, value_name = "REVISION")]
    pub(crate) to: Option<u64>,
    /// Also show secrets
    #[arg(long)]
    pub(crate) show_secrets: bool,
    /// Exit with 1 if there is a difference, and with 2 on an error
    #[arg(long)]
    pub(crate) exit_code: bool,
    #[command(flatten)]
    pub(crate) strimzi: StrimziArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct Comparison {
    name: String,
    from: String,
    to: String,
    changes: Vec<KeyChange>,
}

pub(super) async fn run(session: &Session<'_>, args: &DiffArgs) -> Result<(), CommandError> {
    let comparisons = match compare(session, args).await {
        Err(failure) if args.exit_code => return Err(CommandError::NotCompared(Box::new(failure))),
        compared => compared?,
    };
    match args.output.format() {
        Format::Table => comparisons.iter().for_each(|one| print(session.printer, one)),
        format => output::print(session.printer, format, &comparisons),
    }
    if args.exit_code && comparisons.iter().any(|one| !one.changes.is_empty()) {
        return Err(CommandError::Reported);
    }
    Ok(())
}

async fn compare(session: &Session<'_>, args: &DiffArgs) -> Result<Vec<Comparison>, CommandError> {
    match &args.name {
        Some(name) if args.files.is_empty() => Ok(vec![between_revisions(session, name, args).await?]),
        _ => {
            let mut input = in_files(session, args)?;
            let stored = plan::fetch(session, &input.documents).await?;
            prune::withhold_doubtful_sources(&mut input, None, &stored, session.printer);
            let is_selected = |document: &&Document| args.name.is_none() || document.name == args.name;
            let documents = input.documents.iter().filter(is_selected);
            let plan = |document| Plan::new(document, None, &stored, session.printer);
            let each = stream::iter(documents.map(plan)).map(|plan| with_cluster(session, plan, args));
            each.buffered(CONCURRENT_REQUESTS).try_collect().await
        }
    }
}

async fn between_revisions(
    session: &Session<'_>,
    name: &str,
    args: &DiffArgs,
) -> Result<Comparison, CommandError> {
    let history = History::fetch(session, name).await?;
    let [from, to] = history.pair(args.from, args.to)?;
    Ok(Comparison {
        name: name.to_owned(),
        from: format!("revision {}", from.revision),
        to: format!("revision {}", to.revision),
        changes: shown_changes(session, [&from.config, &to.config], args).await,
    })
}

/// Reads the files. Every document must have a name, and if `args` names a connector, one document must have that name.
fn in_files(session: &Session<'_>, args: &DiffArgs) -> Result<Input, CommandError> {
    let mut input = input::read(session.printer, &args.files, &args.strimzi)?;
    for document in &mut input.documents {
        let name = document.name_or(None).or(args.name.as_deref());
        let name = name.ok_or_else(|| HistoryError::Unnamed(document.origin.clone()))?;
        document.name = Some(name.to_owned());
    }
    if let Some(name) = &args.name
        && !input.documents.iter().any(|document| document.name == args.name)
    {
        return Err(HistoryError::NotInFiles(name.clone()).into());
    }
    Ok(input)
}

async fn with_cluster(
    session: &Session<'_>,
    plan: Plan<'_>,
    args: &DiffArgs,
) -> Result<Comparison, CommandError> {
    let absent = ConnectorConfig::new();
    let (from, current, state) = match plan.stored {
        Some(stored) => ("cluster", &stored.config, plan.state_change()),
        None => ("absent", &absent, plan.state_at_creation()),
    };
    if current.iter().any(|(_, value)| value == Some(HIDDEN)) {
        return Err(HistoryError::Hidden(plan.label).into());
    }

    let mut changes = shown_changes(session, [current, &plan.config_with_name()], args).await;
    changes.extend(state.map(|state| KeyChange {
        key: STATE.to_owned(),
        before: plan.stored_state().map(|state| state.to_string()),
        after: Some(state.to_string()),
    }));
    Ok(Comparison {
        name: plan.label,
        from: from.to_owned(),
        to: "file".to_owned(),
        changes,
    })
}

async fn shown_changes(
    session: &Session<'_>,
    [before, after]: [&ConnectorConfig; 2],
    args: &DiffArgs,
) -> Vec<KeyChange> {
    let mut changes = changes(before, after);
    if !args.show_secrets && !changes.is_empty() {
        Secrets::fetch(session, &[before, after])
            .await
            .hide_in_changes(&mut changes);
    }
    changes
}

fn print(printer: &Printer, comparison: &Comparison) {
    let Comparison {
        from, to, changes, ..
    } = comparison;
    let name = sanitize_line(&comparison.name);
    if changes.is_empty() {
        printer.note(&format!("{name}: no difference"));
        return;
    }
    printer.line(&format!("{name}: {from} → {to}"));
    for change in changes {
        printer.line(&format!("    {}", difference(change)));
    }
}
