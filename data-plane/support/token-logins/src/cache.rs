//! Caches one token per login for the whole process, and refreshes it on a thread of its own.
//!
//! The thread does not depend on the caller's runtime, because clients are also created on blocking threads. It ends
//! when its login is no longer used.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use reqsign_core::{Context, OsEnv};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use towpath_backoff::Backoff;

use crate::msk::Identity;
use crate::{LoginError, Source, Token};

/// How long a login is kept after its last use, so that short-lived clients share a token too.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// The maximum time that the refresh thread sleeps. Expiry is a wall-clock time, which can jump, for example after the
/// machine is suspended.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MIN_REFRESH_INTERVAL_MS: i64 = 1000;
const FIRST_RETRY: Duration = Duration::from_millis(250);
const MAX_RETRY: Duration = Duration::from_secs(10);
/// Limits a whole fetch, which may run a `credential_process` or send several requests.
const FETCH_TIMEOUT: Duration = Duration::from_secs(180);
/// How long after an outage a client may still report that a broker rejected the expired token.
const AFTER_OUTAGE_MS: i64 = 60_000;
/// How long after its expiry a token that was replaced in time may still arrive at a slow broker.
const AFTER_EXPIRY_MS: i64 = 5000;

static LOGINS: Mutex<Vec<Arc<Tokens>>> = Mutex::new(Vec::new());

type Listener = Box<dyn Fn(Result<&Token, &LoginError>) + Send>;

/// The token cache of one login.
pub struct Tokens {
    source: Source,
    state: Mutex<State>,
    /// Notified after each fetch.
    fetched: Notify,
    /// Wakes the thread.
    woken: Notify,
}

struct State {
    token: Option<Token>,
    /// The error of the latest fetch.
    error: Option<LoginError>,
    /// When the thread fetches next, in milliseconds since the Unix epoch.
    due_at_ms: i64,
    /// The times at which a rejected login is attributed to the previous token.
    handover_ms: Range<i64>,
    used_at: Instant,
    listeners: BTreeMap<u64, Listener>,
    next_listener: u64,
}

/// Keeps a listener registered. Once `drop` has returned, the listener is not running and is never called again.
#[derive(Debug)]
pub struct Subscription {
    tokens: Arc<Tokens>,
    id: u64,
}

impl Tokens {
    pub(crate) fn shared(source: &Source) -> Arc<Self> {
        let mut logins = lock(&LOGINS);
        if let Some(known) = logins.iter().find(|known| known.source == *source) {
            lock(&known.state).used_at = Instant::now();
            return Arc::clone(known);
        }

        let tokens = Arc::new(Self {
            source: source.clone(),
            state: Mutex::new(State {
                token: None,
                error: None,
                due_at_ms: 0,
                handover_ms: 0..0,
                used_at: Instant::now(),
                listeners: BTreeMap::new(),
                next_listener: 0,
            }),
            fetched: Notify::new(),
            woken: Notify::new(),
        });

        match Arc::clone(&tokens).start() {
            Ok(()) => logins.push(Arc::clone(&tokens)),
            Err(cause) => {
                let message = format!("cannot start the thread that fetches tokens: {cause}");
                lock(&tokens.state).error = Some(LoginError::permanent(message));
            }
        }
        tokens
    }

    /// Calls `listener` with the current token and each new one, or with the error while no token is valid. The
    /// listener must not block or use this cache.
    pub fn subscribe(
        self: &Arc<Self>,
        listener: impl Fn(Result<&Token, &LoginError>) + Send + 'static,
    ) -> Subscription {
        let mut state = lock(&self.state);
        if let Some(current) = state.current() {
            listener(current);
        }
        let id = state.next_listener;
        state.next_listener += 1;
        state.listeners.insert(id, Box::new(listener));
        Subscription {
            tokens: Arc::clone(self),
            id,
        }
    }

    /// Returns a valid token, waiting for the fetch in progress if there is none.
    ///
    /// # Errors
    /// If no token is valid and the latest fetch failed.
    pub async fn token(&self) -> Result<Token, LoginError> {
        loop {
            let fetched = self.fetched.notified();
            if let Some(current) = lock(&self.state).current() {
                return current.cloned().map_err(LoginError::clone);
            }
            fetched.await;
        }
    }

    /// Fetches a token now, because a server has rejected the current one. That token stays in use if the fetch fails.
    pub async fn refresh(&self) {
        let fetched = self.fetched.notified();
        lock(&self.state).due_at_ms = 0;
        self.woken.notify_one();
        timeout(FETCH_TIMEOUT, fetched).await.ok();
    }

