//! `verify`: starts a verification, follows it to its end and reports the result. A worker does the comparing.

mod conclusion;
mod report;

use std::time::Duration;

use clap::Args;
use tokio::signal::ctrl_c;
use tokio::time::{Instant, sleep};
use towpath_wire::v1;

use self::conclusion::{Conclusion, short_command_line};
pub(super) use self::conclusion::{command_line, summary};
use super::copy::sinks_of;
use crate::api::ApiError;
use crate::args::{OutputArgs, durations};
use crate::failure::{CommandError, VerifyError};
use crate::output::{Documents, Format};
use crate::printer::Printer;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// The interval between polls. The control plane polls the worker at about the same interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The options of a new verification.
const START_OPTIONS: [&str; 7] = [
    "tables",
    "sink",
    "repair",
    "delete_extra",
    "max_deletes",
    "rate_limit",
    "lag_timeout",
];

pub(super) const EXAMPLES: &str = "\
Examples:
  kcctl verify shop
          Compare each target of a pipeline with its source
  kcctl verify shop-source --sink shop-sink
          Compare all captured tables with their topics and with the sink's target
  kcctl verify shop-source public.orders --rate-limit 5000
          Compare one table with its topic, at 5,000 rows a second
  kcctl verify shop --repair --delete-extra
          Repair all differences, and check those keys again
  kcctl verify shop --last -o json
          Print the latest verification, such as a scheduled one";

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct VerifyArgs {
    /// Name of a source connector or of a pipeline
    #[arg(value_name = "CONNECTOR OR PIPELINE")]
    name: String,
    /// Captured tables, each as `schema.table`, or as `database.table` for MySQL and MariaDB [default: all captured tables]
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// Compare the target of this JDBC or search sink [default: each target of a pipeline, or only the topics of a
    /// connector]
    #[arg(long, value_name = "SINK", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    sink: Option<String>,
    /// Send the current rows of missing and changed keys again. Every consumer of the topics sees them
    #[arg(long)]
    repair: bool,
    /// Also send deletes for extra keys
    #[arg(long, requires = "repair")]
    delete_extra: bool,
    /// Delete nothing if there are more extra keys than this [default: 100]
    #[arg(long, value_name = "N", requires = "delete_extra")]
    max_deletes: Option<u32>,
    /// The most rows per second to read from each of the source, the topics and the target [default: the source's
    /// `record.rate.limit`]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rate_limit: Option<u64>,
    /// How long each wait for a connector to catch up may take [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    lag_timeout: Option<Duration>,
    /// Show the latest verification instead of starting one, and follow it if it is in progress. Ctrl-C does not cancel it
    #[arg(long, conflicts_with_all = START_OPTIONS)]
    last: bool,
    /// Cancel the verification in progress, and exit with 0 when it has ended
    #[arg(long, conflicts_with_all = START_OPTIONS, conflicts_with = "last")]
    cancel: bool,
    #[command(flatten)]
    output: OutputArgs,
    /// The pipeline whose only target is `sink`, for shorter hints.
    #[arg(skip)]
    pipeline: Option<String>,
}

impl VerifyArgs {
    /// Returns the arguments for each of the pipeline's targets, with connector names in place of the pipeline's name.
    /// A source runs one verification at a time.
    fn for_targets(&self, pipeline: &v1::Pipeline) -> Vec<Self> {
        let mut args = self.clone();
        args.name.clone_from(&pipeline.source);
        if args.cancel || args.sink.is_some() || pipeline.targets.is_empty() {
            return vec![args];
        }

        args.pipeline = (pipeline.targets.len() == 1).then(|| pipeline.name.clone());
        pipeline
            .targets
            .iter()
            .map(|target| Self {
                sink: Some(target.sink.clone()),
                ..args.clone()
            })
            .collect()
    }

    fn request(&self) -> v1::StartVerificationRequest {
        let millis = |timeout: Duration| u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        v1::StartVerificationRequest {
            connector: self.name.clone(),
            tables: self.tables.clone(),
            sink: self.sink.clone().unwrap_or_default(),
            repair: self.repair,
            delete_extra: self.delete_extra,
            max_deletes: self.max_deletes,
            rate_limit: self.rate_limit,
            lag_timeout_ms: self.lag_timeout.map(millis),
        }
    }
}

