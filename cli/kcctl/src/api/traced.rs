//! A gRPC connection whose calls are traced.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tower::Service;
use towpath_telemetry::Operation;

/// A channel that creates a span for each call and propagates the trace context to the server.
#[derive(Debug, Clone)]
pub(super) struct TracedChannel(pub(super) Channel);

impl Service<Request<Body>> for TracedChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let operation = Operation::rpc_client(request.uri().path());
        operation.write_to(request.headers_mut());
        let answer = self.0.call(request);
        Box::pin(async move {
            let answer = answer.await;
            match &answer {
                Ok(response) => operation.rpc_answered(response.headers()),
                Err(error) => operation.failed("not_answered".to_owned(), error.to_string()),
            }
            answer
        })
    }
}
