//! The periodic work of `auto.backfill`: it finds the captured tables that the catalog lacks, retries withheld ones, and
//! reads foreign keys.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use tokio::time::Instant;
use towpath_cdc::TableId;
use towpath_cdc::auto_backfill::{Extent, incomplete_copy};
use towpath_cdc::requests::{Collection, Requests};
use towpath_connect::error::Chain;
use towpath_connect::{ErrorKind, Finding, OffsetMap, Result};
use towpath_mysql_ddl::{CascadingKey, Known};
use towpath_mysql_history::read_tables;
use tracing::warn;

use super::{Capture, Pending, Phase};
use crate::catalog::tables::captured_tables;
use crate::debezium::auto_backfill::Planner;
use crate::debezium::offset::cascades::read_key_chains;
use crate::debezium::on_demand::{connect, probe};
use crate::debezium::records::Records;
use crate::server::database::Database;
use crate::settings::Settings;

pub(super) const UNKNOWN_DEFINITION: &str = "its definition is unknown, and is read from the server once the connector has \
    caught up with the binlog; if this lasts, grant `SELECT` on the table or exclude it";
/// The number of consecutive failed checks after which the status shows their error. A brief outage is only logged.
const REPORTED_FAILURES: u32 = 3;

pub(super) struct Recovery {
    /// Whether `auto.backfill` is on. Otherwise only the cascading keys are read.
    is_enabled: bool,
    interval: Duration,
    due_at: Instant,
    /// Whether the catalog has to be compared with what has been published, before the stream continues.
    pub(super) has_new_catalog: bool,
    /// The tables that are examined when the stream has read the binlog that existed when they were listed.
    waiting: Vec<TableId>,
    /// The server's cascading keys. They replace the known ones once the stream has read the binlog that existed when
    /// they were listed.
    keys: Option<Vec<CascadingKey>>,
    /// The number of consecutive checks that failed. After a failure, the next check waits for `due_at`.
    failures: u32,
    /// Set if checks keep failing.
    pub(super) finding: Option<Finding>,
    /// The newest stored offset. A table is retried only if this offset marks it as withheld: a retry truncates the
    /// table, and a restart from an earlier offset would not read all of its rows again.
    committed: Option<OffsetMap>,
}