pub(super) async fn run(session: &Session<'_>, args: &VerifyArgs) -> Result<(), CommandError> {
    let printer = session.printer;
    let pipeline = session.resolve_pipeline(&args.name).await?;
    let targets = pipeline.map_or_else(|| vec![args.clone()], |pipeline| args.for_targets(&pipeline));

    let mut documents = Documents::new(printer, args.output.format());
    let mut errors = Vec::new();
    let mut exit = Ok(());
    for target in &targets {
        if targets.len() > 1 && args.output.format() == Format::Table {
            let sink = sanitize_line(target.sink.as_deref().unwrap_or_default());
            printer.line(&printer.style().heading(&format!("Sink {sink}:")));
        }

        let mut own_number = None;
        let mut ended = unless_interrupted(verify(session, target, &mut own_number)).await;
        let must_stop = ended
            .as_ref()
            .is_none_or(|ended| !args.last && ended.as_ref().is_ok_and(is_cancelled));
        if let (None, Some(number)) = (&ended, own_number) {
            // Watch for a second Ctrl-C too, because the signal handler stays installed.
            ended = unless_interrupted(cancel(session, &target.name, number)).await;
        }

        let name = sanitize_line(&target.name);
        let ended = ended.unwrap_or_else(|| Err(VerifyError::Interrupted { name }.into()));
        match ended.and_then(|ended| print(printer, &mut documents, target, ended)) {
            Err(CommandError::Reported) => exit = Err(CommandError::Reported),
            result => errors.extend(result.err()),
        }
        if must_stop && targets.len() > 1 {
            errors.push(VerifyError::TargetsSkipped.into());
            break;
        }
    }

    if exit.is_err() && targets.len() > 1 {
        printer.warning("at least one target differs from the source; see above");
    }
    // An undecided target takes precedence over a different one. The caller prints the last error.
    let last = errors.pop();
    errors.iter().for_each(|error| error.print(printer));
    last.map_or(exit, Err)
}

/// Compares one target with its source, for a caller that handles Ctrl-C itself.
pub(crate) async fn compare(session: &Session<'_>, source: &str, sink: &str) -> Result<(), CommandError> {
    let args = VerifyArgs {
        name: source.to_owned(),
        sink: Some(sink.to_owned()),
        ..VerifyArgs::default()
    };
    let ended = verify(session, &args, &mut None).await?;
    let mut documents = Documents::new(session.printer, Format::Table);
    print(session.printer, &mut documents, &args, ended)
}

fn is_cancelled(verification: &v1::Verification) -> bool {
    matches!(&verification.result, Some(result) if result.state == "CANCELLED")
}

/// Awaits `work`, or returns `None` if the user presses Ctrl-C first.
async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        Ok(()) = ctrl_c() => None,
        result = Box::pin(work) => Some(result),
    }
}

/// Returns the verification when it has ended. Sets `own_number` if this command has started it.
async fn verify(
    session: &Session<'_>,
    args: &VerifyArgs,
    own_number: &mut Option<u64>,
) -> Result<v1::Verification, CommandError> {
    let cluster = &session.cluster;
    let name = sanitize_line(&args.name);
    if args.cancel {
        let last = cluster.last_verification(&args.name, None).await?;
        let running = last.filter(|last| last.ended_ms.is_none());
        let number = running.ok_or(VerifyError::NoneInProgress { name })?.number;
        return cancel(session, &args.name, number).await;
    }

    if args.last {
        let last = cluster
            .last_verification(&args.name, args.sink.as_deref())
            .await?;
        let last = last.ok_or_else(|| match &args.sink {
            Some(sink) => VerifyError::NoneForSink {
                sink: sanitize_line(sink),
                command: short_command_line(args.request(), args.pipeline.as_deref()),
            },
            None => VerifyError::NoneYet { name },
        })?;
        return follow(session, &args.name, &last).await;
    }

    let request = args.request();
    let started = session
        .with_worker(async || cluster.start_verification(&request).await)
        .await;
    if matches!(started, Err(ApiError::Refused { .. })) && args.sink.is_none() {
        Box::pin(require_sink(session, &request)).await?;
    }

    let started = started?;
    let number = *own_number.insert(started.number);
    if session.printer.is_embedded {
        session.printer.status("Comparing the copy with the source");
    } else {
        session
            .printer
            .status(&format!("Started verification {number} of connector {name}"));
    }
    follow(session, &args.name, &started).await
}

