//! Formats an error with its causes.

use std::error::Error;
use std::fmt;

/// Displays an error with all its causes, as `a: b: c`. Use it only for final output, such as a log line, a REST
/// response or the CLI.
#[derive(Debug)]
pub struct Chain<'a, E: ?Sized = dyn Error + Send + Sync>(pub &'a E);

impl<E: Error + ?Sized> Chain<'_, E> {
    /// Formats the chain without the causes that it already contains, for errors whose message repeats their cause.
    pub fn without_repeats(&self) -> String {
        let causes = self.causes().map(ToString::to_string);
        causes.fold(self.0.to_string(), |text, cause| {
            if text.contains(&cause) {
                text
            } else {
                with_cause(&text, &cause)
            }
        })
    }

    fn causes(&self) -> impl Iterator<Item = &(dyn Error + 'static)> {
        std::iter::successors(self.0.source(), |&cause| cause.source())
    }
}

impl<E: Error + ?Sized> fmt::Display for Chain<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes = self.causes().map(ToString::to_string);
        f.write_str(&causes.fold(self.0.to_string(), |text, cause| with_cause(&text, &cause)))
    }
}

/// Appends a cause to a message. Some messages match Kafka Connect's, and already end with the separator.
fn with_cause(text: &str, cause: &str) -> String {
    format!("{}: {cause}", text.strip_suffix(": ").unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Wrapped<E: Error + 'static>(&'static str, #[source] E);

    #[test]
    fn error_chain_displays_causes_with_or_without_duplicates() {
        let error = Wrapped("write: full", Wrapped("full", std::io::Error::other("disk 1")));
        assert_eq!(Chain(&error).to_string(), "write: full: full: disk 1");
        assert_eq!(Chain(&error).without_repeats(), "write: full: disk 1");
    }
}
