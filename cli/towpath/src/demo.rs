//! `towpath dev --demo`: streams a growing SQLite table through a JDBC source and a topic into a file sink.

mod lines;
mod table;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use towpath_kafka::TopicWatcher;
use towpath_types::{ConnectorConfig, TargetState};
use towpath_wire::v1::UnitState;

use self::lines::{Lines, LinesError};
use self::table::{TABLE, Table};
use crate::api::{Api, ApiError};
use crate::printer::Printer;

const SOURCE: &str = "demo-source";
const SINK: &str = "demo-sink";
/// The demo topic: the topic prefix followed by the table name.
pub(crate) const TOPIC: &str = "demo-articles";
/// Rows inserted per transaction.
const ROWS_PER_STEP: u64 = 500;
/// The maximum number of rows in flight. It is far below what the built-in broker retains per partition, so no record
/// is dropped.
const MAX_ROWS_AHEAD: u64 = 10_000;
/// How often rows are inserted and the sink file is checked.
const STEP: Duration = Duration::from_millis(50);
/// How often progress is shown on a terminal, and how often in a log.
const SHOW_EVERY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// The timeout for fetching the topic's end offset, which is its number of records.
const END_OFFSET_TIMEOUT: Duration = Duration::from_secs(2);
/// The demo fails if it makes no progress for this long.
const STALLED_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct DemoOptions {
    pub(crate) rows: u64,
    pub(crate) exit_when_done: bool,
    /// The directory for the database and the sink file.
    pub(crate) folder: PathBuf,
    /// The address of the REST API and the web UI.
    pub(crate) rest_address: SocketAddr,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
    #[error("`{}` already exists from an earlier demo: remove it, or name another `--folder`", file.display())]
    Used { file: PathBuf },
    #[error("the demo's table cannot be written")]
    Table(#[from] rusqlite::Error),
    #[error("verification of the sink file failed")]
    Lines(#[from] LinesError),
    #[error("a demo connector could not be created or queried")]
    Api(#[from] ApiError),
    #[error("the demo made no progress for {} s with {done} of {rows} rows done: {reason}", STALLED_AFTER.as_secs())]
    Stalled { done: u64, rows: u64, reason: String },
    #[error("{0}")]
    Failed(String),
    #[error("stopped with {done} of {rows} rows done")]
    Stopped { done: u64, rows: u64 },
}

struct Demo<'a> {
    options: DemoOptions,
    table: Table,
    lines: Lines,
    api: &'a Api,
    topic: &'a TopicWatcher,
    last_progress: Instant,
}

/// Runs the demo until it is stopped or, with `exit_when_done`, until all rows have reached the file.
pub(crate) async fn run(
    options: DemoOptions,
    api: &Api,
    topic: &TopicWatcher,
    printer: &mut Printer,
    stop: CancellationToken,
) -> Result<(), DemoError> {
    let database = options.folder.join("articles.db");
    let sink_file = options.folder.join("articles.jsonl");
    check_unused([&database, &sink_file])?;
    let table = Table::create(&database)?;
    printer.line(&format!(
        "\nCopying the SQLite table {TABLE} through the topic {TOPIC}\ninto {}",
        sink_file.display()
    ));

    for (name, config) in [
        (SOURCE, source_config(&database)),
        (SINK, sink_config(&sink_file)),
    ] {
        let request = json!({"name": name, "config": config});
        printer.line(&format!("\nCreating the connector {name}:\n{request:#}"));
        api.create(name, (&config).into(), TargetState::Running).await?;
    }
    printer.line("");

    let lines = Lines::new(&sink_file);
    let mut demo = Demo {
        options,
        table,
        lines,
        api,
        topic,
        last_progress: Instant::now(),
    };
    demo.follow(printer, &stop).await
}

/// Fails if files from an earlier demo exist, because their rows would be mistaken for new ones.
fn check_unused(files: [&Path; 2]) -> Result<(), DemoError> {
    match files.into_iter().find(|file| file.exists()) {
        Some(file) => Err(DemoError::Used {
            file: file.to_owned(),
        }),
        None => Ok(()),
    }
}

fn source_config(database: &Path) -> ConnectorConfig {
    let url = format!("jdbc:sqlite:{}", database.display());
    ConnectorConfig::from_iter([
        ("connector.class", "io.confluent.connect.jdbc.JdbcSourceConnector"),
        ("connection.url", url.as_str()),
        ("table.whitelist", TABLE),
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        ("topic.prefix", "demo-"),
        ("poll.interval.ms", "100"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "false"),
    ])
}

fn sink_config(file: &Path) -> ConnectorConfig {
    let file = file.display().to_string();
    ConnectorConfig::from_iter([
        (
            "connector.class",
            "org.apache.kafka.connect.file.FileStreamSinkConnector",
        ),
        ("topics", TOPIC),
        ("file", file.as_str()),
        (
            "value.converter",
            "org.apache.kafka.connect.storage.StringConverter",
        ),
    ])
}

impl Demo<'_> {
    async fn follow(&mut self, printer: &mut Printer, stop: &CancellationToken) -> Result<(), DemoError> {
        let show_every = if printer.is_terminal() {
            SHOW_EVERY.0
        } else {
            SHOW_EVERY.1
        };
        let mut step = tokio::time::interval(STEP);
        step.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut shown = Instant::now();

        loop {
            tokio::select! {
                _tick = step.tick() => {}
                () = stop.cancelled() => return self.stopped(),
            }

            self.grow()?;
            self.check_progress().await?;
            let done = self.lines.seen() >= self.options.rows && self.are_tasks_running().await?;
            if done || shown.elapsed() >= show_every {
                shown = Instant::now();
                let text = self.progress().await;
                printer.live(&text);
            }

            if done {
                self.show_status_and_records(printer).await?;
                self.conclude(printer);
                if !self.options.exit_when_done {
                    stop.cancelled().await;
                }
                return Ok(());
            }
        }
    }

    /// Whether the tasks are reported as running. A task's status can reach the control plane later than its first
    /// records reach the file.
    async fn are_tasks_running(&self) -> Result<bool, DemoError> {
        for name in [SOURCE, SINK] {
            if self.api.task_states(name).await? != [UnitState::Running] {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn show_status_and_records(&self, printer: &mut Printer) -> Result<(), DemoError> {
        printer.line("\nStatus:");
        for name in [SOURCE, SINK] {
            let tasks = self.api.task_states(name).await?;
            for (number, state) in tasks.iter().enumerate() {
                let state = state.as_str_name().trim_start_matches("UNIT_STATE_");
                printer.line(&format!("  {name:<12} task {number}  {state}"));
            }
        }

        printer.line("\nThe first records in the file:");
        for line in self.lines.first() {
            printer.line(&format!("  {line}"));
        }
        printer.line("");
        Ok(())
    }

    /// Prints the result and the next step.
    fn conclude(&self, printer: &mut Printer) {
        let DemoOptions {
            rows, rest_address, ..
        } = &self.options;
        printer.line(&format!(
            "Checked: all {rows} rows are in the file, each once and in order.\n"
        ));
        if self.options.exit_when_done {
            printer.line("Next: run `towpath dev --datagen orders`, and open http://127.0.0.1:8083/ui");
        } else {
            printer.line(&format!(
                "Next: open http://{rest_address}/ui to see both connectors. Stop with Ctrl-C."
            ));
        }
    }

    fn stopped(&self) -> Result<(), DemoError> {
        let done = self.lines.seen();
        let rows = self.options.rows;
        if self.options.exit_when_done {
            Err(DemoError::Stopped { done, rows })
        } else {
            Ok(())
        }
    }

    /// Adds rows, but never so many that the built-in broker would drop some before the sink has read them.
    fn grow(&mut self) -> Result<(), DemoError> {
        let rows = self.table.rows();
        let ahead = rows.saturating_sub(self.lines.seen());
        let room = MAX_ROWS_AHEAD.saturating_sub(ahead).min(self.options.rows - rows);
        let count = room.min(ROWS_PER_STEP);
        if count > 0 {
            self.table.insert(count)?;
        }
        Ok(())
    }

    async fn check_progress(&mut self) -> Result<(), DemoError> {
        let before = self.lines.seen();
        self.lines.follow()?;
        if self.lines.seen() > before {
            self.last_progress = Instant::now();
            return Ok(());
        }

        for name in [SOURCE, SINK] {
            if let Some(trace) = self.api.failure(name).await? {
                return Err(DemoError::Failed(format!(
                    "connector \"{name}\" has failed: {}",
                    trace.trim_end()
                )));
            }
        }

        if self.last_progress.elapsed() > STALLED_AFTER {
            let reason = match self.topic.end_offset(END_OFFSET_TIMEOUT).await {
                Some(records) => format!("the topic has {records} records"),
                None => "the broker does not answer".to_owned(),
            };
            return Err(DemoError::Stalled {
                done: self.lines.seen(),
                rows: self.options.rows,
                reason,
            });
        }
        Ok(())
    }

    async fn progress(&self) -> String {
        let records = self
            .topic
            .end_offset(END_OFFSET_TIMEOUT)
            .await
            .map_or_else(|| "?".to_owned(), |n| n.to_string());
        format!(
            "table {} rows -> topic {records} records -> file {} of {} lines",
            self.table.rows(),
            self.lines.seen(),
            self.options.rows
        )
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn folder_of_an_earlier_demo_is_rejected_with_a_hint() {
        let folder = TempDir::new().unwrap();
        let files = ["articles.db", "articles.jsonl"].map(|name| folder.path().join(name));
        let check = || check_unused([&files[0], &files[1]]);
        check().unwrap();
        std::fs::write(&files[1], "").unwrap();
        let text = check().unwrap_err().to_string();
        assert!(text.contains("articles.jsonl` already exists"), "{text}");
        assert!(text.contains("another `--folder`"), "{text}");
    }
}
