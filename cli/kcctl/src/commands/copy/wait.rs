//! `--wait` for an ordered copy: polls each sink's status until the tables are live. It changes nothing, so it can be
//! interrupted at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use towpath_rest::health::Severity;
use towpath_wire::v1::CopyStatus;

use super::{LIVE, LOADING, PARKED, RECEIVING, problem, progress, table_copied_line, warn_of_changes};
use crate::api::if_found;
use crate::commands::diagnosis::{causes, without_class};
use crate::commands::health::with_fix;
use crate::failure::{CommandError, CopyError, listed};
use crate::output::Outcomes;
use crate::session::Session;
use crate::untrusted_text::{sanitize, sanitize_line};

/// The shortest and the longest interval between polls.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(500));
/// The poll interval is at least the time waited so far divided by this number. Polling thus adds only a bounded
/// fraction to a copy's duration.
const POLLS_PER_WAIT: u32 = 50;
/// How much each table adds to the poll interval, because a status grows with the number of tables.
const INTERVAL_PER_TABLE: Duration = Duration::from_micros(250);
/// The interval between checks of the connectors.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between lines of progress, and how long a copy must make no progress before its verdicts are printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// What to wait for.
#[derive(Default)]
pub(crate) struct Goal<'a> {
    pub(crate) source: &'a str,
    pub(crate) sinks: &'a [String],
    /// The request that the tables' states must reflect, or 0.
    pub(crate) resync_id: u64,
    /// The tables to wait for. Empty means all.
    pub(crate) tables: &'a [String],
    /// The tables that a change has added. A report without them is outdated.
    pub(crate) added: &'a [String],
    /// The tables that a change has removed. A report with them is outdated.
    pub(crate) removed: &'a [String],
    /// Whether the sinks must reach the time at which the wait began. An added sink first replays the topic's history.
    pub(crate) must_catch_up: bool,
    /// Whether an earlier run may have loaded the tables, so that their row counts are outdated.
    pub(crate) is_continued: bool,
}

struct Waiting<'a> {
    session: &'a Session<'a>,
    goal: &'a Goal<'a>,
    sink: &'a str,
    began_at: Instant,
    table_count: usize,
    copied: BTreeSet<String>,
    /// The most rows that a load of each table has delivered. Repeating a failed load does not count as progress.
    most_rows: BTreeMap<String, u64>,
    source_time_ms: Option<i64>,
    /// When the copy last advanced or had no problem.
    unblocked_at: Instant,
    /// Identifies the warnings that have been printed.
    warned: BTreeSet<String>,
    next_check: Instant,
    next_report: Instant,
}

impl Goal<'_> {
    /// Waits for as long as the copy takes. `--timeout` limits only how long the pipeline or the cluster is blocked. An error
    /// of one sink is returned once the others have finished.
    pub(crate) async fn wait(
        self,
        session: &Session<'_>,
        outcomes: &mut Outcomes<'_>,
    ) -> Result<(), CommandError> {
        let now = Instant::now();
        let mut pending: Vec<_> = self
            .sinks
            .iter()
            .map(|sink| Waiting {
                session,
                goal: &self,
                sink,
                began_at: now,
                table_count: 0,
                copied: BTreeSet::new(),
                most_rows: BTreeMap::new(),
                source_time_ms: None,
                unblocked_at: now,
                warned: BTreeSet::new(),
                // Delay the first check, because right after a resync the status can still show the failure that the
                // resync has resolved.
                next_check: now + CHECK_INTERVAL,
                next_report: now + REPORT_INTERVAL,
            })
            .collect();

        let mut result = Ok(());
        while !pending.is_empty() {
            // The first sink is polled last, so that its progress stays on the screen.
            for index in (0..pending.len()).rev() {
                let waiting = &mut pending[index];
                match Box::pin(waiting.poll(outcomes)).await {
                    Ok(true) => {}
                    Ok(false) => continue,
                    Err(CommandError::Api(error))
                        if error.is_transient() && waiting.unblocked_at.elapsed() < session.timeout =>
                    {
                        continue;
                    }
                    Err(error) => {
                        if self.sinks.len() > 1 {
                            session
                                .printer
                                .warning(&sanitize_line(&format!("{}: {error}", waiting.sink)));
                        }
                        result = result.and(Err(error));
                    }
                }
                pending.remove(index);
            }
            if let Some(interval) = pending.iter().map(Waiting::poll_interval).max() {
                sleep(interval).await;
            }
        }

        result
    }
}

