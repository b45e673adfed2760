//! All terminal output: data goes to standard output and everything else to standard error.

use std::io::{IsTerminal, Write};

use towpath_kcctl::embedded::{CommandLog, Level};

/// Writes lines and, on a terminal, a progress line that updates in place.
#[derive(Debug)]
pub(crate) struct Printer {
    is_terminal: bool,
    /// Whether a progress line is displayed and must be terminated before the next line.
    live: bool,
    /// If set, it receives the lines instead.
    pub(crate) log: Option<CommandLog>,
}

impl Printer {
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: std::io::stdout().is_terminal(),
            live: false,
            log: None,
        }
    }

    /// Prints a line to standard output.
    pub(crate) fn line(&mut self, text: &str) {
        if let Some(log) = self.log {
            return log.write(Level::Info, text);
        }
        self.end_live();
        write_to(&mut std::io::stdout(), &format!("{text}\n"));
    }

    /// Prints a line to standard error.
    pub(crate) fn error(&mut self, text: &str) {
        self.message(Level::Error, text);
    }

    /// Prints a line to standard error. Only a log shows the level.
    pub(crate) fn message(&mut self, level: Level, text: &str) {
        if let Some(log) = self.log {
            return log.write(level, text);
        }
        self.end_live();
        write_to(&mut std::io::stderr(), &format!("{text}\n"));
    }

    /// Replaces the progress line. If the output is not a terminal, prints a new line instead.
    pub(crate) fn live(&mut self, text: &str) {
        if self.is_terminal {
            write_to(&mut std::io::stdout(), &format!("\r\u{1b}[K{text}"));
            self.live = true;
        } else {
            self.line(text);
        }
    }

    /// Whether standard output is a terminal, so that a line can be updated in place.
    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    fn end_live(&mut self) {
        if std::mem::take(&mut self.live) {
            write_to(&mut std::io::stdout(), "\n");
        }
    }
}

/// Writes `text`, ignoring errors: a closed terminal must not stop the process.
fn write_to(out: &mut impl Write, text: &str) {
    let _gone = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
