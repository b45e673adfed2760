//! Lets concurrent callers share one request to Kafka, so that a thousand tasks that start together cost about as much
//! as one.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::sync::Mutex;
use towpath_kafka_api::ClientError;

/// A failed request that began this long before a call says nothing about the present. Its callers had left, and
/// nothing polled it in the meantime.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// A repeated request, of which at most one is in flight.
pub(crate) struct SharedRequest<T> {
    /// How long a permanent error is returned without another request.
    denial_ttl: Duration,
    /// Held while a caller polls the request.
    state: Mutex<State<T>>,
}

struct State<T> {
    /// The request and when it began. If its caller is cancelled, the next caller continues it.
    in_flight: Option<(Instant, BoxFuture<'static, Result<T, ClientError>>)>,
    latest: Option<Response<T>>,
}

struct Response<T> {
    began: Instant,
    ended: Instant,
    result: Result<T, ClientError>,
}

impl<T: Clone> SharedRequest<T> {
    pub(crate) fn new(denial_ttl: Duration) -> Self {
        Self {
            denial_ttl,
            state: Mutex::new(State {
                in_flight: None,
                latest: None,
            }),
        }
    }

    /// Returns the result of a request that began at `since` or later, and calls `start` if there is none. An earlier
    /// request that fails after `since` counts too, so that no caller waits for two timeouts. Cancel-safe.
    pub(crate) async fn get(
        &self,
        since: Instant,
        start: impl Fn() -> BoxFuture<'static, Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let mut state = self.state.lock().await;
        loop {
            if let Some(latest) = &state.latest
                && self.is_current(latest, since)
            {
                return latest.result.clone();
            }

            let (began, request) = state.in_flight.get_or_insert_with(|| (Instant::now(), start()));
            let began = *began;
            let result = request.await;

            state.in_flight = None;
            state.latest = Some(Response {
                began,
                ended: Instant::now(),
                result,
            });
        }
    }

    fn is_current(&self, response: &Response<T>, since: Instant) -> bool {
        match &response.result {
            Ok(_) => response.began >= since,
            Err(ClientError::Retriable(_)) => {
                response.ended >= since && response.began + ABANDONED_AFTER >= since
            }
            Err(_) => response.ended + self.denial_ttl >= since,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    /// Starts requests that yield once, and then return their number or `error`.
    fn numbered(error: Option<ClientError>) -> impl Fn() -> BoxFuture<'static, Result<u32, ClientError>> {
        let count = AtomicU32::new(0);
        move || {
            let number = count.fetch_add(1, Ordering::Relaxed) + 1;
            let error = error.clone().filter(|_| number == 1);
            Box::pin(async move {
                tokio::task::yield_now().await;
                error.map_or(Ok(number), Err)
            })
        }
    }

    /// Returns a time that is strictly later than every earlier one.
    fn later() -> Instant {
        let earlier = Instant::now();
        std::iter::repeat_with(Instant::now)
            .find(|now| *now > earlier)
            .unwrap()
    }

    #[tokio::test]
    async fn callers_share_a_request_but_never_one_that_began_before_their_call() {
        let shared = SharedRequest::new(Duration::ZERO);
        let start = numbered(None);
        assert!(shared.get(later(), &start).now_or_never().is_none());

        let since = later();
        let results = join_all((0..1000).map(|_| shared.get(since, &start))).await;
        assert!(results.into_iter().all(|result| result.unwrap() == 2));
    }

    #[tokio::test]
    async fn transient_error_is_retried_at_the_next_call_and_a_denial_is_not() {
        for (error, second) in [
            (ClientError::Retriable("down".to_owned()), Some(2)),
            (ClientError::Fatal("denied".to_owned()), None),
        ] {
            let shared = SharedRequest::new(Duration::from_secs(3600));
            let start = numbered(Some(error));
            assert!(shared.get(later(), &start).await.is_err());
            assert_eq!(shared.get(later(), &start).await.ok(), second);
        }
    }
}
