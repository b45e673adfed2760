//! Fetches the EC2 instance role's credentials. Like the Java SDK, falls back to IMDSv1 if it gets no IMDSv2 token.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use reqsign_aws_v4::{Credential, IMDSv2CredentialProvider};
use reqsign_core::{Context, HttpSend, ProvideCredential, Result};

const TOKEN_HEADER: &str = "x-aws-ec2-metadata-token";
/// The timeout for the IMDSv2 token request. With a hop limit of 1, the response never reaches a container.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The credentials of the EC2 instance's role.
#[derive(Debug)]
pub struct InstanceRole;

/// An HTTP wrapper for the IMDSv1 fallback: a failed token request yields an empty token, which later requests omit.
#[derive(Debug)]
struct OptionalToken(Context);

impl ProvideCredential for InstanceRole {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let disabled = context.env_var("AWS_EC2_METADATA_V1_DISABLED");
        let context = if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            context.clone()
        } else {
            context.clone().with_http_send(OptionalToken(context.clone()))
        };
        // Create a new provider each time, because a shared one would cache an empty token for hours.
        IMDSv2CredentialProvider::new().provide_credential(&context).await
    }
}

impl HttpSend for OptionalToken {
    async fn http_send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        if request.method() == Method::PUT {
            return match tokio::time::timeout(TOKEN_TIMEOUT, self.0.http_send(request)).await {
                Ok(Ok(answer)) if answer.status() == StatusCode::OK => Ok(answer),
                _ => Ok(Response::default()),
            };
        }
        if request
            .headers()
            .get(TOKEN_HEADER)
            .is_some_and(http::HeaderValue::is_empty)
        {
            request.headers_mut().remove(TOKEN_HEADER);
        }
        self.0.http_send(request).await
    }
}
