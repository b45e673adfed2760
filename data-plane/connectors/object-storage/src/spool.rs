//! Buffers encoded rows until upload: in memory at first, then in a temporary file if the task's memory limit is
//! exceeded.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use towpath_connect::{ConnectorError, Result};

/// `EMFILE`, on Linux and macOS.
const TOO_MANY_OPEN_FILES: i32 = 24;

/// A batch's temporary file. All its objects share the file, to save file descriptors. The file is unlinked, so it
/// disappears even if the process is killed.
#[derive(Default)]
pub(crate) struct Spool {
    file: Option<Arc<File>>,
    length: u64,
}

/// The rows of one object, in chunks. A chunk is a sequence of [`frame`]s.
#[derive(Default)]
pub(crate) struct Rows {
    /// The position and length of each chunk in the spool.
    pub(crate) spilled: Vec<(u64, usize)>,
    pub(crate) latest: Vec<u8>,
}

impl Spool {
    /// Moves the in-memory chunks of these objects to the file. It uses one write, because there can be thousands of
    /// objects.
    pub(crate) async fn spill(&mut self, mut objects: Vec<&mut Rows>) -> Result<()> {
        objects.retain(|rows| !rows.latest.is_empty());
        let chunks: Vec<&[u8]> = objects.iter().map(|rows| &rows.latest[..]).collect();
        let bytes = chunks.concat();
        let position = self.length;
        self.with_file(move |file| file.write_all_at(&bytes, position))
            .await?;

        for rows in objects {
            let length = std::mem::take(&mut rows.latest).len();
            rows.spilled.push((self.length, length));
            self.length += length as u64;
        }
        Ok(())
    }

    pub(crate) async fn read(&mut self, (position, length): (u64, usize)) -> Result<Vec<u8>> {
        self.with_file(move |file| {
            let mut chunk = vec![0; length];
            file.read_exact_at(&mut chunk, position).map(|()| chunk)
        })
        .await
    }

    async fn with_file<T: Send + 'static>(
        &mut self,
        operation: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => Arc::new(tempfile::tempfile().map_err(unusable)?),
        };
        self.file = Some(Arc::clone(&file));
        let outcome = tokio::task::spawn_blocking(move || operation(&file)).await;
        outcome.map_err(io::Error::other).flatten().map_err(unusable)
    }
}

/// Appends `bytes` with a length prefix.
pub(crate) fn frame(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("a record is smaller than 4 GB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Removes and returns the first length-prefixed [`frame`] of `chunk`.
pub(crate) fn next_frame<'a>(chunk: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = chunk.split_first_chunk()?;
    let (frame, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
    *chunk = rest;
    Some(frame)
}

fn unusable(cause: io::Error) -> ConnectorError {
    let folder = std::env::temp_dir();
    let advice = if cause.raw_os_error() == Some(TOO_MANY_OPEN_FILES) {
        "raise the worker's hard limit of open files (`ulimit -Hn`)"
    } else {
        "set the worker's `TMPDIR` to a writable folder with more room, or lower `rotate.size.bytes`"
    };
    ConnectorError::external(format!(
        "could not keep records in `{}` until their upload; {advice}",
        folder.display()
    ))
    .with_source(cause)
}
