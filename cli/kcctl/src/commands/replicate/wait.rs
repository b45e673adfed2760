//! `replicate --wait`: waits until the initial snapshot and any backfills are in Kafka, and then until the sink has
//! committed everything that the topics had at that time. Later changes are not waited for, so it also ends under a
//! constant write load.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use towpath_rest::load::{Load, TaskLoad};

use super::pipeline::Pipeline;
use super::tables::Table;
use super::topics::{self, Positions};
use crate::api::{ApiError, Change, ConnectorStatus, if_found};
use crate::commands::diagnosis::without_class;
use crate::commands::progress;
use crate::failure::{CommandError, ReplicateError};
use crate::output::{Format, Outcomes};
use crate::session::Session;
use crate::untrusted_text::{sanitize, sanitize_line};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between progress reports. Each makes a worker open a consumer.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between requests for an early commit.
const COMMIT_INTERVAL: Duration = Duration::from_secs(3);
/// How often the status is read while the sink pauses, and for how long.
const PAUSE_POLL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// The fields that an offset has while a table is queued or read, and while one is withheld.
const UNFINISHED_FIELDS: [&str; 2] = ["towpath_incremental_cursor", "towpath_withheld_tables"];

pub(super) struct Waiting<'a> {
    session: &'a Session<'a>,
    pipeline: &'a Pipeline,
    /// The captured tables, if this command has created the pipeline.
    tables: Option<Vec<Table>>,
    format: Format,
    /// The end offsets after the snapshot and the backfills.
    goal: Option<Positions>,
    /// The source's committed offset when it was last seen reading tables. That offset does not cover their rows.
    outdated_offset: Value,
    /// Whether the source had no table to read at the previous poll.
    was_streaming: bool,
    /// The rows that the source's snapshot had read at the previous poll.
    rows_read: u64,
    /// The records that were read and written for each table, as last printed.
    shown: BTreeMap<String, (i64, i64)>,
    /// The traces that have been printed.
    warned: BTreeSet<String>,
    next_report: Instant,
    next_commit: Instant,
}

/// The result of one poll.
enum Step {
    Copied,
    Copying,
    /// A connector or task is not running, or reports a problem.
    Blocked(String),
}

impl<'a> Waiting<'a> {
    pub(super) fn new(
        session: &'a Session<'a>,
        pipeline: &'a Pipeline,
        tables: Option<Vec<Table>>,
        format: Format,
    ) -> Self {
        Self {
            session,
            pipeline,
            tables,
            format,
            goal: None,
            outdated_offset: Value::Null,
            was_streaming: false,
            rows_read: 0,
            shown: BTreeMap::new(),
            warned: BTreeSet::new(),
            next_report: Instant::now() + REPORT_INTERVAL,
            next_commit: Instant::now(),
        }
    }

    /// Waits for as long as the copy takes. `--timeout` limits only how long the pipeline or the cluster is blocked.
    pub(super) async fn until_copied(self, outcomes: &mut Outcomes<'_>) -> Result<(), CommandError> {
        // Held while the sink is paused, so that Ctrl-C cannot leave it paused.
        let pausing = Mutex::new(());
        let interrupted = async {
            tokio::signal::ctrl_c().await.ok()?;
            Some(pausing.lock().await)
        };
        tokio::select! {
            biased;
            Some(_) = interrupted => Err(ReplicateError::Interrupted.into()),
            result = Box::pin(self.poll_until_copied(outcomes, &pausing)) => result,
        }
    }

