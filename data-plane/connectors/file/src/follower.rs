//! Follows a file by name while it is truncated, renamed or recreated. The rest of the old content is read first, then
//! the new file from the beginning.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytestring::ByteString;
use tokio::time::Instant;

use crate::input::Input;
use crate::lines::{Line, Lines};
use crate::rotation;
use crate::text_file::{Checkpoint, TextFile};

/// How long to wait for the last line of a renamed file to be terminated. Block-buffered writers need a moment.
const LAST_LINE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a renamed file stays open after its last line. Servers keep writing to it until all their processes have
/// reopened the log.
const ROTATED_FILE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an open file must be absent from its path, with no new data, before it counts as missing. A log rotation
/// replaces the file sooner than this.
const MISSING_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Source {
    input: Input,
    lines: Lines,
    /// When the end of the input was reached, if nothing has been appended since.
    quiet_since: Option<Instant>,
}

/// The input of a task, as lines.
#[derive(Debug)]
pub(crate) struct Follower {
    /// The file to read, or `None` for standard input.
    path: Option<PathBuf>,
    max_line: usize,
    /// The position to start at when the file is opened. `seen` identifies the content that was already read.
    begin: i64,
    seen: Checkpoint,
    current: Option<Source>,
    /// The previous file, kept open after a rotation.
    previous: Option<Source>,
    /// Lines left over from before a rotation or truncation. They are emitted with the offset of the preceding line.
    late: VecDeque<ByteString>,
    /// The unterminated last line at the time the file was truncated.
    cut: Option<ByteString>,
    missing_was_logged: bool,
    /// When the open file disappeared from its path.
    removed_since: Option<Instant>,
}

impl Follower {
    pub(crate) fn new(path: Option<PathBuf>, start: Checkpoint, max_line: usize) -> Self {
        Self {
            path,
            max_line,
            begin: start.position,
            seen: start,
            current: None,
            previous: None,
            late: VecDeque::new(),
            cut: None,
            missing_was_logged: false,
            removed_since: None,
        }
    }

    /// Whether the file does not exist yet, or was removed without a replacement. False before the first call of
    /// [`Self::ensure_open`].
    pub(crate) fn is_missing(&self) -> bool {
        let Some(source) = &self.current else {
            return self.missing_was_logged;
        };
        let is_removed = self
            .removed_since
            .is_some_and(|since| since.elapsed() >= MISSING_AFTER);
        is_removed && source.quiet_for() >= MISSING_AFTER
    }

