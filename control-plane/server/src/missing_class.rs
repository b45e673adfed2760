//! Explains why no worker offers a connector class.

use std::sync::Arc;

use towpath_types::missing_class::{install_advice, load_failure};

use crate::sessions::LiveSession;

/// Returns a worker's reason for failing to load the class, or else how to install it.
pub(crate) fn advice<'a>(workers: impl IntoIterator<Item = &'a Arc<LiveSession>>, class: &str) -> String {
    let failures = workers.into_iter().filter_map(|session| {
        let failure = load_failure(&session.offer.load_failures, class)?;
        Some(format!("On worker {}, {failure}", session.reporter.worker))
    });
    failures
        .min()
        .or_else(|| install_advice(class))
        .unwrap_or_else(|| {
            "To add a connector, run `towpath plugin install` on each worker, or put it on `plugin.path`."
                .to_owned()
        })
}
