//! Sends the HTTP requests of `object_store` and `reqsign`. It follows no redirects, so that records and credentials go
//! only where the configuration says.

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::{Body, Client, Proxy, StatusCode, Url};
use towpath_aws_credentials::error_code;
use towpath_connect::ConfigKey;
use towpath_connect::config_def::Validator;
use towpath_connect::error::Chain;
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{long, secret, text};
use towpath_http_client::{FailureKind, Tls, Verification, check_host, find_cause, read_body};

use crate::keys::Flavour;
use crate::settings::Values;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(15);
/// The response size limit. The sink downloads no objects, so the largest responses are credential tokens.
const MAX_ANSWER_BYTES: usize = 256 << 10;
const MAX_ERROR_CHARS: usize = 1000;
/// The codes with which stores refuse invalid tags, too many tags, or the tagging header itself.
const TAGGING_CODES: [&str; 4] = ["InvalidTag", "BadRequest", "InvalidArgument", "NotImplemented"];

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client,
    /// The client that never uses a proxy. Through a proxy, a credentials endpoint would be unreachable, or would be
    /// that of the proxy's machine.
    direct: Client,
    /// The store's URL, if the configuration sets one.
    endpoint: Option<Url>,
}

/// Request failures that `object_store` does not distinguish from other errors.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("{0}")]
    Certificate(String),
    /// The server's reply to the TLS handshake was not TLS.
    #[error("{0}")]
    NotTls(String),
    /// A 403 response caused by the worker's clock being wrong.
    #[error("{0}")]
    ClockSkew(String),
    /// A request with object tags got an error that the tags may have caused.
    #[error("{0}")]
    Tagging(String),
    /// The store does not implement the condition of an upload.
    #[error("{0}")]
    Conditional(String),
    /// The bucket has Object Lock, and the upload had no checksum.
    #[error("{0}")]
    MissingChecksum(String),
}

/// The parts of a request that some stores refuse.
#[derive(Clone, Copy)]
struct Features {
    has_tags: bool,
    is_conditional: bool,
}

impl RequestError {
    pub(super) fn find(error: &object_store::Error) -> Option<&Self> {
        find_cause(error)
    }

    fn from_answer(answer: &http::Response<Bytes>, features: Features) -> Option<Self> {
        let Features {
            has_tags,
            is_conditional,
        } = features;
        let text = String::from_utf8_lossy(answer.body());
        let message = || format!("{}: {}", answer.status(), summary(answer.body()));
        let code = error_code(&text).unwrap_or_default();
        // Match the message where the code does not name the cause: clock skew on Azure, and Object Lock on Amazon.
        let is_skewed = code == "RequestTimeTooSkewed" || text.contains("Request date header too old");
        let needs_checksum =
            code == "MissingContentMD5" || (code == "InvalidRequest" && text.contains("Content-MD5"));

        match answer.status() {
            StatusCode::FORBIDDEN if is_skewed => Some(Self::ClockSkew(message())),
            StatusCode::BAD_REQUEST if needs_checksum => Some(Self::MissingChecksum(message())),
            StatusCode::BAD_REQUEST if has_tags && TAGGING_CODES.contains(&code) => {
                Some(Self::Tagging(message()))
            }
            StatusCode::NOT_IMPLEMENTED if has_tags => Some(Self::Tagging(message())),
            status
                if is_conditional && (status == StatusCode::NOT_IMPLEMENTED || code == "NotImplemented") =>
            {
                Some(Self::Conditional(message()))
            }
            _ => None,
        }
    }
}

fn key(flavour: Flavour, name: &str) -> String {
    let prefix = match flavour {
        Flavour::S3 | Flavour::Aiven => "s3",
        Flavour::Gcs => "gcs",
        Flavour::Azure => "azblob",
    };
    format!("{prefix}.{name}")
}

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    vec![
        long(key(flavour, "connection.timeout.ms"), 120_000)
            .valid(Validator::AtLeast(1))
            .doc("The timeout for one request, including the upload of its body."),
        text(key(flavour, "proxy.url"), "").doc("An HTTP proxy."),
        text(key(flavour, "proxy.user"), "").doc("The user for the proxy."),
        secret(key(flavour, "proxy.password")).doc("The password for the proxy."),
        text("ssl.truststore.location", "")
            .doc("A PEM, JKS or PKCS#12 file with the trusted CA certificates."),
        secret("ssl.truststore.password").doc("The password of the trust store."),
    ]
}

