//! A native client that is created without the `rdkafka` wrapper, and the forwarding of its log lines.

use std::ffi::{CStr, c_char, c_int};
use std::fmt;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::sync::Arc;

use rdkafka::ClientConfig;
use rdkafka::config::NativeClientConfig;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::broker_status::BrokerStatus;
use super::requests::{RequestObserver, Subscription};
use super::{Loans, client_name, pipelining, text};
use crate::drop_on_thread::DropOnThread;
use crate::error::ClientError;
use crate::rebootstrap::RebootstrapGuard;
use crate::tokens::TokenFeed;

/// librdkafka writes at most this much of an error text.
const ERROR_TEXT_BYTES: usize = 512;

/// A native librdkafka client. Its log lines go directly to `tracing`, so no queue must be polled for them.
pub(crate) struct Client {
    rk: NonNull<sys::rd_kafka_t>,
    owner: DropOnThread<NativeOwner>,
}

// SAFETY: librdkafka documents that a client handle may be used from several threads at once.
unsafe impl Send for Client {}
// SAFETY: as above.
unsafe impl Sync for Client {}

/// Destroys the client when dropped. `guard` and `feed` are dropped before the client, and the other fields after it.
struct NativeOwner {
    rk: NonNull<sys::rd_kafka_t>,
    guard: Option<RebootstrapGuard>,
    feed: Option<TokenFeed>,
    /// The broker state, which the client's callbacks write to.
    status: Arc<BrokerStatus>,
    _requests: Arc<Subscription>,
    loans: Loans,
}

// SAFETY: as for the client.
unsafe impl Send for NativeOwner {}

impl Drop for NativeOwner {
    fn drop(&mut self) {
        drop(self.guard.take());
        drop(self.feed.take());
        // SAFETY: this is the only owner; topics and queues hold an `Arc` of the client, so they are gone by now.
        unsafe { sys::rd_kafka_destroy(self.rk.as_ptr()) };
    }
}

impl Client {
    /// Creates a producer whose delivery reports and errors arrive as events on its main queue. Errors are rare:
    /// librdkafka repeats one at most twice a minute per broker.
    pub(crate) fn producer(
        config: &ClientConfig,
        observer: Box<dyn RequestObserver>,
    ) -> Result<Self, ClientError> {
        let native = config.create_native_config().map_err(ClientError::from)?;
        let events = sys::RD_KAFKA_EVENT_DR | sys::RD_KAFKA_EVENT_ERROR | sys::RD_KAFKA_EVENT_STATS;
        // SAFETY: `native` owns a valid configuration that no client has taken over yet.
        unsafe { sys::rd_kafka_conf_set_events(native.ptr(), events) };
        // SAFETY: as above. `log_line` is a static function with the signature that librdkafka requires.
        unsafe { sys::rd_kafka_conf_set_log_cb(native.ptr(), Some(log_line)) };
        // SAFETY: as above; `NativeOwner` keeps the value until the client is destroyed.
        let status = unsafe { BrokerStatus::subscribe(&native, config.get("acks") != Some("0")) };
        // SAFETY: as above.
        let requests = unsafe { Subscription::new(&native, observer) };
        pipelining::configure(config, &native);

        let rk = Self::create(sys::rd_kafka_type_t::RD_KAFKA_PRODUCER, native)?;
        // SAFETY: `NativeOwner` drops this value before it destroys the client.
        let guard = unsafe { RebootstrapGuard::new(rk, config) };
        // SAFETY: as above.
        let feed = unsafe { TokenFeed::new(rk.as_ptr(), config) };

        let owner = NativeOwner {
            rk,
            guard: Some(guard),
            feed,
            status,
            _requests: requests,
            loans: Loans::default(),
        };
        Ok(Self {
            rk,
            owner: DropOnThread::new(owner),
        })
    }

