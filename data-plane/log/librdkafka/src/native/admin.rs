//! Options and reply queues for admin requests, which any client can send.

use std::ffi::c_int;
use std::ptr::{self, NonNull};
use std::time::Duration;

use rdkafka_sys as sys;

use super::Event;

/// The options of one admin request.
pub(crate) struct Options(NonNull<sys::rd_kafka_AdminOptions_t>);

impl Options {
    /// # Safety
    /// `rk` is a client that outlives the value.
    pub(crate) unsafe fn new(
        rk: *mut sys::rd_kafka_t,
        operation: sys::rd_kafka_admin_op_t,
        timeout: Duration,
    ) -> Self {
        // SAFETY: the client is alive.
        let options = unsafe { sys::rd_kafka_AdminOptions_new(rk, operation) };
        let options = NonNull::new(options).expect("librdkafka has options for each of its requests");
        let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
        // SAFETY: we own the options, and no error text is requested. An out-of-range timeout leaves the default.
        unsafe {
            sys::rd_kafka_AdminOptions_set_request_timeout(options.as_ptr(), millis, ptr::null_mut(), 0)
        };
        Self(options)
    }

    /// Sends the request to this broker instead of librdkafka's default choice.
    pub(crate) fn for_broker(self, id: i32) -> Self {
        // SAFETY: we own the options, and no error text is requested. An invalid id leaves the default.
        unsafe { sys::rd_kafka_AdminOptions_set_broker(self.ptr(), id, ptr::null_mut(), 0) };
        self
    }

    pub(crate) fn ptr(&self) -> *mut sys::rd_kafka_AdminOptions_t {
        self.0.as_ptr()
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: the options are ours and not used after this.
        unsafe { sys::rd_kafka_AdminOptions_destroy(self.ptr()) };
    }
}

/// The queue that receives the response to an admin request.
pub(crate) struct Replies(NonNull<sys::rd_kafka_queue_t>);

impl Replies {
    /// # Safety
    /// `rk` is a client that outlives the value.
    pub(crate) unsafe fn new(rk: *mut sys::rd_kafka_t) -> Self {
        // SAFETY: the client is alive.
        let queue = unsafe { sys::rd_kafka_queue_new(rk) };
        Self(NonNull::new(queue).expect("librdkafka makes a queue whenever it is asked for one"))
    }

    pub(crate) fn ptr(&self) -> *mut sys::rd_kafka_queue_t {
        self.0.as_ptr()
    }

    pub(crate) fn wait(&self, timeout: Duration) -> Option<Event> {
        let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
        // SAFETY: the queue is ours.
        let event = unsafe { sys::rd_kafka_queue_poll(self.ptr(), millis) };
        NonNull::new(event).map(Event::from_raw)
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        // SAFETY: we own the queue and do not use it after this. librdkafka drops a late response.
        unsafe { sys::rd_kafka_queue_destroy(self.ptr()) };
    }
}
