//! Repeats validation's checks while a task runs, and keeps their findings. The checks run in the Tokio task that
//! measures the lag, on its connection, so they never delay the stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, timeout};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Finding, FindingKind, Result, Severity};

use super::Findings;
use super::known_tables::{Available, KnownTables};
use crate::filter_history::MAX_ADDED_TABLES;
use crate::requests::Requests;
use crate::{CommonSettings, FilterHistory, TableId};

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The settings are first checked after this delay, by which time the task has usually prepared the server.
const SETTINGS_DELAY: Duration = Duration::from_secs(1);
/// The shortest interval between checks of the same kind. A cause must be reported and cleared within 15 seconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between checks of the settings, unless one of them loses data.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(300);
/// A check is repeated no sooner than this multiple of its duration, which limits its cost with thousands of tables.
const PAUSE_FACTOR: u32 = 10;
/// The maximum size of the stored list of tables. A longer list is not stored, because every offset commit would repeat
/// it.
const MAX_STORED_BYTES: usize = 64 << 10;

/// The checks of one kind of database, on an open connection.
#[async_trait]
pub trait Checks: Send {
    /// Cheaply reads a value that changes whenever the result of [`Self::check_tables`] can change.
    async fn checksum(&mut self) -> Result<String>;

    /// Checks that the tables to capture exist, and that the server sends their changes.
    async fn check_tables(&mut self, findings: &mut Findings) -> Result<()>;

    /// Whether a table that has just become available may have rows that were written before it did.
    async fn has_earlier_rows(&mut self, table: &TableId) -> Result<bool>;

    /// Checks the server's settings, the privileges and the tables' definitions.
    async fn check_settings(&mut self, findings: &mut Findings) -> Result<()>;
}

/// The results of the latest checks. Clones share them.
#[derive(Clone, Debug)]
pub struct ServerFindings(Arc<Mutex<Results>>);

#[derive(Debug)]
struct Results {
    tables: Vec<Finding>,
    settings: Vec<Finding>,
    /// The qualified names of the captured tables. `None` until they have been listed.
    captured: Option<BTreeSet<String>>,
    /// See [`Findings::set_available`].
    available: Option<KnownTables>,
    /// `available` as stored in the offset. It is updated only after the task has taken `late`, so that a restart finds
    /// the late tables again.
    stored: Option<Arc<str>>,
    is_stored_current: bool,
    /// Whether `available` is from the offset, and no check has been attempted since.
    awaits_comparison: bool,
    /// The steps whose last attempt failed, with the error if the attempt before it failed too.
    failures: BTreeMap<Step, Option<String>>,
    /// The tables that had rows when they became available, each with the time of the last check before it became
    /// available.
    late: BTreeMap<TableId, Instant>,
    /// The names that have left `captured`, until [`ServerFindings::forget_dropped_tables`] takes them.
    dropped: BTreeSet<String>,
}

/// What can fail in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Connection,
    Tables,
    Settings,
}

impl Results {
    fn failure(&self) -> Option<Finding> {
        let mut failures = self.failures.iter();
        let (step, error) = failures.find_map(|(step, error)| Some((step, error.as_ref()?)))?;
        let query_fix =
            "end the transactions that lock the tables, or grant the privilege that the error names";
        let (subject, fix) = match step {
            Step::Connection => (
                "server",
                "make sure that the connector's user can open an additional connection",
            ),
            Step::Tables => ("captured tables", query_fix),
            Step::Settings => ("server's settings", query_fix),
        };
        let message =
            format!("the {subject} cannot be checked, so missing changes can go unnoticed: {error}");
        Some(Finding::new(
            FindingKind::CheckFailed,
            Severity::Degraded,
            message,
            fix,
        ))
    }

    fn set_captured(&mut self, captured: Option<BTreeSet<String>>) {
        // Count missing tables as dropped only if no new name has appeared. Otherwise they may only have been renamed.
        if let (Some(previous), Some(current)) = (&self.captured, &captured)
            && current.is_subset(previous)
        {
            let room = MAX_ADDED_TABLES.saturating_sub(self.dropped.len());
            self.dropped
                .extend(previous.difference(current).take(room).cloned());
        }
        self.captured = captured;
    }
}

impl ServerFindings {
    pub(super) fn new(
        tables: Vec<Finding>,
        captured: Option<Vec<String>>,
        available: Option<&[Available]>,
    ) -> Self {
        Self(Arc::new(Mutex::new(Results {
            tables,
            settings: Vec::new(),
            captured: captured.map(BTreeSet::from_iter),
            available: available.map(KnownTables::new),
            stored: None,
            is_stored_current: false,
            awaits_comparison: false,
            failures: BTreeMap::new(),
            late: BTreeMap::new(),
            dropped: BTreeSet::new(),
        })))
    }

