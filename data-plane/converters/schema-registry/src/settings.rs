//! The registry configuration, parsed once into validated types.

mod login;

use std::time::Duration;

use towpath_connect::{ConfigDef, ConfigMap, ConnectorError, ConverterRole, ParsedConfig, Password, Result};
use towpath_http_client::{Proxy, ProxyServer, Tls, Verification};
use url::Url;
use uuid::Uuid;

pub(crate) use login::Login;

use crate::keys::{CLIENT_PREFIX, NO_CONTEXT, config_keys, without_prefixes};
use crate::subject::{Strategy, side};
use crate::wire::SchemaId;

const SCHEMA_ID: &str = "io.confluent.kafka.serializers.schema.id.";

/// Settings for connecting to the registry.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    /// The registry URLs, with credentials removed.
    pub(crate) urls: Vec<Url>,
    pub(crate) login: Login,
    /// Additional request headers, whose values may be secrets.
    pub(crate) headers: Vec<(String, Password)>,
    pub(crate) randomize_urls: bool,
    pub(crate) proxy: Proxy,
    pub(crate) tls: Tls,
    pub(crate) connect_timeout: Duration,
    pub(crate) read_timeout: Duration,
    pub(crate) max_retries: u32,
    pub(crate) first_wait: Duration,
    pub(crate) longest_wait: Duration,
}

/// Which schema a value is written with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteWith {
    /// The value's own schema, which is registered if it is new.
    Registered,
    /// The value's own schema, which must already be registered.
    Known,
    /// The schema with this ID. If `strict` is set, it must be able to read data written with the value's own schema.
    Fixed {
        id: SchemaId,
        strict: bool,
    },
    Latest {
        strict: bool,
    },
    /// The latest schema whose metadata has these key-value pairs.
    LatestWith(Vec<(String, String)>),
}

/// The source of a message's schema ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IdFrom {
    /// A header if present, otherwise the payload prefix.
    HeaderOrPrefix,
    Prefix,
    /// The configuration supplies the ID and message indexes, because messages carry none.
    Configuration(SchemaId, Vec<i32>),
}

/// The registry settings other than those of the connection.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) role: ConverterRole,
    pub(crate) subjects: Strategy,
    pub(crate) write_with: WriteWith,
    /// The reader schema to use: `Latest` or `LatestWith`. With any other value, the writer schema is used.
    pub(crate) read_as: Option<WriteWith>,
    pub(crate) normalize: bool,
    pub(crate) id_in_header: bool,
    pub(crate) id_from: IdFrom,
    /// The capacity of the lookup caches.
    pub(crate) cache_size: usize,
    /// How long the latest schema is cached. `None` means forever.
    pub(crate) latest_ttl: Option<Duration>,
}

/// # Errors
/// `Config` if a key is invalid or unsupported.
pub(crate) fn read(config: &ConfigMap, role: ConverterRole) -> Result<(Connection, Settings)> {
    let config = &without_prefixes(config);
    let parsed = config_keys(ConfigDef::new()).parse(config)?;
    for (key, supported) in [
        ("rule.executors", parsed.list("rule.executors").is_empty()),
        (
            "context.name.strategy",
            parsed.string("context.name.strategy") == NO_CONTEXT,
        ),
    ] {
        if !supported {
            return Err(ConnectorError::config(format!(
                "`{key}` is not supported: remove it"
            )));
        }
    }
    Ok((connection(config, &parsed)?, settings(&parsed, role)?))
}

fn settings(parsed: &ParsedConfig, role: ConverterRole) -> Result<Settings> {
    let own = |name: &str| format!("{}.{name}", side(role));
    let strategy_key = own("subject.name.strategy");
    let subjects = Strategy::from_class(
        parsed.string(&strategy_key),
        parsed.optional_string("subject.name.strategy.fallback.type"),
        parsed.optional_string("subject.name.strategy.kafka.cluster.id"),
    )
    .map_err(|problem| ConnectorError::config(format!("`{strategy_key}`: {problem}")))?;

    let latest = latest(parsed)?;
    let id_in_header = match class(parsed, &own("schema.id.serializer")) {
        "PrefixSchemaIdSerializer" => false,
        "HeaderSchemaIdSerializer" => true,
        _ => {
            return Err(unknown_class(
                &own("schema.id.serializer"),
                "PrefixSchemaIdSerializer or HeaderSchemaIdSerializer",
            ));
        }
    };

    Ok(Settings {
        role,
        subjects,
        write_with: write_with(parsed, latest.as_ref())?,
        read_as: latest,
        normalize: parsed.boolean("normalize.schemas"),
        id_in_header,
        id_from: id_from(parsed, &own("schema.id.deserializer"))?,
        // `max.schemas.per.subject` is a per-subject limit, but all subjects share this cache, so scale it up. Most
        // subjects have only one or two schemas.
        cache_size: parsed
            .count("max.schemas.per.subject")
            .max(parsed.count("latest.cache.size"))
            .saturating_mul(16),
        latest_ttl: u64::try_from(parsed.long("latest.cache.ttl.sec"))
            .ok()
            .map(Duration::from_secs),
    })
}

fn latest(parsed: &ParsedConfig) -> Result<Option<WriteWith>> {
    const KEY: &str = "use.latest.with.metadata";
    if let Some(text) = non_empty_value(parsed, KEY) {
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=')?;
            Some((name.trim().to_owned(), value.trim().to_owned()))
        };
        let pairs: Option<Vec<_>> = text.split(',').map(pair).collect();
        let pairs = pairs.ok_or_else(|| {
            ConnectorError::config(format!("`{KEY}` must look like `name=value,other=value`"))
        })?;
        return Ok(Some(WriteWith::LatestWith(pairs)));
    }
    let strict = parsed.boolean("latest.compatibility.strict");
    Ok(parsed
        .boolean("use.latest.version")
        .then_some(WriteWith::Latest { strict }))
}

