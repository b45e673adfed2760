//! Lets an idempotent producer have requests in flight for many partitions.
//!
//! Kafka requires at most five unacknowledged batches *per partition*. Java's producer enforces that with a limit of
//! five requests per connection, each of which carries all partitions. librdkafka has the same limit, but a request
//! carries one partition, so only five partitions make progress per round trip. librdkafka also enforces the limit for
//! each partition separately, so raising the connection's limit weakens neither ordering nor deduplication.
//!
//! librdkafka rejects a higher limit when it validates the configuration. The limit is therefore raised in an `on_new`
//! interceptor, which runs after validation and before the client starts any thread.

use std::ffi::{CStr, c_char, c_void};
use std::ptr;

use rdkafka::ClientConfig;
use rdkafka::config::NativeClientConfig;
use rdkafka_sys as sys;

/// The raised limit. A broker handles a connection's requests one at a time, so with a much higher limit the last
/// request could time out.
const REQUESTS_PER_CONNECTION: &CStr = c"100";

/// Raises `max.in.flight.requests.per.connection` for an idempotent producer if it is at the maximum of 5. A lower
/// value was set deliberately, and is kept.
pub(super) fn configure(config: &ClientConfig, native: &NativeClientConfig) {
    let is_at_maximum = matches!(
        config.get("max.in.flight.requests.per.connection"),
        None | Some("5")
    );
    if is_at_maximum && config.get("enable.idempotence") == Some("true") {
        let name = c"towpath-pipelining".as_ptr();
        // SAFETY: no client has taken over the configuration yet, the name is copied, and `raise_limit` is a static
        // function with the signature that librdkafka requires.
        unsafe {
            sys::rd_kafka_conf_interceptor_add_on_new(native.ptr(), name, Some(raise_limit), ptr::null_mut())
        };
    }
}

unsafe extern "C" fn raise_limit(
    _client: *mut sys::rd_kafka_t,
    config: *const sys::rd_kafka_conf_t,
    _opaque: *mut c_void,
    error_text: *mut c_char,
    error_text_size: usize,
) -> sys::rd_kafka_resp_err_t {
    let name = c"max.in.flight".as_ptr();
    let value = REQUESTS_PER_CONNECTION.as_ptr();
    // SAFETY: `config` is a field of the client under construction, so it is writable and no other thread reads it yet.
    // librdkafka passed the error buffer with its size. A failure leaves the lower limit, which is only slower.
    unsafe { sys::rd_kafka_conf_set(config.cast_mut(), name, value, error_text, error_text_size) };
    sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
}
