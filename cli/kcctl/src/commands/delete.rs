//! `delete -f`: deletes the connectors that files define. Also reports what any deletion leaves behind.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use towpath_rest::events::{COPY_RETAINED, SLOT_RETAINED};

use super::batch::Batch;
use super::input::{self, StrimziArgs};
use crate::api::EventQuery;
use crate::args::OutputArgs;
use crate::documents::DocumentError;
use crate::failure::CommandError;
use crate::output::Outcomes;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
pub(crate) struct DeleteFilesArgs {
    /// Delete the connectors in these files or directories, as `apply` reads them; `-` is standard input
    #[arg(short, long = "file", num_args = 1.., value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Only show which connectors would be deleted
    #[arg(long, requires = "files")]
    dry_run: bool,
    #[command(flatten)]
    strimzi: StrimziArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &DeleteFilesArgs) -> Result<(), CommandError> {
    let mut names = Vec::new();
    for document in input::read(session.printer, &args.files, &args.strimzi)?.documents {
        if !document.has_class() {
            let origin = document.origin;
            return Err(DocumentError::NoClass { origin }.into());
        }
        names.push(input::name_of(&document, None)?.to_owned());
    }

    let format = args.output.format();
    if args.dry_run {
        let existing = session.cluster.names().await?;
        let mut outcomes = Outcomes::new(session.printer, format);
        for name in names.iter().filter(|name| existing.contains(name)) {
            let outcome = json!({"name": name, "action": "delete"});
            outcomes.add(&format!("Would delete connector {name}"), outcome);
        }
        outcomes.finish();
        return Ok(());
    }

    let mut batch = Batch::new(session, format, names.len());
    batch.delete(&names).await;
    batch.finish()
}

/// Prints the cluster's warnings about what a connector that was just deleted has left behind. Errors are ignored,
/// because the deletion has succeeded, and Kafka Connect has no events.
pub(super) async fn warn_of_leftovers(session: &Session<'_>, name: &str) {
    let query = EventQuery {
        connector: Some(name),
        ..EventQuery::default()
    };
    let Ok(listed) = Box::pin(session.cluster.events(&query)).await else {
        return;
    };
    let since_deletion = listed
        .events
        .rsplit(|event| event.kind == "DELETED")
        .next()
        .unwrap_or_default();
    let leftovers = since_deletion
        .iter()
        .filter(|event| [SLOT_RETAINED, COPY_RETAINED].contains(&event.kind.as_str()));
    for advice in leftovers.filter_map(|event| event.reason.as_deref()) {
        session
            .printer
            .warning(&sanitize_line(&format!("{name}: {advice}")));
    }
}
