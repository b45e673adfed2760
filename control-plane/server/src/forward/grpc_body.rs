//! The body of a forwarded gRPC response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use tonic::Status;

/// A response body that ends with UNAVAILABLE if the connection to the leader breaks. A body error would instead reset
/// the stream, which clients report as INTERNAL and do not retry.
pub(super) struct GrpcBody(pub(super) tonic::body::Body);

impl Body for GrpcBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.0).poll_frame(context));
        let Some(Err(error)) = frame else {
            return Poll::Ready(frame);
        };
        tracing::debug!(%error, "lost the connection to the leader");
        self.0 = tonic::body::Body::empty();
        let status = Status::unavailable(
            "The connection to the leader of the control plane was lost during its response",
        );
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(
            status
                .add_header(&mut trailers)
                .map(|()| Frame::trailers(trailers)),
        ))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}