impl Recovery {
    pub(super) fn new(settings: &Settings, stored: Option<&OffsetMap>) -> Self {
        let common = &settings.common;
        Self {
            is_enabled: common.auto_backfill.is_some(),
            interval: common.auto_backfill.or(common.watch_interval).unwrap_or_default(),
            due_at: Instant::now(),
            has_new_catalog: true,
            waiting: Vec::new(),
            keys: None,
            failures: 0,
            finding: None,
            committed: stored.cloned(),
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    fn note_check(&mut self, outcome: Result<()>) {
        let Err(error) = outcome else {
            self.failures = 0;
            self.finding = None;
            return;
        };

        warn!(%error, "the tables could not be checked; retrying after `auto.backfill.interval.ms`");
        self.due_at = Instant::now() + self.interval;
        self.failures = self.failures.saturating_add(1);
        self.finding = (self.failures >= REPORTED_FAILURES).then(|| {
            let message = format!(
                "the tables cannot be checked, so new tables and cascaded changes can go unnoticed: {}",
                Chain(&error)
            );
            incomplete_copy(
                message,
                "make sure that the connector's user can open additional connections",
            )
        });
    }

    pub(super) fn is_busy(&self, records: &Records) -> bool {
        let is_waiting = !self.waiting.is_empty() || self.keys.is_some();
        let is_due = self.has_new_catalog || records.lacks_definitions || !records.cascades.is_current;
        self.is_enabled() && (is_waiting || is_due)
    }
}

impl Capture {
    pub(in crate::debezium::task) fn commit(&mut self, offset: &OffsetMap) {
        self.recovery.committed = Some(offset.clone());
    }

    /// Does the work that is due while the task streams. It closes the stream if definitions have to be read.
    pub(super) async fn check_tables(&mut self) {
        let Phase::Streaming(stream, _) = &self.phase else {
            return;
        };
        let has_backlog = stream.has_backlog(&self.records);
        if mem::take(&mut self.recovery.has_new_catalog) && self.recovery.is_enabled {
            self.planner().compare_all();
        }
        if self.recovery.has_failed() && Instant::now() < self.recovery.due_at {
            return;
        }
        // Record an error instead of failing, because these checks need new connections, which the server may refuse
        // while the stream is healthy.
        let outcome = self.query_server(has_backlog).await;
        self.recovery.note_check(outcome);
    }

    async fn query_server(&mut self, has_backlog: bool) -> Result<()> {
        if let Some(keys) = self.recovery.keys.take_if(|_| !has_backlog)
            && self.records.cascades.is_current
        {
            let stale = self.records.cascades.retain(&keys, &self.settings);
            if self.recovery.is_enabled {
                self.planner()
                    .reload(&stale, "a foreign key had cascaded changes to it");
            }
        }

        if self.recovery.keys.is_none() && !self.records.cascades.is_current {
            self.read_cascades().await?;
        }

        if !self.recovery.is_enabled {
            return Ok(());
        }

        let began = Instant::now();
        let is_listed = !self.recovery.waiting.is_empty();
        if is_listed && !has_backlog {
            self.examine_tables().await?;
        } else if !is_listed && (self.records.lacks_definitions || began >= self.recovery.due_at) {
            self.list_tables().await?;
        } else {
            return Ok(());
        }

        // Pause for at least as long as the check took, because the stream is blocked during a check.
        let interval = self.recovery.interval;
        self.recovery.due_at = Instant::now() + interval.max(began.elapsed());
        Ok(())
    }

    fn planner(&mut self) -> Planner<'_> {
        Planner::new(&self.settings, &self.schemas, &mut self.records)
    }

    async fn read_cascades(&mut self) -> Result<()> {
        let mut keys = Vec::new();
        if let (Phase::Streaming(stream, _), false) = (&mut self.phase, self.settings.server.logs_cascades) {
            let mut database = connect(&self.settings).await?;
            let tables: BTreeSet<_> = captured_tables(&mut database).await?.into_iter().collect();
            keys = read_key_chains(&mut database.connection, tables).await?;
            stream.backlog_end = Some(database.log_end().await?);
            database.connection.close().await;
        }

        self.records.cascades.add(&keys, &self.settings);
        self.records.cascades.is_current = true;
        self.recovery.keys = Some(keys);
        Ok(())
    }

    fn is_known(&self, id: &TableId) -> bool {
        matches!(self.schemas.get(id), Some(Known::Table(_)))
    }

    async fn list_tables(&mut self) -> Result<()> {
        let interval = self.recovery.interval;
        let committed = self.recovery.committed.as_ref().map(Requests::from_offset);
        let committed = committed.transpose()?.unwrap_or_default();

        let mut database = Database::open(&self.settings).await?;
        let mut tables = captured_tables(&mut database).await?;
        tables.retain(|id| {
            // Retry only published tables. A table that is withheld because of its definition is unpublished, and only
            // DDL can fix it.
            let key = self.schemas.catalog().key(id);
            let name = key.to_string();
            let requests = &self.records.common.requests;
            let is_retried = self.records.published.contains(&key)
                && requests.is_withheld(&name)
                && requests.is_retry_due(&name, interval)
                && committed.is_withheld(&name);
            (is_retried || !self.is_known(id)) && self.settings.backfills_automatically(id)
        });

        if let (Phase::Streaming(stream, _), false) = (&mut self.phase, tables.is_empty()) {
            stream.backlog_end = Some(database.log_end().await?);
            self.recovery.waiting = tables;
        }

        self.records.lacks_definitions = false;
        database.connection.close().await;
        Ok(())
    }

    async fn examine_tables(&mut self) -> Result<()> {
        let tables = mem::take(&mut self.recovery.waiting);
        let mut missing = Vec::new();
        let mut database = connect(&self.settings).await?;

        for id in tables {
            let key = self.schemas.catalog().key(&id).into_owned();
            let options = self.schemas.options();
            let name = key.to_string();
            let outcome = if !self.is_known(&id) {
                // Try to read the definition first, so that the stream is not closed for a table whose definition is
                // unreadable.
                let shown = read_tables(&mut database.connection, options, std::slice::from_ref(&id)).await;
                shown.map(|shown| missing.extend((!shown.is_empty()).then_some(id)))
            } else if self.records.common.requests.is_withheld(&name) {
                let request = Collection::automatic(&name, Extent::Table);
                let probed = probe(&mut database, options, &request, self.records.source.schema()).await;
                if probed.is_ok() {
                    self.recovery.committed = None;
                    self.planner().retry(&key);
                }
                probed
            } else {
                Ok(())
            };

            match outcome {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
                Err(error) => self.records.common.requests.withhold(&name, error.message()),
            }
        }

        database.connection.close().await;
        if !missing.is_empty() {
            self.pending = Some(Pending::Adopt(missing));
            mem::replace(&mut self.phase, Phase::Disconnected).close().await;
        }
        Ok(())
    }
}
