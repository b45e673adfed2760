//! The work between transactions: reports, checks, reloads and findings.

use std::mem;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use towpath_cdc::auto_backfill::{incomplete_copy, size_finding};
use towpath_cdc::validation::listed;
use towpath_connect::copy::CopyReport;
use towpath_connect::{Finding, Result, Severity, SourceTaskContext};
use towpath_copy::connector::{ScheduledRun, hold_finding, withheld_findings};
use towpath_copy::messages::Catalog;

use super::{Session, has_read};
use crate::catalog::stale::StaleTables;
use crate::catalog::statements::{STATEMENT_ADVICE, STATEMENT_REASON};
use crate::ordered::checks::{Check, server_time};
use crate::ordered::schema::Reload;
use crate::server::start::unread;

/// How many microseconds the copy of a dropped table waits for a new table with its name.
const DROP_DELAY: u64 = 5_000_000;
/// How long the cause of a reload is reported. The finding stays for as long as a database session keeps causing
/// reloads.
const UNREADABLE_REPORT_TIME: Duration = Duration::from_secs(10);

impl Session {
    /// Does the work that is due between transactions. Returns whether a scheduled run has just been completed.
    pub(super) async fn maintain(&mut self, context: &SourceTaskContext) -> Result<bool> {
        let reports = context.copy_reports();
        self.writer.observe(&reports, Instant::now());
        if let Some(lowest) = self.writer.wanted_run() {
            self.offset.run = lowest.max(self.checks.time.unsigned_abs());
            self.writer.restart(self.offset.run);
        }

        let unknown = self.writer.unknown_tables();
        if !unknown.is_empty() {
            let (dropped, released) = unknown.into_iter().partition(|id| self.schema.was_dropped(*id));
            self.writer.catalog(Catalog {
                dropped,
                released,
                ..Catalog::default()
            });
        }

        if let Some(number) = context.current_run().filter(|_| self.scheduled.is_none()) {
            let mut connection = self.server.connect().await?.connection;
            self.scheduled = Some(ScheduledRun::new(number, server_time(&mut connection).await?));
            connection.close().await;
        }

        self.check_restores();
        self.checks.receive().now_or_never().transpose()?;
        if let Some(check) = self
            .checks
            .pending
            .take_if(|check| has_read(&self.reader, &check.end))
        {
            self.settle(check, &reports).await?;
        }

        self.loads.begin(&mut self.writer, &mut self.schema, &|end| {
            has_read(&self.reader, end)
        });
        self.send_catalog().await?;
        self.counts.read += self.loads.readers.pump(&mut self.writer);
        // Open loads only while no check is pending. Otherwise a snapshot would stay open for as long as the stream
        // lags.
        if self.checks.pending.is_none() {
            self.loads
                .open(&mut self.writer, &self.schema, &self.server)
                .await;
        }

        self.checks.start_if_due(&mut self.schema);
        Ok(self
            .scheduled
            .as_mut()
            .is_some_and(|run| run.complete(&mut self.writer, &reports)))
    }

    /// Acts on a check that the stream has passed.
    async fn settle(&mut self, Check { time, survey, .. }: Check, reports: &[CopyReport]) -> Result<()> {
        let is_surveyed = survey.is_some() || !self.schema.wants_survey();
        if let Some(survey) = survey {
            self.schema.adopt(survey);
        }

        let sinks = self.sinks.observe(reports, self.offset.run, self.offset.position);
        let is_run_ending = self
            .scheduled
            .as_ref()
            .is_some_and(|run| time >= run.time && !run.is_reached);
        let is_backing_off = self
            .stale
            .refresh(&mut self.schema, &self.writer, &sinks, is_run_ending);
        self.stale.settle(time);
        self.writer.set_backing_off(is_backing_off);
        self.send_catalog().await?;
        self.send_due_drops(time);

        if is_surveyed && self.schema.is_defined() {
            if let Some(run) = &mut self.scheduled {
                run.is_reached |= time >= run.time && self.stale.is_empty();
            }
            // Advance the time only as far as all tables are complete, because the lag and `--wait` rely on live tables
            // having every change up to a commit's time.
            self.writer
                .advance(self.offset.position, self.stale.complete_until());
            // Hold the catalog position back while a refresh is postponed. A verification waits for this position, and
            // must not compare a stale table that its sink considers live.
            if !is_backing_off {
                self.writer.set_catalog_position(time.unsigned_abs());
            }
            self.writer.flush();
        }
        Ok(())
    }

    /// Sends the deferred table drops that are due. A sink ignores the drop if another table has inherited the copy.
    fn send_due_drops(&mut self, time: i64) {
        let is_run_ending = self.scheduled.as_ref().is_some_and(|run| time >= run.time);
        let delay = if is_run_ending { 0 } else { DROP_DELAY };
        let dropped = self.schema.take_due_drops(time, delay);
        if !dropped.is_empty() {
            self.writer.catalog(Catalog {
                dropped,
                ..Catalog::default()
            });
        }
    }

