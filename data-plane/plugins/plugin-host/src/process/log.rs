//! Forwards the process's output to the worker's log. Lines of the form `[thread] LEVEL logger - message` start an
//! entry, and other lines, such as stack traces, continue it. The Java host prints one JSON object per line, which
//! names the connector.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Mutex, PoisonError};

use serde::Deserialize;
use tracing::{Level, debug, error, info, trace, warn};

use super::monitor::JAVA_LOG;

/// The maximum size of one log entry. Longer entries are truncated.
const MAX_BYTES: usize = 16 * 1024;
/// The size of a [`Tail`]. It fits into one line of `kcctl logs`.
const TAIL_BYTES: usize = 3 * 1024;
/// The prefix of the exit reason that a JVM prints.
const EXIT_REASON_PREFIX: &str = "Terminating due to ";

#[derive(Deserialize)]
struct JavaLine {
    level: String,
    logger: String,
    connector: Option<String>,
    task: Option<u32>,
    text: String,
}

impl JavaLine {
    fn write(&self) {
        let Self {
            logger,
            connector,
            task,
            text,
            ..
        } = self;
        match self.level.as_str() {
            "ERROR" => error!(target: JAVA_LOG, connector, task, logger, "{text}"),
            "WARN" => warn!(target: JAVA_LOG, connector, task, logger, "{text}"),
            "INFO" => info!(target: JAVA_LOG, connector, task, logger, "{text}"),
            "DEBUG" => debug!(target: JAVA_LOG, connector, task, logger, "{text}"),
            _ => trace!(target: JAVA_LOG, connector, task, logger, "{text}"),
        }
    }
}

struct Entry {
    level: Level,
    thread: String,
    text: String,
}

/// The end of a process's unstructured output. A std mutex: never held across an await.
#[derive(Default)]
pub(super) struct Tail(Mutex<String>);

impl Tail {
    pub(super) fn text(&self) -> Option<String> {
        let text = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (!text.is_empty()).then(|| text.trim_end().to_owned())
    }

    /// Appends a line. Only whole lines are discarded, because a part of a secret would not be masked.
    fn push(&self, line: &str) {
        let mut text = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        text.push_str(if line.len() < TAIL_BYTES { line } else { "…" });
        text.push('\n');
        while text.len() > TAIL_BYTES
            && let Some(end) = text.find('\n')
        {
            text.drain(..=end);
        }
    }
}

/// Omits the text, which may contain records and secrets.
impl std::fmt::Debug for Tail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tail")
    }
}

/// Logs `output` until it is closed. Returns the exit reason if the process printed one.
pub(super) fn forward(output: impl Read, tail: &Tail) -> Option<String> {
    let mut exit_reason = None;
    let mut reader = BufReader::new(output);
    let mut last: Option<Entry> = None;
    let mut line = Vec::new();

    loop {
        line.clear();
        match reader.read_until(b'\n', &mut line) {
            Ok(1..) => {}
            Ok(0) | Err(_) => return exit_reason,
        }

        let text = String::from_utf8_lossy(&line);
        let text = text.trim_end();
        if let Ok(line) = serde_json::from_str::<JavaLine>(text) {
            last.take().iter().for_each(write);
            line.write();
            continue;
        }

        tail.push(text);
        if let Some((_, reason)) = text.split_once(EXIT_REASON_PREFIX) {
            exit_reason = Some(reason.to_owned());
        }
        match (entry(text), &mut last) {
            (Some(next), _) => {
                if let Some(entry) = last.replace(next) {
                    write(&entry);
                }
            }
            (None, Some(entry)) if entry.text.len() + text.len() < MAX_BYTES => {
                entry.text.push('\n');
                entry.text.push_str(text);
            }
            (None, Some(_)) => {}
            (None, None) => last = Some(entry_from_plain_line(text)),
        }

        // Treat the entry as complete when no further output is buffered.
        if reader.buffer().is_empty()
            && let Some(entry) = last.take()
        {
            write(&entry);
        }
    }
}

fn entry(line: &str) -> Option<Entry> {
    let (thread, rest) = line.strip_prefix('[')?.split_once("] ")?;
    let (level, text) = rest.split_once(' ')?;
    Some(Entry {
        level: level.parse().ok()?,
        thread: thread.to_owned(),
        text: text.to_owned(),
    })
}

/// Makes an entry from an unformatted line, such as one that a plugin printed directly.
fn entry_from_plain_line(line: &str) -> Entry {
    Entry {
        level: Level::INFO,
        thread: "output".to_owned(),
        text: line.to_owned(),
    }
}

fn write(Entry { level, thread, text }: &Entry) {
    match *level {
        Level::ERROR => error!(thread, "{text}"),
        Level::WARN => warn!(thread, "{text}"),
        Level::INFO => info!(thread, "{text}"),
        _ => debug!(thread, "{text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_keeps_the_last_whole_lines_of_plain_output() {
        let long = "x".repeat(TAIL_BYTES);
        let json = r#"{"level": "INFO", "logger": "a", "text": "b"}"#;
        let output = format!("{}{long}\n{json}\nKeyError\n", "early line\n".repeat(TAIL_BYTES));

        let tail = Tail::default();
        forward(output.as_bytes(), &tail);
        let text = tail.text().unwrap();
        assert!(text.len() <= TAIL_BYTES);
        assert!(text.starts_with("early line\n") && text.ends_with("early line\n…\nKeyError"));
    }

    #[test]
    fn host_log_line_is_parsed_only_if_it_has_a_thread_and_level() {
        let found = entry("[orders-0] WARN io.debezium.Pump - slow (1 s)").unwrap();
        assert_eq!((found.level, &*found.thread), (Level::WARN, "orders-0"));
        assert_eq!(found.text, "io.debezium.Pump - slow (1 s)");
        for other in [
            "\tat io.debezium.Pump.run(Pump.java:7)",
            "[a] b",
            "",
            "[orders-0] LOUD a - b",
        ] {
            assert!(entry(other).is_none(), "{other}");
        }
    }
}
