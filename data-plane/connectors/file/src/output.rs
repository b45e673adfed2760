//! The sink's output. A regular file is written inline. Output with a potentially slow reader (standard output, a pipe)
//! is written on the blocking thread pool.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::sync::Arc;

/// POSIX's `PIPE_BUF` on Linux: a longer write to a pipe can interleave with other writers.
const ATOMIC_PIPE_BYTES: usize = 4096;

#[derive(Debug)]
pub(crate) enum Output {
    Regular(File),
    Stream(Arc<File>),
    Stdout,
}

impl Output {
    /// Opens the file for appending and creates it if it is not there.
    pub(crate) async fn open(path: &str) -> io::Result<Self> {
        let path = path.to_owned();
        // Opening a pipe blocks until it has a reader.
        blocking(move || {
            let file = OpenOptions::new().append(true).create(true).open(path)?;
            if file.metadata()?.is_file() {
                Ok(Self::Regular(file))
            } else {
                Ok(Self::Stream(Arc::new(file)))
            }
        })
        .await
    }

    /// Writes the lines and clears the buffer. Each write call holds whole lines, so that other tasks on the same file
    /// do not interleave within a line.
    pub(crate) async fn write(&mut self, lines: &mut String) -> io::Result<()> {
        match self {
            Self::Regular(file) => file.write_all(lines.as_bytes())?,
            Self::Stream(file) => {
                let file = Arc::clone(file);
                let lines = std::mem::take(lines);
                blocking(move || write_atomically(&file, lines.as_bytes())).await?;
            }
            Self::Stdout => {
                let lines = std::mem::take(lines);
                blocking(move || {
                    let mut stdout = io::stdout().lock();
                    stdout.write_all(lines.as_bytes())?;
                    stdout.flush()
                })
                .await?;
            }
        }
        lines.clear();
        Ok(())
    }
}

/// Writes as many whole lines at a time as a pipe takes atomically. A longer line is written alone.
fn write_atomically(mut stream: &File, lines: &[u8]) -> io::Result<()> {
    let mut start = 0;
    let mut end = 0;
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        if end - start + line.len() > ATOMIC_PIPE_BYTES {
            stream.write_all(&lines[start..end])?;
            start = end;
        }
        end += line.len();
    }
    stream.write_all(&lines[start..])
}

async fn blocking<R: Send + 'static>(work: impl FnOnce() -> io::Result<R> + Send + 'static) -> io::Result<R> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}