    /// Returns the reason if a transient failure has left clients without a valid token, now or just before. In that
    /// case a rejected login is not a configuration error.
    pub fn outage(&self) -> Option<String> {
        let state = lock(&self.state);
        match (&state.error, state.current()) {
            (Some(error), _) => error.is_transient.then(|| error.to_string()),
            (None, None) => Some("the token has expired, and its source has not responded yet".to_owned()),
            (None, Some(_)) => state
                .handover_ms
                .contains(&towpath_clock::now_ms())
                .then(|| "the previous token has expired".to_owned()),
        }
    }

    fn start(self: Arc<Self>) -> std::io::Result<()> {
        let thread = std::thread::Builder::new().name("kafka-token".to_owned());
        let spawned =
            thread.spawn(
                move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => runtime.block_on(self.keep_fresh()),
                    Err(cause) => {
                        lock(&LOGINS).retain(|known| !Arc::ptr_eq(known, &self));
                        let error = LoginError::permanent(format!(
                            "cannot start the runtime that fetches tokens: {cause}"
                        ));
                        self.record(Err(error), 0);
                    }
                },
            );
        spawned.map(drop)
    }

    async fn keep_fresh(self: Arc<Self>) {
        let environment = Context::new().with_env(OsEnv);
        let mut identity = Identity::default();
        let mut backoff = Backoff::new(FIRST_RETRY, MAX_RETRY);

        while !self.retire_if_idle() {
            let due_in_ms = lock(&self.state).due_at_ms - towpath_clock::now_ms();
            if due_in_ms > 0 {
                let wait = Duration::from_millis(due_in_ms.unsigned_abs()).min(CHECK_INTERVAL);
                timeout(wait, self.woken.notified()).await.ok();
                continue;
            }

            let fetch = timeout(
                FETCH_TIMEOUT,
                Box::pin(self.source.fetch(&environment, &mut identity)),
            );
            let outcome = fetch
                .await
                .unwrap_or_else(|_| Err(LoginError::transient("the token request timed out")));

            let now_ms = towpath_clock::now_ms();
            let wait_ms = match &outcome {
                // Refresh after 80% of the token's lifetime, because brokers ask for a re-authentication after about
                // 90%.
                Ok(token) => {
                    backoff.reset();
                    ((token.expires_at_ms - now_ms) / 5 * 4).max(MIN_REFRESH_INTERVAL_MS)
                }
                Err(_) => i64::try_from(backoff.next_wait().as_millis()).expect("the wait is short"),
            };
            self.record(outcome, now_ms + wait_ms);
        }
    }

    /// Removes the login from the process if nothing has used it for a while. Returns whether it did.
    fn retire_if_idle(self: &Arc<Self>) -> bool {
        let mut logins = lock(&LOGINS);
        let mut state = lock(&self.state);
        // The login is in use if it has more than two references: `LOGINS` and the refresh thread hold one each.
        if Arc::strong_count(self) > 2 {
            state.used_at = Instant::now();
        }
        let is_idle = state.used_at.elapsed() > IDLE_TIME;
        if is_idle {
            logins.retain(|known| !Arc::ptr_eq(known, self));
        }
        is_idle
    }

    fn record(&self, outcome: Result<Token, LoginError>, due_at_ms: i64) {
        let login = self.source.name();
        let mut state = lock(&self.state);
        let is_token = outcome.is_ok();

        match outcome {
            Ok(token) => {
                let now_ms = towpath_clock::now_ms();
                state.handover_ms = match state.current() {
                    Some(Ok(old)) => old.expires_at_ms..old.expires_at_ms.saturating_add(AFTER_EXPIRY_MS),
                    None if state.token.is_none() => 0..0,
                    Some(Err(_)) | None => now_ms..now_ms + AFTER_OUTAGE_MS,
                };
                if state.error.take().is_some() {
                    tracing::info!(login, "got a login token again");
                }
                state.token = Some(token);
            }
            Err(error) => {
                if state.error.as_ref() != Some(&error) {
                    tracing::warn!(login, %error, "cannot get a login token; retrying");
                }
                state.error = Some(error);
            }
        }

        state.due_at_ms = due_at_ms;
        if let Some(current) = state.current().filter(|current| is_token || current.is_err()) {
            state.listeners.values().for_each(|listener| listener(current));
        }
        drop(state);
        self.fetched.notify_waiters();
    }
}

impl State {
    /// Returns the token if it is valid, or else the latest error. `None` means that a fetch is in progress or due.
    fn current(&self) -> Option<Result<&Token, &LoginError>> {
        let valid = self.token.as_ref().filter(|token| !token.is_expired());
        valid.map(Ok).or(self.error.as_ref().map(Err))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        lock(&self.tokens.state).listeners.remove(&self.id);
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tokens").field(&self.source.name()).finish()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