impl Waiting<'_> {
    fn poll_interval(&self) -> Duration {
        let for_tables = INTERVAL_PER_TABLE * u32::try_from(self.table_count).unwrap_or(u32::MAX);
        let interval = for_tables.max(self.began_at.elapsed() / POLLS_PER_WAIT);
        interval.clamp(POLL_INTERVALS.0, POLL_INTERVALS.1)
    }

    /// Returns whether the goal has been reached.
    async fn poll(&mut self, outcomes: &mut Outcomes<'_>) -> Result<bool, CommandError> {
        let mut status = self.session.cluster.copy_status(self.sink).await?;
        self.table_count = status.tables.len();
        let is_current = status.resync_id >= self.goal.resync_id;
        let wanted = self.goal.tables;
        let lag = status.lag_ms.map(Duration::from_millis);
        let backlog = lag.filter(|lag| self.goal.must_catch_up && *lag > self.began_at.elapsed());
        status.has_all_tables &= is_current && backlog.is_none();
        let outdated = self.describe_missing_change(&status);
        let is_known = status.has_all_tables && outdated.is_none();

        status
            .tables
            .retain(|table| is_known && (wanted.is_empty() || wanted.contains(&table.name)));
        if self.advance(&status, outcomes) {
            self.unblocked_at = Instant::now();
        }

        let is_copied = is_known && status.tables.iter().all(|table| table.state == LIVE);
        if is_copied || Instant::now() >= self.next_check {
            self.next_check = Instant::now() + CHECK_INTERVAL;
            let mut problems = self.problems(&status, backlog).await?;
            problems.extend(outdated);
            let after = self.session.timeout;
            if is_copied || problems.is_empty() {
                self.unblocked_at = Instant::now();
            } else if self.unblocked_at.elapsed() >= after {
                let sink = self.sink.to_owned();
                return Err(CopyError::Blocked {
                    sink,
                    problems,
                    after,
                }
                .into());
            }
        }

        self.show_progress(&status, backlog);
        Ok(is_copied)
    }

    /// Describes the part of the requested change that a complete report still lacks. This counts as a problem, so that
    /// the wait times out if a table never appears.
    fn describe_missing_change(&self, status: &CopyStatus) -> Option<String> {
        let reported: BTreeSet<_> = status.tables.iter().map(|table| &table.name).collect();
        let missing = self.goal.added.iter().filter(|name| !reported.contains(name));
        let remaining = self.goal.removed.iter().filter(|name| reported.contains(name));
        let names: Vec<_> = missing.chain(remaining).cloned().collect();
        (status.has_all_tables && !names.is_empty()).then(|| {
            sanitize_line(&format!(
                "{} has not added or removed {}",
                self.sink,
                listed(&names)
            ))
        })
    }

    /// Prints the tables that have become live, and returns whether the copy is advancing.
    fn advance(&mut self, status: &CopyStatus, outcomes: &mut Outcomes<'_>) -> bool {
        // Count an advancing source time as progress, because a backlog can precede the request in the stream.
        let mut is_advancing = !status.has_all_tables
            && (status.source_time_ms > self.source_time_ms || status.activity.is_some());
        self.source_time_ms = self.source_time_ms.max(status.source_time_ms);

        for table in &status.tables {
            let name = &table.name;
            let rows = table.loaded_rows;
            is_advancing |= table.state == LOADING && status.activity.is_some();
            if table.load == RECEIVING && self.most_rows.get(name).is_none_or(|most| rows > *most) {
                self.most_rows.insert(name.clone(), rows);
                is_advancing = true;
            }

            if table.state == LIVE && self.copied.insert(name.clone()) {
                let line = if self.goal.is_continued {
                    format!("Table {}{} is live", sanitize_line(name), self.place())
                } else {
                    table_copied_line(table, &self.place())
                };
                outcomes.add(
                    &line,
                    json!({"table": name, "action": "copied", "rows": rows, "sink": self.sink}),
                );
                warn_of_changes(self.session.printer, table, &self.place());
                is_advancing = true;
            }
        }

        is_advancing
    }

    /// Returns what may be blocking the copy, and prints what is new.
    async fn problems(
        &mut self,
        status: &CopyStatus,
        backlog: Option<Duration>,
    ) -> Result<Vec<String>, CommandError> {
        let mut problems = Vec::new();
        for table in status.tables.iter().filter(|table| table.state == PARKED) {
            let name = sanitize_line(&table.name);
            let reason = problem(table).unwrap_or_default();
            let text = format!("table {name}{} is parked: {reason}", self.place());
            self.warn_once(text.clone(), &text);
            problems.push(text);
        }

        // Skip the verdicts if the tables' states explain the wait, because the verdicts would only repeat the parked
        // tables.
        let is_explained = status.has_all_tables && status.tables.iter().all(|table| table.state != LOADING);
        for connector in [self.goal.source, self.sink] {
            problems.extend(self.state_problem(connector).await?);
            if is_explained {
                continue;
            }
            let health = self.session.cluster.verdict(connector).await?;
            let reasons = health.into_iter().flat_map(|health| health.reasons);
            for reason in reasons.filter(|reason| reason.severity > Severity::Notice) {
                let text = sanitize_line(&format!(
                    "{connector}: {}",
                    with_fix(&reason.message, &reason.fix)
                ));

                // A source that postpones a stale table's reload keeps its sinks behind, but needs no intervention.
                let is_delay = backlog.is_some()
                    && connector == self.goal.source
                    && reason.severity == Severity::Degraded
                    && reason.code == "incomplete-copy";
                let since = if is_delay {
                    self.began_at
                } else {
                    self.unblocked_at
                };
                if since.elapsed() >= REPORT_INTERVAL {
                    self.warn_once(format!("{connector} {}", reason.code), &text);
                }
                if !is_delay {
                    problems.push(text);
                }
            }
        }

        Ok(problems)
    }

    /// Describes a connector that is not running. A failure is an error.
    async fn state_problem(&self, connector: &str) -> Result<Option<String>, CommandError> {
        let Some(status) = if_found(self.session.cluster.status(connector).await)? else {
            return Ok(Some(format!("connector \"{connector}\" has no status")));
        };
        let mut units = status
            .tasks
            .iter()
            .map(|task| &task.status)
            .chain([&status.connector]);
        if let Some(failed) = units.clone().find(|unit| unit.state == "FAILED") {
            let trace = failed.trace.as_deref().unwrap_or_default();
            if self.session.printer.is_embedded {
                return Err(CopyError::Stopped(sanitize(&causes(trace))).into());
            }
            let trace = sanitize(without_class(trace));
            let connector = connector.to_owned();
            return Err(CopyError::Failed { connector, trace }.into());
        }
        let idle = units.find(|unit| unit.state != "RUNNING");
        Ok(idle.map(|unit| sanitize_line(&format!("connector \"{connector}\" is {}", unit.state))))
    }

    fn show_progress(&mut self, status: &CopyStatus, backlog: Option<Duration>) {
        let text = match backlog {
            Some(lag) => format!("{} s behind the source", lag.as_secs()),
            None => progress(status),
        };
        let text = format!("{}: {text}", self.place());
        self.session.printer.waiting_for(format!("the tables{text}"));
        if Instant::now() >= self.next_report && self.unblocked_at.elapsed() < REPORT_INTERVAL {
            self.next_report = Instant::now() + REPORT_INTERVAL;
            self.session.printer.status(&format!("Tables{text}"));
        }
    }

    /// Names the sink if there are several.
    fn place(&self) -> String {
        match self.goal.sinks {
            [_] => String::new(),
            _ => format!(" in {}", sanitize_line(self.sink)),
        }
    }

    fn warn_once(&mut self, identity: String, text: &str) {
        if self.warned.insert(identity) {
            self.session.printer.warning(text);
        }
    }
}
