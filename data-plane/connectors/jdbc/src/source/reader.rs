//! Reads a task's tables in turn on one connection, and retries while the database is unavailable. It runs concurrently
//! with `poll` and feeds it through a bounded channel, which limits read-ahead. It stops when it is cancelled, when the
//! receiver is dropped, or on a fatal error.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use towpath_connect::ConnectorError;
use towpath_connect::error::Chain;
use towpath_connector_kit::{Backoff, Jitter};
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::{DbError, Remedy};

use super::engines;
use super::outages::Outages;
use super::session::{ReaderId, Scope, Session, within};
use super::work::Work;

/// The timeout for checking an idle connection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// Caps `connection.backoff.ms`, so that reading resumes soon after the database recovers.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

pub(crate) struct Reader {
    id: ReaderId,
    work: Work,
    /// The connection. It stays in this field during a read, so that it can be closed if the read is cancelled.
    session: Option<Box<dyn Session>>,
    /// When the current outage began.
    outage: Option<Instant>,
    backoff: Backoff,
    /// The run in progress.
    run: watch::Receiver<Option<u64>>,
    pub(crate) state: watch::Sender<ReaderState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReaderState {
    /// A table is being read, is due, or has rows that are held back.
    Reading,
    /// The reader waits for the poll interval, in this run.
    Idle(Option<u64>),
    /// `bulk` mode has copied every table in this run.
    Copied(u64),
}

impl Reader {
    pub(crate) fn new(
        id: ReaderId,
        work: Work,
        session: Box<dyn Session>,
        run: watch::Receiver<Option<u64>>,
    ) -> Self {
        let max_backoff = work.settings.connection.backoff.clamp(FIRST_BACKOFF, MAX_BACKOFF);
        Self {
            id,
            work,
            session: Some(session),
            outage: None,
            backoff: Backoff::new(FIRST_BACKOFF, max_backoff).with_jitter(Jitter::None),
            run,
            state: watch::Sender::new(ReaderState::Reading),
        }
    }

    /// The outages for `poll` to report.
    pub(crate) fn outages(&self) -> Outages {
        self.work.outages.clone()
    }

    /// Reads until cancellation or a fatal error, then closes the connection.
    pub(crate) async fn run(mut self, cancel: CancellationToken) {
        let end = tokio::select! {
            () = cancel.cancelled() => None,
            end = self.read_in_turn() => end,
        };
        self.disconnect().await;
        if let Some(error) = end {
            // The send fails only if the task is already stopping.
            self.work.out.send(Err(error)).await.ok();
        }
    }

    async fn read_in_turn(&mut self) -> Option<ConnectorError> {
        if let Some(session) = &mut self.session {
            take_over(session.as_mut(), self.id, Scope::Task).await;
        }
        loop {
            let index = self.next_due().await?;
            match self.turn(index).await {
                Ok(()) => self.recovered(index),
                Err(error) => match self.remedy(index, error).await {
                    Ok(()) => {}
                    Err(end) => return end,
                },
            }
        }
    }

    /// Waits until a table is due, and returns its index. Returns `None` if the task has stopped.
    async fn next_due(&mut self) -> Option<usize> {
        loop {
            let run = *self.run.borrow_and_update();
            self.work.set_run(run);
            let index = self.work.next();
            let reading = &self.work.readings[index];
            let due = reading.due.unwrap_or_else(Instant::now);
            let copied_in = run.filter(|_| self.work.is_copied(reading));
            if let Some(run) = copied_in {
                self.state.send_replace(ReaderState::Copied(run));
            } else if due > Instant::now() && !self.work.readings.iter().any(|reading| reading.has_more) {
                self.state.send_replace(ReaderState::Idle(run));
            }
            let is_due = tokio::select! {
                changed = self.run.changed() => changed.map(|()| false).ok()?,
                () = sleep_until(due), if copied_in.is_none() => true,
            };
            self.state.send_replace(ReaderState::Reading);
            if is_due {
                return Some(index);
            }
        }
    }

