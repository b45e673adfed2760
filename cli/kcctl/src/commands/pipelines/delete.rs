//! `delete pipeline`: lists what the server would remove and keep, asks, and reports the result.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use towpath_wire::v1::{DeletePipelineRequest, PipelineResource};

use crate::api::ApiError;
use crate::args::OutputArgs;
use crate::failure::{CommandError, ReplicateError, shortened};
use crate::output::{self, Format};
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
pub(crate) struct DeletePipelineArgs {
    /// Name of the pipeline
    #[arg(value_name = "PIPELINE NAME", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Do not ask first
    #[arg(short, long)]
    yes: bool,
    /// Only list what would be removed and kept
    #[arg(long)]
    dry_run: bool,
    /// Delete the connectors even if something else cannot be removed
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(session: &Session<'_>, args: &DeletePipelineArgs) -> Result<(), CommandError> {
    let printer = session.printer;
    let request = |dry_run| DeletePipelineRequest {
        name: args.name.clone(),
        dry_run,
        force: args.force,
    };

    session.warn_of_recreation().await;
    if !args.yes && !args.dry_run {
        let planned = lines(&delete(session, &request(true)).await?, true);
        let question = format!(
            "{}\nDelete pipeline {}?",
            planned.join("\n"),
            sanitize_line(&args.name)
        );
        match printer.confirm(&question).map_err(CommandError::Terminal)? {
            Some(true) => {}
            Some(false) => return Err(ReplicateError::Declined.into()),
            None => return Err(ReplicateError::NoTerminal { planned }.into()),
        }
    }

    let resources = delete(session, &request(args.dry_run)).await?;

    // Report a remaining slot even with `--quiet`, because it fills the source's disk.
    let needs_attention = resources.iter().any(|resource| {
        resource.state == "FAILED" || (resource.state == "KEPT" && resource.kind == "replication slot")
    });
    match args.output.format() {
        Format::Table if args.dry_run || needs_attention => printer.lines(&lines(&resources, args.dry_run)),
        Format::Table => printer.note(&lines(&resources, false).join("\n")),
        format => output::print(printer, format, &resources),
    }
    Ok(())
}

pub(crate) async fn delete(
    session: &Session<'_>,
    request: &DeletePipelineRequest,
) -> Result<Vec<PipelineResource>, ApiError> {
    session.printer.waiting_for(if request.dry_run {
        "the pipeline's resources"
    } else {
        "the deletion"
    });
    let delete = async || session.cluster.delete_pipeline(request).await;
    session.submit_pipeline(request.dry_run, delete).await
}

/// Lists the first resources of each state and kind, and counts the rest. What remains comes last.
pub(crate) fn lines(resources: &[PipelineResource], is_dry_run: bool) -> Vec<String> {
    let line = |resource: &&PipelineResource| {
        let PipelineResource {
            kind,
            name,
            state,
            note,
        } = resource;
        let verb = match state.as_str() {
            "PLANNED" => "Would remove",
            "REMOVED" => "Removed",
            "KEPT" if is_dry_run => "Would keep",
            "KEPT" => "Kept",
            "FAILED" if is_dry_run => "Cannot remove",
            "FAILED" => "Could not remove",
            other => other,
        };
        let separator = if note.is_empty() { "" } else { ": " };
        sanitize_line(&format!("{verb} {kind} {name}{separator}{note}"))
    };

    let mut sorted: Vec<_> = resources.iter().collect();
    sorted.sort_by_key(|resource| {
        (
            resource.state == "FAILED",
            resource.state == "KEPT",
            &resource.kind,
        )
    });
    sorted
        .chunk_by(|one, other| one.state == other.state && one.kind == other.kind)
        .flat_map(|group| shortened(&group.iter().map(line).collect::<Vec<_>>()))
        .collect()
}
