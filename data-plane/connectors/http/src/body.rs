//! Request bodies: serializes record values and joins them into batches.

use bytes::Bytes;
use towpath_connect::config_def::Default;
use towpath_connect::pattern::{Replacement, SearchPattern};
use towpath_connect::{ConnectRecord, ConnectorError, Result, Value};
use towpath_connector_kit::{ConnectorClass, SettingError};
use towpath_json::{DecimalFormat, Format, Text};

use crate::keys::Flavour;
use crate::settings::{Values, split};
use crate::template::{lookup, plain};

const PATTERNS: &str = "regex.patterns";

pub(crate) struct BodyFormat {
    style: Style,
    has_numeric_decimals: bool,
}

enum Style {
    /// Plain text, with regex patterns and their replacements.
    Text(Vec<(SearchPattern, Replacement)>),
    Json,
    /// Aiven's format: strings and bytes unchanged, anything else as JSON.
    ByType,
}

#[derive(Default)]
pub(crate) struct Framing {
    pub(crate) max_records: usize,
    prefix: String,
    separator: String,
    suffix: String,
    frames_single_records: bool,
}

impl BodyFormat {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let style = match values.flavour {
            Flavour::Aiven => Style::ByType,
            Flavour::Confluent if values.is("request.body.format", "json") => Style::Json,
            Flavour::Confluent => Style::Text(rewrites(values)?),
        };
        Ok(Self {
            style,
            has_numeric_decimals: ["decimal.format", "json.decimal.format"]
                .iter()
                .any(|key| values.is(key, "NUMERIC")),
        })
    }

    pub(crate) fn write(&self, record: &ConnectRecord) -> Result<Vec<u8>> {
        let text = || plain(&record.value).unwrap_or_default();
        match &self.style {
            Style::Text(rewrites) => rewrites.iter().try_fold(text(), |text, (pattern, replacement)| {
                rewrite(&text, pattern, replacement, record)
            }),
            Style::ByType if matches!(record.value, Value::String(_) | Value::Bytes(_)) => Ok(text()),
            Style::ByType | Style::Json => {
                let decimals = if self.has_numeric_decimals {
                    DecimalFormat::Numeric
                } else {
                    DecimalFormat::Base64
                };
                let format = Format {
                    decimals,
                    ..Format::LENIENT
                };
                let mut json = Text::default();
                format.write(&mut json, record.value_schema.as_deref(), &record.value)?;
                Ok(json.take())
            }
        }
    }
}

impl Framing {
    pub(crate) fn read(values: &Values<'_>) -> Self {
        if values.flavour == Flavour::Aiven && !values.flag("batching.enabled") {
            return Self {
                max_records: 1,
                ..Self::default()
            };
        }

        let accepts_old_spelling =
            values.flavour == Flavour::Confluent && !values.given.contains_key("batch.separator");
        let separator_key = if accepts_old_spelling {
            "batch.seperator"
        } else {
            "batch.separator"
        };

        let keys = values.flavour.keys();
        let untrimmed = |key| match keys.key(key).map(|key| &key.default) {
            Some(Default::Text(default)) => values.untrimmed(key).unwrap_or(default).to_owned(),
            Some(Default::Null | Default::Required) | None => String::new(),
        };
        let mut framing = Self {
            max_records: values.count("batch.max.size"),
            prefix: untrimmed("batch.prefix"),
            separator: untrimmed(separator_key),
            suffix: untrimmed("batch.suffix"),
            frames_single_records: true,
        };

        let is_default = framing.prefix.is_empty() && framing.suffix.is_empty() && framing.separator == ",";
        if is_default && values.is("request.body.format", "json") {
            framing.prefix.push('[');
            framing.suffix.push(']');
            framing.frames_single_records = values.flag("batch.json.as.array");
        }
        framing
    }

    pub(crate) fn join(&self, values: &[&[u8]]) -> Bytes {
        let joined = values.join(self.separator.as_bytes());
        if values.len() == 1 && !self.frames_single_records {
            return joined.into();
        }
        [self.prefix.as_bytes(), &joined, self.suffix.as_bytes()]
            .concat()
            .into()
    }
}

fn rewrites(values: &Values<'_>) -> Result<Vec<(SearchPattern, Replacement)>, SettingError> {
    const REPLACEMENTS: &str = "regex.replacements";
    if values.optional(PATTERNS).is_none() {
        return Ok(Vec::new());
    }
    let [patterns, replacements] = [PATTERNS, REPLACEMENTS].map(|key| split(values, key, "regex.separator"));
    if patterns.len() != replacements.len() {
        return Err(SettingError::new(
            REPLACEMENTS,
            "must have one replacement for each pattern",
        ));
    }
    let compile = |(pattern, replacement)| {
        let pattern = SearchPattern::compile(pattern)
            .map_err(|cause| SettingError::new(PATTERNS, format!("is not valid: {cause}")))?;
        let replacement = pattern.replacement(replacement, &["key", "topic"]).map_err(|_| {
            SettingError::new(REPLACEMENTS, r"refers to something other than a group, `${key}` or `${topic}`; write `\$` for `$` and `\\` for `\`")
        })?;
        Ok((pattern, replacement))
    };
    patterns.into_iter().zip(replacements).map(compile).collect()
}

fn rewrite(
    text: &[u8],
    pattern: &SearchPattern,
    replacement: &Replacement,
    record: &ConnectRecord,
) -> Result<Vec<u8>> {
    let error = || ConnectorError::data("`regex.patterns` could not be applied to the value");
    let text = str::from_utf8(text).map_err(|cause| error().with_source(cause))?;
    let variable =
        |name: &str| String::from_utf8_lossy(&lookup(name, record).unwrap_or_default()).into_owned();
    let replaced = pattern.replace_all(text, replacement, variable);
    Ok(replaced.map_err(|cause| error().with_source(cause))?.into_bytes())
}
