//! Terminal colours. Output must convey the same information when they are disabled.

const RED: &str = "\u{1b}[31m";
const GREEN: &str = "\u{1b}[32m";
const YELLOW: &str = "\u{1b}[33m";
const CYAN: &str = "\u{1b}[36m";
const BOLD: &str = "\u{1b}[37;1m";
const HIGHLIGHT: &str = "\u{1b}[107m\u{1b}[30m\u{1b}[1m";
const RESET: &str = "\u{1b}[0m";

/// Applies colours for one output stream, if they are enabled for it.
#[derive(Debug, Clone, Copy)]
pub struct Style {
    enabled: bool,
}

impl Style {
    pub(crate) fn new(enabled: bool) -> Self {
        Self { enabled }
    }

    pub(crate) fn red(self, text: &str) -> String {
        self.paint(RED, text)
    }

    pub fn heading(self, text: &str) -> String {
        self.paint(BOLD, text)
    }

    /// Formats a log level, padded to the width of the longest.
    pub(crate) fn level(self, level: &str) -> String {
        let text = format!("{level:>5}");
        match level {
            "ERROR" => self.paint(RED, &text),
            "WARN" => self.paint(YELLOW, &text),
            _ => text,
        }
    }

    /// Highlights a search match.
    pub(crate) fn found(self, text: &str) -> String {
        self.paint(HIGHLIGHT, text)
    }

    /// Colours every state and log level that occurs in `text`.
    pub(crate) fn states(self, text: &str) -> String {
        let paint = |word: &str| match word {
            "RUNNING" | "LIVE" | "INFO" => self.paint(GREEN, word),
            "PAUSED" | "STOPPED" | "UNASSIGNED" | "STARTING" | "WAITING" | "LOADING" | "DEBUG" => {
                self.paint(YELLOW, word)
            }
            "SKIPPING" | "FAILED" | "PARKED" | "ERROR" | "WARN" | "FATAL" => self.paint(RED, word),
            "TRACE" => self.paint(CYAN, word),
            other => other.to_owned(),
        };
        let mut out = String::with_capacity(text.len());
        for piece in text.split_inclusive(|c: char| !c.is_ascii_uppercase()) {
            let word = piece.trim_end_matches(|c: char| !c.is_ascii_uppercase());
            out.push_str(&paint(word));
            out.push_str(piece.strip_prefix(word).unwrap_or_default());
        }
        out
    }

    /// Colours a text that begins with a health verdict.
    pub fn verdict(self, text: &str) -> String {
        match text.split(' ').next() {
            Some("healthy") => self.paint(GREEN, text),
            Some("degraded") => self.paint(YELLOW, text),
            Some("failing") => self.paint(RED, text),
            _ => text.to_owned(),
        }
    }

    fn paint(self, colour: &str, text: &str) -> String {
        if self.enabled && !text.is_empty() {
            format!("{colour}{text}{RESET}")
        } else {
            text.to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_coloured_except_for_restarting() {
        let style = Style::new(true);
        assert_eq!(
            style.states("0: RUNNING, 1: FAILED, 2: RESTARTING"),
            "0: \u{1b}[32mRUNNING\u{1b}[0m, 1: \u{1b}[31mFAILED\u{1b}[0m, 2: RESTARTING"
        );
        for state in ["PAUSED", "STOPPED", "UNASSIGNED"] {
            assert_eq!(style.states(state), format!("\u{1b}[33m{state}\u{1b}[0m"));
        }
    }

    #[test]
    fn text_is_unchanged_when_colours_are_disabled() {
        let style = Style::new(false);
        assert_eq!(style.states("0: RUNNING"), "0: RUNNING");
        assert_eq!(style.red("x") + &style.heading("y") + &style.found("z"), "xyz");
    }
}
