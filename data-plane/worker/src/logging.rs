//! The log filter of the worker process.

use std::sync::OnceLock;

use towpath_types::LogLevels;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::levels::LogControl;

/// The handle for changing log levels. It is global because a process has only one log.
static CONTROL: OnceLock<LogControl> = OnceLock::new();

/// A directive that silences the spurious error that rdkafka logs whenever a closed consumer is dropped.
const SPURIOUS_ERRORS: &str = "rdkafka::consumer::base_consumer=off";

/// Libraries that may log secrets, each with its most verbose safe level. At more verbose levels they log SQL
/// parameters, proxy passwords and Raft log entries. hyper, h2 and tonic are not listed, because they do not log header
/// or body contents.
const MAY_LOG_SECRETS: &[(&str, LevelFilter)] = &[
    ("tokio_postgres", LevelFilter::WARN),
    ("mysql_async", LevelFilter::WARN),
    ("reqwest", LevelFilter::INFO),
    ("openraft", LevelFilter::INFO),
];

/// Builds the log filter for these levels. Spurious messages and messages that may contain secrets are never logged.
///
/// Apply the filter to the whole subscriber, not to one layer. A per-layer filter drops the line that follows an
/// `enabled` check (tokio-rs/tracing issue 2519), and every new Kafka client makes such a check.
///
/// # Errors
/// If a span directive (in brackets) is invalid.
pub fn log_filter(levels: &LogLevels) -> Result<impl Layer<Registry> + Send + Sync + use<>, ParseError> {
    let limits = Targets::new()
        .with_default(LevelFilter::TRACE)
        .with_targets(MAY_LOG_SECRETS.iter().copied());
    let (filter, handle) = reload::Layer::new(wanted(levels)?);
    CONTROL.get_or_init(|| LogControl::new(handle, levels));
    Ok(limits.and_then(filter))
}

/// Returns the handle for changing log levels, or `None` if the process did not call [`log_filter`].
pub(crate) fn log_control() -> Option<&'static LogControl> {
    CONTROL.get()
}

pub(crate) fn wanted(levels: &LogLevels) -> Result<EnvFilter, ParseError> {
    let filter = EnvFilter::try_new(levels)?;
    Ok(filter.add_directive(SPURIOUS_ERRORS.parse().expect("a directive")))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use tracing::callsite::{Callsite, Identifier};
    use tracing::field::FieldSet;
    use tracing::metadata::Kind;
    use tracing::subscriber::Interest;
    use tracing::{Level, Metadata};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    /// Captures log output as text.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Runs `say` with these log levels and returns the output.
    fn logged_of(levels: &str, say: impl FnOnce()) -> String {
        let log = Log::default();
        let writer = log.clone();
        let layer = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_writer(move || writer.clone());
        let filter = log_filter(&levels.parse().unwrap()).unwrap();
        let subscriber = tracing_subscriber::registry().with(filter).with(layer);
        tracing::subscriber::with_default(subscriber, say);
        String::from_utf8(log.0.lock().unwrap().clone()).unwrap()
    }

    /// Returns the output at these levels when libraries log a secret.
    fn logged(levels: &str) -> String {
        logged_of(levels, || {
            let span = tracing::info_span!(target: "mysql_async", "prepare", sql = "SELECT 'hush'");
            let _inside = span.enter();
            tracing::debug!(target: "tokio_postgres::prepare", "preparing query s0: SELECT 'hush'");
            tracing::info!(target: "tokio_postgres::connection", "NOTICE: hush");
            tracing::trace!(target: "reqwest::connect", "proxy http://u:hush@h");
            tracing::debug!(target: "openraft::core", "append hush");
            tracing::warn!(target: "tokio_postgres::connection", "told");
            tracing::trace!(target: "towpath_worker", "traced");
        })
    }

    /// A callsite that only checks whether a level is enabled, as rdkafka does through `log` when it configures a
    /// client.
    struct Question;

    static METADATA: Metadata<'static> = Metadata::new(
        "question",
        "librdkafka",
        Level::DEBUG,
        None,
        None,
        None,
        FieldSet::new(&[], Identifier(&Question)),
        Kind::EVENT,
    );

    impl Callsite for Question {
        fn set_interest(&self, _: Interest) {}
        fn metadata(&self) -> &Metadata<'_> {
            &METADATA
        }
    }

    #[test]
    fn spans_and_events_are_still_logged_after_an_enabled_check() {
        let logged = logged_of("info", || {
            tracing::info!("first");
            tracing::dispatcher::get_default(|log| log.enabled(&METADATA));
            let _unit = tracing::info_span!("unit", unit = "orders-0").entered();
            tracing::info!("second");
        });
        assert!(
            logged.contains("first") && logged.contains("unit=\"orders-0\"") && logged.contains("second"),
            "{logged}"
        );
    }

    #[test]
    fn dependency_logs_that_may_hold_secrets_are_suppressed_by_every_filter() {
        for levels in [
            "trace",
            "trace,tokio_postgres=trace,mysql_async=trace,reqwest=trace,openraft=trace",
            "trace,tokio_postgres::prepare=debug,reqwest::connect=trace,openraft::core=debug",
            "trace,tokio_postgres[{message}]=trace,[prepare]=trace",
        ] {
            let logged = logged(levels);
            assert!(!logged.contains("hush"), "{levels}: {logged}");
            assert!(
                logged.contains("told") && logged.contains("traced"),
                "{levels}: {logged}"
            );
        }
    }

    #[test]
    fn log_filter_applies_the_configured_levels() {
        assert_eq!(logged("off"), "");
        let logged = logged("error,towpath_worker=trace");
        assert!(logged.contains("traced") && !logged.contains("told"), "{logged}");
    }

    #[test]
    fn misleading_rdkafka_consumer_logs_are_disabled() {
        let filter = wanted(&"debug".parse().unwrap()).unwrap();
        assert_eq!(filter.to_string(), "rdkafka::consumer::base_consumer=off,debug");
    }

    #[test]
    fn malformed_span_directive_in_the_log_filter_is_rejected() {
        assert!(log_filter(&"info,[unit]=debug".parse().unwrap()).is_ok());
        assert!(log_filter(&"info,[unit=debug".parse().unwrap()).is_err());
    }
}