pub(super) fn unused_keys(values: &Values<'_>) -> Vec<String> {
    let key = |name| key(values.flavour, name);
    let needs = [
        (key("proxy.user"), key("proxy.url")),
        (key("proxy.password"), key("proxy.url")),
        (key("proxy.password"), key("proxy.user")),
        (
            "ssl.truststore.password".to_owned(),
            "ssl.truststore.location".to_owned(),
        ),
    ];
    let unmet = needs
        .into_iter()
        .filter(|(_, needed)| values.optional(needed).is_none());
    unmet.map(|(key, _)| key).collect()
}

impl Transport {
    pub(super) fn read(values: &Values<'_>, endpoint: Option<&Url>) -> Result<Self, SettingError> {
        let tls = Tls::read("", |key| values.optional(key), Verification::Full)?;
        let build = |fallback: towpath_http_client::Proxy, configured: Option<Proxy>| {
            let mut builder = towpath_http_client::builder(&tls, &fallback)?
                .no_gzip()
                .connect_timeout(CONNECT_TIMEOUT)
                .timeout(values.duration_ms(&key(values.flavour, "connection.timeout.ms")));
            if let Some(proxy) = configured {
                builder = builder.proxy(proxy);
            }
            builder.build().map_err(|cause| {
                SettingError::new(
                    "ssl.truststore.location",
                    format!("cannot be used: {}", Chain(&cause)),
                )
            })
        };

        Ok(Self {
            // Honor the proxy environment variables, as the cloud SDKs do.
            client: build(towpath_http_client::Proxy::Environment, proxy(values, endpoint)?)?,
            direct: build(towpath_http_client::Proxy::Direct, None)?,
            endpoint: endpoint.cloned(),
        })
    }

    /// Whether `url` is an instance metadata service or a container's credentials endpoint.
    fn is_credentials_endpoint(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default();
        let is_local = match host.trim_matches(['[', ']']).parse() {
            Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
            Ok(IpAddr::V6(address)) => {
                address.is_loopback() || address.segments().starts_with(&[0xfd00, 0xec2])
            }
            Err(_) => ["localhost", "metadata.google.internal"].contains(&host),
        };
        let is_store = |store: &Url| store.origin() == url.origin();
        is_local && url.scheme() == "http" && !self.endpoint.as_ref().is_some_and(is_store)
    }

    async fn send(
        &self,
        request: http::Request<Body>,
        timeout: Option<Duration>,
    ) -> reqwest::Result<http::Response<Bytes>> {
        let mut request = reqwest::Request::try_from(request)?;
        *request.timeout_mut() = timeout;
        let client = if self.is_credentials_endpoint(request.url()) {
            &self.direct
        } else {
            &self.client
        };
        let mut answer = client.execute(request).await?;
        let mut body = Vec::new();
        read_body(&mut answer, &mut body, MAX_ANSWER_BYTES).await?;
        Ok(http::Response::<Body>::from(answer).map(|_| body.into()))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let features = Features {
            has_tags: request.headers().contains_key("x-amz-tagging"),
            is_conditional: request.headers().contains_key(http::header::IF_NONE_MATCH),
        };
        // Use `Unknown`, because `object_store` does not retry errors of that kind.
        let classified = |error: RequestError| HttpError::new(HttpErrorKind::Unknown, error);
        match self.send(request.map(Body::wrap), None).await {
            Ok(answer) if answer.status().is_success() => Ok(answer.map(Into::into)),
            Ok(answer) => match RequestError::from_answer(&answer, features) {
                Some(error) => Err(classified(error)),
                None => Ok(answer.map(|body| summary(&body).into())),
            },
            Err(cause) if FailureKind::from_error(&cause) == FailureKind::Untrusted => {
                Err(classified(RequestError::Certificate(describe_without_url(cause))))
            }
            Err(cause) if FailureKind::from_error(&cause) == FailureKind::NotTls => {
                Err(classified(RequestError::NotTls(describe_without_url(cause))))
            }
            Err(cause) => {
                let kind = if cause.is_connect() {
                    HttpErrorKind::Connect
                } else {
                    HttpErrorKind::Interrupted
                };
                Err(HttpError::new_boxed(kind, describe_without_url(cause).into()))
            }
        }
    }
}

