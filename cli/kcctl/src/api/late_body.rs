//! Delays a large request body until shortly after its headers. A server that rejects the request responds immediately
//! and closes the connection; a client that is still writing would see a broken connection instead of the response.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Sleep;

/// Every server accepts a body of this size, so it is sent without delay.
const SMALL_BYTES: usize = 1024 * 1024;
/// How long to wait for an early rejection. curl uses the same delay.
const EARLY_RESPONSE_WAIT: Duration = Duration::from_secs(1);

pub(super) fn body(bytes: Vec<u8>) -> reqwest::Body {
    if bytes.len() <= SMALL_BYTES {
        return bytes.into();
    }
    reqwest::Body::wrap(LateBody {
        wait: Box::pin(tokio::time::sleep(EARLY_RESPONSE_WAIT)),
        bytes: Some(bytes.into()),
    })
}

struct LateBody {
    wait: Pin<Box<Sleep>>,
    bytes: Option<Bytes>,
}

impl Body for LateBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.bytes.is_some() {
            ready!(self.wait.as_mut().poll(context));
        }
        Poll::Ready(self.bytes.take().map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.bytes.as_ref().map_or(0, Bytes::len);
        SizeHint::with_exact(u64::try_from(left).unwrap_or(u64::MAX))
    }
}
