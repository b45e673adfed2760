//! `run` and `get runs`.

use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use towpath_rest::runs::{Run, RunList};

use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::table::{self, Column};
use crate::untrusted_text::sanitize_line;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// Wait until the run ends. Exits with 0 if it succeeded, 1 if it failed, 3 if it timed out, 4 if it was cancelled
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RunsArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(super) async fn start(session: &Session<'_>, args: &RunArgs) -> Result<(), CommandError> {
    let mut run = session.cluster.start_run(&args.name).await?;
    let format = args.output.format();
    let name = sanitize_line(&args.name);
    if format == Format::Table {
        session
            .printer
            .line(&format!("Started run {} of connector {name}", run.number));
    }

    if args.wait {
        run = wait_for_end(session, &args.name, &run).await?;
    }
    if format != Format::Table {
        output::print(session.printer, format, &run);
    } else if run.state == "SUCCEEDED" {
        let skipped = match run.records_skipped {
            0 => String::new(),
            count => format!(", {count} skipped because of errors"),
        };
        session.printer.line(&format!(
            "Run {} of connector {name} succeeded: {} records read, {} written{skipped}",
            run.number, run.records_read, run.records_written
        ));
    }

    if !args.wait || run.state == "SUCCEEDED" {
        return Ok(());
    }
    Err(CommandError::RunUnsuccessful {
        name,
        number: run.number,
        state: sanitize_line(&run.state),
        reason: sanitize_line(&run.reason.unwrap_or_default()),
    })
}

/// Waits for as long as the run takes, which `run.timeout.ms` limits. `--timeout` limits only an outage of the cluster.
async fn wait_for_end(session: &Session<'_>, name: &str, started: &Run) -> Result<Run, CommandError> {
    let mut answered_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let runs = match session.cluster.runs(name).await {
            Ok(listed) => listed.runs,
            Err(error) if error.is_transient() && answered_at.elapsed() < session.timeout => continue,
            Err(error) => return Err(error.into()),
        };
        answered_at = Instant::now();

        let own = runs.into_iter().find(|run| run.started == started.started);
        let run = own.ok_or_else(|| CommandError::RunUnsuccessful {
            name: sanitize_line(name),
            number: started.number,
            state: "UNKNOWN".to_owned(),
            reason: "the cluster no longer lists it".to_owned(),
        })?;
        if run.ended.is_some() {
            return Ok(run);
        }

        let reason = sanitize_line(run.reason.as_deref().unwrap_or("starting"));
        session
            .printer
            .waiting_for(format!("run {} ({reason})", run.number));
    }
}

pub(super) async fn list(session: &Session<'_>, args: &RunsArgs) -> Result<(), CommandError> {
    let listed = session.cluster.runs(&args.name).await?;
    let format = args.output.format();
    if format != Format::Table {
        output::print(session.printer, format, &listed);
        return Ok(());
    }
    session.printer.line(&sanitize_line(&schedule_line(&listed)));
    let columns = [
        "RUN", "STATE", "TRIGGER", "STARTED", "ENDED", "READ", "WRITTEN", "SKIPPED", "REASON",
    ]
    .map(Column::new);
    let rows: Vec<_> = listed.runs.into_iter().map(row).collect();
    super::get::print_table(session, &table::render(&columns, &rows, session.printer.style()));
    Ok(())
}

fn schedule_line(listed: &RunList) -> String {
    let schedule = match listed.schedule.as_ref().zip(listed.time_zone.as_ref()) {
        Some((schedule, zone)) => format!("Schedule: {schedule} ({zone}); missed: {}", listed.missed),
        None => "No schedule".to_owned(),
    };
    match (&listed.suspended, &listed.next_run) {
        (Some(reason), _) => format!("{schedule}; suspended: {reason}"),
        (None, Some(next)) => format!("{schedule}; next run: {next}"),
        (None, None) => schedule,
    }
}

fn row(run: Run) -> Vec<String> {
    let cells = [
        run.number.to_string(),
        run.state,
        run.trigger,
        run.started.unwrap_or_default(),
        run.ended.unwrap_or_default(),
        run.records_read.to_string(),
        run.records_written.to_string(),
        run.records_skipped.to_string(),
        run.reason.unwrap_or_default(),
    ];
    cells.iter().map(|cell| sanitize_line(cell)).collect()
}
