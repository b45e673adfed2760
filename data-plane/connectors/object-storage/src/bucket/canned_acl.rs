//! Adds the `x-amz-acl` header to requests that create an object. `object_store` can only add a header to all requests,
//! but S3 does not accept this header on the parts of a multipart upload.

use std::sync::Arc;

use async_trait::async_trait;
use http::{HeaderValue, Method};
use object_store::aws::AwsAuthorizer;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, CredentialProvider};

use super::aws_credentials::Credentials;
use super::transport::Transport;

pub(super) const NAMES: [&str; 8] = [
    "private",
    "public-read",
    "public-read-write",
    "authenticated-read",
    "aws-exec-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
    "log-delivery-write",
];

#[derive(Clone, Debug)]
pub(super) struct CannedAcl {
    /// One of [`NAMES`].
    pub(super) name: &'static str,
    pub(super) region: String,
    pub(super) credentials: Arc<Credentials>,
    pub(super) transport: Transport,
}

impl CannedAcl {
    /// Adds the header and signs the request again, because the signature must cover it.
    async fn add_to(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let headers = request.headers_mut();
        let digest = headers
            .get("x-amz-content-sha256")
            .and_then(|text| hex::decode(text).ok());
        headers.insert("x-amz-acl", HeaderValue::from_static(self.name));
        let credential = self.credentials.get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(request, digest.as_deref())
    }
}

impl HttpConnector for CannedAcl {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for CannedAcl {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let creates_object = match request.uri().query() {
            None => request.method() == Method::PUT,
            Some(query) => request.method() == Method::POST && query.trim_end_matches('=') == "uploads",
        };
        if creates_object {
            let added = self.add_to(&mut request).await;
            added.map_err(|cause| HttpError::new(HttpErrorKind::Request, cause))?;
        }
        self.transport.call(request).await
    }
}