    async fn poll_until_copied(
        mut self,
        outcomes: &mut Outcomes<'_>,
        pausing: &Mutex<()>,
    ) -> Result<(), CommandError> {
        let (mut healthy_at, after) = (Instant::now(), self.session.timeout);
        self.session.printer.waiting_for("the snapshot");
        loop {
            let step = Box::pin(self.step(pausing)).await;
            let has_time = healthy_at.elapsed() < after;
            match step {
                Ok(Step::Copied) => break,
                Ok(Step::Copying) => healthy_at = Instant::now(),
                Ok(Step::Blocked(_)) if has_time => {}
                Ok(Step::Blocked(reason)) => return Err(ReplicateError::Blocked { reason, after }.into()),
                Err(CommandError::Api(error)) if error.is_transient() && has_time => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
        let goal = self.goal.take().unwrap_or_default();
        for (table, records) in self.by_table(&goal) {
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

    async fn step(&mut self, pausing: &Mutex<()>) -> Result<Step, CommandError> {
        let (session, sink) = (self.session, &self.pipeline.sink().name);
        let source_problem = self.problem_of(&self.pipeline.source.name).await?;
        let sink_problem = self.problem_of(sink).await?;
        // In this order, the offset is older than the progress.
        let offset = self.source_offset().await?;
        let load = session.cluster.load().await?;
        let source = tasks(&load, &self.pipeline.source.name).next();
        let snapshot = source.and_then(|task| task.progress?.snapshot);
        let is_unfinished = UNFINISHED_FIELDS.iter().any(|field| !offset[field].is_null());
        if snapshot.is_some() || is_unfinished || source_problem.is_some() {
            // The source may have more rows to send than the goal includes.
            (self.goal, self.was_streaming) = (None, false);
            if snapshot.is_some_and(|snapshot| snapshot.tables > 0) {
                self.outdated_offset = offset;
            }
            session.printer.waiting_for(snapshot.map_or_else(
                || "the source to read its tables".to_owned(),
                |snapshot| format!("the snapshot: {}", progress::snapshot(snapshot)),
            ));
        } else if self.goal.is_none() && self.are_rows_in_kafka(source, &offset).await? {
            self.goal = Some(topics::ends(session, sink).await?);
        }
        let mut is_copied = false;
        if let Some(goal) = &self.goal {
            let sum = |count: fn(&TaskLoad) -> u64| tasks(&load, sink).map(|task| count(&task)).sum::<u64>();
            let (taken, total) = (sum(|task| task.records_out), goal.values().sum::<i64>());
            let waiting_for = format!("the sink: {}/{total} records", taken.min(total.unsigned_abs()));
            session.printer.waiting_for(waiting_for);
            // The offsets of an exactly-once source also count transaction markers, so compare with the source too.
            let sent = tasks(&load, &self.pipeline.source.name).map(|task| task.records_out);
            let has_taken_all = taken >= total.unsigned_abs() || sent.eq([taken]);
            is_copied = self.has_committed_goal().await?;
            if !is_copied && has_taken_all && sink_problem.is_none() {
                let _pausing = pausing.lock().await;
                self.request_commit().await?;
            }
        }
        if !is_copied && Instant::now() >= self.next_report {
            self.report().await?;
        }
        // The source also reports a reload that only waits for another table's backfill.
        let rows_read = snapshot.map_or(0, |snapshot| snapshot.rows_done);
        let is_reading = std::mem::replace(&mut self.rows_read, rows_read) < rows_read;
        Ok(match source_problem.filter(|_| !is_reading).or(sink_problem) {
            Some(reason) => Step::Blocked(reason),
            None if is_copied => Step::Copied,
            None => Step::Copying,
        })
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

    /// Whether Kafka has all rows of a source that reports no snapshot. A committed offset shows that, but can take
    /// `offset.flush.interval.ms` to appear. The task's counters show it sooner, unless it has been restarted.
    async fn are_rows_in_kafka(&mut self, task: Option<TaskLoad>, offset: &Value) -> Result<bool, ApiError> {
        // A snapshot ends just before its last batch is counted, so its end is trusted one poll later.
        let was_streaming = std::mem::replace(&mut self.was_streaming, task.is_some());
        let Some(task) = task.filter(|_| was_streaming) else {
            return Ok(false);
        };
        // A task that has not started reports no progress.
        if task.progress.is_some()
            && task.records_out >= task.records_in
            && let Some(diagnostics) = self
                .session
                .cluster
                .diagnostics(&self.pipeline.source.name)
                .await?
            && diagnostics.units.iter().all(|unit| unit.failures.is_empty())
        {
            return Ok(true);
        }
        let is_set = |key: &str| offset[key] == true;
        let is_initial = is_set("snapshot") || offset["snapshot"] == "INITIAL";
        Ok(!offset.is_null()
            && *offset != self.outdated_offset
            && (!is_initial || is_set("snapshot_completed") || is_set("last_snapshot_record")))
    }

    /// The source's committed offset, or null.
    async fn source_offset(&self) -> Result<Value, ApiError> {
        let offsets = self
            .session
            .cluster
            .offsets(&self.pipeline.source.name)
            .await?
            .offsets;
        let own = offsets
            .into_iter()
            .find(|entry| entry.partition["server"] == self.pipeline.name);
        Ok(own.map(|entry| entry.offset).unwrap_or_default())
    }

    async fn has_committed_goal(&self) -> Result<bool, ApiError> {
        let sink = &self.pipeline.sink().name;
        let committed = topics::committed(self.session, sink).await?;
        let done = |partition| committed.get(partition).copied().unwrap_or(0);
        let behind = || {
            self.goal
                .iter()
                .flatten()
                .filter(|(partition, end)| done(partition) < **end)
        };
        if behind().any(|(partition, end)| done(partition) + 1 < *end) {
            return Ok(false);
        }
        // An older worker never commits the transaction marker that ends the partition of an exactly-once source.
        for (partition, _) in behind() {
            let newest = topics::after_newest(self.session, sink, &partition.0).await?;
            if newest.get(partition).is_none_or(|next| *next > done(partition)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Pauses the sink for a moment, because its tasks then flush and commit without waiting for
    /// `offset.flush.interval.ms`. A pipeline that this command has not created is left alone.
    async fn request_commit(&mut self) -> Result<(), CommandError> {
        if self.tables.is_none() || Instant::now() < self.next_commit {
            return Ok(());
        }
        let (cluster, name) = (&self.session.cluster, &self.pipeline.sink().name);
        let (interval, limit) = PAUSE_POLL;
        let end = Instant::now() + limit;
        let is_running =
            |status: ConnectorStatus| status.tasks.iter().any(|task| task.status.state == "RUNNING");
        if cluster.change(name, Change::Pause).await.is_ok() {
            while Instant::now() < end && cluster.status(name).await.is_ok_and(is_running) {
                sleep(interval).await;
            }
        }
        self.next_commit = Instant::now() + COMMIT_INTERVAL;
        // A pause that was not answered may have taken effect too.
        let resumed = cluster.change(name, Change::Resume).await;
        let name = name.clone();
        Ok(resumed.map_err(|source| ReplicateError::NotResumed { name, source })?)
    }

    /// Prints a line for each table that has advanced.
    async fn report(&mut self) -> Result<(), ApiError> {
        self.next_report = Instant::now() + REPORT_INTERVAL;
        if self.format != Format::Table {
            return Ok(());
        }
        let (session, sink) = (self.session, &self.pipeline.sink().name);
        let written = self.by_table(&topics::committed(session, sink).await?);
        for (table, read) in self.by_table(&topics::ends(session, sink).await?) {
            let written = written.get(&table).copied().unwrap_or(0);
            let line = format!(
                "{}: {read} records read, {written} committed",
                sanitize_line(&table)
            );
            if read > 0 && self.shown.insert(table, (read, written)) != Some((read, written)) {
                session.printer.note(&line);
            }
        }
        Ok(())
    }

    /// Adds up the offsets of each table. An empty table has no topic. Tables whose names give the same topic share an
    /// entry.
    fn by_table(&self, positions: &Positions) -> BTreeMap<String, i64> {
        let mut by_topic: BTreeMap<String, i64> = BTreeMap::new();
        for ((topic, _), offset) in positions {
            *by_topic.entry(topic.clone()).or_default() += offset;
        }
        let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for table in self.tables.iter().flatten() {
            names
                .entry(self.pipeline.topic_of(table))
                .or_default()
                .push(table.to_string());
        }
        let mut sums = BTreeMap::new();
        for (topic, tables) in names {
            sums.insert(tables.join(" and "), by_topic.remove(&topic).unwrap_or(0));
        }
        let table = |topic: &str| topic.split_once('.').unwrap_or_default().1.to_owned();
        sums.extend(by_topic.into_iter().map(|(topic, sum)| (table(&topic), sum)));
        sums
    }
}

/// The counters of a connector's running tasks.
fn tasks<'a>(load: &'a Load, name: &'a str) -> impl Iterator<Item = TaskLoad> + 'a {
    let own = load
        .connectors
        .iter()
        .filter(move |connector| connector.name == name);
    let tasks = own.flat_map(|connector| &connector.tasks);
    tasks
        .filter(|task| task.state == "RUNNING")
        .filter_map(|task| task.load)
}