    async fn turn(&mut self, index: usize) -> Result<(), DbError> {
        let connection = &self.work.settings.connection;
        if let Some(session) = &mut self.session
            && within(connection, CHECK_TIMEOUT, session.check()).await.is_err()
        {
            self.disconnect().await;
        }

        let session = match &mut self.session {
            Some(session) => session,
            None => {
                let opened = engines::open(&self.work.settings.connection).await?;
                let session = self.session.insert(opened);
                // Spare other runs, because this one may have a successor by now.
                take_over(session.as_mut(), self.id, Scope::Run).await;
                session
            }
        };

        let held = match self.work.read(session.as_mut(), index).await {
            Err(DbError::Stalled) => {
                let source = &self.work.readings[index].route.source;
                tracing::info!(
                    source,
                    "ending a read early, because the task is paused or blocked, or DDL is waiting"
                );
                self.disconnect().await;
                self.work.deliver_backlog().await?;
                Some(Duration::ZERO)
            }
            read => read?,
        };

        let pause = held.unwrap_or(self.work.settings.limits.poll_interval);
        let reading = &mut self.work.readings[index];
        reading.due = Some(Instant::now() + pause);
        reading.has_more = held.is_some();
        reading.is_read_in_run = self.work.run.is_some();
        reading.failures = 0;
        Ok(())
    }

    async fn disconnect(&mut self) {
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }

    fn recovered(&mut self, index: usize) {
        self.backoff.reset();
        let outages = &self.work.outages;
        outages.end(&self.work.readings[index].route.source);
        if outages.is_empty()
            && let Some(since) = self.outage.take()
        {
            let elapsed_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
            let database = &self.work.settings.connection.url;
            tracing::info!(%database, elapsed_ms, "the database works again");
        }
    }

    /// Backs off after a retriable error. Otherwise returns `Err` with the error to report, if any.
    async fn remedy(&mut self, index: usize, error: DbError) -> Result<(), Option<ConnectorError>> {
        let settings = Arc::clone(&self.work.settings);
        let reading = &mut self.work.readings[index];
        let attempt = format!("could not read {}", reading.route.source);
        let is_masked = settings.query.as_ref().is_some_and(|query| query.is_masked);
        let error = if is_masked {
            error.without_statement()
        } else {
            error
        };

        match error.remedy() {
            Remedy::Stop => return Err(None),
            Remedy::Fail => return Err(Some(error.during(&attempt))),
            Remedy::Reconnect => {
                // Let the other tables go first, in case this one is what breaks the connection.
                reading.due = Some(Instant::now());
                self.disconnect().await;
            }
            Remedy::Retry => {
                reading.failures += 1;
                reading.due = Some(Instant::now() + settings.limits.poll_interval);
                if settings
                    .limits
                    .query_attempts
                    .is_some_and(|most| reading.failures >= most)
                {
                    let attempt = format!("{attempt} in {} attempts", reading.failures);
                    return Err(Some(ConnectorError::external(attempt).with_source(error)));
                }
            }
        }

        self.outage.get_or_insert_with(Instant::now);
        let source = &self.work.readings[index].route.source;
        self.work.outages.note(source, error);
        sleep(self.backoff.next_wait()).await;
        Ok(())
    }
}

/// Ends earlier reads in `scope`, which block DDL if their worker has frozen or lost its connection. Then registers the
/// session. The server may allow neither, and the next request detects a lost connection.
async fn take_over(session: &mut dyn Session, id: ReaderId, scope: Scope) {
    match session.end_earlier_reads(id, scope).await {
        Ok(false) => {}
        Ok(true) => tracing::info!("ended an earlier session of this task"),
        Err(error) => tracing::info!(error = %Chain(&error), "cannot end an earlier session of this task"),
    }
    if let Err(error) = session.register(id).await {
        tracing::debug!(error = %Chain(&error), "a later run of this task will not find this session");
    }
}

/// Connects when a connector or task starts, with a limited number of attempts.
///
/// # Errors
/// Returns a `Retriable` error if the database may recover. The runtime then reports the reason and retries the start.
pub(crate) async fn connect_at_start(connection: &Connection) -> Result<Box<dyn Session>, ConnectorError> {
    let attempts = connection.attempts;
    let mut attempt = 1;
    loop {
        let error = match engines::open(connection).await {
            Ok(session) => return Ok(session),
            Err(error) => error,
        };

        if error.remedy() == Remedy::Fail {
            return Err(error.during("could not start without a connection"));
        }
        if attempt >= attempts {
            let what = format!("could not start after {attempt} of {attempts} attempts to connect");
            let failed = if error.is_transient_at_start() {
                ConnectorError::retriable(what)
            } else {
                ConnectorError::external(what)
            };
            return Err(failed.with_source(error));
        }

        tracing::debug!(attempt, attempts, error = %Chain(&error), "the database does not answer yet");
        attempt += 1;
        sleep(connection.backoff).await;
    }
}
