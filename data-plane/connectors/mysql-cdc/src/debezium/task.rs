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
use super::validation::DebeziumChecks;
use crate::catalog::backlog::Backlog;
use crate::catalog::tables::{captured_tables, is_known_empty};
use crate::catalog::validation::Validation;
use crate::keys::Class;
use crate::server::database::Database;
use crate::settings::Settings;

pub(crate) struct BinlogTask {
    capture: Capture,
    filters: FilterHistory,
    server: ServerFindings,
    backlog: Backlog,
    /// Whether the capture has the results of the first checks of the server, without which a run must not end.
    is_checked: bool,
}

#[async_trait]
impl Running for BinlogTask {
    type Class = Class;

    /// Takes a position, so that every later change is captured once the task is reported as running.
    async fn start(class: Class, context: &SourceTaskContext, config: &ConfigMap) -> Result<(Self, Polls)> {
        let settings = Arc::new(Settings::parse(class, config)?);
        let validation = Validation::new(&settings, config, &DebeziumChecks);
        let server = validation.log_findings().await;
        let (polls, mut stored) = Polls::start(&settings.common, context).await?;

        let name = context.connector();
        let mut filters =
            FilterHistory::restore(name, config, "database", &settings.common, &server, &mut stored)
                .with_hidden_tables();
        let unread = if filters.may_have_unread_tables() {
            Box::pin(unread_tables(&settings, &filters)).await?
        } else {
            Vec::new()
        };

        let mut capture = Box::pin(Capture::start(Arc::clone(&settings), stored.as_ref(), context)).await?;
        let common = capture.common_mut();
        common
            .open_signal_topic(&settings.common, context, stored.as_ref())
            .await?;
        common.requests.add_unread(&unread);
        for table in filters.added_tables(&unread) {
            let reason = "it was added to the filters";
            common.requests.backfill_unread(&table, &settings.common, reason);
        }
        if !capture.has_rebuilt_history() {
            filters.defer_report(unread);
        }

        let metrics = capture.metrics();
        let start = capture.offset();
        let task = Self {
            backlog: Backlog::watch(validation, metrics, server.clone(), start),
            capture,
            filters,
            server,
            is_checked: false,
        };
        Ok((task, polls))
    }

    async fn read(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        let outcome = self.capture.read(batch, deadline).await;
        self.is_checked = self.backlog.has_checked();
        self.capture.check_restores(self.backlog.take_listing()).await;
        self.capture.adopt_restored_definitions().await;
        self.capture.forget_new_tables(&mut self.filters);
        if self.server.has_changed_tables()
            && let Some(end) = self.backlog.listed_at()
        {
            self.capture.report_hidden_tables(&self.server, &end);
        }
        outcome
    }

    fn offset(&self) -> OffsetMap {
        self.filters.store(self.capture.offset(), self.capture.common())
    }

    fn commit(&mut self, offset: &OffsetMap) -> Result<()> {
        self.backlog.commit(offset);
        self.capture.common().commit_signals(offset);
        self.capture.commit(offset);
        Ok(())
    }

    fn repair(&mut self, repair: Repair) -> Result<()> {
        self.capture.common_mut().requests.repairs.push(repair)
    }

    fn activity(&self) -> SourceActivity {
        let is_comparing = || self.server.is_comparing() && self.backlog.listed_at().is_some();
        match self.capture.activity() {
            SourceActivity::Idle | SourceActivity::CaughtUp { .. } if !self.is_checked || is_comparing() => {
                SourceActivity::Busy("checking the tables")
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
        findings.extend(self.server.current());
        findings.extend(self.backlog.replica_finding());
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
    let mut database = Database::open(settings).await?;
    let mut tables = filters.unread_tables(captured_tables(&mut database).await?, &settings.common);
    limit_start_checks(async {
        for index in (0..tables.len()).rev() {
            if is_known_empty(&mut database.connection, &tables[index]).await {
                tables.remove(index);
            }
        }
        database.connection.close().await;
    })
    .await;
    Ok(tables)
}
