//! Blocking waits for the plugin host process. They must not tie up Tokio's worker threads, which are needed to run
//! native tasks and to start that process.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// How long a read or write may block before the thread's other Tokio tasks are moved to another thread.
const SHORT_WAIT: Duration = Duration::from_millis(20);

/// Runs the blocking `wait`, after moving this thread's other Tokio tasks to another thread.
pub(crate) fn run_blocking<T>(wait: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}

/// Blocks until `future` is complete. It runs on a new thread, because `block_on` would panic inside a runtime.
pub(crate) fn block_on<T: Send>(future: impl Future<Output = T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            runtime.map(|runtime| runtime.block_on(future))
        });
        run_blocking(|| thread.join()).map_err(|_panicked| io::Error::other("a helper thread panicked"))?
    })
}

/// A blocking stream that switches to [`run_blocking`] when the peer is slow.
#[derive(Debug)]
pub(crate) struct YieldingStream(UnixStream);

impl YieldingStream {
    pub(crate) fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_read_timeout(Some(SHORT_WAIT))?;
        stream.set_write_timeout(Some(SHORT_WAIT))?;
        Ok(Self(stream))
    }
}

impl Read for YieldingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        until_ready(|| self.0.read(buffer))
    }
}

impl Write for YieldingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        until_ready(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn until_ready(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    let mut outcome = call();
    while outcome
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    {
        outcome = run_blocking(&mut call);
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_read_yields_to_other_tasks_on_a_single_worker_thread() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let (sender, answers) = std::sync::mpsc::sync_channel(1);
        runtime.spawn(async move {
            Handle::current().spawn(async move { theirs.write_all(b"x").unwrap() });
            let mut answer = [0];
            YieldingStream::new(ours)
                .unwrap()
                .read_exact(&mut answer)
                .unwrap();
            sender.send(answer).unwrap();
        });
        let answer = answers.recv_timeout(Duration::from_secs(30));
        runtime.shutdown_background();
        assert_eq!(answer, Ok(*b"x"));
    }
}
