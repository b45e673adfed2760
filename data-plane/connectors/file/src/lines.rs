//! Splits a byte stream into lines as Java's FileStreamSource does: `\n`, `\r` and `\r\n` end a line, a trailing `\r`
//! waits for the next byte, and an unterminated line is not returned. This module does no I/O.

use std::io;

use bytes::Bytes;
use bytestring::ByteString;
use memchr::{memchr2, memrchr2};

/// Bytes requested per read: large enough to amortize the system call, and small enough to fit the CPU cache.
pub(crate) const READ_BLOCK: usize = 256 * 1024;

/// The complete lines from the last read. The block is validated as UTF-8 once, so that each line is a cheap slice.
#[derive(Debug)]
enum Block {
    Text(ByteString),
    /// A block that contains invalid UTF-8.
    Raw(Bytes),
}

impl Block {
    fn new(bytes: Vec<u8>) -> Self {
        let bytes = Bytes::from(bytes);
        match ByteString::try_from(bytes.clone()) {
            Ok(text) => Self::Text(text),
            Err(_) => Self::Raw(bytes),
        }
    }

    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Raw(bytes) => bytes,
        }
    }

    /// Returns the line at `start..end`, which must be line boundaries. Invalid UTF-8 is replaced, as in Java.
    fn line(&self, start: usize, end: usize) -> ByteString {
        match self {
            Self::Text(text) => text.slice_ref(
                text.get(start..end)
                    .expect("terminators are characters of their own"),
            ),
            Self::Raw(bytes) => ByteString::try_from(bytes.slice(start..end))
                .unwrap_or_else(|_| String::from_utf8_lossy(&bytes[start..end]).into_owned().into()),
        }
    }
}

/// One line and the position in bytes after its terminator.
#[derive(Debug, PartialEq)]
pub(crate) struct Line {
    pub(crate) text: ByteString,
    pub(crate) position: i64,
}

/// The line splitter. It buffers one block and the current unterminated line.
#[derive(Debug)]
pub(crate) struct Lines {
    block: Block,
    /// Where the next line begins in `block`.
    cursor: usize,
    /// Where the next line begins in the stream.
    position: i64,
    /// The bytes after the last complete line. They are copied, because a slice would keep a whole block alive while
    /// the file is idle.
    tail: Vec<u8>,
    /// The earlier pieces of a line that is longer than a block; `tail` holds the last piece. A single growing buffer
    /// would need several times as much memory.
    parts: Vec<Vec<u8>>,
    parts_len: usize,
    /// The maximum line length in bytes.
    max_line: usize,
    /// Whether the stream starts in the middle of a line that must be skipped.
    skip_line: bool,
}

impl Lines {
    /// Creates a splitter for a stream that starts at `position`. With `skip_line`, the first (partial) line is
    /// skipped.
    pub(crate) fn new(position: i64, max_line: usize, skip_line: bool) -> Self {
        Self {
            block: Block::Text(ByteString::new()),
            cursor: 0,
            position,
            tail: Vec::new(),
            parts: Vec::new(),
            parts_len: 0,
            max_line,
            skip_line,
        }
    }

    /// The position after the last line returned.
    pub(crate) fn position(&self) -> i64 {
        self.position
    }

    /// The position after the last buffered byte. Valid once all complete lines have been returned.
    pub(crate) fn end(&self) -> i64 {
        self.position + signed(self.line_len())
    }

