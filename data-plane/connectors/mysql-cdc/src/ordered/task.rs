//! The task of an ordered source: connects, reconnects from what it has emitted, and reports.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep_until};
use towpath_cdc::requests::SIGNALS;
use towpath_cdc::validation::{Findings, ServerFindings};
use towpath_cdc::{EventCounts, Metrics, Polls, shell_word};
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::source::SourceActivity;
use towpath_connect::verify::Repair;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, OffsetMap, Result, SourceRecord, SourceTask, SourceTaskContext,
};
use towpath_copy::connector::offset::{Resync, not_copied, text};
use towpath_copy::connector::{CommitRequests, HOLD_INTERVAL, MAX_POLL, hold_finding};

use super::connect::Server;
use super::offset::Offset;
use super::session::Session;
use super::validation::OrderedChecks;
use crate::catalog::backlog::Backlog;
use crate::catalog::validation::Validation;
use crate::keys::Class;
use crate::settings::Settings;

pub(crate) struct OrderedTask {
    class: Class,
    source: Option<Source>,
}

struct Source {
    context: SourceTaskContext,
    config: ConfigMap,
    settings: Arc<Settings>,
    /// Where the next session continues.
    offset: OffsetMap,
    /// The run of the last session, which may not have emitted an offset.
    run: u64,
    session: Option<Box<Session>>,
    /// Why the task sends nothing until the operator decides, and when that was last checked.
    hold: Option<(String, Instant)>,
    has_unstored_loss: bool,
    commits: CommitRequests,
    counts: EventCounts,
    metrics: Arc<Metrics>,
    server: ServerFindings,
    backlog: Backlog,
}

impl Source {
    async fn new(class: Class, context: SourceTaskContext, config: &ConfigMap) -> Result<Self> {
        let settings = Arc::new(Settings::parse(class, config)?);
        let offset = context
            .offset(&Polls::partition(&settings.common))
            .await?
            .unwrap_or_default();

        // `Backlog` runs the checks, so that they do not delay the stream.
        let server = Findings::default().log();
        let metrics = Arc::new(Metrics::new(
            class.name(),
            &settings.common.naming.prefix,
            &settings.common.metric_tags,
        ));
        let start = Offset::parse(&offset)?.binlog().to_offset();

        Ok(Self {
            backlog: Backlog::watch(
                Validation::new(&settings, config, &OrderedChecks),
                Arc::clone(&metrics),
                server.clone(),
                start,
            ),
            config: config.clone(),
            run: 0,
            session: None,
            hold: None,
            has_unstored_loss: false,
            commits: CommitRequests::default(),
            counts: EventCounts::default(),
            context,
            settings,
            offset,
            metrics,
            server,
        })
    }

    async fn connect(&mut self) -> Result<()> {
        let mut offset = Offset::parse(&self.offset)?;
        let resyncs = Resync::parse_all(&self.offset, SIGNALS)?;
        offset.run = offset.run.max(self.run);
        // Discard any earlier listing, because it can be from another server.
        self.backlog.take_listing();

        let (server, mut database) = Server::identify(&self.settings).await?;
        let had_loss = offset.loss.is_some();
        let is_accepted = resyncs.iter().any(|one| one.tables.is_empty());

        let loss = match self.hold.clone() {
            _ if is_accepted || offset.log != 0 => None,
            // Keep a loss that was already found, because the binlog can look valid again later.
            Some((reason, _)) => Some(reason),
            None => Box::pin(server.find_loss_before_switch(&mut database, &self.offset)).await?,
        };
        let opened = match loss {
            Some(reason) => Err(reason),
            None => Box::pin(server.open_log(&mut database, &mut offset, is_accepted)).await?,
        };

        match opened {
            Ok(reader) => {
                let mut session = Box::pin(Session::start(
                    server,
                    database,
                    reader,
                    &self.config,
                    offset,
                    &resyncs,
                ))
                .await?;
                session.counts = self.counts;
                self.offset = session.offset.to_map();
                self.session = Some(Box::new(session));
                self.hold = None;
            }
            Err(reason) => {
                if !had_loss && offset.loss.is_some() {
                    self.offset = offset.to_map();
                    self.has_unstored_loss = true;
                }
                self.hold = Some((reason, Instant::now()));
                database.connection.close().await;
            }
        }
        Ok(())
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
        if let Some(listing) = self.backlog.take_listing() {
            session.offset.restores.receive(listing);
        }

        let outcome = session.read(&self.context, deadline).await;
        self.metrics.set_connected(outcome.is_ok());
        self.run = session.offset.run;
        self.counts = session.counts;
        if let Err(error) = outcome {
            self.session = None;
            return Err(error);
        }

        self.metrics.set_events(self.counts, session.commit_time / 1000);
        let records = session.take_records(&mut self.offset);
        let tables = text(&self.offset, "tables").unwrap_or_default();
        self.commits
            .request_if_due(&self.context, self.run, &tables, self.counts.streamed);
        Ok(records)
    }
}

impl OrderedTask {
    pub(crate) fn new(class: Class) -> Self {
        Self { class, source: None }
    }
}

#[async_trait]
impl SourceTask for OrderedTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let source = self
            .source
            .insert(Source::new(self.class, context, config).await?);
        let outcome = Box::pin(source.connect()).await;
        if outcome.is_err() {
            Validation::new(&source.settings, config, &OrderedChecks)
                .log_findings()
                .await;
        }
        outcome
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
            // Stay busy until the tables have been checked, because a run must not end before it could have noticed a
            // restore.
            Some(source) if !source.backlog.has_checked() => SourceActivity::Busy("checking the tables"),
            Some(Source {
                session: Some(session),
                ..
            }) => session.activity(),
            // Report a held task as idle, so that the run ends and its finding fails the run.
            Some(Source { hold: Some(_), .. }) => SourceActivity::Idle,
            _ => SourceActivity::Busy("connecting"),
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let Some(source) = &self.source else {
            return Vec::new();
        };
        let connector = shell_word(source.context.connector());
        let mut findings: Vec<_> = source
            .session
            .iter()
            .flat_map(|session| session.findings(&connector))
            .collect();
        findings.extend(
            source
                .hold
                .iter()
                .map(|(reason, _)| hold_finding(&source.settings.connection, reason, &connector)),
        );
        findings.extend(source.server.current());
        findings.extend(source.backlog.replica_finding());
        findings.sort_by_key(|finding| Reverse(finding.severity));
        findings
    }

    /// Returns an offset only if it records a loss that has not been stored yet. Every other offset is attached to a
    /// record, because a sink must have seen the position at which a run starts.
    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        let source = self.source.as_mut()?;
        std::mem::take(&mut source.has_unstored_loss).then(|| {
            source.context.request_commit();
            (
                Arc::new(Polls::partition(&source.settings.common)),
                source.offset.clone(),
            )
        })
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        if let (Some(source), Some((_, offset))) = (&self.source, durable.last()) {
            source
                .backlog
                .commit(&Offset::parse(offset)?.binlog().to_offset());
        }
        Ok(())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(Arc::clone(&self.source.as_ref()?.metrics) as _)
    }

    fn repair(&mut self, repair: Repair) -> Result<()> {
        let session = self.source.as_mut().and_then(|source| source.session.as_mut());
        let session = session.ok_or_else(|| ConnectorError::retriable("the source is not connected"))?;
        if !session.resync(std::slice::from_ref(&repair.table)) {
            return Err(not_copied(&repair.table));
        }
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(session) = self.source.take().and_then(|source| source.session) {
            Box::pin(session.close()).await;
        }
    }
}
