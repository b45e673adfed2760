//! Reports a client's requests and responses to an observer.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::config::NativeClientConfig;
use rdkafka_sys as sys;

const INTERCEPTOR: &CStr = c"towpath-requests";
const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
/// Kafka's API keys.
const PRODUCE: i16 = 0;
const API_VERSIONS: i16 = 18;

/// The type of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Produce,
    /// The first request of a connection.
    ApiVersions,
    Other,
}

/// Observes a client's requests. It is called on librdkafka's broker threads, so it must not block or call librdkafka.
pub(crate) trait RequestObserver: Send + Sync {
    fn produce_sent(&self, bytes: usize);

    /// Called when a produce request has been answered or has failed.
    fn produce_ended(&self);

    fn answered(&self, broker: i32, request: Request, round_trip: Duration);
}

/// The argument of the callbacks.
pub(super) struct Subscription(Box<dyn RequestObserver>);

impl Subscription {
    /// # Safety
    /// No client has taken over `native` yet, and the returned value outlives the one that does.
    pub(super) unsafe fn new(native: &NativeClientConfig, observer: Box<dyn RequestObserver>) -> Arc<Self> {
        let this = Arc::new(Self(observer));
        let opaque = Arc::as_ptr(&this).cast_mut().cast::<c_void>();
        // SAFETY: guaranteed by the caller. The callback has the signature that librdkafka requires.
        unsafe {
            sys::rd_kafka_conf_interceptor_add_on_new(
                native.ptr(),
                INTERCEPTOR.as_ptr(),
                Some(attach),
                opaque,
            )
        };
        this
    }
}

unsafe extern "C" fn attach(
    client: *mut sys::rd_kafka_t,
    _config: *const sys::rd_kafka_conf_t,
    opaque: *mut c_void,
    _error_text: *mut c_char,
    _error_text_size: usize,
) -> sys::rd_kafka_resp_err_t {
    let name = INTERCEPTOR.as_ptr();
    // SAFETY: the client is under construction, which is when interceptors may be added.
    unsafe { sys::rd_kafka_interceptor_add_on_request_sent(client, name, Some(note_request), opaque) };
    // SAFETY: as above.
    unsafe { sys::rd_kafka_interceptor_add_on_response_received(client, name, Some(note_response), opaque) }
}

unsafe extern "C" fn note_request(
    _client: *mut sys::rd_kafka_t,
    _socket: c_int,
    _broker_name: *const c_char,
    _broker_id: i32,
    api_key: i16,
    _api_version: i16,
    _correlation_id: i32,
    bytes: usize,
    opaque: *mut c_void,
) -> sys::rd_kafka_resp_err_t {
    // SAFETY: the opaque is the `Subscription` that outlives the client.
    let Subscription(observer) = unsafe { &*opaque.cast_const().cast::<Subscription>() };
    if api_key == PRODUCE {
        observer.produce_sent(bytes);
    }
    NO_ERROR
}

unsafe extern "C" fn note_response(
    _client: *mut sys::rd_kafka_t,
    _socket: c_int,
    _broker_name: *const c_char,
    broker_id: i32,
    api_key: i16,
    _api_version: i16,
    _correlation_id: i32,
    _bytes: usize,
    round_trip_us: i64,
    error: sys::rd_kafka_resp_err_t,
    opaque: *mut c_void,
) -> sys::rd_kafka_resp_err_t {
    // SAFETY: the opaque is the `Subscription` that outlives the client.
    let Subscription(observer) = unsafe { &*opaque.cast_const().cast::<Subscription>() };
    let request = match api_key {
        PRODUCE => Request::Produce,
        API_VERSIONS => Request::ApiVersions,
        _ => Request::Other,
    };

    if request == Request::Produce {
        observer.produce_ended();
    }
    if let (NO_ERROR, Ok(micros)) = (error, u64::try_from(round_trip_us)) {
        observer.answered(broker_id, request, Duration::from_micros(micros));
    }
    NO_ERROR
}