/// Fails if the connector is the source of an ordered copy. The error lists the command to run for each sink.
async fn require_sink(
    session: &Session<'_>,
    request: &v1::StartVerificationRequest,
) -> Result<(), VerifyError> {
    let stored = session.cluster.stored(false).await.unwrap_or_default();
    let commands: Vec<_> = sinks_of(&stored, &request.connector)
        .map(|(sink, _)| {
            command_line(&v1::StartVerificationRequest {
                sink: sink.to_owned(),
                ..request.clone()
            })
        })
        .collect();
    if commands.is_empty() {
        Ok(())
    } else {
        Err(VerifyError::NeedsSink(commands))
    }
}

async fn cancel(session: &Session<'_>, name: &str, number: u64) -> Result<v1::Verification, CommandError> {
    session
        .printer
        .status(&format!("Cancelling verification {number}"));
    let cancelled = session.cluster.cancel_verification(name, number).await?;
    follow(session, name, &cancelled).await
}

/// Follows a verification until it ends, however long that takes. `--timeout` limits only an outage of the cluster.
async fn follow(
    session: &Session<'_>,
    name: &str,
    started: &v1::Verification,
) -> Result<v1::Verification, CommandError> {
    let number = started.number;
    let mut answered_at = Instant::now();
    loop {
        match session.cluster.verification(name, number).await {
            Ok(current) if current.started_ms != started.started_ms => {
                let name = sanitize_line(name);
                return Err(VerifyError::Replaced { name, number }.into());
            }
            Ok(current) if current.ended_ms.is_some() => return Ok(current),
            Ok(current) => {
                answered_at = Instant::now();
                show_progress(session.printer, &current.result.unwrap_or_default());
            }
            Err(error) if error.is_transient() && answered_at.elapsed() < session.timeout => {
                session.printer.progress("waiting for the cluster", "");
            }
            Err(error) => return Err(error.into()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn show_progress(printer: &Printer, result: &v1::VerificationResult) {
    let counts = result.counts.unwrap_or_default();
    let counts = format!(
        " (source {}, topics {}, target {})",
        counts.source_rows, counts.topic_records, counts.target_rows
    );
    let activity = result.reason.as_deref().filter(|reason| !reason.is_empty());
    printer.progress(&sanitize_line(activity.unwrap_or("starting")), &counts);
}

fn print(
    printer: &Printer,
    documents: &mut Documents<'_>,
    args: &VerifyArgs,
    verification: v1::Verification,
) -> Result<(), CommandError> {
    let format = args.output.format();
    let number = verification.number;
    if format != Format::Table {
        documents.print(&verification);
    }

    let result = verification.result.unwrap_or_default();
    let request = v1::StartVerificationRequest {
        connector: args.name.clone(),
        ..verification.request.unwrap_or_default()
    };

    if args.cancel {
        if format == Format::Table {
            printer.note(&format!(
                "Verification {number} has ended as {}",
                sanitize_line(&result.state)
            ));
        }
        return Ok(());
    }

    if format == Format::Table {
        if let Some(started) = towpath_rest::iso(verification.started_ms).filter(|_| args.last) {
            printer.line(&format!("Verification {number} started at {started}"));
        }
        printer.lines(&report::lines(&request, &result, printer));
    }

    let (sentence, exit) = match Conclusion::new(&request, &result, args.pipeline.as_deref()) {
        Conclusion::Equal(sentence) => (sentence, Ok(())),
        Conclusion::Different(sentence) => (sentence, Err(CommandError::Reported)),
        Conclusion::Undecided { outcome, hint } => {
            return Err(VerifyError::Undecided {
                number,
                outcome,
                hint,
            }
            .into());
        }
    };
    if format == Format::Table {
        printer.line(&sentence);
    }
    exit
}