    /// Returns the next buffered line and the position after it.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<(ByteString, Checkpoint)> {
        let source = self.current.as_mut()?;
        let Line { text, position } = match self.late.pop_front() {
            Some(text) => Line {
                text,
                position: source.lines.position(),
            },
            None => source.lines.next()?,
        };
        Some((text, source.checkpoint(position)))
    }

    /// Opens the file if it is not open, or reopens it if the content already read has changed. Call this once
    /// [`Self::next`] has returned all lines. Returns `false` while the file does not exist.
    pub(crate) fn ensure_open(&mut self) -> io::Result<bool> {
        self.read_previous()?;
        if let Some(Source { input, lines, .. }) = &mut self.current {
            let Input::Regular(file) = input else {
                return Ok(true);
            };
            if file.is_intact()? {
                return Ok(true);
            }
            self.begin = lines.position();
            self.cut = lines.take_rest().map(|line| line.text);
            self.seen = file.checkpoint(lines.position());
            self.current = None;
        }
        self.open()
    }

    fn open(&mut self) -> io::Result<bool> {
        let Some(path) = &self.path else {
            self.current = Some(Source::new(Input::stdin()?, Lines::new(0, self.max_line, false)));
            return Ok(true);
        };

        let named = match Input::open(path) {
            Ok(Input::Regular(file)) => Some(file),
            Ok(stream) => {
                let lines = Lines::new(self.begin, self.max_line, false);
                self.current = Some(Source::new(stream, lines));
                return Ok(true);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };

        let is_same = named.as_ref().map(|file| file.holds(self.seen)).transpose()?;
        let (file, begin) = match (named, rotation::find(path, self.seen)) {
            (Some(file), _) if is_same == Some(true) => (file, self.begin),
            (_, Some((rotated, file))) => {
                tracing::info!(file = %path.display(), rotated = %rotated.display(), "the file was rotated; reading the rest of the old one first");
                (file, self.begin)
            }
            (Some(file), None) => {
                tracing::warn!(file = %path.display(), position = self.begin, "the file was truncated or replaced; reading it from the beginning");
                self.late.extend(self.cut.take());
                (file, 0)
            }
            (None, None) => {
                if !self.missing_was_logged {
                    tracing::warn!(file = %path.display(), "waiting for the file to be created");
                    self.missing_was_logged = true;
                }
                return Ok(false);
            }
        };

        self.cut = None;
        self.read_from(file, begin)?;
        Ok(true)
    }

    fn read_from(&mut self, mut file: TextFile, position: i64) -> io::Result<()> {
        let inside_line = file.seek(position)?;
        if inside_line {
            tracing::warn!(
                file = ?self.path,
                position,
                "the stored position is inside a character, possibly because it was counted in characters; resuming \
                 at the next line"
            );
        }
        let lines = Lines::new(position, self.max_line, inside_line);
        self.removed_since = None;
        self.current = Some(Source::new(Input::Regular(file), lines));
        Ok(())
    }

    /// Reads more input and returns the number of bytes. If the input is a stream with no data, waits until
    /// `wait_until`.
    pub(crate) async fn read(&mut self, wait_until: Option<Instant>) -> io::Result<usize> {
        let Some(source) = &mut self.current else {
            return Ok(0);
        };
        let count = source.input.read_into(&mut source.lines, wait_until).await?;
        source.note(count);
        Ok(count)
    }

    /// Called at end of file. Switches to the next file if the log was rotated, and returns whether it did.
    pub(crate) fn switch_if_rotated(&mut self) -> io::Result<bool> {
        let (Some(path), Some(source)) = (&self.path, &mut self.current) else {
            return Ok(false);
        };
        let Input::Regular(file) = &source.input else {
            return Ok(false);
        };
        let Some(next) = rotation::next(path, file)? else {
            let since = self.removed_since.unwrap_or_else(Instant::now);
            self.removed_since = (!path.exists()).then_some(since);
            return Ok(false);
        };

        // Keep the position if the new file starts with the content already read, as when an editor saves the file.
        let begin = if next.holds(file.checkpoint(source.lines.end()))? {
            source.lines.position()
        } else if source.lines.has_rest() && source.quiet_for() < LAST_LINE_TIMEOUT {
            return Ok(false);
        } else {
            self.late.extend(source.lines.take_rest().map(|line| line.text));
            tracing::info!(file = %path.display(), "the file was rotated; continuing with the new one");
            0
        };

        if let Some(mut older) = std::mem::replace(&mut self.previous, self.current.take()) {
            self.late.extend(older.lines.take_rest().map(|line| line.text));
        }
        self.read_from(next, begin)?;
        Ok(true)
    }

    /// Reads lines that were appended to the previous file after the rotation.
    fn read_previous(&mut self) -> io::Result<()> {
        let Some(source) = &mut self.previous else {
            return Ok(());
        };
        if let Input::Regular(file) = &mut source.input {
            let count = source.lines.refill(|buffer, count| file.read(buffer, count))?;
            source.note(count);
        }
        while let Some(line) = source.lines.next() {
            self.late.push_back(line.text);
        }
        if source.quiet_for() > ROTATED_FILE_TIMEOUT {
            self.late.extend(source.lines.take_rest().map(|line| line.text));
            self.previous = None;
        }
        Ok(())
    }
}

impl Source {
    fn new(input: Input, lines: Lines) -> Self {
        Self {
            input,
            lines,
            quiet_since: None,
        }
    }

    #[inline]
    fn checkpoint(&self, position: i64) -> Checkpoint {
        match &self.input {
            Input::Regular(file) => file.checkpoint(position),
            Input::Stream(_) => Checkpoint {
                position,
                fingerprint: None,
            },
        }
    }

    /// Updates the idle time after a read of `count` bytes.
    fn note(&mut self, count: usize) {
        if count > 0 {
            self.quiet_since = None;
        } else {
            self.quiet_since.get_or_insert_with(Instant::now);
        }
    }

    fn quiet_for(&self) -> Duration {
        self.quiet_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}
