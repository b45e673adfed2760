//! Sends the requests of AWS credential providers, and records their failures, because provider chains discard them.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use http::{Method, Request, Response};
use reqsign_core::{Context, HttpSend};
use reqwest::Url;
use towpath_aws_credentials::{TRANSIENT_CODES, error_code};
use towpath_http_client::oauth;

use crate::endpoint::http_url;
use crate::{LoginError, requests};

#[derive(Clone, Debug)]
pub(super) struct Transport {
    /// The URL that replaces the default STS endpoint.
    sts: Option<Url>,
    /// The first failure since the last [`Self::take_failure`].
    failure: Arc<Mutex<Option<LoginError>>>,
}

impl Transport {
    pub(super) fn new(environment: &Context) -> Self {
        let variables = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"];
        Self {
            sts: variables
                .iter()
                .find_map(|name| http_url(&environment.env_var(name)?)),
            failure: Arc::default(),
        }
    }

    pub(super) fn take_failure(&self) -> Option<LoginError> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Bytes, LoginError> {
        let (parts, body) = request.into_parts();
        let mut url = http_url(&parts.uri.to_string())
            .ok_or_else(|| LoginError::permanent("an AWS credentials endpoint has an invalid URL"))?;
        if let Some(sts) = &self.sts
            && url.host_str().is_some_and(|host| host.starts_with("sts."))
        {
            let original = std::mem::replace(&mut url, sts.clone());
            url.set_query(original.query());
        }

        let request = requests::cloud_client(&url)?.request(parts.method, url.clone());
        let response = oauth::exchange(request.headers(parts.headers).body(body)).await;
        let (status, body) = response.map_err(|error| requests::failure(&url, error))?;
        if status.is_success() {
            return Ok(body.into());
        }

        // Use only the error code, because the rest of the response may quote the request, including its session token.
        let text = String::from_utf8_lossy(&body);
        let code = error_code(&text);
        let mut error = requests::rejection(&url, status, code);
        error.is_transient |= code.is_some_and(|code| TRANSIENT_CODES.contains(&code));
        Err(error)
    }
}

impl HttpSend for Transport {
    async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        // Do not record a failed PUT. The only PUT asks for an IMDSv2 token, and the lookup continues without one.
        let is_optional = request.method() == Method::PUT;
        self.send(request).await.map(Response::new).map_err(|error| {
            if !is_optional {
                let mut first = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
                first.get_or_insert_with(|| error.clone());
            }
            if error.is_transient {
                reqsign_core::Error::unexpected(error.message)
            } else {
                reqsign_core::Error::permission_denied(error.message)
            }
        })
    }
}
