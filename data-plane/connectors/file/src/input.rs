//! The source's input. A regular file is read inline, because those reads do not wait for a writer. Input that can
//! block forever (standard input, a pipe, a terminal) is read by a dedicated thread.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::lines::{Lines, READ_BLOCK};
use crate::text_file::TextFile;

/// How many blocks the reader thread may buffer ahead of the task.
const STREAM_BLOCKS_AHEAD: usize = 4;

/// How often a pipe without a writer is polled.
const PIPE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What to do at the end of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AtEnd {
    Stop,
    /// Keep reading, because a pipe may get another writer.
    KeepReading,
}

#[derive(Debug)]
pub(crate) enum Input {
    Regular(TextFile),
    Stream(mpsc::Receiver<io::Result<Vec<u8>>>),
}

impl Input {
    /// Opens a file.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist, or any other error from opening it.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        if std::fs::metadata(path)?.is_file() {
            return TextFile::open(path).map(Self::Regular);
        }
        // Opening a pipe blocks until it has a writer, so the reader thread opens it.
        let path = path.to_owned();
        let open = move || Ok(Box::new(File::open(path)?) as Box<dyn Read>);
        Self::stream(open, AtEnd::KeepReading)
    }

    pub(crate) fn stdin() -> io::Result<Self> {
        Self::stream(|| Ok(Box::new(io::stdin()) as Box<dyn Read>), AtEnd::Stop)
    }

    /// Reads on a thread until the stream ends, an error occurs or the receiver is dropped. The thread is not joined,
    /// because a read from a terminal cannot be interrupted.
    fn stream(
        open: impl FnOnce() -> io::Result<Box<dyn Read>> + Send + 'static,
        at_end: AtEnd,
    ) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel(STREAM_BLOCKS_AHEAD);
        let run = move || {
            let outcome = open().and_then(|mut stream| {
                let mut block = vec![0; READ_BLOCK];
                loop {
                    match stream.read(&mut block) {
                        Ok(0) if at_end == AtEnd::Stop || sender.is_closed() => return Ok(()),
                        // Acts as a sleep: the thread is never unparked.
                        Ok(0) => std::thread::park_timeout(PIPE_POLL_INTERVAL),
                        Ok(count) if sender.blocking_send(Ok(block[..count].to_vec())).is_err() => {
                            return Ok(());
                        }
                        Ok(_) => {}
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        Err(error) => return Err(error),
                    }
                }
            });
            if let Err(error) = outcome {
                // The send fails if the task has already stopped, and then the error no longer matters.
                drop(sender.blocking_send(Err(error)));
            }
        };

        std::thread::Builder::new()
            .name("file-source".to_owned())
            .spawn(run)?;
        Ok(Self::Stream(receiver))
    }

    /// Passes the available bytes to the line splitter and returns their number. If the input is a stream with no data,
    /// waits until `wait_until`.
    pub(crate) async fn read_into(
        &mut self,
        lines: &mut Lines,
        wait_until: Option<Instant>,
    ) -> io::Result<usize> {
        match self {
            Self::Regular(file) => lines.refill(|buffer, count| file.read(buffer, count)),
            Self::Stream(blocks) => {
                let block = match (blocks.try_recv(), wait_until) {
                    (Ok(block), _) => Some(block),
                    (Err(_), None) => None,
                    (Err(_), Some(deadline)) => tokio::time::timeout_at(deadline, blocks.recv())
                        .await
                        .ok()
                        .flatten(),
                };
                let Some(block) = block.transpose()? else {
                    return Ok(0);
                };
                lines.refill(|buffer, _| {
                    buffer.extend_from_slice(&block);
                    Ok(block.len())
                })
            }
        }
    }
}
