//! Owned native handles (client, queue, topic) and the callbacks that run on librdkafka's threads.
//!
//! The calls that carry records are in the `producer` and `consumer` modules.

pub(crate) mod admin;
mod broker_status;
mod client;
mod loans;
pub(crate) mod message;
mod pipelining;
mod requests;
mod sockets;
mod topic_configs;
mod topic_ids;

use std::any::Any;
use std::borrow::Cow;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::fmt;
use std::ptr::{self, NonNull};
use std::sync::Arc;

use rdkafka_sys as sys;
use tokio::sync::Notify;

use crate::producer::layout::note_layout;
pub(crate) use client::{Client, log};
pub(crate) use loans::Loans;
pub(crate) use requests::{Request, RequestObserver};
pub use topic_configs::TopicConfig;
pub(crate) use topic_configs::topic_configs;
pub(crate) use topic_ids::describe_topics;
pub use topic_ids::{
    TopicDescription, TopicDescriptions, TopicId, cluster_id, describe_topic, describe_topics_with,
};

/// Borrows a C string from librdkafka. Null becomes the empty string.
///
/// # Safety
/// `text` is null or a C string that lives for `'a`.
pub(crate) unsafe fn text<'a>(text: *const c_char) -> Cow<'a, str> {
    if text.is_null() {
        return Cow::Borrowed("");
    }
    // SAFETY: guaranteed by the caller.
    unsafe { CStr::from_ptr(text) }.to_string_lossy()
}

/// Borrows an array from librdkafka.
///
/// # Safety
/// Unless `count` is 0, `first` points to `count` elements that live for `'a`.
pub(crate) unsafe fn elements<'a, T>(first: *const T, count: usize) -> &'a [T] {
    if count == 0 {
        return &[];
    }
    // SAFETY: guaranteed by the caller.
    unsafe { std::slice::from_raw_parts(first, count) }
}

/// Strips the elapsed time and repeat count from a connection error, so that repeated errors compare equal.
fn without_circumstances(error: &str) -> &str {
    match error.rsplit_once(" (after ") {
        Some((reason, circumstances)) if circumstances.ends_with(')') => reason,
        _ => error,
    }
}

pub(crate) fn client_name(rk: *const sys::rd_kafka_t) -> String {
    if rk.is_null() {
        return String::from("?");
    }
    // SAFETY: not null, and librdkafka passes or keeps a live client; the name lives as long as the client.
    let name = unsafe { sys::rd_kafka_name(rk) };
    // SAFETY: a client's name is a C string.
    unsafe { text(name) }.into_owned()
}

/// A librdkafka queue that sends a notification when it becomes non-empty.
pub(crate) struct Queue {
    queue: NonNull<sys::rd_kafka_queue_t>,
    /// The callback's argument: kept here so that it outlives the callback.
    ready: Arc<Notify>,
    /// The client that the queue belongs to; it must be destroyed after the queue.
    _client: Arc<dyn Any + Send + Sync>,
}

// SAFETY: librdkafka's queues are locked internally and may be used from any thread.
unsafe impl Send for Queue {}
// SAFETY: as above.
unsafe impl Sync for Queue {}

impl Queue {
    /// Takes ownership of `queue`. `ready` gets a permit each time the queue becomes non-empty.
    ///
    /// # Safety
    /// `queue` is a reference that the caller owns, to a queue of the client that `client` keeps alive.
    pub(crate) unsafe fn new(
        queue: NonNull<sys::rd_kafka_queue_t>,
        ready: Arc<Notify>,
        client: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        let opaque = Arc::as_ptr(&ready).cast_mut().cast::<c_void>();
        // SAFETY: `self` keeps `ready` alive until `drop` removes the callback.
        unsafe { sys::rd_kafka_queue_cb_event_enable(queue.as_ptr(), Some(queue_ready), opaque) };
        Self {
            queue,
            ready,
            _client: client,
        }
    }

    /// Creates an empty queue. `ready` gets a permit each time it becomes non-empty.
    ///
    /// # Safety
    /// `client` keeps `rk` alive.
    pub(crate) unsafe fn create(
        rk: *mut sys::rd_kafka_t,
        ready: Arc<Notify>,
        client: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        // SAFETY: the client is alive.
        let queue = unsafe { sys::rd_kafka_queue_new(rk) };
        let queue = NonNull::new(queue).expect("librdkafka aborts when it has no memory");
        // SAFETY: we own the queue, and `client` keeps its client alive.
        unsafe { Self::new(queue, ready, client) }
    }

    /// Returns the main queue of `client`.
    pub(crate) fn main(client: &Arc<Client>, ready: Arc<Notify>) -> Self {
        // SAFETY: the client is alive.
        let queue = unsafe { sys::rd_kafka_queue_get_main(client.ptr()) };
        let queue = NonNull::new(queue).expect("every client has a main queue");
        // SAFETY: we own the queue reference, and the `Arc` keeps the client alive.
        unsafe { Self::new(queue, ready, Arc::clone(client) as Arc<dyn Any + Send + Sync>) }
    }

    pub(crate) fn ptr(&self) -> *mut sys::rd_kafka_queue_t {
        self.queue.as_ptr()
    }

    pub(crate) fn ready(&self) -> &Arc<Notify> {
        &self.ready
    }

    /// Returns the number of queued records and events.
    pub(crate) fn len(&self) -> usize {
        // SAFETY: the queue lives as long as `self`.
        unsafe { sys::rd_kafka_queue_length(self.ptr()) }
    }

    /// Appends this queue's content to `target`, and forwards whatever arrives later. `None` ends the forwarding.
    pub(crate) fn forward_to(&self, target: Option<&Self>) {
        // SAFETY: both queues are alive, and librdkafka keeps its own reference to the target.
        unsafe { sys::rd_kafka_queue_forward(self.ptr(), target.map_or(ptr::null_mut(), Self::ptr)) };
    }

