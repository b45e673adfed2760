//! Watches for the exit of a plugin host process, and describes its cause for the status of its connectors.

use std::io;
use std::process::Child;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use tracing::warn;

use super::log::{self, Tail};
use crate::blocking::block_on;
use crate::link::{EXIT_STATUS_WAIT, LinkError};

/// A handle for the exit of a process. Clones watch the same process.
#[derive(Clone, Debug)]
pub(crate) struct Exit {
    /// The exit reason. Only the first one set is kept.
    reason: watch::Sender<Option<String>>,
    /// The child process. A std mutex: held to kill the process, or to reap it once its output has ended.
    child: Arc<Mutex<Child>>,
    tail: Arc<Tail>,
}

impl Exit {
    /// Starts a thread that logs the process's output and records its exit reason.
    pub(super) fn watch(child: Child, output: io::PipeReader) -> io::Result<Self> {
        let exit = Self {
            reason: watch::Sender::new(None),
            child: Arc::new(Mutex::new(child)),
            tail: Arc::default(),
        };

        let watched = exit.clone();
        let watch = move || {
            let exit_reason = log::forward(output, &watched.tail);
            let status = watched
                .child
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .wait();
            watched.set(match (exit_reason, status) {
                (Some(cause), _) if cause.contains("OutOfMemoryError") => format!(
                    "the JVM ran out of memory ({cause}). Raise its limit with `java.options`, for example `-Xmx2g`. \
                     `java.host=own` gives a connector a JVM and a limit of its own"
                ),
                (Some(cause), _) => format!("it ended because of {cause}"),
                (None, Ok(status)) => format!("it ended with {status}"),
                (None, Err(error)) => format!("its exit status is unknown: {error}"),
            });
        };

        std::thread::Builder::new()
            .name("plugins".to_owned())
            .spawn(watch)?;
        Ok(exit)
    }

    /// Returns why the process exited, or `None` while it runs.
    pub(crate) fn reason(&self) -> Option<String> {
        self.reason.borrow().clone()
    }

    /// Waits for the process to end, and returns why it did.
    pub(crate) async fn wait(&self) -> String {
        // This cannot fail, because `self` holds a sender.
        self.reason.subscribe().wait_for(Option::is_some).await.ok();
        self.reason().unwrap_or_default()
    }

    /// Replaces the error of a broken connection with the exit reason, if the process exits. Blocks briefly, which also
    /// gives a process that keeps running the time to print its error.
    pub(crate) fn explain(&self, error: LinkError) -> LinkError {
        if !matches!(error, LinkError::Ended | LinkError::Broken(_)) {
            return error;
        }
        match block_on(async { tokio::time::timeout(EXIT_STATUS_WAIT, self.wait()).await }) {
            Ok(Ok(reason)) => LinkError::Exited(reason),
            Ok(Err(_)) | Err(_) => error,
        }
    }

    /// Returns the last lines that the process has printed, other than JSON log lines.
    pub(super) fn last_output(&self) -> Option<String> {
        self.tail.text()
    }

    pub(super) fn kill(&self, reason: String) {
        self.set(reason);
        if let Err(error) = self.child.lock().unwrap_or_else(PoisonError::into_inner).kill() {
            warn!(%error, "the process for plugins could not be killed");
        }
    }

    fn set(&self, reason: String) {
        self.reason.send_modify(|known| {
            known.get_or_insert(reason);
        });
    }
}
