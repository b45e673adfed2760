//! Converts plugin exceptions and plugin host process failures to `ConnectorError`s.

use std::error::Error;

use towpath_connect::error::Interruption;
use towpath_connect::{ConnectorError, ErrorKind};
use towpath_plugin_catalog::PluginException;

use crate::link::LinkError;
use crate::messages::{Thrown, ThrownCause, ThrownKind};

/// Converts an exception, keeping its chain of causes and their classes.
pub(crate) fn thrown(thrown: Thrown) -> ConnectorError {
    if thrown.is_outage {
        let message = "the converter's service is unavailable; check the service, or set `errors.retry.timeout` to `-1` \
                       to wait for it";
        return ConnectorError::outage(message).with_source(exception(thrown));
    }
    if !thrown.fails_task {
        return exception(thrown);
    }

    // The transient cause stays in the chain, so that the task is restarted for as long as the outage lasts.
    ConnectorError::external("the task cannot continue after this exception").with_source(exception(thrown))
}

fn exception(thrown: Thrown) -> ConnectorError {
    let kind = match thrown.kind {
        ThrownKind::Retriable => ErrorKind::Retriable,
        ThrownKind::Config => ErrorKind::Config,
        ThrownKind::Data => ErrorKind::Data,
        ThrownKind::External => ErrorKind::External,
    };

    let Thrown {
        mut causes, stack, ..
    } = thrown;
    let place = causes.last_mut().and_then(|cause| cause.at.take());
    let exception = causes
        .first()
        .zip(stack)
        .map(|(outermost, stack)| PluginException {
            class: outermost.class.clone(),
            message: outermost.message.clone(),
            stack,
            place: place.clone(),
        });

    // A `PluginException` already prints the source location, so do not repeat it.
    let mut place = place.filter(|_| exception.is_none());
    let mut inner: Option<Box<dyn Error + Send + Sync>> = exception.map(Into::into);
    while let Some(cause) = causes.pop() {
        // Only the outermost exception decides whether the error is transient.
        let kind = if causes.is_empty() {
            kind
        } else {
            ErrorKind::External
        };
        let mut error = ConnectorError::new(kind, text(cause, kind, place.take()));
        if let Some(inner) = inner {
            error = error.with_source(inner);
        }
        if causes.is_empty() {
            return error;
        }
        inner = Some(error.into());
    }
    ConnectorError::new(kind, "the plugin failed and did not say why")
}

/// Converts an exception that a sink passed to its errant record reporter. Such an exception concerns only one record,
/// so a configuration error becomes a data error.
pub(crate) fn reported(mut error: Thrown) -> ConnectorError {
    if error.kind == ThrownKind::Config {
        error.kind = ThrownKind::Data;
    }
    thrown(error)
}

fn text(cause: ThrownCause, kind: ErrorKind, place: Option<String>) -> String {
    let ThrownCause { class, message, .. } = cause;
    let text = match message {
        Some(message) if class == kind.java_class() => message,
        Some(message) => format!("{class}: {message}"),
        None => class,
    };
    match place {
        Some(at) => format!("{text} (at {at})"),
        None => text,
    }
}

/// The error for a process that exited while the plugin was running. The plugin restarts from its committed offsets.
pub(crate) fn process_exited(cause: LinkError) -> ConnectorError {
    ConnectorError::external("the process that runs the plugin has ended")
        .with_source(Interruption(cause.to_string()))
}

/// The retriable error for a process that cannot be reached yet.
pub(crate) fn unreachable(cause: impl std::error::Error + Send + Sync + 'static) -> ConnectorError {
    ConnectorError::retriable("the process that runs the plugin cannot be reached").with_source(cause)
}

/// The error for a message that violates the protocol.
pub(crate) fn unexpected(message: &impl std::fmt::Debug) -> ConnectorError {
    ConnectorError::bug(format!(
        "the process that runs the plugin sent an unexpected message: {message:?}"
    ))
}

#[cfg(test)]
mod tests {
    use towpath_connect::error::Chain;

    use super::*;

    #[test]
    fn a_reported_exception_can_be_tolerated_and_keeps_its_class() {
        let json = r#"{"kind":"config","stack":"the stack","causes":[{"class":"a.Bad","message":"no","at":"A.java:1"}]}"#;
        let error = reported(serde_json::from_str(json).unwrap());
        assert!(!error.kind().breaks_pipeline());
        assert_eq!(Chain(&error).to_string(), "a.Bad: no: at A.java:1");
        let exception = PluginException::find_in(&error).unwrap();
        assert_eq!((&*exception.class, &*exception.stack), ("a.Bad", "the stack"));
    }

    #[test]
    fn java_exception_keeps_its_causes_and_source_location() {
        let cause = |class: &str, message: Option<&str>, at: &str| ThrownCause {
            class: class.to_owned(),
            message: message.map(str::to_owned),
            at: Some(at.to_owned()),
        };

        let error = thrown(Thrown {
            kind: ThrownKind::Retriable,
            fails_task: false,
            is_outage: false,
            stack: None,
            key: None,
            causes: vec![
                cause(
                    "org.apache.kafka.connect.errors.RetriableException",
                    Some("away"),
                    "A.java:1",
                ),
                cause("java.lang.NullPointerException", None, "B.java:2"),
            ],
        });

        assert_eq!(error.kind(), ErrorKind::Retriable);
        assert_eq!(
            Chain(&error).to_string(),
            "away: java.lang.NullPointerException (at B.java:2)"
        );
    }
}
