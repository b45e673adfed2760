//! Dedicated threads for work that must never wait for a plugin: the control plane session, the reconciler and the
//! ports. Tasks share the main runtime's threads, and a CPU-bound task can occupy one for seconds.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The number of runtime threads per core. Spare threads let other tasks run while CPU-bound plugins occupy some.
const THREADS_PER_CORE: usize = 3;

/// Builds the Tokio runtime for a process that runs tasks.
///
/// # Errors
/// If the threads cannot be created.
pub fn task_runtime() -> io::Result<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Builder::new_multi_thread()
        .worker_threads(cores * THREADS_PER_CORE)
        .enable_all()
        .build()
}

/// A thread with its own runtime. Dropping it stops the thread and everything that still runs on it.
#[derive(Debug)]
pub(crate) struct DedicatedThread {
    pub(crate) runtime: Handle,
    _stop: DropGuard,
}

impl DedicatedThread {
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || runtime.block_on(stopped.cancelled()))?;
        Ok(Self {
            runtime: handle,
            _stop: stop.drop_guard(),
        })
    }
}
