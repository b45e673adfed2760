//! `logs`.

use std::collections::HashMap;
use std::time::Duration;

use clap::Args;
use futures::future::try_join_all;
use serde_json::json;
use tokio::time::{Instant, sleep};
use towpath_rest::logs::{LogLine, LogLines};

use super::pipelines::connectors_of;
use crate::api::{ApiError, LogQuery};
use crate::args::{OutputArgs, durations};
use crate::failure::CommandError;
use crate::output::{Documents, Format};
use crate::session::Session;
use crate::style::Style;
use crate::untrusted_text::{sanitize, sanitize_line};

/// The delay before reconnecting after a lost connection. A new leader is elected within a second.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// Name of a connector, or of a pipeline to merge the lines of its connectors
    #[arg(value_name = "CONNECTOR OR PIPELINE")]
    pub(crate) name: String,
    /// Keep printing new lines, from whichever worker runs the connector
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only lines of this task
    #[arg(long, value_name = "NUMBER")]
    pub(crate) task: Option<u32>,
    /// Show at most this many of the newest lines
    #[arg(long, value_name = "LINES")]
    pub(crate) tail: Option<u32>,
    /// Only lines newer than this: 30s, 10m, 2h
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) since: Option<Duration>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// State that survives a reconnect: where to resume reading, and which warnings were already printed.
struct Progress<'a> {
    session: &'a Session<'a>,
    args: &'a LogsArgs,
    connector: &'a str,
    begun: Instant,
    after: Vec<String>,
    /// Whether any response has been received.
    is_begun: bool,
    /// The last reported reason for missing lines, by worker.
    warned: HashMap<String, String>,
}

/// A log line and its connector.
type Line<'a> = (&'a str, LogLine);

pub(super) async fn run(session: &Session<'_>, args: &LogsArgs) -> Result<(), CommandError> {
    let pipeline = session.resolve_pipeline(&args.name).await?;
    let noun = if pipeline.is_some() {
        "pipeline"
    } else {
        "connector"
    };
    let connectors = pipeline.map_or_else(|| vec![args.name.clone()], connectors_of);

    let mut readers: Vec<_> = connectors
        .iter()
        .map(|connector| Progress {
            session,
            args,
            connector,
            begun: Instant::now(),
            after: Vec::new(),
            is_begun: false,
            warned: HashMap::new(),
        })
        .collect();

    let mut lines = Vec::new();
    if !args.follow || readers.len() > 1 {
        let read = try_join_all(readers.iter_mut().map(Progress::read_existing)).await?;
        lines.extend(read.into_iter().flatten());
        lines.sort_by(|(_, one), (_, other)| one.time.cmp(&other.time));
        lines.drain(
            ..args
                .tail
                .map_or(0, |tail| lines.len().saturating_sub(tail as usize)),
        );
        print(session, args, &lines);
    }

    if args.follow {
        try_join_all(readers.iter_mut().map(Progress::follow)).await?;
    } else if lines.is_empty() {
        let name = sanitize_line(&args.name);
        let warning = format!("no matching log lines were found for {noun} \"{name}\"");
        session.printer.warning(&warning);
    }
    Ok(())
}

impl<'a> Progress<'a> {
    async fn read_existing(&mut self) -> Result<Vec<Line<'a>>, ApiError> {
        let mut query = self.query();
        query.follow = false;
        let mut feed = self.session.cluster.logs(query).await?;
        let mut lines = Vec::new();
        while let Some(answer) = feed.next().await? {
            lines.extend(self.accept(answer));
        }
        Ok(lines)
    }

    async fn follow(&mut self) -> Result<(), ApiError> {
        let mut is_lost = false;
        while let Err(error) = self.read(&mut is_lost).await {
            if !self.is_begun || !error.is_transient() {
                return Err(error);
            }
            if !std::mem::replace(&mut is_lost, true) {
                let reason = sanitize_line(&error.to_string());
                let warning = format!(
                    "{}; retrying until the cluster is available",
                    reason.trim_end_matches('.')
                );
                self.session.printer.warning(&warning);
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Prints lines until standard output is closed, or the connection is lost.
    async fn read(&mut self, is_lost: &mut bool) -> Result<(), ApiError> {
        let mut feed = self.session.cluster.logs(self.query()).await?;
        while let Some(answer) = feed.next().await? {
            *is_lost = false;
            print(self.session, self.args, &self.accept(answer));
            if self.session.printer.is_closed() {
                return Ok(());
            }
        }
        let url = self.session.url.clone();
        let cause = "the answer ended".to_owned();
        Err(ApiError::Lost { url, cause })
    }

    fn query(&self) -> LogQuery {
        // When resuming, read everything that a worker without a cursor has logged since the command started.
        let is_resuming = !self.after.is_empty();
        let args = self.args;
        LogQuery {
            connector: self.connector.to_owned(),
            task: args.task,
            tail: args.tail.filter(|_| !is_resuming),
            max_age: if is_resuming {
                Some(self.begun.elapsed())
            } else {
                args.since
            },
            follow: args.follow,
            after: self.after.clone(),
        }
    }

    /// Records the answer's cursors, and warns of missing lines.
    fn accept(&mut self, answer: LogLines) -> Vec<Line<'a>> {
        let printer = self.session.printer;
        // Suppress the progress message: waiting for log lines is normal here.
        printer.waiting_for("");
        self.is_begun = true;
        self.after = answer.after;

        for missing in answer.missing {
            let reason = sanitize_line(&missing.reason);
            let worker = sanitize_line(&missing.worker);
            if self.warned.get(&worker) != Some(&reason) {
                printer.warning(&format!("lines of worker {worker} are missing: {reason}"));
                self.warned.insert(worker, reason);
            }
        }

        answer
            .lines
            .into_iter()
            .map(|line| (self.connector, line))
            .collect::<Vec<_>>()
    }
}

fn print(session: &Session<'_>, args: &LogsArgs, lines: &[Line<'_>]) {
    let printer = session.printer;
    let mut documents = Documents::new(printer, Format::Yaml);
    for (connector, line) in lines {
        let mut document = json!(line);
        if *connector != args.name {
            document["connector"] = json!(connector);
        }
        match args.output.format() {
            Format::Table => printer.line(&text(line, connector, printer.style())),
            // Print JSON Lines, so that programs can read the stream.
            Format::Json => printer.line(&document.to_string()),
            Format::Yaml => documents.print(&[document]),
        }
    }
}

/// Formats a log line like `2026-01-31T12:00:00.000Z  WARN w1:8083 orders/0 towpath_jdbc::source: cannot connect
/// error=refused`.
fn text(line: &LogLine, connector: &str, style: Style) -> String {
    let time = line.time.as_deref().unwrap_or_default();
    let unit = match line.task {
        Some(task) => format!("{connector}/{task}"),
        None => connector.to_owned(),
    };
    let mut text = format!(
        "{time} {} {} {} {}: {}",
        style.level(&line.level),
        sanitize_line(&line.worker),
        sanitize_line(&unit),
        sanitize_line(&line.target),
        sanitize(&line.message)
    );
    for (name, value) in &line.fields {
        let value = value.as_str().map_or_else(|| value.to_string(), sanitize);
        text.push_str(&format!(" {}={value}", sanitize_line(name)));
    }
    text
}
