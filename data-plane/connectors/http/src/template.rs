//! Templates with `${topic}`, `${key}` and `${field.name}` placeholders. In a URL, values are escaped so that a record
//! cannot change the host, escape the path or add a query parameter.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use reqwest::Url;
use towpath_connect::data::java_text;
use towpath_connect::{ConnectRecord, ConnectorError, Result, Value};

/// The characters to percent-encode: all except the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// The maximum URL length. It is above what servers accept and below the HTTP library's limit.
const MAX_URL_BYTES: usize = 32 * 1024;

pub(crate) struct Template {
    head: String,
    /// Each placeholder's name, with the text that follows it.
    parts: Vec<(String, String)>,
}

pub(crate) struct UrlTemplate(Template);

impl Template {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut pieces = text.split("${");
        let head = pieces.next().unwrap_or_default().to_owned();
        let parts = pieces.map(|piece| match piece.split_once('}') {
            Some((name, _)) if name.contains(':') => {
                Err("has a reference that no config provider has resolved; check its provider, path and key")
            }
            Some((name, tail)) if !name.is_empty() => Ok((name.to_owned(), tail.to_owned())),
            _ => Err("has an incomplete placeholder; write `${topic}`, `${key}` or `${field.name}`"),
        });
        Ok(Self {
            head,
            parts: parts.collect::<Result<_, _>>()?,
        })
    }

    /// Returns the values of the placeholders for this record.
    pub(crate) fn values(&self, record: &ConnectRecord) -> Vec<Option<Vec<u8>>> {
        self.parts.iter().map(|(name, _)| lookup(name, record)).collect()
    }
}

impl UrlTemplate {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let template = Template::parse(text)?;
        let after_scheme = template.head.split_once("://").map_or("", |(_, rest)| rest);
        if !template.parts.is_empty()
            && !after_scheme
                .trim_start_matches(|c: char| !c.is_alphanumeric())
                .contains(['/', '?'])
        {
            return Err("may have placeholders only after the host, as in `https://example.com/${topic}`");
        }
        http_url(&template.head)?;
        Ok(Self(template))
    }

    pub(crate) fn uses_key_or_value(&self) -> bool {
        self.0.parts.iter().any(|(name, _)| name != "topic")
    }

    pub(crate) fn uses_key(&self) -> bool {
        self.0.parts.iter().any(|(name, _)| name == "key")
    }

    pub(crate) fn fill(&self, record: &ConnectRecord) -> Result<Url> {
        let mut url = self.0.head.clone();
        for (name, tail) in &self.0.parts {
            let unusable = |what| {
                ConnectorError::data(format!(
                    "the URL needs `${{{name}}}`, which in this record is {what}"
                ))
            };
            let value = lookup(name, record).ok_or_else(|| unusable("missing or null"))?;
            // In a path, an empty value, `.` or `..` would address a parent resource, even when escaped.
            if !url.contains('?') && matches!(&value[..], b"" | b"." | b"..") {
                return Err(unusable("empty, `.` or `..`"));
            }
            url.extend(percent_encode(&value, ESCAPED));
            url.push_str(tail);
        }
        http_url(&url).map_err(|rest| ConnectorError::data(format!("the URL for this record {rest}")))
    }

    /// Like [`Self::fill`], but appends the key to the path if the URL has no `${key}`. Without the key, the URL would
    /// address the whole collection.
    pub(crate) fn fill_with_key(&self, record: &ConnectRecord) -> Result<Url> {
        let url = self.fill(record)?;
        if self.uses_key() {
            return Ok(url);
        }
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let base = url.as_str().split(['?', '#']).next().unwrap_or_default();
        let template = Template {
            head: format!("{}/", base.trim_end_matches('/')),
            parts: vec![("key".to_owned(), query)],
        };
        Self(template).fill(record)
    }
}

pub(crate) fn http_url(text: &str) -> Result<Url, &'static str> {
    match Url::parse(text) {
        Ok(url) if url.as_str().len() > MAX_URL_BYTES => Err("must not be longer than 32 kB"),
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        _ => Err("must be an http or https URL, such as `https://example.com/events`"),
    }
}

pub(crate) fn lookup(name: &str, record: &ConnectRecord) -> Option<Vec<u8>> {
    match name {
        "topic" => Some(record.topic.as_bytes().to_vec()),
        "key" => plain(&record.key),
        path => plain(
            path.split('.')
                .try_fold(&record.value, |value, name| match value.as_struct() {
                    Some(fields) => fields.get(name).ok(),
                    None => value.as_map()?.get(name),
                })?,
        ),
    }
}

/// Returns bytes unchanged, `None` for null, and any other value formatted as in Java.
pub(crate) fn plain(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Null => None,
        Value::Bytes(bytes) => Some(bytes.to_vec()),
        other => Some(java_text::to_string(other).into_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{ConnectRecord, UrlTemplate, Value};

    #[test]
    fn unresolved_config_provider_reference_in_the_url_is_rejected() {
        assert!(UrlTemplate::parse("http://api.invalid/${file:/secrets:tokn}").is_err());
    }

    proptest! {
        #[test]
        fn record_key_is_escaped_as_one_path_segment_or_query_value(key in r"[./\\?#&=%2e@+ é\n${}]{0,6}|\.\.?") {
            let mut record = ConnectRecord::of_value("t".into(), None, Value::Null);
            record.key = key.as_str().into();
            let url = UrlTemplate::parse("http://api.invalid/a/${key}/b?k=${key}").unwrap().fill(&record);
            prop_assert_eq!(url.is_err(), ["", ".", ".."].contains(&key.as_str()));
            if let Ok(url) = url {
                let decode = |part| percent_encoding::percent_decode_str(part).decode_utf8_lossy();
                prop_assert_eq!(url.path().split('/').map(decode).collect::<Vec<_>>(), ["", "a", &key, "b"]);
                prop_assert_eq!(url.query_pairs().into_owned().collect::<Vec<_>>(), [("k".to_owned(), key)]);
            }
        }
    }
}
