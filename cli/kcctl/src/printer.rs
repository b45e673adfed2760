//! All terminal output: data goes to standard output and everything else to standard error. A spinner shows what a slow
//! command is waiting for.

use std::convert::Infallible;
use std::io::{self, IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use towpath_types::quoted;

use crate::command_log::{CommandLog, Level};
use crate::style::Style;

/// The spinner appears only after this delay.
const SPINNER_DELAY: Duration = Duration::from_secs(1);
const FRAME: Duration = Duration::from_millis(100);
const FRAMES: [char; 4] = ['|', '/', '-', '\\'];
/// The columns that the spinner's frame, a space and the cursor take.
const SPINNER_COLUMNS: usize = 3;
const CLEAR_LINE: &str = "\r\u{1b}[K";

/// The output handle that all parts of a command share.
#[derive(Debug)]
pub struct Printer {
    quiet: bool,
    out: Style,
    err: Style,
    /// Whether the spinner is enabled. It is shown only on a terminal.
    shows_waiting: bool,
    /// Whether the program is `towpath`, which has its own `replicate`.
    pub(crate) is_embedded: bool,
    /// If set, it receives all output except for documents.
    log: Option<CommandLog>,
    /// A std mutex: never held across an await.
    live: Mutex<Live>,
}

#[derive(Debug)]
struct Live {
    /// The spinner's text, or the last phase that was printed instead of a spinner.
    activity: String,
    since: Instant,
    frame: usize,
    shown: bool,
    /// The first write error, except for a closed pipe.
    broken: Option<io::Error>,
    /// Whether the reader has closed standard output.
    is_closed: bool,
    has_named_kcctl: bool,
}

impl Printer {
    /// Creates a printer. `no_color` comes from the `NO_COLOR` environment variable.
    pub(crate) fn new(quiet: bool, no_color: bool) -> Self {
        let err_is_terminal = io::stderr().is_terminal();
        Self {
            quiet,
            out: Style::new(io::stdout().is_terminal() && !no_color),
            err: Style::new(err_is_terminal && !no_color),
            shows_waiting: err_is_terminal && !quiet,
            is_embedded: false,
            log: None,
            live: Mutex::new(Live {
                activity: String::new(),
                since: Instant::now(),
                frame: 0,
                shown: false,
                broken: None,
                is_closed: false,
                has_named_kcctl: false,
            }),
        }
    }

    /// Creates the printer of `towpath replicate`.
    pub fn embedded(log: Option<CommandLog>) -> Self {
        let mut printer = Self::new(false, log.is_some() || crate::config::no_color());
        printer.is_embedded = true;
        printer.shows_waiting &= log.is_none();
        printer.log = log;
        printer
    }

    /// The style of standard output.
    pub fn style(&self) -> Style {
        self.out
    }

    /// Prints a line of requested data to standard output.
    pub fn line(&self, text: &str) {
        if self.log.is_some() {
            self.to_stderr(Level::Info, text);
        } else {
            self.document(text);
        }
    }

    /// Prints input for another program, such as an SQL script, to standard output. It never goes to a log.
    pub fn document(&self, text: &str) {
        let line = self.prepare_line(text);
        let mut live = self.live();
        live.clear();
        let result = write_to(&mut io::stdout(), &line);
        match result {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => live.is_closed = true,
            Err(error) => {
                live.broken.get_or_insert(error);
            }
        }
    }

    pub fn lines(&self, lines: &[String]) {
        lines.iter().for_each(|line| self.line(line));
    }

    /// Whether standard output can no longer be written, as after `| head` exits.
    pub(crate) fn is_closed(&self) -> bool {
        let live = self.live();
        live.is_closed || live.broken.is_some()
    }

    /// Prints a confirmation message, unless `--quiet` is set.
    pub fn note(&self, text: &str) {
        if !self.quiet {
            self.line(text);
        }
    }

    /// Prints a message that is not a problem to standard error, unless `--quiet` is set.
    pub fn status(&self, text: &str) {
        if !self.quiet {
            self.to_stderr(Level::Info, text);
        }
    }

    pub fn warning(&self, text: &str) {
        if !self.quiet {
            self.to_stderr(Level::Warn, &format!("warning: {text}"));
        }
    }

    /// Prints an error with its details and an optional hint.
    pub fn error(&self, message: &str, details: &[String], hint: Option<&str>) {
        self.to_stderr(Level::Error, &self.err.red(&format!("error: {message}")));
        details
            .iter()
            .for_each(|details| self.to_stderr(Level::Error, details));
        if let Some(hint) = hint {
            self.to_stderr(Level::Info, &format!("hint: {hint}"));
        }
    }

    /// Asks a yes-or-no question, or returns `None` without a terminal. It blocks the thread, which also stops the spinner.
    pub(crate) fn confirm(&self, question: &str) -> io::Result<Option<bool>> {
        if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(None);
        }
        self.live().clear();
        write_to(&mut io::stderr(), &format!("{question} [y/N] "))?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok(Some(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")))
    }

    /// Sets the spinner text. An empty text hides the spinner.
    pub(crate) fn waiting_for(&self, what: impl Into<String>) {
        let what: String = what.into();
        self.live().activity = if what.is_empty() {
            what
        } else {
            format!("waiting for {what}")
        };
    }

    /// Shows progress on standard error: the phase and its figures in the spinner, or else a line for each new phase.
    pub(crate) fn progress(&self, phase: &str, figures: &str) {
        if self.shows_waiting {
            self.live().activity = format!("{phase}{figures}");
            return;
        }
        let previous = std::mem::replace(&mut self.live().activity, phase.to_owned());
        if previous != phase {
            self.status(phase);
        }
    }

    /// Shows a changing state in the spinner. Without a spinner, it is printed only if `is_due`.
    pub fn state(&self, text: String, is_due: bool) {
        if self.shows_waiting {
            self.live().activity = text;
        } else if is_due {
            self.status(&text);
        }
    }

    /// Animates the spinner. Never returns; run it concurrently with the command.
    pub async fn animate(&self) -> Infallible {
        let mut frames = tokio::time::interval(FRAME);
        loop {
            frames.tick().await;
            if self.shows_waiting {
                self.live().next_frame();
            }
        }
    }

    /// Clears the spinner.
    ///
    /// # Errors
    /// When an earlier write to standard output failed.
    pub fn finish(&self) -> io::Result<()> {
        let mut live = self.live();
        live.clear();
        live.broken.take().map_or(Ok(()), Err)
    }

    /// Prints `hint` if an embedded printer has named a kcctl command since the last call.
    pub fn explain_kcctl(&self, hint: &str) {
        if self.live().has_named_kcctl {
            self.to_stderr(Level::Info, &format!("hint: {hint}"));
            self.live().has_named_kcctl = false;
        }
    }

    fn prepare_line(&self, text: &str) -> String {
        let mut line = format!("{text}\n");
        if self.is_embedded {
            let commands = [
                ("kcctl replicate --ordered", "towpath replicate"),
                ("kcctl replicate", "towpath replicate"),
            ];
            line = quoted::replace_prefixes(&line, &commands);
            self.live().has_named_kcctl |= line.contains("`kcctl ");
        }
        line
    }

    fn to_stderr(&self, level: Level, text: &str) {
        let line = self.prepare_line(text);
        if let Some(log) = self.log {
            return log.write(level, &line);
        }

        let mut live = self.live();
        live.clear();
        // There is nowhere to report a failed write to standard error.
        let _gone = write_to(&mut io::stderr(), &line);
    }

    fn live(&self) -> std::sync::MutexGuard<'_, Live> {
        self.live
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl Live {
    fn next_frame(&mut self) {
        if self.activity.is_empty() || self.since.elapsed() < SPINNER_DELAY {
            return;
        }
        self.frame = (self.frame + 1) % FRAMES.len();
        let frame = FRAMES[self.frame];
        // Truncate to the terminal's width, because a line that wraps could not be erased. Some terminals report a
        // width of 0.
        let width = crossterm::terminal::window_size().map_or(0, |size| usize::from(size.columns));
        let room = width.checked_sub(SPINNER_COLUMNS).unwrap_or(usize::MAX);
        let text: String = self.activity.chars().take(room).collect();
        let line = format!("{CLEAR_LINE}{frame} {text}");
        self.shown = write_to(&mut io::stderr(), &line).is_ok();
    }

    /// Erases the spinner and restarts its delay. Called for every line of output.
    fn clear(&mut self) {
        self.since = Instant::now();
        if std::mem::take(&mut self.shown) {
            let _gone = write_to(&mut io::stderr(), CLEAR_LINE);
        }
    }
}

fn write_to(out: &mut impl Write, text: &str) -> io::Result<()> {
    out.write_all(text.as_bytes())?;
    out.flush()
}