    pub fn current(&self) -> Vec<Finding> {
        let results = self.lock();
        let found = results.tables.iter().chain(&results.settings).cloned();
        found.chain(results.failure()).collect()
    }

    /// Makes the first check compare the available tables with those of the stored offset.
    pub(crate) fn restore_tables(&self, stored: &str) {
        let mut results = self.lock();
        results.available = Some(KnownTables::decode(stored));
        results.stored = Some(stored.into());
        results.awaits_comparison = true;
    }

    /// Makes the first check accept whatever tables are available. Call it before the checks begin.
    pub fn discard_stored_tables(&self) {
        let mut results = self.lock();
        results.available = None;
        results.stored = None;
        results.awaits_comparison = false;
    }

    /// The text for [`Self::restore_tables`].
    pub(crate) fn stored_tables(&self) -> Option<Arc<str>> {
        let mut results = self.lock();
        if !results.is_stored_current && results.late.is_empty() {
            let text = results.available.as_ref().map(KnownTables::encode);
            results.stored = text.filter(|text| text.len() <= MAX_STORED_BYTES).map(Arc::from);
            results.is_stored_current = true;
        }
        results.stored.clone()
    }

    /// Whether a table may have become available that [`Self::report_late_tables`] has not seen yet.
    pub fn is_comparing(&self) -> bool {
        let results = self.lock();
        results.awaits_comparison || !results.late.is_empty()
    }

    /// Records an attempt, and returns whether it is the step's first consecutive failure. A first failure is not
    /// reported, because DDL can cause it.
    fn note_attempt(&self, step: Step, error: Option<String>) -> bool {
        let mut results = self.lock();
        results.awaits_comparison &= step != Step::Tables && error.is_none();
        let earlier = results.failures.remove(&step);
        let Some(error) = error else { return false };
        if earlier == Some(None) {
            tracing::warn!(?step, error, "the server cannot be checked");
        }
        results.failures.insert(step, earlier.is_some().then_some(error));
        earlier.is_none()
    }

    /// Whether [`Self::forget_dropped_tables`] or [`Self::report_late_tables`] has anything to do.
    pub fn has_changed_tables(&self) -> bool {
        let results = self.lock();
        !(results.late.is_empty() && results.dropped.is_empty())
    }

    /// Forgets the unread tables that the server no longer lists, unless `is_hidden` says that they still exist.
    /// Call it before [`Self::report_late_tables`], which may report a new table with the same name.
    pub fn forget_dropped_tables(&self, requests: &mut Requests, is_hidden: &dyn Fn(&str) -> bool) {
        let dropped = std::mem::take(&mut self.lock().dropped);
        if !dropped.is_empty() {
            requests.remove_unread(&|name| dropped.contains(name) && !is_hidden(name));
        }
    }

    /// Marks as unread the tables that had rows when they became available, unless a snapshot has read them since, or
    /// `is_missed` returns false because the stream has their rows. Returns those tables.
    pub fn report_late_tables(
        &self,
        requests: &mut Requests,
        settings: &CommonSettings,
        is_missed: &dyn Fn(&TableId) -> bool,
    ) -> Vec<TableId> {
        let mut late = std::mem::take(&mut self.lock().late);
        late.retain(|id, since| {
            is_missed(id) && !self.lacks_table(&id.to_string()) && !requests.unread.was_read_since(id, *since)
        });
        if late.is_empty() {
            return Vec::new();
        }

        let tables = FilterHistory::reportable(late.into_keys().collect(), settings);
        requests.add_missed(&tables);
        tables
    }

    fn newly_available(&self, current: Option<&[Available]>) -> Vec<TableId> {
        let results = self.lock();
        let Some((previous, current)) = results.available.as_ref().zip(current) else {
            return Vec::new();
        };
        let new = current.iter().filter(|table| !previous.covers(table));
        let room = MAX_ADDED_TABLES.saturating_sub(results.late.len());
        new.map(|available| available.table.clone()).take(room).collect()
    }

