//! The values on loan to librdkafka, which reads them in place instead of copying them. Each value is kept until its
//! delivery report has been read, or the client has been destroyed.

use std::collections::hash_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use foldhash::HashMap;
use rdkafka_sys as sys;

/// The values on loan, keyed by address and length, which is how a delivery report identifies them. A value that
/// librdkafka has copied cannot match a key, because the copy does not overlap any live value.
#[derive(Debug, Default)]
pub(crate) struct Loans(Mutex<HashMap<(usize, usize), Bytes>>);

impl Loans {
    /// Keeps `value` alive. Returns false if it is empty or already on loan; librdkafka must then copy it.
    pub(crate) fn begin(&self, value: &Bytes) -> bool {
        match self.lock().entry((value.as_ptr().addr(), value.len())) {
            Entry::Vacant(entry) if !value.is_empty() => {
                entry.insert(value.clone());
                true
            }
            _ => false,
        }
    }

    /// Ends the loan of a value whose record librdkafka did not accept.
    pub(crate) fn cancel(&self, value: &Bytes) {
        self.lock().remove(&(value.as_ptr().addr(), value.len()));
    }

    /// Ends the loans of reported messages. Their values must not be read afterwards.
    pub(crate) fn end<'m>(&self, messages: impl Iterator<Item = &'m sys::rd_kafka_message_t>) {
        let mut values = self.lock();
        if values.is_empty() {
            return;
        }
        for message in messages {
            values.remove(&(message.payload.addr(), message.len));
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(usize, usize), Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
