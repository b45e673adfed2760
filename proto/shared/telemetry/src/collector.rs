//! The gRPC or HTTP connection to an OpenTelemetry collector, used for both traces and metrics.
//!
//! `opentelemetry-otlp` cannot replace it. That exporter accepts only the SDK's own spans and metrics: record spans are
//! already encoded, and the SDK's metric data has no public constructor. It also ignores
//! `OTEL_EXPORTER_OTLP_CERTIFICATE`.

use std::io::Write as _;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::uri::PathAndQuery;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use prost::Message;
use tokio::time::Instant;
use tonic::Code;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic_prost::ProstCodec;
use towpath_tls_roots::{default_root_store, default_roots};
use towpath_types::Chain;

use crate::settings::{Protocol, Target};

/// The backoff between retries of one request.
const RETRY_BACKOFFS: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(400),
];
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
        #[source]
        source: std::io::Error,
    },
    #[error("the collector at {url} cannot be used")]
    Target {
        url: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

#[derive(Debug)]
pub(crate) struct Collector {
    target: Target,
    /// The gRPC method that receives this signal.
    method: &'static str,
    client: Client,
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
        let certificate = certificate(target)?;
        let client = match target.protocol {
            Protocol::Grpc => grpc_client(target, certificate)
                .map(Client::Grpc)
                .map_err(Box::from),
            Protocol::Http => http_client(target, certificate)
                .map(Client::Http)
                .map_err(Box::from),
        };
        let url = target.url.to_string();
        Ok(Self {
            target: target.clone(),
            method,
            client: client.map_err(|source| ExporterError::Target { url, source })?,
        })
    }

    /// The collector's URL. It contains no credentials, so it is safe to log.
    pub(crate) fn url(&self) -> &url::Url {
        &self.target.url
    }

    /// Sends a request, retrying briefly on retryable errors. On failure, returns the last error message.
    pub(crate) async fn send(&self, request: impl Message + Clone + 'static) -> Result<(), String> {
        let began = Instant::now();
        for pause in RETRY_BACKOFFS {
            let Err(failure) = self.attempt(request.clone()).await else {
                return Ok(());
            };
            let left = self.target.timeout.saturating_sub(began.elapsed());
            let pause = failure.retry_after.map(|asked| asked.max(pause));
            tokio::time::sleep(pause.filter(|&pause| pause < left).ok_or(failure.cause)?).await;
        }
        self.attempt(request).await.map_err(|failure| failure.cause)
    }

    async fn attempt(&self, request: impl Message + 'static) -> Result<(), SendError> {
        match &self.client {
            Client::Grpc(client) => self.call(client.clone(), request).await,
            Client::Http(client) => self.post(client, request.encode_to_vec()).await,
        }
    }

    async fn call<M: Message + 'static>(
        &self,
        mut client: Grpc<Channel>,
        request: M,
    ) -> Result<(), SendError> {
        let mut request = tonic::Request::new(request);
        *request.metadata_mut() = MetadataMap::from_headers(self.target.headers.clone());
        client
            .ready()
            .await
            .map_err(|error| SendError::new(&error, true))?;
        let method = PathAndQuery::from_static(self.method);
        match client
            .unary(request, method, ProstCodec::<M, ()>::default())
            .await
        {
            Ok(_) => Ok(()),
            Err(status) => Err(SendError::new(&status, RETRYABLE_CODES.contains(&status.code()))),
        }
    }

    async fn post(&self, client: &reqwest::Client, mut body: Vec<u8>) -> Result<(), SendError> {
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
        // Read the body, so that the connection can be reused.
        let _body: Option<Bytes> = answer.bytes().await.ok();
        if status.is_success() {
            return Ok(());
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

fn gzip(plain: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(plain)?;
    gzip.finish()
}

/// Reads the CA certificate to trust in addition to the default roots, if one is configured.
fn certificate(target: &Target) -> Result<Option<Vec<u8>>, ExporterError> {
    let Some((variable, file)) = &target.certificate else {
        return Ok(None);
    };
    let unreadable = |source| ExporterError::Certificate {
        variable,
        file: file.clone(),
        source,
    };
    let pem = std::fs::read(file).map_err(unreadable)?;
    // TLS libraries skip what they cannot parse, so a wrong file would add no authority and give no error.
    if !String::from_utf8_lossy(&pem).contains(PEM_BEGIN) {
        return Err(unreadable(std::io::Error::other(format!(
            "it has no line `{PEM_BEGIN}`"
        ))));
    }
    Ok(Some(pem))
}

fn grpc_client(
    target: &Target,
    certificate: Option<Vec<u8>>,
) -> Result<Grpc<Channel>, tonic::transport::Error> {
    let mut endpoint = Endpoint::from_shared(target.url.to_string())?
        .connect_timeout(target.timeout)
        .timeout(target.timeout);
    if target.url.scheme() == "https" {
        let mut tls = ClientTlsConfig::new().trust_anchors(default_root_store().roots.clone());
        if let Some(pem) = certificate {
            tls = tls.ca_certificate(Certificate::from_pem(pem));
        }
        endpoint = endpoint.tls_config(tls)?;
    }
    let client = Grpc::new(endpoint.connect_lazy());
    Ok(if target.is_compressed {
        // Collectors compress the response if the request was compressed.
        client
            .send_compressed(CompressionEncoding::Gzip)
            .accept_compressed(CompressionEncoding::Gzip)
    } else {
        client
    })
}

fn http_client(target: &Target, certificate: Option<Vec<u8>>) -> Result<reqwest::Client, reqwest::Error> {
    let mut client = reqwest::Client::builder()
        .timeout(target.timeout)
        .tls_built_in_root_certs(false);
    for root in default_roots() {
        client = client.add_root_certificate(reqwest::Certificate::from_der(root)?);
    }
    if let Some(pem) = certificate {
        client = client.add_root_certificate(reqwest::Certificate::from_pem(&pem)?);
    }
    client.build()
}
