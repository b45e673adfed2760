//! `--wait` with a topic per table: waits until the pipeline is complete, and its sink has committed everything that the
//! topics had when the wait began. Later changes are not waited for, so it also ends under a constant write load.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use towpath_wire::v1::{PipelineTarget, TableRecords};

use crate::api::if_found;
use crate::commands::diagnosis::without_class;
use crate::commands::health::with_fix;
use crate::failure::{CommandError, ReplicateError};
use crate::output::{Format, Outcomes};
use crate::session::Session;
use crate::untrusted_text::{sanitize, sanitize_line};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

struct Waiting<'a> {
    session: &'a Session<'a>,
    name: &'a str,
    format: Format,
    began_at: Instant,
    /// The rows that the source had read at the previous poll, and the tables that it had yet to start.
    progress: (u64, usize),
    /// The progress of each table, as last printed.
    shown: BTreeMap<String, (u64, u64)>,
    /// The traces that have been printed.
    warned: BTreeSet<String>,
    next_report: Instant,
}

/// The result of one poll.
enum Step {
    Copied(Vec<TableRecords>),
    Copying,
    /// A connector or task is not running, or reports a problem.
    Blocked(String),
}

/// Waits for as long as the copy takes. `--timeout` limits only how long the pipeline or the cluster is blocked. An empty
/// table is listed only if it is among `tables`.
pub(crate) async fn until_copied(
    session: &Session<'_>,
    name: &str,
    tables: &[String],
    format: Format,
    outcomes: &mut Outcomes<'_>,
) -> Result<(), CommandError> {
    let waiting = Waiting {
        session,
        name,
        format,
        began_at: Instant::now(),
        progress: (0, 0),
        shown: BTreeMap::new(),
        warned: BTreeSet::new(),
        next_report: Instant::now() + REPORT_INTERVAL,
    };
    let mut copied = super::unless_interrupted(Box::pin(waiting.poll()), ReplicateError::Interrupted).await?;

    copied.retain(|entry| entry.read > 0 || entry.names.iter().any(|name| tables.contains(name)));
    copied.sort_by(|one, other| one.names.cmp(&other.names));

    for entry in copied {
        let table = entry.names.join(" and ");
        let records = entry.committed;
        let name = sanitize_line(&table);
        let sentence = match records {
            0 => format!("Table {name} is empty; its first row will create its copy"),
            _ => format!("Copied table {name} ({records} records)"),
        };
        outcomes.add(
            &sentence,
            json!({"table": table, "action": "copied", "records": records}),
        );
    }
    Ok(())
}

impl Waiting<'_> {
    async fn poll(mut self) -> Result<Vec<TableRecords>, CommandError> {
        let mut healthy_at = Instant::now();
        let after = self.session.timeout;
        self.session.printer.waiting_for("the copy");

        loop {
            let step = Box::pin(self.step()).await;
            let has_time = healthy_at.elapsed() < after;
            match step {
                Ok(Step::Copied(tables)) => return Ok(tables),
                Ok(Step::Copying) => healthy_at = Instant::now(),
                Ok(Step::Blocked(_)) if has_time => {}
                Ok(Step::Blocked(reason)) => return Err(ReplicateError::Blocked { reason, after }.into()),
                Err(CommandError::Api(error)) if error.is_transient() && has_time => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn step(&mut self) -> Result<Step, CommandError> {
        // Measured before the request, so that a slow response cannot make an earlier commit look recent enough.
        let waited = self.began_at.elapsed();
        let mut pipeline = self.session.cluster.pipeline(self.name).await?;
        let source_problem = self.problem_of(&pipeline.source).await?;
        let Some(PipelineTarget {
            sink,
            activity,
            tables,
            topics: Some(mut topics),
            ..
        }) = pipeline.targets.pop()
        else {
            let reason = pipeline
                .reasons
                .first()
                .map(|reason| with_fix(&reason.message, &reason.fix));
            let reason = reason.as_deref().unwrap_or("the pipeline has changed its format");
            return Ok(Step::Blocked(sanitize_line(reason)));
        };

        // Ignore the topics of dropped or removed tables, which still exist.
        let current: BTreeSet<_> = tables.iter().map(|table| &table.name).collect();
        topics
            .tables
            .retain(|entry| entry.names.iter().any(|name| current.contains(name)));

        let sink_problem = self.problem_of(&sink).await?;
        let activity = activity.as_deref().unwrap_or("writing the target");
        self.session
            .printer
            .waiting_for(format!("the copy: {}", sanitize_line(activity)));

        let age = topics.committed_age_ms.map(Duration::from_millis);
        let is_copied = pipeline.is_complete && age.is_some_and(|age| age <= waited);
        if !is_copied && self.format == Format::Table && Instant::now() >= self.next_report {
            self.report(&topics.tables);
        }

        // Detect reading from actual progress, because the source also reports a reload that is only waiting for
        // another table's backfill.
        let rows: u64 = tables.iter().map(|table| table.loaded_rows).sum();
        let queued = tables.iter().filter(|table| table.load == "WANTED").count();
        let (rows_before, queued_before) = std::mem::replace(&mut self.progress, (rows, queued));
        let is_reading = !is_copied && (rows > rows_before || (1..queued_before).contains(&queued));

        let error = topics.error.as_deref().map(sanitize_line);
        Ok(
            match source_problem.filter(|_| !is_reading).or(sink_problem).or(error) {
                Some(reason) => Step::Blocked(reason),
                None if is_copied => Step::Copied(topics.tables),
                None => Step::Copying,
            },
        )
    }

    /// Returns why the connector is not working properly, and prints each new trace.
    ///
    /// # Errors
    /// If the connector or a task has failed.
    async fn problem_of(&mut self, name: &str) -> Result<Option<String>, CommandError> {
        let Some(status) = if_found(self.session.cluster.status(name).await)? else {
            return Ok(Some(format!("connector \"{name}\" has no status")));
        };

        let connector = format!("connector \"{name}\"");
        let tasks = status.tasks.iter();
        let tasks = tasks.map(|task| (format!("task {} of {connector}", task.id), &task.status));
        let mut problem = None;
        for (unit, status) in std::iter::once((connector.clone(), &status.connector)).chain(tasks) {
            let trace = status.trace.as_deref().unwrap_or_default();
            if status.state == "FAILED" {
                let trace = sanitize(trace);
                return Err(ReplicateError::Failed { unit, trace }.into());
            }

            let mut text = format!("{unit} is {}", sanitize_line(&status.state));
            if !trace.is_empty() {
                text += &format!(": {}", sanitize(without_class(trace)));
                if self.warned.insert(text.clone()) {
                    self.session.printer.warning(&text);
                }
            }
            if status.state != "RUNNING" || !trace.is_empty() {
                problem.get_or_insert(text);
            }
        }

        Ok(problem.or_else(|| {
            status
                .tasks
                .is_empty()
                .then(|| format!("{connector} has no tasks"))
        }))
    }

    /// Prints a line for each table that has advanced.
    fn report(&mut self, tables: &[TableRecords]) {
        self.next_report = Instant::now() + REPORT_INTERVAL;
        for entry in tables.iter().filter(|entry| entry.read > 0) {
            let name = sanitize_line(&entry.names.join(" and "));
            let read = entry.read;
            let committed = entry.committed;
            let line = format!("{name}: {read} records read, {committed} committed");
            if self.shown.insert(name, (read, committed)) != Some((read, committed)) {
                self.session.printer.note(&line);
            }
        }
    }
}
