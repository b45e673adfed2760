//! Runs shadows, each on its own thread. They belong to the worker and not to its session, so they survive a leader
//! change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_config::secrets::SecretScope;
use towpath_runtime::blocking::Caller;
use towpath_shadow::{Plan, Report};
use towpath_types::ConnectorName;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, error, memory_bytes};

/// The most shadows in progress.
const MAX_SHADOWS: usize = 32;
/// A shadow that has not been polled for this long is cancelled and forgotten, because its client has gone.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP status and a message.
type Refusal = (u32, String);

/// Cancels its shadows when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Shadows {
    /// A std mutex: never held across an await.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The shadows by connector and ID.
    known: HashMap<(String, String), Arc<Shadow>>,
    /// For each shadow, a task that cancels it when it is no longer polled.
    timeouts: JoinSet<(String, String)>,
}

#[derive(Debug)]
struct Shadow {
    report: Report,
    cancellation: CancellationToken,
    polled: Notify,
}

impl Answering {
    pub(super) async fn shadow(&self, question: v1::ShadowQuestion) -> Answer {
        let key = (question.connector, question.id);
        if let Some(request) = question.start
            && let Err((status, message)) = self.start_shadow(&key, *request).await
        {
            return error(status, message);
        }

        let Some(shadow) = self.shadows.lock().known.get(&key).cloned() else {
            let message =
                "the worker does not have this shadow; it may have been restarted, or not asked for a minute";
            return error(404, message.to_owned());
        };
        shadow.polled.notify_one();
        if question.cancel {
            shadow.cancellation.cancel();
        }
        Answer::Shadow(Box::new(v1::Shadow {
            memory_bytes: memory_bytes(std::process::id()).unwrap_or_default(),
            ..shadow.report.current()
        }))
    }

    async fn start_shadow(
        &self,
        key: &(String, String),
        request: v1::StartShadowRequest,
    ) -> Result<(), Refusal> {
        let (connector, id) = key;
        let name = ConnectorName::new(format!("{connector}-shadow-{id}"));
        let name = name.map_err(|cause| (400, cause.to_string()))?;
        let caller = Caller {
            scope: SecretScope::connector(name.as_str()).with_tenant(self.environment.tenant.as_ref()),
            runtime: Handle::current(),
            cancellation: CancellationToken::new(),
        };

        let environment = self.environment.clone();
        let planner = caller.clone();
        let plan = spawn_blocking(move || planner.call(|| Plan::new(environment, name, request))).await;
        let plan = plan.map_err(|_panicked| (500, "the shadow failed: see the worker's log".to_owned()))?;
        let plan = plan.map_err(|cause| (400, cause.message().to_owned()))?;
        self.shadows.start(key, plan, caller)
    }
}

impl Shadows {
    fn start(&self, key: &(String, String), plan: Plan, caller: Caller) -> Result<(), Refusal> {
        let mut state = self.lock();
        if state.known.contains_key(key) {
            return Ok(());
        }
        let running = state.known.values().filter(|known| known.report.is_running());
        if running.count() >= MAX_SHADOWS {
            let message =
                format!("the worker already runs {MAX_SHADOWS} shadows; name fewer connectors at a time");
            return Err((409, message));
        }

        let shadow = Arc::new(Shadow {
            report: Report::new(key.0.clone(), key.1.clone()),
            cancellation: caller.cancellation.clone(),
            polled: Notify::new(),
        });
        // The thread is not joined, because that could block for as long as a plugin does.
        let own = Arc::clone(&shadow);
        let thread = std::thread::Builder::new().name("shadow".to_owned());
        let started = thread.spawn(move || towpath_shadow::run(&plan, &caller, &own.report));
        started.map_err(|cause| {
            (
                503,
                format!("the worker cannot start a thread for the shadow: {cause}"),
            )
        })?;

        state.known.insert(key.clone(), Arc::clone(&shadow));
        let key = key.clone();
        let cancel_on_drop = shadow.cancellation.clone().drop_guard();
        state.timeouts.spawn(async move {
            while timeout(POLL_TIMEOUT, shadow.polled.notified()).await.is_ok() {}
            drop(cancel_on_drop);
            key
        });
        Ok(())
    }

    /// Also forgets the shadows that have timed out.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(Ok(key)) = state.timeouts.try_join_next() {
            state.known.remove(&key);
        }
        state
    }
}
