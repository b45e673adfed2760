//! Builds the `tracing` subscriber of a process. The log and the trace export filter independently: the log level does
//! not switch spans off, and exporting spans does not change the log.

use std::sync::Arc;

use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, NoSubscriber};
use tracing::{Dispatch, Metadata, dispatcher};
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::layer::{Context, Identity, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, registry};

use crate::bridge::{self, GlobalTracer};
use crate::settings::Settings;

/// Installs the global subscriber. `log` receives what `levels` enables. If the environment configures a collector,
/// spans are exported from [`Traces::start`](crate::Traces::start) on.
///
/// # Panics
/// If a global subscriber is already installed.
pub fn init_subscriber(levels: impl Layer<Registry> + Send + Sync, log: impl Layer<Registry> + Send + Sync) {
    // Ignore invalid settings here, because `Traces::start` reports them.
    if Settings::from_env().is_ok_and(|settings| settings.target.is_some()) {
        exporting(levels, log, bridge::layer(GlobalTracer)).init();
    } else {
        log_only(levels, log).init();
    }
}

/// Installs a subscriber that only exports spans, unless the program has set up a log.
pub(crate) fn init_if_absent() {
    if dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        let subscriber = exporting(LevelFilter::OFF, Identity::new(), bridge::layer(GlobalTracer));
        let _already_set = dispatcher::set_global_default(subscriber);
    }
}

fn log_only(levels: impl Layer<Registry> + Send + Sync, log: impl Layer<Registry> + Send + Sync) -> Dispatch {
    // `levels` is the outer layer, so that its level hint applies to the whole subscriber.
    registry().with(log.and_then(levels)).into()
}

fn exporting(
    levels: impl Layer<Registry> + Send + Sync,
    log: impl Layer<Registry> + Send + Sync,
    export: impl Layer<Registry> + Send + Sync,
) -> Dispatch {
    let levels = Arc::new(levels);
    let global = LoggedOrExported(Arc::clone(&levels));
    // Filter only spans here, because every event that passes the global filter is also logged.
    let log = log.with_filter(dynamic_filter_fn(move |callsite, context| {
        !callsite.is_span()
            || (callsite.target() != bridge::COMMAND_TARGET && levels.enabled(callsite, context.clone()))
    }));
    registry().with(log.and_then(export).and_then(global)).into()
}

/// The global filter: enables what the log levels enable, and the exported spans.
struct LoggedOrExported<L>(Arc<L>);

impl<L: Layer<Registry>> Layer<Registry> for LoggedOrExported<L> {
    /// Never returns `Interest::always`. A callsite with that interest skips `enabled`, so per-layer filters would
    /// reuse their decision from an earlier `log_enabled!` query and lose the line (tokio-rs/tracing issue 2519).
    fn register_callsite(&self, callsite: &'static Metadata<'static>) -> Interest {
        if self.0.register_callsite(callsite).is_never() && !bridge::is_exported(callsite) {
            Interest::never()
        } else {
            Interest::sometimes()
        }
    }

    fn enabled(&self, callsite: &Metadata<'_>, context: Context<'_, Registry>) -> bool {
        bridge::is_exported(callsite) || self.0.enabled(callsite, context)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0.max_level_hint().map(|level| level.max(LevelFilter::INFO))
    }

    // The remaining methods serve span directives, such as `[unit{connector=a}]=debug`.

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        self.0.on_new_span(attributes, id, context);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        self.0.on_record(id, values, context);
    }

    fn on_enter(&self, id: &Id, context: Context<'_, Registry>) {
        self.0.on_enter(id, context);
    }

    fn on_exit(&self, id: &Id, context: Context<'_, Registry>) {
        self.0.on_exit(id, context);
    }

    fn on_close(&self, id: Id, context: Context<'_, Registry>) {
        self.0.on_close(id, context);
    }
}

#[cfg(test)]
mod tests;