    /// Returns the next complete line in the buffer.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<Line> {
        let line = self.next_ended()?;
        if self.skip_line {
            self.skip_line = false;
            return self.next_ended();
        }
        Some(line)
    }

    #[inline]
    fn next_ended(&mut self) -> Option<Line> {
        let bytes = self.block.as_bytes();
        let start = self.cursor;
        let end = start + memchr2(b'\n', b'\r', &bytes[start..])?;
        let crlf = bytes[end] == b'\r' && bytes.get(end + 1) == Some(&b'\n');
        self.cursor = end + 1 + usize::from(crlf);
        self.position += signed(self.cursor - start);
        Some(Line {
            text: self.block.line(start, end),
            position: self.position,
        })
    }

    /// Whether an unterminated line is buffered.
    pub(crate) fn has_rest(&self) -> bool {
        self.line_len() > 0 && !self.skip_line
    }

    /// Returns the unterminated line. Call this when no more input can complete it.
    pub(crate) fn take_rest(&mut self) -> Option<Line> {
        if !self.has_rest() {
            return None;
        }
        let last = std::mem::take(&mut self.tail);
        let rest = self.joined(last);
        self.position += signed(rest.len());
        let end = rest.len() - usize::from(rest.ends_with(b"\r"));
        Some(Line {
            text: Block::new(rest).line(0, end),
            position: self.position,
        })
    }

    /// Buffers more bytes. Call this once [`Lines::next`] has returned all lines. `read` appends roughly the requested
    /// number of bytes and returns the actual count, which this method returns too; 0 means end of input for now.
    ///
    /// # Errors
    /// Fails if `read` fails or a line is too long.
    pub(crate) fn refill(
        &mut self,
        read: impl FnOnce(&mut Vec<u8>, usize) -> io::Result<usize>,
    ) -> io::Result<usize> {
        debug_assert!(
            self.cursor == self.block.as_bytes().len(),
            "all lines were given out"
        );
        self.block = Block::Text(ByteString::new());
        self.cursor = 0;
        self.put_long_tail_aside();

        let known = self.tail.len();
        self.tail.reserve_exact(READ_BLOCK);
        let count = read(&mut self.tail, READ_BLOCK)?;
        if count == 0 {
            // Release the buffer while the file is idle.
            self.tail.shrink_to_fit();
            return Ok(0);
        }

        // The only terminator that the previously buffered bytes can contain is a trailing `\r`.
        let searched = known.saturating_sub(1);
        // A trailing `\r` is ambiguous: it may be the first half of a CRLF.
        let decided = self.tail.len() - usize::from(self.tail.last() == Some(&b'\r'));
        if let Some(index) = memrchr2(b'\n', b'\r', &self.tail[searched..decided.max(searched)]) {
            let rest = self.tail[searched + index + 1..].to_vec();
            let mut ended = std::mem::replace(&mut self.tail, rest);
            ended.truncate(searched + index + 1);
            self.block = Block::new(self.joined(ended));
        }

        if self.line_len() > self.max_line {
            self.tail = Vec::new();
            self.parts = Vec::new();
            self.parts_len = 0;
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the line at byte {} is longer than the {} bytes that `{}` allows, so the file may not be \
                     line-delimited text",
                    self.position,
                    self.max_line,
                    crate::source::MAX_LINE_BYTES
                ),
            ));
        }
        Ok(count)
    }

    /// The current length of the unterminated line.
    fn line_len(&self) -> usize {
        self.parts_len + self.tail.len()
    }

    fn put_long_tail_aside(&mut self) {
        if self.tail.len() < READ_BLOCK {
            return;
        }
        // Keep a trailing `\r` in the tail: it may be the first half of a CRLF.
        let undecided = self.tail.pop_if(|last| *last == b'\r');
        self.parts_len += self.tail.len();
        let tail = std::mem::replace(&mut self.tail, undecided.into_iter().collect());
        self.parts.push(tail);
    }

    /// Concatenates `parts` and `last`.
    fn joined(&mut self, last: Vec<u8>) -> Vec<u8> {
        if self.parts.is_empty() {
            return last;
        }
        let mut whole = Vec::with_capacity(self.parts_len + last.len());
        // Each part is freed once it is copied.
        for part in self.parts.drain(..) {
            whole.extend_from_slice(&part);
        }
        self.parts_len = 0;
        whole.extend_from_slice(&last);
        whole
    }
}

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).expect("no buffer has 2^63 bytes")
}

#[cfg(test)]
mod tests;