    fn create(
        kind: sys::rd_kafka_type_t,
        config: NativeClientConfig,
    ) -> Result<NonNull<sys::rd_kafka_t>, ClientError> {
        let mut text = [0u8; ERROR_TEXT_BYTES];
        // SAFETY: the configuration is valid and the buffer has the length that is passed.
        let rk =
            unsafe { sys::rd_kafka_new(kind, config.ptr(), text.as_mut_ptr().cast::<c_char>(), text.len()) };
        let Some(rk) = NonNull::new(rk) else {
            // On failure the configuration is still ours: dropping `config` frees it.
            let reason = CStr::from_bytes_until_nul(&text)
                .map(CStr::to_string_lossy)
                .unwrap_or_default();
            return Err(ClientError::Create {
                reason: reason.into_owned(),
            });
        };
        // On success librdkafka took the configuration over.
        let _taken = ManuallyDrop::new(config);
        Ok(rk)
    }

    pub(crate) fn ptr(&self) -> *mut sys::rd_kafka_t {
        self.rk.as_ptr()
    }

    pub(crate) fn name(&self) -> String {
        client_name(self.ptr())
    }

    pub(crate) fn broker_status(&self) -> &BrokerStatus {
        &self.owner.status
    }

    pub(crate) fn loans(&self) -> &Loans {
        &self.owner.loans
    }

    /// Returns the client's fatal error, if any.
    pub(crate) fn fatal_error(&self) -> Option<String> {
        let (code, reason) = self.fatal()?;
        Some(format!("{code}: {reason}"))
    }

    pub(crate) fn fatal_code(&self) -> Option<RDKafkaErrorCode> {
        self.fatal().map(|(code, _)| code)
    }

    fn fatal(&self) -> Option<(RDKafkaErrorCode, String)> {
        let mut text = [0u8; ERROR_TEXT_BYTES];
        // SAFETY: the handle lives as long as `self`; the buffer has the length that is passed.
        let code =
            unsafe { sys::rd_kafka_fatal_error(self.ptr(), text.as_mut_ptr().cast::<c_char>(), text.len()) };
        if code == sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
            return None;
        }
        let reason = CStr::from_bytes_until_nul(&text)
            .map(CStr::to_string_lossy)
            .unwrap_or_default();
        Some((RDKafkaErrorCode::from(code), reason.into_owned()))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("name", &self.name()).finish()
    }
}

/// Runs on librdkafka's threads.
unsafe extern "C" fn log_line(
    client: *const sys::rd_kafka_t,
    level: c_int,
    facility: *const c_char,
    line: *const c_char,
) {
    // SAFETY: librdkafka passes two C strings that live for the call.
    let facility = unsafe { text(facility) };
    // SAFETY: as above.
    let line = unsafe { text(line) };
    log(level, &client_name(client), &facility, &line);
}

/// Forwards a librdkafka log line to `tracing`. Its levels are syslog's. librdkafka recovers automatically from what it
/// calls errors, so those become warnings. Lost connections are logged at debug level, because they also arrive as
/// client errors and are reported once per outage.
pub(crate) fn log(level: c_int, client: &str, facility: &str, text: &str) {
    const TARGET: &str = "librdkafka";
    const LOST_CONNECTION: [&str; 2] = ["FAIL", "ERROR"];
    match level {
        3.. if LOST_CONNECTION.contains(&facility) => {
            tracing::debug!(target: TARGET, client, facility, "{text}");
        }
        // Log this error at info level, because a broker that has just started returns it to its first producer, which
        // retries.
        3 | 4 if facility == "GETPID" && text.contains("Coordinator load in progress") => {
            tracing::info!(target: TARGET, client, facility, "{text}");
        }
        ..=2 => tracing::error!(target: TARGET, client, facility, "{text}"),
        3 | 4 => tracing::warn!(target: TARGET, client, facility, "{text}"),
        5 => tracing::info!(target: TARGET, client, facility, "{text}"),
        6 => tracing::debug!(target: TARGET, client, facility, "{text}"),
        7.. => tracing::trace!(target: TARGET, client, facility, "{text}"),
    }
}
