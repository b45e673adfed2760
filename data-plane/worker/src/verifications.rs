//! Runs verifications, each on its own thread, and keeps their results in memory. They belong to the worker and not to
//! its session, so they survive a leader change.

mod host;
mod pipelines;
#[cfg(test)]
mod tests;
mod topics;
mod verification;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use towpath_config::tenant::Tenant;
use towpath_runtime::unit::Environment;
use towpath_verify::{Host, Progress};
use towpath_wire::v1;
use towpath_wire::v1::verify_question::Wanted;

use self::host::{Participant, WorkerHost};
use self::verification::Verification;
use crate::session::config_map;

/// The most verifications in progress. Each verification keeps three threads busy.
const MAX_RUNNING: usize = 2;
/// The most verifications that are kept, including those in progress.
const MAX_KEPT: usize = 64;
/// A verification that has not been polled for this long is cancelled.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a shutdown waits for cancelled verifications. They write nothing, so they can be abandoned.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// The signature of [`towpath_verify::run`].
pub(crate) type Engine = fn(&dyn Host, &v1::StartVerificationRequest, &Progress) -> v1::VerificationResult;

#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("the worker is already running {MAX_RUNNING} verifications; try again when one has ended")]
    Busy,
    #[error("the worker is shutting down; try again")]
    Stopping,
    #[error("the worker cannot start a thread for the verification")]
    Thread(#[source] std::io::Error),
    #[error("the worker does not have this verification; it may have been restarted")]
    Unknown,
    #[error("the worker does not know this request; is it older than the control plane?")]
    Unsupported,
}

impl VerifyError {
    pub(crate) fn status(&self) -> u32 {
        match self {
            Self::Busy | Self::Stopping | Self::Thread(_) => 503,
            Self::Unknown => 404,
            Self::Unsupported => 500,
        }
    }
}

/// The tenants of a verification's two connectors.
#[derive(Debug, Default)]
pub(crate) struct Tenants {
    pub(crate) source: Option<Arc<Tenant>>,
    pub(crate) sink: Option<Arc<Tenant>>,
}

#[derive(Debug)]
pub(crate) struct Verifications {
    /// The environment without any tenant's restrictions.
    environment: Environment,
    engine: Engine,
    runtime: Handle,
    /// A std mutex: never held across an await.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The verifications, oldest first.
    known: Vec<Arc<Verification>>,
    is_stopping: bool,
}

impl Verifications {
    /// Creates an empty set of verifications. Plugins will do their I/O on the caller's Tokio runtime.
    pub(crate) fn new(environment: Environment, engine: Engine) -> Self {
        Self {
            environment,
            engine,
            runtime: Handle::current(),
            state: Mutex::default(),
        }
    }

    pub(crate) fn answer(
        &self,
        question: v1::VerifyQuestion,
        tenants: &Tenants,
    ) -> Result<v1::VerifyAnswer, VerifyError> {
        let v1::VerifyQuestion {
            connector,
            id,
            wanted,
        } = question;
        // The lock is held to the end, so that a repeated `begin` cannot start a second thread.
        let mut state = self.lock();
        let known = state
            .known
            .iter()
            .find(|known| known.id == id && known.connector == connector);
        match (wanted.ok_or(VerifyError::Unsupported)?, known) {
            (Wanted::Begin(_), Some(known)) => Ok(known.poll(v1::PollVerification::default())),
            (Wanted::Begin(begin), None) => {
                let sink = begin.request.as_ref().map_or("", |request| &request.sink);
                state.make_room(&connector, sink)?;
                let verification = self.begin(connector, id, begin, tenants)?;
                state.known.push(Arc::clone(&verification));
                Ok(verification.summary())
            }
            (Wanted::Poll(poll), Some(known)) => Ok(known.poll(poll)),
            (Wanted::Stop(_), Some(known)) => {
                known.cancel("the verification was cancelled");
                Ok(known.summary())
            }
            (Wanted::Poll(_) | Wanted::Stop(_), None) => Err(VerifyError::Unknown),
        }
    }

    /// Cancels the verifications that the control plane no longer polls, and all of them once `stop` is cancelled.
    pub(crate) async fn supervise(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await.is_some() {
            for verification in &self.lock().known {
                if verification.unpolled_for() >= POLL_TIMEOUT {
                    verification.cancel("the control plane did not ask for its progress for a minute");
                }
            }
        }
        let known = self.cancel_all();
        let ended = join_all(known.iter().map(|verification| verification.ended.cancelled()));
        if timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("a cancelled verification did not end in time");
        }
    }

    fn begin(
        &self,
        connector: String,
        id: String,
        begin: v1::BeginVerification,
        tenants: &Tenants,
    ) -> Result<Arc<Verification>, VerifyError> {
        let mut request = begin.request.unwrap_or_default();
        request.connector.clone_from(&connector);
        let participant = |name: &str, config: Option<v1::Config>, tenant: Option<&Arc<Tenant>>| {
            Participant::new(
                name,
                config_map(config.unwrap_or_default()),
                self.environment.for_tenant(tenant),
            )
        };

        let source = participant(&connector, begin.source_config, tenants.source.as_ref());
        let sink = participant(&request.sink, begin.sink_config, tenants.sink.as_ref());
        let sink = (!request.sink.is_empty()).then_some(sink);
        let scopes = sink.iter().chain([&source]).map(Participant::scope).collect();
        let verification = Arc::new(Verification::new(connector, request.sink.clone(), id, scopes));

        let engine = self.engine;
        let runtime = self.runtime.clone();
        let own = Arc::clone(&verification);
        let work = move || {
            let _runtime = runtime.enter();
            // The host outlives `run`, so that the secrets are still known when the result is masked.
            let mut host = None;
            own.run(|| {
                let host = host.insert(WorkerHost::new(&own, &runtime, source, sink)?);
                request.rate_limit = request.rate_limit.or(host.source_rate_limit());
                Ok(engine(&*host, &request, &own.progress))
            });
        };

        // The thread is not joined, because that could block for as long as a plugin does. `Verification::ended`
        // signals its end instead.
        let thread = std::thread::Builder::new().name("verify".to_owned());
        thread.spawn(work).map_err(VerifyError::Thread)?;
        Ok(verification)
    }

    fn cancel_all(&self) -> Vec<Arc<Verification>> {
        let mut state = self.lock();
        state.is_stopping = true;
        for verification in &state.known {
            verification.cancel("its worker was shut down");
        }
        state.known.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Verifications {
    fn drop(&mut self) {
        self.cancel_all();
    }
}

impl State {
    /// Prepares for a new verification of this source and sink, which replaces their earlier ones.
    fn make_room(&mut self, connector: &str, sink: &str) -> Result<(), VerifyError> {
        if self.is_stopping {
            return Err(VerifyError::Stopping);
        }
        for earlier in self.known.iter().filter(|known| known.connector == connector) {
            earlier.cancel("a later verification of the source replaced it");
        }
        let is_running = |known: &Verification| !known.ended.is_cancelled();
        if self.known.iter().filter(|known| is_running(known)).count() >= MAX_RUNNING {
            return Err(VerifyError::Busy);
        }
        self.known
            .retain(|known| known.connector != connector || known.sink != sink || is_running(known));
        if self.known.len() >= MAX_KEPT
            && let Some(oldest) = self.known.iter().position(|known| !is_running(known))
        {
            self.known.remove(oldest);
        }
        Ok(())
    }
}
