//! A notice that marks unoptimized builds, made for a trial or for tests, so that nobody deploys or benchmarks one by
//! mistake.

/// The notice, if this build is not optimized.
pub fn notice() -> Option<&'static str> {
    cfg!(debug_assertions).then_some(
        "this build is not optimized, and uses several times more CPU; for production or benchmarks, install Towpath \
         with `deploy/quickstart`",
    )
}

/// Logs the [`notice`], if there is one.
pub fn log() {
    if let Some(notice) = notice() {
        tracing::info!("{notice}");
    }
}
