//! What the handlers of all gRPC services share: their state and the conversion of errors.

use std::sync::Arc;

use futures::StreamExt as _;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};
use towpath_transport::{Upload, UploadError};
use towpath_types::ErrorCode;

use crate::app::{App, Node};
use crate::error::ApiError;
use crate::hop::NOT_LEADER_HEADER;
use crate::rest::BODY_DEADLINE;

/// The maximum gRPC message size. Large enough for a whole worker registration, or the commits of a thousand tasks.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;
/// The maximum number of watch streams. Each keeps a view of every connector in memory.
pub(crate) const MAX_WATCHERS: usize = 256;

/// Metadata key for the delay in seconds after which the caller may retry.
const RETRY_AFTER_METADATA: &str = "retry-after";
/// Metadata key for the ID that identifies the request in the log.
const REQUEST_ID_METADATA: &str = "towpath-request-id";

pub(crate) type GrpcResult<T> = Result<Response<T>, Status>;

/// Implements the gRPC services that clients call.
#[derive(Debug, Clone)]
pub(crate) struct GrpcApi {
    node: Arc<Node>,
    pub(crate) watchers: Arc<Semaphore>,
    pub(crate) tracker: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl GrpcApi {
    pub(crate) fn new(node: Arc<Node>, tracker: TaskTracker, stop: CancellationToken) -> Self {
        Self {
            node,
            watchers: Arc::new(Semaphore::new(MAX_WATCHERS)),
            tracker,
            stop,
        }
    }

    pub(crate) fn app_for<T>(&self, request: &Request<T>) -> Result<App, ApiError> {
        self.node
            .app_for(request.metadata().as_ref(), request.extensions())
    }
}

/// Reads the body of a request that has a single message.
pub(crate) async fn read_body(body: axum::body::Body) -> Result<bytes::Bytes, Status> {
    let read = tokio::time::timeout(BODY_DEADLINE, collect(body)).await;
    read.map_err(|_| Status::deadline_exceeded("the request did not arrive in time: send it again"))?
}

async fn collect(body: axum::body::Body) -> Result<bytes::Bytes, Status> {
    let mut chunks = body.into_data_stream();
    let mut upload = Upload::new(MAX_MESSAGE_BYTES);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| {
            Status::invalid_argument(format!("the request could not be received: {error}"))
        })?;
        upload.push(&chunk).map_err(|error| match error {
            UploadError::TooLarge => {
                Status::invalid_argument(format!("the request is longer than {MAX_MESSAGE_BYTES} bytes"))
            }
            UploadError::NoRoom => ApiError::Overloaded.into(),
        })?;
    }
    Ok(upload.finish())
}

/// Also logs the error with its causes. The request ID in the metadata links the response to the log entry.
impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let request_id = uuid::Uuid::new_v4().simple().to_string();
        error.log(&request_id);
        let mut status = Self::new(error.code(), error.grpc_message());
        let metadata = status.metadata_mut();
        if let Ok(id) = request_id.parse() {
            metadata.insert(REQUEST_ID_METADATA, id);
        }
        if let Some(code) = error.error_code() {
            metadata.insert(ErrorCode::HEADER, MetadataValue::from_static(code.as_str()));
        }
        if let Some(fix) = error.fix_header().and_then(|fix| fix.parse().ok()) {
            metadata.insert(ErrorCode::FIX_HEADER, fix);
        }
        if let Some(pause) = error.retry_after() {
            metadata.insert(RETRY_AFTER_METADATA, pause.as_secs().into());
        }
        if error.is_not_leader() {
            metadata.insert(NOT_LEADER_HEADER, MetadataValue::from_static("1"));
        }
        status
    }
}
