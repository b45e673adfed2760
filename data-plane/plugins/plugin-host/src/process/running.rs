//! Lists the running plugin host processes, so that the worker can attribute their CPU time and memory to tasks.

use std::sync::{Mutex, PoisonError};

/// The running processes of all hosts. A std mutex: never held across an await.
static RUNNING: Mutex<Vec<HostProcess>> = Mutex::new(Vec::new());

/// A running plugin host process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostProcess {
    pub pid: u32,
    /// The only connector that the process runs, with `java.host=own`.
    pub connector: Option<String>,
}

/// Returns the plugin host processes of this worker.
pub fn host_processes() -> Vec<HostProcess> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Keeps a process in the list until it is dropped.
#[derive(Debug)]
pub(super) struct Listed(u32);

impl Listed {
    pub(super) fn new(pid: u32, connector: Option<String>) -> Self {
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        running.push(HostProcess { pid, connector });
        Self(pid)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|process| process.pid != self.0);
    }
}