    fn check_restores(&mut self) {
        if self.offset.restores.is_waiting() {
            let position = self.offset.binlog();
            let restores = &mut self.offset.restores;
            restores.compare(&|end| has_read(&self.reader, end), &|purged| {
                unread(purged, &position, &self.server.settings)
            });
            if let Some(missed) = restores.missed.take() {
                self.offset.pass_unlogged(&missed);
            }
        }
        // Recheck the definitions of recreated tables, because a restore can reorder columns or labels, and the
        // binlog's rows would not reveal that.
        if mem::take(&mut self.offset.restores.has_unchecked_definitions) {
            for id in self.find_tables(|name| self.offset.restores.recreated.may_contain(name)) {
                self.schema.recheck(id);
            }
        }
    }

    fn find_tables(&self, is_match: impl Fn(&str) -> bool) -> Vec<u64> {
        let found = self
            .schema
            .copied()
            .filter(|(_, name)| is_match(&name.to_string()));
        found.map(|(id, _)| id).collect()
    }

    /// Reloads these tables, or all tables if the list is empty. Returns whether any of them is a copied table.
    pub(crate) fn resync(&mut self, tables: &[String]) -> bool {
        let is_named = |name: &str| tables.is_empty() || tables.iter().any(|table| table == name);
        self.offset.restores.recreated.retain(|name, _| !is_named(name));
        if tables.is_empty() {
            self.offset.suspected = StaleTables::default();
        }
        self.offset.suspected.retain(|name, _| !is_named(name));
        let ids = self.find_tables(is_named);
        for &id in &ids {
            self.schema.reload(id, Reload::Refresh, "a resync was requested");
            self.schema.recheck(id);
        }
        !ids.is_empty()
    }

    /// Returns the session's findings. `connector` is the connector's name, quoted for a shell.
    pub(crate) fn findings(&self, connector: &str) -> Vec<Finding> {
        let mut findings = withheld_findings(&self.writer, listed);
        findings.extend(self.loads.delays.findings(&self.writer));
        if self.schema.is_defined() {
            findings.extend(self.server.settings.conditions.finding(self.writer.tables()));
        }
        findings.extend(size_finding(self.offset.tables.len()));

        let recent = self
            .unreadable
            .iter()
            .filter(|(_, time)| time.elapsed() < UNREADABLE_REPORT_TIME);
        findings.extend(recent.map(|(finding, _)| finding.clone()));

        if self.sinks.is_any_ahead() {
            findings.push(hold_finding(
                &self.server.settings.connection,
                "it has fewer transactions than a sink has applied",
                connector,
            ));
        }

        let stale = self.schema.copied().filter(|(id, _)| self.stale.contains(*id));
        let stale = Vec::from_iter(stale.map(|(_, name)| name.to_string()));
        if !stale.is_empty() {
            let message = format!(
                "the copies of {} wait for another reload, with a backoff that grows with their size, because the \
                 sink cannot follow a cascade into them",
                listed(&stale)
            );
            findings.push(incomplete_copy(
                message,
                "validate the connector to see which foreign keys cause this",
            ));
        }

        findings.extend(self.statement_finding(connector));

        let restores = &self.offset.restores;
        let restored = match (&restores.recreated.names()[..], &self.offset.unlogged) {
            ([], None) => None,
            ([], Some(gtids)) => Some(format!(
                "the copy may be stale, because the transactions {gtids} were applied"
            )),
            (names, _) => Some(format!(
                "the copies of {} may be stale, because they were recreated or altered",
                listed(names)
            )),
        };
        findings.extend(restored.map(|message| {
            incomplete_copy(
                format!("{message} without being logged, as by a restore with `SQL_LOG_BIN=0`"),
                &format!("when the restore has finished, run `kcctl resync {connector}`"),
            )
        }));
        findings.extend(
            restores
                .findings()
                .filter(|finding| finding.severity == Severity::Notice),
        );
        findings
    }

    fn statement_finding(&self, connector: &str) -> Option<Finding> {
        let suspected = Some(&self.offset.suspected).filter(|tables| !tables.is_empty())?;
        let copied = self.schema.copied().map(|(_, name)| name.to_string());
        let names: Vec<_> = copied.filter(|name| suspected.may_contain(name)).collect();

        (!names.is_empty()).then(|| {
            incomplete_copy(
                format!(
                    "the copies of {} may be stale, because {STATEMENT_REASON}",
                    listed(&names)
                ),
                &format!("{STATEMENT_ADVICE}, and then run `kcctl resync {connector}`"),
            )
        })
    }
}