impl reqsign_core::HttpSend for Transport {
    async fn http_send(&self, request: http::Request<Bytes>) -> reqsign_core::Result<http::Response<Bytes>> {
        let answer = self
            .send(request.map(Body::from), Some(CREDENTIALS_TIMEOUT))
            .await;
        answer.map_err(|cause| reqsign_core::Error::unexpected(describe_without_url(cause)))
    }
}

/// Formats the error without its URL, which may contain a token.
fn describe_without_url(cause: reqwest::Error) -> String {
    Chain(&cause.without_url()).to_string()
}

/// Truncates an error response after its message. The rest may echo request headers, including tokens and encryption
/// keys.
fn summary(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    text.split_inclusive("</Message>")
        .take(1)
        .flat_map(str::chars)
        .take(MAX_ERROR_CHARS)
        .collect()
}

/// Whether the configuration sets both a proxy and a trust store, which would let the proxy intercept TLS.
pub(super) fn proxy_can_intercept_tls(values: &Values<'_>) -> bool {
    values.optional(&key(values.flavour, "proxy.url")).is_some()
        && values.optional("ssl.truststore.location").is_some()
}

fn proxy(values: &Values<'_>, endpoint: Option<&Url>) -> Result<Option<Proxy>, SettingError> {
    let key = |name| key(values.flavour, name);
    let Some(text) = values.optional(&key("proxy.url")) else {
        return Ok(None);
    };
    let mut url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| SettingError::new(&key("proxy.url"), "must be an http or https URL"))?;
    check_host(&key("proxy.url"), &url)?;

    if let Some(user) = values.optional(&key("proxy.user")) {
        let password = values.text(&key("proxy.password"));
        url.set_username(&user.replace('%', "%25"))
            .and_then(|()| url.set_password(Some(&password.replace('%', "%25"))))
            .expect("an http URL can have a login");
    }

    // Proxy only HTTPS and store requests. Other HTTP requests go to a local credentials endpoint, out of a proxy's
    // reach.
    let host = endpoint.and_then(Url::host_str).map(str::to_owned);
    Ok(Some(Proxy::custom(move |target| {
        let is_store = host
            .as_deref()
            .zip(target.host_str())
            .is_some_and(|(host, target)| target.ends_with(host));
        (is_store || target.scheme() == "https").then(|| url.clone())
    })))
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigMap;
    use towpath_testkit::http::{Mock, reply};

    use super::*;

    #[tokio::test]
    async fn a_local_credentials_endpoint_is_not_reached_through_the_proxy() {
        // The server is also the proxy, and sees whole URLs if it is used as one.
        let server = Mock::start(|request| reply(200, request.uri.host().map_or("direct", |_| "proxied")));
        let config = ConfigMap::from_iter([("aws.s3.bucket.name", "lake")]);
        let values = Values::parse(Flavour::Aiven, &config).unwrap();
        for (store, expected) in [(None, "direct"), (Url::parse(&server.url).ok(), "proxied")] {
            // A test cannot set `HTTP_PROXY`, so this client stands in for one that obeys it.
            let client = towpath_testkit::http::client_builder().proxy(Proxy::http(&server.url).unwrap());
            let transport = Transport {
                client: client.build().unwrap(),
                ..Transport::read(&values, store.as_ref()).unwrap()
            };
            let request = http::Request::get(&server.url).body(Body::from("")).unwrap();
            assert_eq!(transport.send(request, None).await.unwrap().body(), expected);
        }
    }
}
