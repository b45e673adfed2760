//! The settings for connecting and for bulk requests, read from either Confluent's or Aiven's keys.

pub mod keys;
pub mod tls;
mod valid;

use std::time::Duration;

use towpath_connect::{ConfigMap, ConnectorError, ParsedConfig, Result};
use towpath_http_client::{Credentials, Proxy, ProxyServer, Tls};
use url::Url;

use crate::flavour::Flavour;
use crate::login::Login;

#[derive(Clone, Debug)]
pub struct Connection {
    pub urls: Vec<Url>,
    pub login: Login,
    pub proxy: Proxy,
    pub tls: Tls,
    pub compression: bool,
    pub connect_timeout: Duration,
    pub read_timeout: Duration,
    /// The upper limit for a bulk's read timeout, which doubles after each request that times out.
    pub max_read_timeout: Duration,
    /// How long idle connections stay open. `None` means indefinitely.
    pub idle_timeout: Option<Duration>,
    pub max_retries: u32,
    pub retry_backoff: Duration,
}

/// Settings for batching records into bulk requests.
#[derive(Clone, Debug)]
pub struct Batching {
    pub records: usize,
    pub bytes: usize,
    pub in_flight: usize,
    pub buffered: usize,
    pub buffered_bytes: usize,
    pub linger: Duration,
    pub flush_timeout: Duration,
    pub synchronous: bool,
}

pub fn read_connection(flavour: Flavour, config: &ConfigMap, parsed: &ParsedConfig) -> Result<Connection> {
    let url = |text: &String| {
        valid::parse_url(text.trim_end_matches('/')).map_err(|cause| {
            ConnectorError::config("`connection.url` contains an invalid URL").with_source(cause)
        })
    };
    let proxy = match parsed.string("proxy.host") {
        "" => Proxy::Direct,
        host => Proxy::Server(ProxyServer {
            host_key: "proxy.host",
            host: host.to_owned(),
            port: parsed.long("proxy.port"),
            credentials: credentials(parsed, "proxy.username", "proxy.password"),
        }),
    };

    let milliseconds = |key: &str| parsed.duration_ms(key);
    // In the Java connectors, a timeout of 0 means none. Here it falls back to `flush.timeout.ms`.
    let or_flush_timeout = |key: &str| match milliseconds(key) {
        Duration::ZERO => milliseconds("flush.timeout.ms"),
        limit => limit,
    };

    Ok(Connection {
        urls: parsed
            .list("connection.url")
            .iter()
            .map(url)
            .collect::<Result<_>>()?,
        login: Login::read(flavour, config)?,
        proxy,
        tls: tls::read(flavour, config)?,
        compression: parsed.boolean("connection.compression"),
        connect_timeout: or_flush_timeout("connection.timeout.ms"),
        read_timeout: or_flush_timeout("read.timeout.ms"),
        max_read_timeout: milliseconds("flush.timeout.ms").max(or_flush_timeout("read.timeout.ms")),
        idle_timeout: u64::try_from(parsed.long("max.connection.idle.time.ms"))
            .ok()
            .map(Duration::from_millis),
        max_retries: u32::try_from(parsed.long("max.retries")).unwrap_or(u32::MAX),
        retry_backoff: milliseconds("retry.backoff.ms"),
    })
}

fn credentials(parsed: &ParsedConfig, user: &str, password: &str) -> Option<Credentials> {
    let user = Some(parsed.string(user)).filter(|user| !user.is_empty())?;
    Some(Credentials {
        user: user.to_owned(),
        password: parsed.password(password)?.clone(),
    })
}

pub fn read_batching(parsed: &ParsedConfig) -> Batching {
    Batching {
        records: parsed.count("batch.size").max(1),
        bytes: match usize::try_from(parsed.long("bulk.size.bytes")) {
            Ok(bytes) => bytes,
            Err(_) => usize::MAX,
        },
        in_flight: parsed.count("max.in.flight.requests").max(1),
        buffered: parsed.count("max.buffered.records").max(1),
        buffered_bytes: parsed.count("max.buffered.bytes").max(1),
        linger: parsed.duration_ms("linger.ms"),
        flush_timeout: parsed.duration_ms("flush.timeout.ms"),
        synchronous: parsed.boolean("flush.synchronously"),
    }
}
