//! `get pipelines` and `describe pipeline`.

use std::collections::BTreeMap;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use towpath_rest::iso;
use towpath_wire::v1::{CopyTable, Pipeline, PipelineTarget, Verification};

use super::plan::message;
use crate::args::OutputArgs;
use crate::commands::copy::{LIVE, PARKED, RECEIVING, seconds, table_lines};
use crate::commands::get::print_table;
use crate::commands::verify;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::style::Style;
use crate::table::{self, Column, Pairs};
use crate::untrusted_text::sanitize_line;

/// The number of tables that are listed by default: about one screen.
const SHOWN_TABLES: usize = 50;

#[derive(Debug, Args)]
pub(crate) struct DescribePipelineArgs {
    /// Name of the pipeline
    #[arg(value_name = "PIPELINE NAME", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// List more than 50 tables
    #[arg(long)]
    all_tables: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn list(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    let pipelines = session.cluster.pipelines().await?;
    if output.format() != Format::Table {
        output::print(session.printer, output.format(), &pipelines);
        return Ok(());
    }

    let columns = [
        Column::new("NAME"),
        Column::new("FORMAT"),
        Column::states("STATE"),
        Column::painted("HEALTH", Style::verdict),
        Column::new("BEHIND"),
        Column::new("FROM"),
        Column::new("TO"),
    ];

    let row = |pipeline: &Pipeline| {
        let targets: Vec<_> = pipeline
            .targets
            .iter()
            .map(|target| target.url.as_str())
            .collect();
        let cells = [
            pipeline.name.as_str(),
            format_name(pipeline),
            &pipeline.state,
            &pipeline.verdict.to_lowercase(),
            &behind(pipeline.lag_ms, pipeline.is_complete),
            &pipeline.source_url,
            &targets.join(", "),
        ];
        Vec::from(cells.map(sanitize_line))
    };

    let rows: Vec<_> = pipelines.iter().map(row).collect();
    print_table(session, &table::render(&columns, &rows, session.printer.style()));
    Ok(())
}

pub(crate) async fn describe(session: &Session<'_>, args: &DescribePipelineArgs) -> Result<(), CommandError> {
    let printer = session.printer;
    let style = session.printer.style();
    let pipeline = session.cluster.pipeline(&args.name).await?;
    if args.output.format() != Format::Table {
        output::print(printer, args.output.format(), &pipeline);
        return Ok(());
    }

    let verdict = |text: &str| style.verdict(&sanitize_line(&text.to_lowercase()));
    let mut pairs = Pairs::default();
    pairs
        .add("Name", sanitize_line(&pipeline.name))
        .add("Format", format_name(&pipeline))
        .add("From", sanitize_line(&pipeline.source_url))
        .add("Source", sanitize_line(&pipeline.source))
        .add("State", style.states(&sanitize_line(&pipeline.state)))
        .add("Health", verdict(&pipeline.verdict));
    printer.lines(&pairs.lines(|key| style.heading(key)));

    for reason in &pipeline.reasons {
        printer.line(&format!("  {}: {}", verdict(&reason.severity), message(reason)));
        if !reason.fix.is_empty() {
            printer.line(&format!("    Fix:  {}", sanitize_line(&reason.fix)));
        }
    }

    let limit = if args.all_tables { usize::MAX } else { SHOWN_TABLES };
    for target in pipeline.targets {
        printer.line(&format!("{}:", style.heading("Target")));
        printer.lines(&target_lines(target, limit, style));
    }
    Ok(())
}

fn target_lines(mut target: PipelineTarget, limit: usize, style: Style) -> Vec<String> {
    let verified = target.last_verification.as_ref();
    let mut pairs = Pairs::default();
    pairs
        .add("  To", sanitize_line(&target.url))
        .add("  Sink", sanitize_line(&target.sink))
        .add("  Behind", behind(target.lag_ms, target.is_complete))
        .add(
            "  Verification",
            verified.map_or_else(|| "none".to_owned(), verification),
        );
    if let Some(activity) = &target.activity {
        pairs.add("  Activity", sanitize_line(activity));
    }
    pairs.add("  Tables", counts(&target.tables));

    // Problems come first, and then the loads in progress.
    target.tables.sort_by_key(|table| {
        let is_plain = table.reason.is_none() && table.changed_values.is_empty();
        (
            table.state != PARKED,
            table.load != RECEIVING,
            is_plain,
            table.state == LIVE,
        )
    });

    let (shown, omitted) = target.tables.split_at(limit.min(target.tables.len()));
    let mut lines = [pairs.lines(str::to_owned), table_lines(shown, style)].concat();
    if !omitted.is_empty() {
        lines.push(format!("    and {}; `--all-tables` lists them", counts(omitted)));
    }
    lines
}

fn format_name(pipeline: &Pipeline) -> &'static str {
    if pipeline.ordered {
        "ordered"
    } else {
        "topic-per-table"
    }
}

/// Formats the lag. It covers only the live tables, so a small lag must not suggest that the copy is complete.
fn behind(lag_ms: Option<u64>, is_complete: bool) -> String {
    match lag_ms.map(seconds) {
        Some(lag) if is_complete => lag,
        Some(lag) => format!("{lag} (incomplete)"),
        None => "unknown".to_owned(),
    }
}

/// Formats the number of tables in each state, such as `1 parked, 40 live`.
fn counts(tables: &[CopyTable]) -> String {
    if tables.is_empty() {
        return "none reported".to_owned();
    }

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for table in tables {
        *counts.entry(&table.state).or_default() += 1;
    }
    let parts = counts
        .iter()
        .rev()
        .map(|(state, count)| format!("{count} {}", state.to_lowercase()));
    sanitize_line(&parts.collect::<Vec<_>>().join(", "))
}

fn verification(verification: &Verification) -> String {
    let time = iso(verification.ended_ms.unwrap_or(verification.started_ms)).unwrap_or_default();
    format!("{time}  {}", verify::summary(verification))
}
