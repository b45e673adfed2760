//! The gRPC or HTTP connection to an OpenTelemetry collector, used for both traces and metrics.
//!
//! `opentelemetry-otlp` cannot replace this module, because its exporter accepts only the SDK's own spans and metrics.
//! Towpath's record spans are already encoded, and the SDK's metric data has no public constructor. That exporter also
//! ignores `OTEL_EXPORTER_OTLP_CERTIFICATE`.

use std::io::{self, Write as _};
use std::sync::{Arc, Once};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::uri::PathAndQuery;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use prost::Message;
use reqwest::redirect::Policy;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::time::Instant;
use tonic::Code;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic_prost::ProstCodec;
use towpath_backoff::Backoff;
use towpath_tls_roots::{Verification, Verifier};
use towpath_types::Chain;

use crate::settings::{Protocol, Target};

const USER_AGENT: &str = concat!("towpath/", env!("CARGO_PKG_VERSION"));
/// The backoff between retries of one request.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(400));
const MAX_RETRIES: u32 = 3;
/// The status codes that OTLP defines as retryable. Collectors that are low on memory return `ResourceExhausted`.
const RETRYABLE_CODES: [Code; 7] = [
    Code::Cancelled,
    Code::DeadlineExceeded,
    Code::ResourceExhausted,
    Code::Aborted,
    Code::OutOfRange,
    Code::Unavailable,
    Code::DataLoss,
];
const RETRYABLE_STATUSES: [u16; 4] = [429, 502, 503, 504];