    /// The next event, without waiting.
    pub(crate) fn poll(&self) -> Option<Event> {
        // SAFETY: the queue lives as long as `self`.
        let event = unsafe { sys::rd_kafka_queue_poll(self.ptr(), 0) };
        NonNull::new(event).map(Event)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // SAFETY: removing the callback waits for a running one, because both hold the queue's lock.
        unsafe { sys::rd_kafka_queue_cb_event_enable(self.ptr(), None, ptr::null_mut()) };
        // SAFETY: the reference is ours and not used after this.
        unsafe { sys::rd_kafka_queue_destroy(self.ptr()) };
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

/// An event taken from a queue. Its messages and partitions live as long as it does.
pub(crate) struct Event(NonNull<sys::rd_kafka_event_t>);

impl Event {
    /// Takes ownership of an event.
    pub(crate) fn from_raw(event: NonNull<sys::rd_kafka_event_t>) -> Self {
        Self(event)
    }

    pub(crate) fn ptr(&self) -> *mut sys::rd_kafka_event_t {
        self.0.as_ptr()
    }

    pub(crate) fn kind(&self) -> c_int {
        // SAFETY: the event is ours.
        unsafe { sys::rd_kafka_event_type(self.ptr()) }
    }

    pub(crate) fn error(&self) -> sys::rd_kafka_resp_err_t {
        // SAFETY: the event is ours.
        unsafe { sys::rd_kafka_event_error(self.ptr()) }
    }

    pub(crate) fn error_text(&self) -> String {
        // SAFETY: we own the event, which owns the returned text.
        let lent = unsafe { sys::rd_kafka_event_error_string(self.ptr()) };
        // SAFETY: null or a C string, and the event is borrowed.
        without_circumstances(&unsafe { text(lent) }).to_owned()
    }

    /// Returns the client's statistics as JSON.
    pub(crate) fn statistics(&self) -> Cow<'_, str> {
        // SAFETY: we own the event, which owns the returned text.
        let lent = unsafe { sys::rd_kafka_event_stats(self.ptr()) };
        // SAFETY: null or a C string that lives as long as the event, which is borrowed.
        unsafe { text(lent) }
    }

    /// The partitions of a rebalance or commit event.
    pub(crate) fn partitions(&self) -> &[sys::rd_kafka_topic_partition_t] {
        // SAFETY: the event is ours and owns the list.
        let list = unsafe { sys::rd_kafka_event_topic_partition_list(self.ptr()) };
        // SAFETY: null, or a list that lives as long as the event, which is borrowed.
        let Some(list) = (unsafe { list.as_ref() }) else {
            return &[];
        };
        let count = usize::try_from(list.cnt).unwrap_or(0);
        if count == 0 {
            return &[];
        }
        // SAFETY: a list that is not empty has `cnt` elements.
        unsafe { std::slice::from_raw_parts(list.elems, count) }
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: the event is ours and not used after this.
        unsafe { sys::rd_kafka_event_destroy(self.ptr()) };
    }
}

/// A producer's handle to a topic.
pub(crate) struct Topic {
    rkt: NonNull<sys::rd_kafka_topic_t>,
    client: Arc<Client>,
}

// SAFETY: librdkafka reference counts and locks topic handles internally.
unsafe impl Send for Topic {}
// SAFETY: as above.
unsafe impl Sync for Topic {}

impl Topic {
    /// Creates a topic handle, or returns `None` if the name is invalid. Call it only once per name, because librdkafka
    /// keeps the first handle's configuration.
    pub(crate) fn new(client: &Arc<Client>, name: &str) -> Option<Self> {
        let name = CString::new(name).ok()?;
        // SAFETY: the client is alive. We own the configuration until a topic is created from it.
        let config = unsafe { sys::rd_kafka_default_topic_conf_dup(client.ptr()) };
        // SAFETY: the configuration is valid. The callback is a static function with the signature that librdkafka requires.
        unsafe { sys::rd_kafka_topic_conf_set_partitioner_cb(config, Some(note_layout)) };
        // SAFETY: the client is alive, the name is a C string, and librdkafka takes ownership of the configuration.
        let rkt = unsafe { sys::rd_kafka_topic_new(client.ptr(), name.as_ptr(), config) };
        NonNull::new(rkt).map(|rkt| Self {
            rkt,
            client: Arc::clone(client),
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn ptr(&self) -> *mut sys::rd_kafka_topic_t {
        self.rkt.as_ptr()
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        // SAFETY: the handle is ours and not used after this.
        unsafe { sys::rd_kafka_topic_destroy(self.ptr()) };
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").finish_non_exhaustive()
    }
}

/// Runs on librdkafka's threads with the queue's lock held, so it must do nothing but wake a waiter.
unsafe extern "C" fn queue_ready(_client: *mut sys::rd_kafka_t, opaque: *mut c_void) {
    // SAFETY: `opaque` is the `Notify` that the `Queue` keeps alive until the callback is removed.
    let ready = unsafe { &*opaque.cast_const().cast::<Notify>() };
    ready.notify_one();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_error_text_omits_timing_and_repeat_count() {
        let refused = "127.0.0.1:1/bootstrap: Connect to ipv4#127.0.0.1:1 failed: Connection refused";
        for circumstances in [
            "",
            " (after 0ms in state CONNECT, 1049 identical error(s) suppressed)",
        ] {
            assert_eq!(
                without_circumstances(&format!("{refused}{circumstances}")),
                refused
            );
        }
        assert_eq!(without_circumstances("a (after b) c"), "a (after b) c");
    }
}