/// Selects the write schema, checking the keys in the same order as Confluent's serializers.
fn write_with(parsed: &ParsedConfig, latest: Option<&WriteWith>) -> Result<WriteWith> {
    if parsed.boolean("auto.register.schemas") {
        return Ok(WriteWith::Registered);
    }
    let strict = parsed.boolean("id.compatibility.strict");
    if let Some(id) = fixed_schema_id(parsed)? {
        return Ok(WriteWith::Fixed { id, strict });
    }
    Ok(latest.cloned().unwrap_or(WriteWith::Known))
}

/// Returns the ID from `use.schema.id` or `use.schema.guid`.
fn fixed_schema_id(parsed: &ParsedConfig) -> Result<Option<SchemaId>> {
    if let Ok(id @ 0..) = i32::try_from(parsed.long("use.schema.id")) {
        return Ok(Some(SchemaId::Id(id)));
    }
    let Some(guid) = non_empty_value(parsed, "use.schema.guid") else {
        return Ok(None);
    };
    let guid = Uuid::parse_str(guid).map_err(|cause| {
        ConnectorError::config("`use.schema.guid` must look like 89791762-2336-4186-9674-299b90a802e2")
            .with_source(cause)
    })?;
    Ok(Some(SchemaId::Guid(guid.into_bytes())))
}

fn id_from(parsed: &ParsedConfig, key: &str) -> Result<IdFrom> {
    match class(parsed, key) {
        "DualSchemaIdDeserializer" => Ok(IdFrom::HeaderOrPrefix),
        "PrefixSchemaIdDeserializer" => Ok(IdFrom::Prefix),
        "ConfigSchemaIdDeserializer" => {
            let id = fixed_schema_id(parsed)?.ok_or_else(|| {
                ConnectorError::config(format!(
                    "`{key}` is ConfigSchemaIdDeserializer, so `use.schema.id` or `use.schema.guid` must be set"
                ))
            })?;
            let indexes = non_empty_value(parsed, "use.message.indexes").unwrap_or("0");
            let indexes: Result<Vec<i32>, _> = indexes.split(',').map(|index| index.trim().parse()).collect();
            let indexes = indexes.map_err(|cause| {
                ConnectorError::config("`use.message.indexes` must be numbers, separated by commas")
                    .with_source(cause)
            })?;
            Ok(IdFrom::Configuration(id, indexes))
        }
        _ => Err(unknown_class(
            key,
            "DualSchemaIdDeserializer, PrefixSchemaIdDeserializer or ConfigSchemaIdDeserializer",
        )),
    }
}

/// Returns the simple name of a Confluent class. Other class names are returned unchanged.
fn class<'a>(parsed: &'a ParsedConfig, key: &str) -> &'a str {
    let class = parsed.string(key);
    class.strip_prefix(SCHEMA_ID).unwrap_or(class)
}

fn unknown_class(key: &str, known: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "`{key}` names an unsupported class; it must be {SCHEMA_ID}{known}"
    ))
}

/// Returns a key's value if it is set and not empty.
fn non_empty_value<'a>(parsed: &'a ParsedConfig, key: &str) -> Option<&'a str> {
    parsed.optional_string(key).filter(|text| !text.is_empty())
}

fn connection(config: &ConfigMap, parsed: &ParsedConfig) -> Result<Connection> {
    let (urls, users) = login::take_users(parsed.list("schema.registry.url"))?;
    let host = parsed.string("proxy.host");
    let port = parsed.long("proxy.port");

    let headers = config.with_prefix("request.header.");
    let headers = headers.iter().filter_map(|(name, value)| Some((name, value?)));

    let login = Login::read(config, parsed, users)?;
    let pool = non_empty_value(parsed, "bearer.auth.identity.pool.id").or(login.identity_pool());
    let of_bearers = [
        (
            "target-sr-cluster",
            non_empty_value(parsed, "bearer.auth.logical.cluster"),
        ),
        ("Confluent-Identity-Pool-Id", pool),
    ];
    let of_bearers = of_bearers
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));

    Ok(Connection {
        urls,
        headers: of_bearers
            .chain(headers)
            .map(|(name, value)| (name.to_owned(), Password::new(value)))
            .collect(),
        login,
        randomize_urls: parsed.boolean("schema.registry.url.randomize"),
        proxy: if host.is_empty() || port <= 0 {
            Proxy::Direct
        } else {
            Proxy::Server(ProxyServer {
                host_key: "proxy.host",
                host: host.to_owned(),
                port,
                credentials: None,
            })
        },
        tls: tls(config)?,
        connect_timeout: parsed.duration_ms("http.connect.timeout.ms"),
        read_timeout: parsed.duration_ms("http.read.timeout.ms"),
        max_retries: u32::try_from(parsed.long("max.retries")).unwrap_or(u32::MAX),
        first_wait: parsed.duration_ms("retries.wait.ms"),
        longest_wait: parsed.duration_ms("retries.max.wait.ms"),
    })
}

fn tls(config: &ConfigMap) -> Result<Tls> {
    let get = |key: &str| config.get(key).map(str::trim);
    let verification = match get(&format!("{CLIENT_PREFIX}ssl.endpoint.identification.algorithm")) {
        Some("" | "none") => Verification::WithoutHostName,
        _ => Verification::Full,
    };
    Ok(Tls::read(
        CLIENT_PREFIX,
        |key| get(key).filter(|text| !text.is_empty()),
        verification,
    )?)
}

#[cfg(test)]
mod tests;
