//! The task of an ordered source: connects, reconnects from what it has emitted, and reports.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep_until, timeout};
use towpath_cdc::requests::SIGNALS;
use towpath_cdc::validation::{Findings, ServerFindings};
use towpath_cdc::{EventCounts, Metrics, shell_word};
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::source::SourceActivity;
use towpath_connect::verify::Repair;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, FindingKind, OffsetMap, Result, Severity, SourceRecord, SourceTask,
    SourceTaskContext,
};
use towpath_copy::connector::offset::Resync;
use towpath_copy::connector::{CommitRequests, HOLD_INTERVAL, MAX_POLL, hold_finding};

use super::connect::{SlotSetup, find_loss, find_loss_before_switch, find_upgrade};
use super::offset::Offset;
use super::session::Session;
use crate::catalog::resources;
use crate::server::backlog::Backlog;
use crate::server::checks::ServerChecks;
use crate::server::database::{Database, prepare_ordered_session};
use crate::server::feed::silence_error;
use crate::server::history::FormerPrimary;
use crate::server::monitor::Monitor;
use crate::server::position::Position;
use crate::settings::ordered::OrderedSettings;
use crate::settings::{Settings, WhenAhead};

/// The final wait for a slot that is being created. It is long enough to read a response that has already arrived.
const LAST_SLOT_WAIT: Duration = Duration::from_millis(20);
const UPGRADE_ADVICE: &str = ". If `pg_upgrade` has kept the slot, and the schema and the publication have not changed, \
    set `offset.mismatch.strategy=trust_slot` instead, and remove it once the copy continues";

pub(crate) struct OrderedTask {
    checks: &'static dyn ServerChecks,
    /// `None` until the task starts.
    source: Option<Source>,
}

struct Source {
    context: SourceTaskContext,
    settings: Arc<Settings>,
    monitor: Arc<Monitor>,
    ordered: OrderedSettings,
    /// Where the next session continues.
    offset: Offset,
    /// The stored position, if it is of the default format and no session has started.
    before_switch: Option<Position>,
    /// The requests that `offset` does not reflect yet.
    resyncs: Vec<Resync>,
    slot: SlotSetup,
    session: Option<Box<Session>>,
    /// Why the task sends nothing until the operator decides, and when that was last checked.
    hold: Option<(String, Instant)>,
    /// Whether `pg_upgrade` can explain the hold.
    may_be_upgraded: bool,
    commits: CommitRequests,
    /// The `hidden` field of the last durable offset.
    durable_hidden: Option<Arc<str>>,
    has_unstored_gap: bool,
    counts: EventCounts,
    metrics: Arc<Metrics>,
    server: ServerFindings,
    backlog: Backlog,
    former_primary: FormerPrimary,
}

impl Source {
    async fn new(
        context: SourceTaskContext,
        config: &ConfigMap,
        checks: &'static dyn ServerChecks,
    ) -> Result<Self> {
        let settings = Arc::new(Settings::parse(config)?);
        let ordered = settings
            .ordered
            .clone()
            .expect("this task is chosen by `copy.ordered`");
        let stored = context
            .offset(&ordered.writer.partition)
            .await?
            .unwrap_or_default();

        // `Backlog` runs the checks, so that they do not delay the stream.
        let server = Findings::default().log();
        let metrics = Arc::new(Metrics::new(
            "postgres",
            &settings.common.naming.prefix,
            &settings.common.metric_tags,
        ));
        let monitor = Monitor::new(&settings);
        let offset = Offset::parse(&stored)?;

        Ok(Self {
            durable_hidden: offset.hidden.clone(),
            offset,
            before_switch: Position::from_offset(&stored).ok(),
            resyncs: Resync::parse_all(&stored, SIGNALS)?,
            backlog: Backlog::watch(
                Arc::clone(&monitor),
                checks,
                config.clone(),
                Arc::clone(&metrics),
                server.clone(),
            ),
            slot: SlotSetup::default(),
            former_primary: FormerPrimary::default(),
            session: None,
            hold: None,
            may_be_upgraded: false,
            commits: CommitRequests::default(),
            has_unstored_gap: false,
            counts: EventCounts::default(),
            context,
            settings,
            monitor,
            ordered,
            metrics,
            server,
        })
    }

