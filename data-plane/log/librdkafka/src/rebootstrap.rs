//! Re-bootstraps clients that have lost all their brokers.
//!
//! While the only broker of a KRaft cluster shuts down, it briefly returns metadata that lists topics but no brokers.
//! librdkafka then discards all its brokers (confluentinc/librdkafka issue 5301). Before 2.15 it did not return to the
//! bootstrap servers (issue 5282), so such a client hung forever without an error.
//!
//! One thread therefore checks all long-lived clients, and re-adds the bootstrap servers to any that knows no broker.
//! Like librdkafka's own threads it lives as long as the process. It is never joined, because it has nothing to finish.
//!
//! This does not cover a cluster whose brokers were all replaced by new ones at the same bootstrap addresses.

use std::ffi::CString;
use std::fmt;
use std::ops::Deref;
use std::ptr::{self, NonNull};
use std::sync::{Condvar, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::BorrowedMessage;
use rdkafka_sys as sys;

use crate::context::LoggingContext;
use crate::drop_on_thread::DropOnThread;
use crate::native;
use crate::tokens::{Authenticated, reclassify};

/// The interval between checks. An outage of the only broker lasts longer than this.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of checks between two re-bootstraps. Re-bootstraps back off because the client keeps another copy
/// of the addresses each time.
const MAX_BACKOFF_CHECKS: u32 = 64;

static GUARDED: Guarded = Guarded {
    clients: Mutex::new(Vec::new()),
    registered: Condvar::new(),
};
static GUARD: Once = Once::new();

struct Guarded {
    clients: Mutex<Vec<Watched>>,
    registered: Condvar,
}

struct Watched {
    rk: NonNull<sys::rd_kafka_t>,
    bootstrap_servers: CString,
    /// The number of consecutive checks in which the client knew no broker.
    checks_without_brokers: u32,
    /// Whether the client has ever known a broker.
    knew_brokers: bool,
}

// SAFETY: a librdkafka client handle may be used from any thread. It is alive, because its owner unregisters it before
// destroying it.
unsafe impl Send for Watched {}

/// Keeps a client registered for re-bootstrapping. It must be dropped before the client is destroyed.
#[derive(Debug)]
pub(crate) struct RebootstrapGuard(NonNull<sys::rd_kafka_t>);

// SAFETY: the pointer is only compared, never dereferenced.
unsafe impl Send for RebootstrapGuard {}
// SAFETY: as above.
unsafe impl Sync for RebootstrapGuard {}

impl RebootstrapGuard {
    /// # Safety
    /// The client is alive until the returned value is dropped.
    pub(crate) unsafe fn new(rk: NonNull<sys::rd_kafka_t>, config: &ClientConfig) -> Self {
        // Skip clients whose bootstrap servers are missing or contain a NUL byte. Also skip those that resolve
        // canonical names: the servers would be re-added unresolved, and hosts that authenticate under another name
        // would reject the client.
        let is_canonical =
            config.get("client.dns.lookup") == Some("resolve_canonical_bootstrap_servers_only");
        let servers = config.get("bootstrap.servers").filter(|_| !is_canonical);
        if let Some(Ok(bootstrap_servers)) = servers.map(CString::new) {
            GUARD.call_once(start);
            GUARDED.clients().push(Watched {
                rk,
                bootstrap_servers,
                checks_without_brokers: 0,
                knew_brokers: false,
            });
            GUARDED.registered.notify_one();
        }
        Self(rk)
    }
}

impl Drop for RebootstrapGuard {
    fn drop(&mut self) {
        GUARDED.clients().retain(|watched| watched.rk != self.0);
    }
}

impl Guarded {
    /// No registered client is destroyed while this guard is held.
    fn clients(&self) -> MutexGuard<'_, Vec<Watched>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn start() {
    let started = std::thread::Builder::new()
        .name("kafka-reach".to_owned())
        .spawn(guard);
    if let Err(error) = started {
        tracing::error!(%error, "could not start the re-bootstrap thread; a client that loses all its brokers may hang");
    }
}

fn guard() {
    loop {
        let clients = GUARDED.clients();
        let waited = GUARDED
            .registered
            .wait_while(clients, |clients| clients.is_empty());
        let mut clients = waited.unwrap_or_else(PoisonError::into_inner);
        clients.iter_mut().for_each(Watched::check);
        drop(clients);
        // Used as a sleep: nothing unparks this thread.
        std::thread::park_timeout(CHECK_INTERVAL);
    }
}

impl Watched {
    /// Re-adds the bootstrap servers if the client knows no broker. That is harmless for a client that is still
    /// connecting, because known servers are not added twice. It repeats because a client can lose its brokers again
    /// between two checks.
    fn check(&mut self) {
        if self.knows_brokers() {
            self.checks_without_brokers = 0;
            self.knew_brokers = true;
            return;
        }
        self.checks_without_brokers = self.checks_without_brokers.saturating_add(1);
        if self.checks_without_brokers == 1 && self.knew_brokers {
            tracing::warn!(
                client = %native::client_name(self.rk.as_ptr()),
                "the cluster metadata lists no brokers; reconnecting to the bootstrap servers"
            );
        }
        if self.checks_without_brokers.is_power_of_two()
            || self.checks_without_brokers.is_multiple_of(MAX_BACKOFF_CHECKS)
        {
            // SAFETY: the client is alive, and the text ends with a zero byte and is copied.
            unsafe { sys::rd_kafka_brokers_add(self.rk.as_ptr(), self.bootstrap_servers.as_ptr()) };
        }
    }

    fn knows_brokers(&self) -> bool {
        let mut count = 0;
        // SAFETY: the client is alive.
        let ids = unsafe { sys::rd_kafka_brokers_learned_ids(self.rk.as_ptr(), &raw mut count) };
        // SAFETY: the list is ours, and nothing borrows from it.
        unsafe { sys::rd_kafka_mem_free(ptr::null_mut(), ids.cast()) };
        count > 0
    }
}

/// An `rdkafka` consumer that re-bootstraps after losing all brokers and may be dropped on any thread. It dereferences
/// to the consumer, for its `Consumer` methods.
pub struct ResilientConsumer(DropOnThread<Watching>);

struct Watching {
    /// Declared first so that it is dropped first. A consumer that loses its brokers while closing does not reconnect
    /// to leave its group.
    _guard: RebootstrapGuard,
    consumer: Authenticated<BaseConsumer<LoggingContext>>,
}

impl ResilientConsumer {
    pub fn new(config: &ClientConfig) -> KafkaResult<Self> {
        let consumer = Authenticated::consumer(config)?;
        let rk =
            NonNull::new(consumer.client().native_ptr()).expect("the crate checks that there is a client");
        // SAFETY: the consumer owns the client and is dropped after the guard. Moving the consumer does not move the client.
        let guard = unsafe { RebootstrapGuard::new(rk, config) };
        Ok(Self(DropOnThread::new(Watching {
            _guard: guard,
            consumer,
        })))
    }

    /// Like [`BaseConsumer::poll`], but a login that fails for lack of a current token is a connection error.
    pub fn poll(&self, timeout: Duration) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        match self.0.consumer.poll(timeout) {
            Some(Err(KafkaError::MessageConsumption(code))) => {
                let (code, _) = reclassify(self.client().native_ptr(), code, String::new());
                Some(Err(KafkaError::MessageConsumption(code)))
            }
            other => other,
        }
    }

    /// Returns a partition's high watermark from the last fetch response, or 0 before the first.
    pub fn high_watermark(&self, topic: &str, partition: i32) -> i64 {
        let Ok(topic) = CString::new(topic) else { return 0 };
        let mut low = 0;
        let mut high = 0;
        let rk = self.client().native_ptr();
        // SAFETY: the client and the name are alive; two numbers are written.
        let code = unsafe {
            sys::rd_kafka_get_watermark_offsets(rk, topic.as_ptr(), partition, &raw mut low, &raw mut high)
        };
        let is_known = code == sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
        if is_known { high } else { 0 }
    }
}

impl Deref for ResilientConsumer {
    type Target = BaseConsumer<LoggingContext>;

    fn deref(&self) -> &BaseConsumer<LoggingContext> {
        &self.0.consumer
    }
}

impl fmt::Debug for ResilientConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResilientConsumer").finish_non_exhaustive()
    }
}