const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// The error from creating an exporter.
#[derive(Debug, thiserror::Error)]
pub enum ExporterError {
    #[error("the variable `{variable}` names `{file}`, which cannot be read as a certificate in PEM")]
    Certificate {
        variable: &'static str,
        file: String,
        source: io::Error,
    },
    #[error("the collector at {url} cannot be used")]
    Target {
        url: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

#[derive(Debug)]
pub(crate) struct Collector {
    target: Target,
    /// The gRPC method that receives this signal.
    method: &'static str,
    client: Client,
    rejection_logged: Once,
}

/// OTLP's response to an export, which has the same fields for traces and metrics.
#[derive(Clone, Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, Message)]
struct PartialSuccess {
    /// The number of spans or data points that the collector dropped.
    #[prost(int64, tag = "1")]
    rejected: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

#[derive(Debug)]
enum Client {
    Grpc(Grpc<Channel>),
    Http(reqwest::Client),
}

/// The error from one attempt to send a request.
struct SendError {
    cause: String,
    /// The minimum delay before a retry, or `None` if the error is not retryable.
    retry_after: Option<Duration>,
}

impl Collector {
    /// Creates the client without connecting. Must be called inside a Tokio runtime.
    pub(crate) fn new(target: &Target, method: &'static str) -> Result<Self, ExporterError> {
        let verifier = verifier(target)?;
        let client = match target.protocol {
            Protocol::Grpc => grpc_client(target, verifier).map(Client::Grpc).map_err(Box::from),
            Protocol::Http => http_client(target, verifier).map(Client::Http).map_err(Box::from),
        };
        let url = target.url.to_string();
        Ok(Self {
            target: target.clone(),
            method,
            client: client.map_err(|source| ExporterError::Target { url, source })?,
            rejection_logged: Once::new(),
        })
    }

    /// The collector's URL. It contains no credentials, so it is safe to log.
    pub(crate) fn url(&self) -> &url::Url {
        &self.target.url
    }

    /// Sends a request, retrying briefly on retryable errors. On failure, returns the last error message.
    pub(crate) async fn send(&self, request: impl Message + Clone + 'static) -> Result<(), String> {
        let began = Instant::now();
        for retries in 0..MAX_RETRIES {
            let Err(failure) = self.attempt(request.clone()).await else {
                return Ok(());
            };
            let left = self.target.timeout.saturating_sub(began.elapsed());
            let pause = failure
                .retry_after
                .map(|asked| asked.max(RETRY_BACKOFF.wait_after(retries)));
            tokio::time::sleep(pause.filter(|&pause| pause < left).ok_or(failure.cause)?).await;
        }
        self.attempt(request).await.map_err(|failure| failure.cause)
    }

    async fn attempt(&self, request: impl Message + 'static) -> Result<(), SendError> {
        let response = match &self.client {
            Client::Grpc(client) => self.call(client.clone(), request).await?,
            Client::Http(client) => self.post(client, request.encode_to_vec()).await?,
        };
        // OTLP forbids retrying a request that was partly accepted.
        if let Some(PartialSuccess {
            rejected: rejected @ 1..,
            error_message: reason,
        }) = response.partial_success
        {
            self.rejection_logged.call_once(|| {
                tracing::warn!(collector = %self.url(), rejected, reason, "the collector rejects some spans or data points; this is logged once");
            });
        }
        Ok(())
    }

    async fn call<M: Message + 'static>(
        &self,
        mut client: Grpc<Channel>,
        request: M,
    ) -> Result<Response, SendError> {
        let mut request = tonic::Request::new(request);
        *request.metadata_mut() = MetadataMap::from_headers(self.target.headers.clone());
        client
            .ready()
            .await
            .map_err(|error| SendError::new(&error, true))?;
        let method = PathAndQuery::from_static(self.method);
        match client
            .unary(request, method, ProstCodec::<M, Response>::default())
            .await
        {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(SendError::new(&status, RETRYABLE_CODES.contains(&status.code()))),
        }
    }

    async fn post(&self, client: &reqwest::Client, mut body: Vec<u8>) -> Result<Response, SendError> {
        let mut post = client
            .post(self.target.url.clone())
            .headers(self.target.headers.clone())
            .header(CONTENT_TYPE, "application/x-protobuf");
        if self.target.is_compressed {
            body = gzip(&body).map_err(|error| SendError::new(&error, false))?;
            post = post.header(CONTENT_ENCODING, "gzip");
        }

        let answer = post.body(body).send().await;
        let answer = answer.map_err(|error| SendError::new(&error.without_url(), true))?;
        let status = answer.status();
        let asked = answer.headers().get(RETRY_AFTER);
        let seconds = asked.and_then(|seconds| seconds.to_str().ok()?.parse().ok());

        // The body of an error is read too, so that the connection can be reused.
        let body = answer.bytes().await.unwrap_or_default();
        if status.is_success() {
            return Ok(Response::decode(body).unwrap_or_default());
        }

        let is_retryable = RETRYABLE_STATUSES.contains(&status.as_u16());
        Err(SendError {
            cause: format!("the collector answers {status}"),
            retry_after: is_retryable.then(|| Duration::from_secs(seconds.unwrap_or(0))),
        })
    }
}

impl SendError {
    fn new(error: &dyn std::error::Error, is_retryable: bool) -> Self {
        Self {
            cause: Chain(error).to_string(),
            retry_after: is_retryable.then_some(Duration::ZERO),
        }
    }
}

/// Converts the SDK resource that describes this process to its OTLP message.
pub(crate) fn to_otlp_resource(resource: &opentelemetry_sdk::Resource) -> Resource {
    Resource {
        attributes: ResourceAttributesWithSchema::from(resource).attributes.0,
        ..Resource::default()
    }
}

fn gzip(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(plain)?;
    gzip.finish()
}

/// Returns a verifier that trusts the default roots and the configured certificates.
fn verifier(target: &Target) -> Result<Verifier, ExporterError> {
    let Some((variable, file)) = &target.certificate else {
        return Ok(Verifier::new(None, Verification::Full).expect("there is no trust store to parse"));
    };
    let read = || {
        let pem = std::fs::read(file)?;
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        let certificates = certificates.map_err(io::Error::other)?;
        if certificates.is_empty() {
            return Err(io::Error::other(format!("it has no line `{PEM_BEGIN}`")));
        }
        Verifier::with_additional_roots(&certificates).map_err(io::Error::other)
    };
    read().map_err(|source| ExporterError::Certificate {
        variable,
        file: file.clone(),
        source,
    })
}

fn grpc_client(target: &Target, verifier: Verifier) -> Result<Grpc<Channel>, tonic::transport::Error> {
    let mut endpoint = Endpoint::from_shared(target.url.to_string())?
        .user_agent(USER_AGENT)?
        .connect_timeout(target.timeout)
        .timeout(target.timeout);
    if target.url.scheme() == "https" {
        endpoint = endpoint.tls_config_with_verifier(ClientTlsConfig::new(), Arc::new(verifier))?;
    }
    let client = Grpc::new(endpoint.connect_lazy());
    Ok(if target.is_compressed {
        // Accept compressed responses too, because collectors compress the response if the request was compressed.
        client
            .send_compressed(CompressionEncoding::Gzip)
            .accept_compressed(CompressionEncoding::Gzip)
    } else {
        client
    })
}

fn http_client(target: &Target, verifier: Verifier) -> Result<reqwest::Client, reqwest::Error> {
    // Follow only redirects that keep the method and body. Others would turn the request into a GET without the data,
    // and the data would wrongly count as delivered.
    let redirects = Policy::custom(|attempt| match attempt.status().as_u16() {
        307 | 308 => Policy::default().redirect(attempt),
        _ => attempt.stop(),
    });
    reqwest::Client::builder()
        .user_agent(USER_AGENT)
        .timeout(target.timeout)
        .redirect(redirects)
        .tls_backend_preconfigured(verifier.into_client_builder().with_no_client_auth())
        .build()
}