    async fn connect(&mut self) -> Result<()> {
        let mut database = Box::pin(Database::open_with_spare(&self.settings)).await?;
        prepare_ordered_session(&mut database.connection).await?;
        // Limit lock waits, because the stream is stopped while this connection waits for a lock.
        database.connection.set(&["lock_timeout = 500"]).await?;

        let had_gap = self.offset.gap.is_some();
        let is_accepted = self.resyncs.iter().any(|one| one.tables.is_empty());
        let stored = self.offset.server;
        let mut loss = find_loss(&mut database, &mut self.offset, is_accepted).await?;
        self.former_primary
            .note_runs(stored, self.offset.server, &self.settings.slot.name);
        if loss.is_some() && Box::pin(self.accept_upgrade(&database)).await? {
            loss = None;
        }
        if let Some(position) = &mut self.before_switch
            && loss.is_none()
            && !is_accepted
        {
            loss = Box::pin(find_loss_before_switch(&mut database, position)).await?;
        }

        self.hold = loss.map(|reason| (reason, Instant::now()));
        if self.hold.is_some() {
            self.has_unstored_gap |= !had_gap && self.offset.gap.is_some();
            database.close_spare().await;
            database.connection.close().await;
            return Ok(());
        }

        self.slot
            .prepare(&mut database, &mut self.offset, &self.context)
            .await?;
        let mut session = Box::pin(Session::start(
            database,
            &self.monitor,
            &self.ordered,
            self.offset.clone(),
            &self.resyncs,
        ))
        .await?;

        session.counts = self.counts;
        self.offset = session.offset.clone();
        self.resyncs = Vec::new();
        self.session = Some(Box::new(session));
        self.before_switch = None;
        Ok(())
    }

    /// Returns whether the copy continues on an upgraded server.
    async fn accept_upgrade(&mut self, database: &Database) -> Result<bool> {
        let upgrade = find_upgrade(database, &self.offset).await?;
        self.may_be_upgraded = upgrade.is_some();
        let is_trusted = self.settings.slot.when_ahead == WhenAhead::TrustSlot;
        let Some((offset, start)) = upgrade.filter(|_| is_trusted) else {
            return Ok(false);
        };
        tracing::info!(%start, "continuing from the slot of the upgraded server");
        self.offset = offset;
        self.slot.trusted_start = Some(start);
        Ok(true)
    }

    async fn poll(&mut self, deadline: Instant) -> Result<Vec<SourceRecord>> {
        if self.session.is_none()
            && self
                .hold
                .as_ref()
                .is_none_or(|(_, checked_at)| checked_at.elapsed() >= HOLD_INTERVAL)
        {
            Box::pin(self.connect()).await?;
        }

        let Some(session) = &mut self.session else {
            sleep_until(deadline).await;
            return Ok(Vec::new());
        };

        // Apply a timeout here, because the feed cannot detect an unresponsive server while the session waits for a
        // catalog query.
        let limit = deadline.saturating_duration_since(Instant::now()) + self.settings.replication_timeout;
        let outcome = timeout(limit, session.read(&self.context, deadline)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(silence_error(&self.settings)));
        self.backlog.note_read(false);
        self.metrics.set_connected(outcome.is_ok());
        if let Err(error) = outcome {
            self.slot.is_unreadable = session.is_slot_unreadable;
            self.offset.run = session.offset.run;
            self.session = None;
            return Err(error);
        }

        self.counts = session.counts;
        self.metrics.set_events(self.counts, session.commit_time / 1000);
        let records = session.take_records(&mut self.offset);
        self.commits.request_if_due(
            &self.context,
            self.offset.run,
            &self.offset.tables,
            self.offset.changed.0,
        );
        // No log has the renames of hidden data, so a crash must not lose them. One request is not enough, because a
        // run's first records can lack an offset.
        if !records.is_empty() && self.offset.hidden != self.durable_hidden {
            self.context.request_commit();
        }
        Ok(records)
    }

