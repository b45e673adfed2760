//! Notices that a credentials service is unavailable, which a provider chain only logs before it tries the next provider.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use reqsign_core::{Context, ErrorKind, HttpSend, Result};

/// STS error codes that come with status 400, although a retry can succeed.
pub const TRANSIENT_CODES: [&str; 3] = ["Throttling", "IDPCommunicationError", "ExpiredTokenException"];

/// Returns the `<Code>` of an AWS error response.
pub fn error_code(body: &str) -> Option<&str> {
    let (_, rest) = body.split_once("<Code>")?;
    rest.split('<').next()
}

/// An HTTP wrapper that records the first transient failure. A transport's error is transient if it is `Unexpected`.
#[derive(Clone, Debug)]
pub(crate) struct OutageWatch {
    context: Context,
    failure: Arc<OnceLock<String>>,
}

impl OutageWatch {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            failure: Arc::default(),
        }
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}

impl HttpSend for OutageWatch {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let outcome = self.context.http_send(request).await;
        let failure = match &outcome {
            Ok(answer) => is_transient(answer).then(|| format!("status {}", answer.status())),
            Err(error) => (error.kind() == ErrorKind::Unexpected).then(|| error.to_string()),
        };
        if let Some(failure) = failure {
            self.failure.get_or_init(|| failure);
        }
        outcome
    }
}

fn is_transient(answer: &Response<Bytes>) -> bool {
    match answer.status() {
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::BAD_REQUEST => {
            let body = String::from_utf8_lossy(answer.body());
            error_code(&body).is_some_and(|code| TRANSIENT_CODES.contains(&code))
        }
        status => status.is_server_error(),
    }
}
