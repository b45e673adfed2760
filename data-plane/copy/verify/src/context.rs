//! What all threads of a verification share: its request, its cancellation and its limits.

use std::sync::OnceLock;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use towpath_config::secrets::masked;
use towpath_connect::ConnectorError;
use towpath_connect::error::Chain;
use towpath_kafka_api::ClientError;
use towpath_wire::v1;

use crate::effect::Notation;
use crate::host::{Host, Side};
use crate::plan::Unpredictable;
use crate::progress::Progress;

const DEFAULT_LAG_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause after each batch while the worker is near its memory budget.
const PRESSURE_PAUSE: Duration = Duration::from_millis(200);

pub(crate) type Outcome<T> = Result<T, Stop>;

/// Why a verification ends early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stop {
    #[error("the verification was cancelled")]
    Cancelled,
    #[error("{0}")]
    Inconclusive(String),
    /// A plugin's reader failed. This may concern only one table.
    #[error("{0}")]
    Reader(String),
    #[error(transparent)]
    Host(#[from] ConnectorError),
    #[error(transparent)]
    Kafka(#[from] ClientError),
    #[error("could not use a temporary file; check the space in the worker's `verify.spill.dir`")]
    Spill(#[from] std::io::Error),
}

pub(crate) struct Context<'a> {
    pub(crate) host: &'a dyn Host,
    pub(crate) request: &'a v1::StartVerificationRequest,
    pub(crate) progress: &'a Progress,
    pub(crate) lag_timeout: Duration,
    /// Stops all threads. It fires when the verification is cancelled or when one thread fails.
    pub(crate) stopping: CancellationToken,
    /// How the source formats values. Set when the source's reader is opened.
    pub(crate) notation: OnceLock<Notation>,
    pub(crate) unpredictable: Unpredictable,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        host: &'a dyn Host,
        request: &'a v1::StartVerificationRequest,
        progress: &'a Progress,
    ) -> Self {
        let lag_timeout = request.lag_timeout_ms.map(|ms| Duration::from_millis(ms.into()));
        Self {
            host,
            request,
            progress,
            lag_timeout: lag_timeout.unwrap_or(DEFAULT_LAG_TIMEOUT),
            stopping: progress.cancellation().child_token(),
            notation: OnceLock::new(),
            unpredictable: Unpredictable::new(&host.config(Side::Source), &host.config(Side::Sink)),
        }
    }

    pub(crate) fn notation(&self) -> &Notation {
        self.notation.get().expect("the source's reader is opened first")
    }

    /// Awaits a call to a plugin's reader, in its connector's scope.
    pub(crate) fn call<T>(
        &self,
        side: Side,
        call: impl Future<Output = towpath_connect::Result<T>>,
    ) -> Outcome<T> {
        let call = async {
            let outcome = call.await;
            outcome.map_err(|error| Stop::Reader(masked(&Chain(&error).to_string()).into_owned()))
        };
        self.wait_for(self.host.scope(side).around(call))?
    }

    pub(crate) fn pause(&self, time: Duration) -> Outcome<()> {
        self.wait_for(tokio::time::sleep(time))
    }

    pub(crate) fn check_cancellation(&self) -> Outcome<()> {
        if self.stopping.is_cancelled() {
            return Err(Stop::Cancelled);
        }
        Ok(())
    }

    fn wait_for<T>(&self, future: impl Future<Output = T>) -> Outcome<T> {
        self.check_cancellation()?;
        let finished = self.stopping.run_until_cancelled(future);
        self.host.runtime().block_on(finished).ok_or(Stop::Cancelled)
    }

    /// Runs one of several concurrent scans, and stops the others if it fails or panics.
    pub(crate) fn stop_others_on_failure<T>(&self, scan: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        let _runtime = self.host.runtime().enter();
        let guard = self.stopping.clone().drop_guard();
        let scanned = scan()?;
        guard.disarm();
        Ok(scanned)
    }

    /// Abandons `tables` if `outcome` is a reader's error, so that the other tables are still compared.
    pub(crate) fn isolate<T>(&self, tables: &[usize], outcome: Outcome<T>) -> Outcome<Option<T>> {
        match outcome {
            Err(Stop::Reader(reason)) => {
                for table in tables {
                    self.progress.abandon(*table, reason.clone());
                }
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }
}

pub(crate) fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the failure that has stopped the other concurrent scans.
pub(crate) fn root_cause(stops: impl IntoIterator<Item = Option<Stop>>) -> Stop {
    let mut stops = stops.into_iter().flatten();
    stops
        .find(|stop| !matches!(stop, Stop::Cancelled))
        .unwrap_or(Stop::Cancelled)
}

/// Slows one scan down to the rate limit, and under memory pressure.
pub(crate) struct Pacer<'a> {
    context: &'a Context<'a>,
    batch_began: Instant,
}

impl<'a> Pacer<'a> {
    pub(crate) fn new(context: &'a Context<'a>) -> Self {
        Self {
            context,
            batch_began: Instant::now(),
        }
    }

    pub(crate) fn after_batch(&mut self, rows: usize) -> Outcome<()> {
        let limit = self.context.request.rate_limit;
        let due = limit.and_then(|limit| (rows as u64 * 1_000_000).checked_div(limit));
        let mut pause = Duration::from_micros(due.unwrap_or(0)).saturating_sub(self.batch_began.elapsed());
        if self.context.host.is_under_memory_pressure() {
            pause = pause.max(PRESSURE_PAUSE);
        }
        if !pause.is_zero() {
            self.context.pause(pause)?;
        }
        self.batch_began = Instant::now();
        self.context.check_cancellation()
    }
}
