//! What a process that also runs a worker, such as `towpath server`, tells its node about itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

/// The state of the process that contains a node.
#[derive(Debug)]
pub struct Embedding {
    is_started: AtomicBool,
    lacks_worker: AtomicBool,
    /// See [`Self::reserve_settings`]. A std mutex: never held across an await.
    reserved: Mutex<Option<Vec<String>>>,
}

impl Embedding {
    pub(crate) fn new(is_started: bool) -> Self {
        Self {
            is_started: AtomicBool::new(is_started),
            lacks_worker: AtomicBool::new(false),
            reserved: Mutex::default(),
        }
    }

    /// Signals that the process has finished starting. See [`Config::reports_start`](crate::Config::reports_start).
    pub fn mark_started(&self) {
        self.is_started.store(true, Ordering::Release);
    }

    /// Sets whether the process's own worker has been unable to register, which fails `/health`.
    pub fn set_lacks_worker(&self, lacks_worker: bool) {
        self.lacks_worker.store(lacks_worker, Ordering::Release);
    }

    /// Lets only `towpath replicate` create and change connectors, and delete those in `connectors`.
    pub fn reserve_settings(&self, connectors: Vec<String>) {
        *self.reserved.lock().unwrap_or_else(PoisonError::into_inner) = Some(connectors);
    }

    /// The connectors of `towpath replicate`, or `None` in any other process.
    pub(crate) fn reserved_settings(&self) -> Option<Vec<String>> {
        self.reserved
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Acquire)
    }

    pub(crate) fn lacks_worker(&self) -> bool {
        self.lacks_worker.load(Ordering::Acquire)
    }
}
