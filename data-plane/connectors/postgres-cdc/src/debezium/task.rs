//! A running task: its [`Capture`], the measurement of its lag, and its findings.

mod capture;

use std::sync::Arc;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_cdc::validation::{ServerFindings, limit_start_checks};
use towpath_cdc::{Batch, FilterHistory, Metrics, Polls, Running, TableId};
use towpath_connect::source::SourceActivity;
use towpath_connect::verify::Repair;
use towpath_connect::{ConfigMap, Finding, OffsetMap, Result, SourceTaskContext};

use self::capture::Capture;
use super::auto_backfill::Arrival;
use crate::server::backlog::Backlog;
use crate::server::checks::ServerChecks;
use crate::server::database::{Database, quoted};
use crate::settings::{Settings, WhenAhead};

pub(crate) struct PostgresTask {
    settings: Arc<Settings>,
    capture: Capture,
    filters: FilterHistory,
    server: ServerFindings,
    backlog: Backlog,
}

#[async_trait]
impl Running for PostgresTask {
    type Class = &'static dyn ServerChecks;

    /// Connects before the task is reported as running, so that by then the slot exists and captures every later
    /// change.
    /// If open transactions block the creation of the slot, the task starts anyway, and its polls report the wait.
    async fn start(
        checks: Self::Class,
        context: &SourceTaskContext,
        config: &ConfigMap,
    ) -> Result<(Self, Polls)> {
        let mut settings = Settings::parse(config)?;
        settings.slot.is_temporary = context.is_shadow();
        let settings = Arc::new(settings);
        let server = checks.log_findings(&settings, config).await;
        let (polls, mut stored) = Polls::start(&settings.common, context).await?;

        let name = context.connector();
        let filters = FilterHistory::restore(name, config, "schema", &settings.common, &server, &mut stored);

        let mut capture = Capture::new(Arc::clone(&settings), stored.as_ref(), context)?;
        let common = capture.common_mut();
        common
            .open_signal_topic(&settings.common, context, stored.as_ref())
            .await?;

        if filters.may_have_unread_tables() {
            let unread = Box::pin(unread_tables(&settings, &filters)).await?;
            capture.common_mut().requests.add_unread(&unread);
            capture.request_backfills(filters.added_tables(&unread), Arrival::Filters);
        }

        match capture.connect().await {
            Err(error) if capture.is_creating_slot() => tracing::warn!("{}", error.message()),
            outcome => outcome?,
        }

        // Forget the stored tables during a snapshot, which reads all tables anyway. Do the same with `trust_slot`,
        // which is used after `pg_upgrade` has recreated the publication's entries.
        if capture.is_in_snapshot() || settings.slot.when_ahead == WhenAhead::TrustSlot {
            server.discard_stored_tables();
        }

        let task = Self {
            backlog: Backlog::watch(
                Arc::clone(&capture.monitor),
                checks,
                config.clone(),
                capture.metrics(),
                server.clone(),
            ),
            settings,
            capture,
            filters,
            server,
        };
        Ok((task, polls))
    }

    async fn read(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        let outcome = self.capture.read(batch, deadline).await;
        self.backlog.note_read(self.capture.is_in_snapshot());
        let requests = &mut self.capture.common_mut().requests;
        self.server.forget_dropped_tables(requests, &|_| false);
        let late = self
            .server
            .report_late_tables(requests, &self.settings.common, &|_| true);
        self.capture.request_backfills(late, Arrival::Published);
        outcome
    }

    fn offset(&self) -> OffsetMap {
        self.filters.store(self.capture.offset(), self.capture.common())
    }

    fn commit(&mut self, offset: &OffsetMap) -> Result<()> {
        self.capture.common().commit_signals(offset);
        self.capture.commit(offset)
    }

    fn repair(&mut self, repair: Repair) -> Result<()> {
        self.capture.common_mut().requests.repairs.push(repair)
    }

    fn activity(&self) -> SourceActivity {
        match self.capture.activity() {
            SourceActivity::Idle | SourceActivity::CaughtUp { .. } if self.server.is_comparing() => {
                SourceActivity::Busy("checking the catalog")
            }
            activity => activity,
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let mut findings = self.capture.findings();
        findings.extend(
            self.filters
                .finding(&self.capture.common().requests, &self.server),
        );
        findings.extend(self.backlog.finding(self.capture.is_in_snapshot()));
        findings.extend(self.backlog.standby_finding());
        findings.extend(self.server.current());
        findings
    }

    fn metrics(&self) -> Arc<Metrics> {
        self.capture.metrics()
    }

    async fn stop(mut self) {
        self.capture.common_mut().close_signal_topic().await;
        self.capture.stop().await;
    }
}

/// The tables that no snapshot has read, without those that are known to be empty.
async fn unread_tables(settings: &Arc<Settings>, filters: &FilterHistory) -> Result<Vec<TableId>> {
    let database = Database::open(settings).await?;
    let captured = database
        .captured_tables()
        .await?
        .into_iter()
        .map(|table| table.id);
    let tables = filters.unread_tables(captured.collect(), &settings.common);
    Ok(without_empty_tables(database, tables).await)
}

/// Removes the tables that are known to be empty, and closes the connection.
async fn without_empty_tables(mut database: Database, mut tables: Vec<TableId>) -> Vec<TableId> {
    limit_start_checks(async {
        for index in (0..tables.len()).rev() {
            let sql = format!(
                "SET LOCAL lock_timeout = '1s'; SELECT 1 FROM {} LIMIT 1",
                quoted(&tables[index])
            );
            if database
                .connection
                .query(&sql)
                .await
                .is_ok_and(|rows| rows.is_empty())
            {
                tables.remove(index);
            }
        }
        database.connection.close().await;
    })
    .await;
    tables
}
