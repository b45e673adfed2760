//! Handles the log lines and errors of clients that the `rdkafka` crate creates.

use std::ffi::c_int;
use std::ptr;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use crate::native::{self, Event};
use crate::producer::ConnectionError;
use crate::tokens;

/// A client context that logs as producers do. Errors are logged only at debug level, because callers get them from
/// their requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoggingContext;

impl ClientContext for LoggingContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        native::log(level as i32, "", facility, line);
    }

    /// Discards the statistics. Only a closing consumer calls this, and the default would log the whole report.
    fn stats_raw(&self, _statistics: &[u8]) {}

    fn error(&self, error: KafkaError, reason: &str) {
        // Do not log the end of a partition, because reaching it is expected.
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::PartitionEOF) {
            tracing::debug!(%error, reason, "Kafka client error; continuing");
        }
    }
}

impl ConsumerContext for LoggingContext {}

/// Drains the events of a client that has no poll loop, and returns the last connection error among them.
pub fn take_connection_error<C: ClientContext>(client: &Client<C>) -> Option<ConnectionError> {
    // SAFETY: the client is alive and outlives the queue reference, which is released below.
    let queue = unsafe { sys::rd_kafka_queue_get_main(client.native_ptr()) };
    let mut last = None;
    loop {
        // SAFETY: the reference is ours.
        let event = unsafe { sys::rd_kafka_queue_poll(queue, 0) };
        let Some(event) = ptr::NonNull::new(event).map(Event::from_raw) else {
            break;
        };
        let code = RDKafkaErrorCode::from(event.error());
        // Ignore `AllBrokersDown`, because it does not include the cause.
        if event.kind() == sys::RD_KAFKA_EVENT_ERROR && code != RDKafkaErrorCode::AllBrokersDown {
            let (code, text) = tokens::reclassify(client.native_ptr(), code, event.error_text());
            last = Some(ConnectionError::new(code, text));
        }
    }
    // SAFETY: the reference is ours and not used after this.
    unsafe { sys::rd_kafka_queue_destroy(queue) };
    last
}

/// Returns the id of the controller, which creates topics, according to the cached metadata.
pub fn controller_id<C: ClientContext>(client: &Client<C>) -> Option<i32> {
    // SAFETY: the client is alive. With a timeout of 0 the call does not block.
    let id = unsafe { sys::rd_kafka_controllerid(client.native_ptr(), 0) };
    (id >= 0).then_some(id)
}

/// Sends a metadata request without topics to any broker, and blocks until it is answered.
///
/// # Errors
/// When no broker answers within `timeout`.
pub fn ping<C: ClientContext>(client: &Client<C>, timeout: Duration) -> Result<(), RDKafkaErrorCode> {
    let mut metadata = ptr::null::<sys::rd_kafka_metadata_t>();
    let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
    let rk = client.native_ptr();
    // SAFETY: the client is alive, the topic may be null, and `metadata` is written only on success.
    let error = unsafe { sys::rd_kafka_metadata(rk, 0, ptr::null_mut(), &raw mut metadata, millis) };
    if error != sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Err(RDKafkaErrorCode::from(error));
    }
    // SAFETY: the call succeeded, so the metadata is ours. It is not used after this.
    unsafe { sys::rd_kafka_metadata_destroy(metadata) };
    Ok(())
}

/// Whether any broker responds to a metadata request for `topic`, even with a topic error. Blocks the thread.
pub(crate) fn answers<C: ClientContext>(client: &Client<C>, topic: &str, timeout: Duration) -> bool {
    client.fetch_metadata(Some(topic), timeout).is_ok()
}