    /// Returns a notice if `trust_slot` has accepted an upgraded server, because the setting may have been made long
    /// before the upgrade, by someone who knew nothing of this slot.
    fn upgrade_finding(&self) -> Option<Finding> {
        let is_trusted = self.settings.slot.when_ahead == WhenAhead::TrustSlot;
        (is_trusted && self.offset.upgraded.is_some()).then(|| {
            let message = "`trust_slot` accepted an upgraded server; if its slot was recreated after writes resumed, \
                the copy lacks those writes";
            let fix = "check the copy with `kcctl verify`, and remove `offset.mismatch.strategy`";
            Finding::new(FindingKind::Setting, Severity::Notice, message, fix)
        })
    }

    fn hold_finding(&self) -> Option<Finding> {
        let (reason, _) = self.hold.as_ref()?;
        let mut finding = hold_finding(
            &self.settings.connection,
            reason,
            &shell_word(self.context.connector()),
        );
        if self.may_be_upgraded {
            finding.fix.push_str(UPGRADE_ADVICE);
        }
        Some(finding)
    }
}

impl OrderedTask {
    pub(crate) fn new(checks: &'static dyn ServerChecks) -> Self {
        Self { checks, source: None }
    }

    fn session(&mut self) -> Option<&mut Session> {
        self.source.as_mut()?.session.as_deref_mut()
    }
}

#[async_trait]
impl SourceTask for OrderedTask {
    /// Starts the task. If open transactions block the creation of the slot, the task starts anyway, and its polls
    /// report the wait.
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let source = self
            .source
            .insert(Source::new(context, config, self.checks).await?);
        match Box::pin(source.connect()).await {
            Err(error) if source.slot.pending.is_some() => tracing::warn!("{}", error.message()),
            Err(error) => {
                self.checks.log_findings(&source.settings, config).await;
                return Err(error);
            }
            Ok(()) => {}
        }
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let source = self
            .source
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("the task was polled before it was started"))?;
        source.poll(Instant::now() + max_wait.min(MAX_POLL)).await
    }

    fn activity(&self) -> SourceActivity {
        match &self.source {
            Some(Source {
                session: Some(session),
                ..
            }) => session.activity(),
            // Report a task on hold as idle, so that its finding fails the run.
            Some(Source { hold: Some(_), .. }) => SourceActivity::Idle,
            _ => SourceActivity::Busy("connecting"),
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let Some(source) = &self.source else {
            return Vec::new();
        };
        let mut findings = source.session.as_deref().map_or_else(Vec::new, Session::findings);
        findings.extend(source.hold_finding());
        findings.extend(source.upgrade_finding());
        findings.extend(source.backlog.finding(false));
        findings.extend(source.backlog.standby_finding());
        findings.extend(source.former_primary.finding.clone());
        findings.extend(source.server.current());
        findings.sort_by_key(|finding| Reverse(finding.severity));
        findings
    }

    /// Returns an offset only to store a newly found gap. Every other offset belongs to a record, because a sink must
    /// have seen the position at which a run starts.
    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        let source = self.source.as_mut()?;
        std::mem::take(&mut source.has_unstored_gap).then(|| {
            source.context.request_commit();
            (
                Arc::clone(&source.ordered.writer.partition),
                source.offset.to_map(),
            )
        })
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        if let (Some(source), Some((_, offset))) = (&mut self.source, durable.last()) {
            let offset = Offset::parse(offset)?;
            if let Some(session) = &mut source.session {
                session.confirm(&offset);
            }
            source.durable_hidden = offset.hidden;
        }
        Ok(())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(Arc::clone(&self.source.as_ref()?.metrics) as _)
    }

    fn repair(&mut self, repair: Repair) -> Result<()> {
        let session = self
            .session()
            .ok_or_else(|| ConnectorError::retriable("the source is not connected"))?;
        session.resync(&repair.table)
    }

    async fn stop(&mut self) {
        let Some(source) = self.source.take() else { return };
        if let Some(session) = source.session {
            session.close().await;
        }
        if let Some(mut pending) = source.slot.pending {
            // The server may have created the slot since the last poll.
            if matches!(timeout(LAST_SLOT_WAIT, pending.wait()).await, Ok(Ok(true))) {
                source.context.report_created(resources::slot(&source.settings));
            }
            pending.cancel().await;
        }
    }
}