    /// Whether the filters are known to match no table.
    pub(crate) fn has_no_table(&self) -> bool {
        self.lock().captured.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Whether the table is known not to be among the captured ones, for example because it was dropped.
    pub(crate) fn lacks_table(&self, name: &str) -> bool {
        let results = self.lock();
        results
            .captured
            .as_ref()
            .is_some_and(|names| !names.contains(name))
    }

    fn lock(&self) -> MutexGuard<'_, Results> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Decides which checks are due.
#[derive(Debug)]
pub struct CheckSchedule {
    findings: ServerFindings,
    /// The checksum at the last successful check of the tables.
    checksum: Option<String>,
    /// When the last successful check of the tables began.
    checked_at: Instant,
    tables_due_at: Instant,
    settings_due_at: Instant,
}

impl CheckSchedule {
    pub fn new(findings: ServerFindings) -> Self {
        Self {
            findings,
            checksum: None,
            checked_at: Instant::now(),
            tables_due_at: Instant::now(),
            settings_due_at: Instant::now() + SETTINGS_DELAY,
        }
    }

    /// Checks the settings in the first round, for a task that does not check them at its start.
    pub fn skip_settings_delay(&mut self) {
        self.settings_due_at = Instant::now();
    }

    /// Notes whether the connection for the checks works. Call it once for each round.
    pub fn note_connection(&self, error: Option<String>) {
        self.findings.note_attempt(Step::Connection, error);
    }

    /// Runs the checks that are due. A check that fails keeps its earlier findings, and is reported if it fails again.
    ///
    /// # Errors
    /// If a check fails or times out. The caller must then discard the connection.
    pub async fn run_due(&mut self, checks: &mut dyn Checks) -> Result<()> {
        let timed_out = |_| ConnectorError::retriable("the check timed out");
        let began = Instant::now();
        if began >= self.tables_due_at {
            let outcome = timeout(CHECK_TIMEOUT, self.check_tables(checks)).await;
            let outcome = outcome.map_err(timed_out).flatten();
            self.tables_due_at = self.end_attempt(Step::Tables, began, outcome.as_ref().err());
            outcome?;
            self.checked_at = began;
        }
        let began = Instant::now();
        if began >= self.settings_due_at {
            let outcome = timeout(CHECK_TIMEOUT, self.check_settings(checks)).await;
            let outcome = outcome.map_err(timed_out).flatten();
            self.settings_due_at = self.end_attempt(Step::Settings, began, outcome.as_ref().err());
            let loses_data = outcome?;
            if !loses_data {
                self.settings_due_at = began + SETTINGS_INTERVAL;
            }
        }
        Ok(())
    }

    /// Records an attempt, and returns when the check is due again. After a first failure, the check is repeated in the
    /// next round, and is reported only if it fails again.
    fn end_attempt(&self, step: Step, began: Instant, error: Option<&ConnectorError>) -> Instant {
        if self
            .findings
            .note_attempt(step, error.map(|error| Chain(error).to_string()))
        {
            Instant::now()
        } else {
            began + CHECK_INTERVAL.max(began.elapsed() * PAUSE_FACTOR)
        }
    }

    async fn check_tables(&mut self, checks: &mut dyn Checks) -> Result<()> {
        let checksum = Some(checks.checksum().await?);
        if checksum == self.checksum {
            return Ok(());
        }

        let mut found = Findings::default();
        checks.check_tables(&mut found).await?;
        found
            .running
            .retain(|finding| finding.kind != FindingKind::Setting);

        let mut late = Vec::new();
        for table in self.findings.newly_available(found.available.as_deref()) {
            if checks.has_earlier_rows(&table).await? {
                late.push((table, self.checked_at));
            }
        }

        let mut results = self.findings.lock();
        results.late.extend(late);
        results.available = found.available.as_deref().map(KnownTables::new);
        results.is_stored_current = false;
        log_new(&found.running, &results.tables);
        results.tables = found.running;
        results.set_captured(found.captured.map(BTreeSet::from_iter));
        self.checksum = checksum;
        Ok(())
    }

    /// Checks the settings, and returns whether any of them loses data.
    async fn check_settings(&mut self, checks: &mut dyn Checks) -> Result<bool> {
        let mut found = Findings::default();
        checks.check_settings(&mut found).await?;
        let mut settings = found.running;
        settings.retain(|finding| finding.kind == FindingKind::Setting);
        let loses_data = settings.iter().any(|finding| finding.severity > Severity::Notice);
        let mut results = self.findings.lock();
        log_new(&settings, &results.settings);
        results.settings = settings;
        Ok(loses_data)
    }
}

fn log_new(found: &[Finding], known: &[Finding]) {
    for finding in found {
        if finding.severity > Severity::Notice && !known.contains(finding) {
            tracing::warn!(key = finding.key, "{finding}");
        }
    }
}

#[cfg(test)]
mod tests;
