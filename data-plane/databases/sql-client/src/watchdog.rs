//! Detects a server that has stopped responding without closing the connection.
//!
//! A statement can take hours, so there is no default timeout. TCP takes a quarter of an hour to notice dropped packets,
//! and never notices a frozen server or proxy. While a response is overdue, a second connection therefore probes the server.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{sleep, timeout};

use crate::url::Host;

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout for a probe. The connect timeout is used instead if it is longer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an abandoned connection stays open. This is about as long as Linux keeps retransmitting.
const LINGER_TIMEOUT: Duration = Duration::from_mins(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Unreachable,
    /// The server accepted the login or returned another error, such as "too many connections".
    Responded,
    /// The session's password or certificates are no longer valid.
    Denied,
}

#[async_trait]
pub(crate) trait Probe: Send + Sync {
    /// Logs in to the session's server. Runs no query, because a busy connection pooler would queue it.
    async fn log_in(&self) -> ProbeResult;
}

#[expect(missing_debug_implementations, reason = "it holds a login")]
pub struct Watchdog {
    probe: Box<dyn Probe>,
    probe_timeout: Duration,
    /// The timeout for each server response (`socketTimeout`). If set, it replaces the probes, which would fail at a
    /// proxy that has no free connections.
    socket_timeout: Option<Duration>,
    is_lost: AtomicBool,
    /// Whether a probe's login was denied. This ends the probes, because repeated login failures can lock the account
    /// or block the host.
    is_denied: AtomicBool,
}

impl Watchdog {
    pub(crate) fn new(
        probe: impl Probe + 'static,
        connect_timeout: Duration,
        socket_timeout: Option<Duration>,
    ) -> Arc<Self> {
        Arc::new(Self {
            probe: Box::new(probe),
            probe_timeout: connect_timeout.max(PROBE_TIMEOUT),
            socket_timeout,
            is_lost: AtomicBool::new(false),
            is_denied: AtomicBool::new(false),
        })
    }

    /// Awaits a server response.
    pub(crate) async fn wait<T>(&self, response: impl Future<Output = T>) -> io::Result<T> {
        tokio::select! {
            biased;
            response = response, if !self.is_lost() => Ok(response),
            // Create the timeout future lazily, so that an already buffered row needs neither a timer nor an
            // allocation.
            reason = async { Box::pin(self.expiry()).await } => Err(io::Error::new(io::ErrorKind::TimedOut, reason)),
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    /// Keeps a lost connection open until its server responds again, and then drops it. The server would miss an
    /// earlier close, and keep the locks of the open transaction.
    #[expect(
        clippy::disallowed_methods,
        reason = "it must outlive a stopped task, and has a timeout"
    )]
    pub(crate) fn abandon(self: Arc<Self>, connection: impl Send + 'static) {
        tokio::spawn(timeout(LINGER_TIMEOUT, async move {
            while !self.responds().await {
                sleep(PROBE_INTERVAL).await;
            }
            drop(connection);
        }));
    }

    /// Waits until the response should be given up on, and returns the reason.
    async fn expiry(&self) -> &'static str {
        if let Some(socket_timeout) = self.socket_timeout {
            sleep(socket_timeout).await;
            return "the server did not respond within the connection property `socketTimeout`";
        }
        let mut has_failed = false;
        while !self.is_lost() {
            sleep(PROBE_INTERVAL).await;
            let fails = !self.responds().await;
            self.is_lost.fetch_or(fails && has_failed, Ordering::Relaxed);
            has_failed = fails;
        }
        "the server responded neither to a statement nor to two new connections; to wait for a fixed time instead, set the \
         connection property `socketTimeout`"
    }

    async fn responds(&self) -> bool {
        if self.is_denied.load(Ordering::Relaxed) {
            return true;
        }
        let result = timeout(self.probe_timeout, self.probe.log_in()).await;
        let result = result.unwrap_or(ProbeResult::Unreachable);
        self.is_denied
            .fetch_or(result == ProbeResult::Denied, Ordering::Relaxed);
        result != ProbeResult::Unreachable
    }
}

/// Returns the host's current addresses, or none if the lookup fails. A probe must use these addresses, because after a
/// failover the host name can resolve to another server.
pub(crate) async fn addresses(host: &Host) -> Vec<IpAddr> {
    if host.is_socket() {
        return Vec::new();
    }
    let found = tokio::net::lookup_host((host.name.as_str(), host.port)).await;
    found.into_iter().flatten().map(|address| address.ip()).collect()
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::atomic::AtomicUsize;

    use tokio::time::Instant;

    use super::ProbeResult::{Denied, Responded, Unreachable};
    use super::*;

    /// A probe that repeats a list of outcomes. `None` never responds.
    struct Script(&'static [Option<ProbeResult>], AtomicUsize);

    #[async_trait]
    impl Probe for Script {
        async fn log_in(&self) -> ProbeResult {
            match self.0[self.1.fetch_add(1, Ordering::Relaxed) % self.0.len()] {
                Some(outcome) => outcome,
                None => pending().await,
            }
        }
    }

    fn watchdog(outcomes: &'static [Option<ProbeResult>]) -> Arc<Watchdog> {
        Watchdog::new(Script(outcomes, AtomicUsize::new(0)), Duration::ZERO, None)
    }

    #[tokio::test(start_paused = true)]
    async fn long_statement_survives_single_failed_probes() {
        let watchdog = watchdog(&[None, Some(Responded), Some(Unreachable), Some(Responded)]);
        assert!(watchdog.wait(sleep(Duration::from_hours(2))).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn denied_login_is_not_repeated() {
        let watchdog = watchdog(&[Some(Denied), None, None]);
        assert!(watchdog.wait(sleep(Duration::from_hours(2))).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn silent_server_fails_the_statement_and_its_rollback_within_a_minute() {
        let watchdog = watchdog(&[None]);
        let began = Instant::now();
        for _ in 0..2 {
            assert!(watchdog.wait(pending::<()>()).await.is_err());
        }
        assert!(began.elapsed() < Duration::from_mins(1));
    }

    #[tokio::test(start_paused = true)]
    async fn socket_timeout_replaces_the_probes() {
        let script = Script(&[None], AtomicUsize::new(0));
        let watchdog = Watchdog::new(script, Duration::ZERO, Some(Duration::from_hours(1)));
        assert!(watchdog.wait(sleep(Duration::from_mins(59))).await.is_ok());
        assert!(watchdog.wait(pending::<()>()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_connection_stays_open_until_the_server_responds() {
        let connection = Arc::new(());
        watchdog(&[None, None, None, Some(Responded)]).abandon(Arc::clone(&connection));
        for holders in [2, 1] {
            sleep(Duration::from_mins(1)).await;
            assert_eq!(Arc::strong_count(&connection), holders);
        }
    }
}
