//! The broker state that a producer's callbacks record: throttling, whether a connection has succeeded, and sockets.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use rdkafka::config::NativeClientConfig;
use rdkafka_sys as sys;

use super::sockets::Sockets;

const INTERCEPTOR: &CStr = c"towpath-broker-status";

#[derive(Debug, Default)]
pub(crate) struct BrokerStatus {
    throttled_at: Mutex<Option<Instant>>,
    has_connected: AtomicBool,
    /// The client's open sockets. Empty with `acks=0`, where a record counts as delivered once it is written to a
    /// socket.
    pub(crate) sockets: Sockets,
}

impl BrokerStatus {
    /// # Safety
    /// No client has taken over `native` yet, and the returned value outlives the one that does.
    pub(super) unsafe fn subscribe(native: &NativeClientConfig, is_acknowledged: bool) -> Arc<Self> {
        let status = Arc::<Self>::default();
        let opaque = Arc::as_ptr(&status).cast_mut().cast::<c_void>();
        // SAFETY: guaranteed by the caller.
        unsafe { sys::rd_kafka_conf_set_opaque(native.ptr(), opaque) };
        // SAFETY: as above. The callback is a static function with the signature that librdkafka requires.
        unsafe { sys::rd_kafka_conf_set_throttle_cb(native.ptr(), Some(note_throttle)) };

        if is_acknowledged {
            // SAFETY: as above.
            unsafe { sys::rd_kafka_conf_set_socket_cb(native.ptr(), Some(create_socket)) };
            // SAFETY: as above.
            unsafe { sys::rd_kafka_conf_set_closesocket_cb(native.ptr(), Some(close_socket)) };
        }

        // SAFETY: as above.
        unsafe {
            sys::rd_kafka_conf_interceptor_add_on_new(
                native.ptr(),
                INTERCEPTOR.as_ptr(),
                Some(watch_brokers),
                opaque,
            )
        };
        status
    }

    /// When a broker last throttled the client.
    pub(crate) fn throttled_at(&self) -> Option<Instant> {
        *self.throttled_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a connection, including its authentication, has succeeded since the last time a connection failed or
    /// closed.
    pub(crate) fn has_connected(&self) -> bool {
        self.has_connected.load(Ordering::Relaxed)
    }
}

unsafe extern "C" fn create_socket(
    domain: c_int,
    kind: c_int,
    protocol: c_int,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: the opaque is the `BrokerStatus` that outlives the client.
    let status = unsafe { &*opaque.cast_const().cast::<BrokerStatus>() };
    status.sockets.create(domain, kind, protocol)
}

unsafe extern "C" fn close_socket(socket: c_int, opaque: *mut c_void) -> c_int {
    // SAFETY: the opaque is the `BrokerStatus` that outlives the client.
    let status = unsafe { &*opaque.cast_const().cast::<BrokerStatus>() };
    // SAFETY: librdkafka passes a socket that it has finished with.
    unsafe { status.sockets.close(socket) }
}

/// Runs on the thread that polls the main queue.
unsafe extern "C" fn note_throttle(
    _client: *mut sys::rd_kafka_t,
    _broker_name: *const c_char,
    _broker_id: i32,
    throttle_ms: c_int,
    opaque: *mut c_void,
) {
    // SAFETY: the opaque is the `BrokerStatus` that outlives the client.
    let status = unsafe { &*opaque.cast_const().cast::<BrokerStatus>() };
    if throttle_ms > 0 {
        *status.throttled_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }
}

unsafe extern "C" fn watch_brokers(
    client: *mut sys::rd_kafka_t,
    _config: *const sys::rd_kafka_conf_t,
    opaque: *mut c_void,
    _error_text: *mut c_char,
    _error_text_size: usize,
) -> sys::rd_kafka_resp_err_t {
    // SAFETY: the client is under construction, which is when interceptors may be added.
    unsafe {
        sys::rd_kafka_interceptor_add_on_broker_state_change(
            client,
            INTERCEPTOR.as_ptr(),
            Some(note_state),
            opaque,
        )
    }
}

/// Runs on librdkafka's broker threads.
unsafe extern "C" fn note_state(
    _client: *mut sys::rd_kafka_t,
    _broker_id: i32,
    _protocol: *const c_char,
    _host: *const c_char,
    _port: c_int,
    state: *const c_char,
    opaque: *mut c_void,
) -> sys::rd_kafka_resp_err_t {
    // SAFETY: the opaque is the `BrokerStatus` that outlives the client.
    let status = unsafe { &*opaque.cast_const().cast::<BrokerStatus>() };
    // SAFETY: librdkafka passes a C string that lives for the call.
    match unsafe { CStr::from_ptr(state) }.to_bytes() {
        b"UP" => status.has_connected.store(true, Ordering::Relaxed),
        b"DOWN" => status.has_connected.store(false, Ordering::Relaxed),
        _ => {}
    }
    sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
}
