//! Encodes a record as a request target and a part of the request body.

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use towpath_connect::{ConnectRecord, ConnectorError, Result, SinkRecord};
use towpath_connector_kit::SettingError;
use tracing::info;

use crate::body::BodyFormat;
use crate::client::header_name;
use crate::settings::Values;
use crate::template::{Template, UrlTemplate, plain};

pub(crate) struct Message {
    pub(crate) target: Target,
    pub(crate) body: Vec<u8>,
}

/// The method, URL and headers of a request. Consecutive messages with the same target can be batched.
#[derive(Clone, PartialEq)]
pub(crate) struct Target {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: HeaderMap,
    /// Whether a part of the URL comes from the record's key or value.
    pub(crate) has_record_url: bool,
    batch_key: Vec<Option<Vec<u8>>>,
}

pub(crate) struct Encoder {
    method: Method,
    url: UrlTemplate,
    batch_key: Template,
    forwarded_headers: Vec<HeaderName>,
    format: BodyFormat,
    on_tombstone: OnTombstone,
}

#[derive(Clone, Copy)]
enum OnTombstone {
    Ignore,
    Log,
    Delete,
    Fail,
}

impl Encoder {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        const BATCH_KEY: &str = "batch.key.pattern";
        const FORWARDED: &str = "headers.from.record";
        let url_key = values.flavour.url_key();
        let method = [Method::PUT, Method::PATCH]
            .into_iter()
            .find(|method| values.is("request.method", method.as_str()));
        let forwarded = values
            .list(FORWARDED)
            .iter()
            .map(|name| header_name(FORWARDED, name));

        let url =
            UrlTemplate::parse(values.text(url_key)).map_err(|rest| SettingError::new(url_key, rest))?;
        crate::client::check_host(values, url_key, values.text(url_key))?;
        Ok(Self {
            method: method.unwrap_or(Method::POST),
            url,
            batch_key: Template::parse(values.text(BATCH_KEY))
                .map_err(|rest| SettingError::new(BATCH_KEY, rest))?,
            forwarded_headers: forwarded.collect::<Result<_, _>>()?,
            format: BodyFormat::read(values)?,
            on_tombstone: match values.text("behavior.on.null.values").to_lowercase().as_str() {
                "ignore" => OnTombstone::Ignore,
                "log" => OnTombstone::Log,
                "delete" => OnTombstone::Delete,
                _ => OnTombstone::Fail,
            },
        })
    }

    /// Whether each request replaces or changes the resource of its record's key.
    pub(crate) fn keeps_by_key(&self) -> bool {
        self.method != Method::POST && self.url.uses_key()
    }

    /// Encodes a record. Returns `None` for a tombstone that must be skipped.
    pub(crate) fn encode(&self, consumed: &SinkRecord) -> Result<Option<Message>> {
        let record = &consumed.record;
        let (method, body) = match record.value.is_null().then_some(self.on_tombstone) {
            None => (self.method.clone(), self.format.write(record)?),
            Some(OnTombstone::Delete) => (Method::DELETE, Vec::new()),
            Some(OnTombstone::Ignore) => return Ok(None),
            Some(OnTombstone::Log) => {
                let partition = consumed.original_partition();
                let offset = consumed.original_offset();
                info!(topic = %consumed.original_topic(), partition, offset, "tombstone skipped");
                return Ok(None);
            }
            Some(OnTombstone::Fail) => {
                return Err(ConnectorError::data(
                    "the value is null; filter out tombstones, or set `behavior.on.null.values` (Confluent's class)",
                ));
            }
        };

        let url = if method == Method::DELETE {
            self.url.fill_with_key(record)?
        } else {
            self.url.fill(record)?
        };
        let target = Target {
            has_record_url: method == Method::DELETE || self.url.uses_key_or_value(),
            method,
            url,
            headers: self.headers(record)?,
            batch_key: self.batch_key.values(record),
        };
        Ok(Some(Message { target, body }))
    }

    fn headers(&self, record: &ConnectRecord) -> Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        for name in &self.forwarded_headers {
            let last = record
                .headers
                .iter()
                .rfind(|header| header.key.eq_ignore_ascii_case(name.as_str()));
            if let Some(value) = last.and_then(|header| plain(&header.value)) {
                let value = HeaderValue::from_bytes(&value).map_err(|_| {
                    ConnectorError::data(format!(
                        "header \"{name}\" has a control character, which HTTP does not allow"
                    ))
                })?;
                headers.insert(name, value);
            }
        }
        Ok(headers)
    }
}
