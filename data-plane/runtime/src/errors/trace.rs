//! Formats the `trace` of a FAILED connector or task. The chain of causes is written like a Java stack trace, because
//! clients look for the exception class on the first line.

use std::error::Error as StdError;
use std::fmt::Write;

use towpath_config::secrets::masked;
use towpath_connect::{ConnectorError, ErrorKind};
use towpath_plugin_catalog::PluginException;

/// The maximum number of causes in a trace.
const MAX_CAUSES: usize = 32;

/// The trace of an error, with secrets masked.
pub fn from_error(error: &ConnectorError) -> String {
    let mut out = format!("{}: {}", error.kind().java_class(), masked(error.message()));
    let mut next = error.source();

    for _ in 0..MAX_CAUSES {
        let Some(cause) = next else { break };
        if cause.is::<PluginException>() {
            out.push_str(&format!("\n\t{cause}"));
            break;
        }
        let class = cause
            .downcast_ref::<ConnectorError>()
            .map_or(ErrorKind::External, ConnectorError::kind);
        // Writing to a `String` cannot fail.
        let _ok = write!(
            out,
            "\nCaused by: {}: {}",
            class.java_class(),
            masked(&cause.to_string())
        );
        next = cause.source();
    }

    out.push('\n');
    out
}

/// The messages of an error and its causes, without exception classes or a plugin's stack frame. Secrets are masked.
pub(crate) fn summary(error: &ConnectorError) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source()).take(MAX_CAUSES);
    let causes = causes.take_while(|cause| !cause.is::<PluginException>());
    let text = causes.fold(error.message().to_owned(), |text, cause| {
        format!("{text}: {cause}")
    });
    masked(&text).into_owned()
}

/// Formats the trace of a panic, which is reported as a bug.
pub(crate) fn from_panic(unit: &str, payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload
        .downcast_ref::<&str>()
        .map(ToString::to_string)
        .or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned());
    from_error(&ConnectorError::bug(format!(
        "{unit} panicked, which is a bug in Towpath or in the plugin: {text}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_begins_with_the_class_and_lists_the_causes() {
        let cause = ConnectorError::data("Invalid type for INT32: class java.lang.String");
        let error = ConnectorError::external("Tolerance exceeded in error handler").with_source(cause);
        assert_eq!(
            from_error(&error),
            "org.apache.kafka.connect.errors.ConnectException: Tolerance exceeded in error handler\n\
             Caused by: org.apache.kafka.connect.errors.DataException: Invalid type for INT32: class java.lang.String\n"
        );
    }

    #[test]
    fn a_panic_is_shown_as_a_bug_with_its_message() {
        let trace = from_panic("task orders-0", &"boom");
        assert!(
            trace.starts_with("java.lang.IllegalStateException: task orders-0 panicked"),
            "{trace}"
        );
        assert!(trace.contains("boom"));
    }
}
