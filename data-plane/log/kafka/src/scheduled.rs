//! A request that runs concurrently with a consumer's polls, so that it never delays records.

use futures::future::BoxFuture;
use tokio::time::Instant;

/// A request that is due at some time, in flight, or not scheduled. It advances only while [`Self::answer`] is polled.
pub(crate) enum Scheduled<T> {
    Never,
    At(Instant),
    InFlight(BoxFuture<'static, T>),
}

impl<T> Scheduled<T> {
    /// Whether polling [`Self::answer`] now could achieve anything.
    pub(crate) fn is_active(&self) -> bool {
        match self {
            Self::Never => false,
            Self::At(due) => *due <= Instant::now(),
            Self::InFlight(_) => true,
        }
    }

    /// Starts the request when it is due, and waits for its answer. The caller schedules the next one. Cancel safe.
    pub(crate) async fn answer<F>(&mut self, start: impl FnOnce() -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        if let Self::At(due) = *self {
            if !self.is_active() {
                tokio::time::sleep_until(due).await;
            }
            *self = Self::InFlight(Box::pin(start()));
        }
        let Self::InFlight(request) = self else {
            return std::future::pending().await;
        };
        let answer = request.await;
        *self = Self::Never;
        answer
    }
}
