//! Aiven's formats, which write the parts of a record selected by `format.output.fields` as a CSV line or a JSON
//! object.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use towpath_builtins::converters::JsonConverter;
use towpath_connect::{ConfigKey, Result, SinkRecord, Value};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{choice, flag, list, text};

use super::encoder::{File, Layout, Row, raw};
use super::lines::{Compression, Lines, joined, json, json_converter};
use crate::settings::Values;

#[derive(Clone, Copy)]
enum Field {
    Key,
    Value,
    Offset,
    Timestamp,
    Headers,
}

const FIELDS: [(&str, Field); 5] = [
    ("key", Field::Key),
    ("value", Field::Value),
    ("offset", Field::Offset),
    ("timestamp", Field::Timestamp),
    ("headers", Field::Headers),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Csv,
    CsvWithPlainValue,
    JsonObject,
    BareJson,
}

pub(super) struct Envelope {
    fields: Vec<(&'static str, Field)>,
    style: Style,
    converter: JsonConverter,
    layout: Arc<Layout>,
}

pub(super) fn keys() -> Vec<ConfigKey> {
    vec![
        text("format.output.type", "csv").doc("The format: `csv`, `json` or `jsonl`."),
        list("format.output.fields", "value").doc("The parts of a record to write."),
        choice("format.output.fields.value.encoding", &["base64", "none"]).doc("How `csv` writes values."),
        flag("format.output.envelope", true)
            .doc("Whether a single output field is wrapped in a JSON object."),
    ]
}

impl Envelope {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let key = "format.output.fields";
        let fields: Option<Vec<_>> = values
            .list(key)
            .iter()
            .map(|name| FIELDS.into_iter().find(|(known, _)| known == name))
            .collect();
        let fields = fields.filter(|fields| !fields.is_empty()).ok_or_else(|| {
            SettingError::new(
                key,
                "must list some of `key`, `value`, `offset`, `timestamp` and `headers`",
            )
        })?;

        let format = values.word("format.output.type");
        let style = match format.as_str() {
            "csv" if values.word("format.output.fields.value.encoding") == "none" => Style::CsvWithPlainValue,
            "csv" => Style::Csv,
            other if !["json", "jsonl"].contains(&other) => {
                return Err(SettingError::unknown_value(
                    "format.output.type",
                    "`csv`, `json` or `jsonl`",
                ));
            }
            _ if values.flag("format.output.envelope") => Style::JsonObject,
            _ if fields.len() == 1 => Style::BareJson,
            _ => {
                return Err(SettingError::new(
                    key,
                    "must be one field when `format.output.envelope` is `false`",
                ));
            }
        };

        let punctuation = if format == "json" {
            ["[\n", ",\n", "\n]"]
        } else {
            ["", "\n", ""]
        };
        let layout = Layout {
            extension: String::new(),
            outline: format,
            schema: None,
            file: File::Lines(Lines::new(punctuation, Compression::read(values)?)),
        };
        Ok(Self {
            fields,
            style,
            converter: json_converter("BASE64"),
            layout: Arc::new(layout),
        })
    }

    pub(super) fn encode(&mut self, record: &SinkRecord) -> Result<Row> {
        let cells = self
            .fields
            .iter()
            .map(|&(name, field)| match (self.style, field) {
                (Style::CsvWithPlainValue, Field::Value) => raw(&record.record.value),
                (Style::Csv | Style::CsvWithPlainValue, _) => csv_cell(field, record).map(Bytes::from),
                (Style::BareJson, _) => json_cell(field, record, &mut self.converter),
                (Style::JsonObject, _) => Ok(member(name, &json_cell(field, record, &mut self.converter)?)),
            });
        let cells = cells.collect::<Result<Vec<_>>>()?;
        let bytes = if self.style == Style::JsonObject {
            joined("{", &cells, "}")
        } else {
            joined("", &cells, "")
        };
        Ok(Row {
            layout: Arc::clone(&self.layout),
            bytes,
        })
    }
}

fn csv_cell(field: Field, sink_record: &SinkRecord) -> Result<String> {
    let record = &sink_record.record;
    let base64 = |value| raw(value).map(|bytes| STANDARD.encode(bytes));
    match field {
        Field::Key => base64(&record.key),
        Field::Value => base64(&record.value),
        Field::Offset => Ok(sink_record.original_offset().to_string()),
        Field::Timestamp => Ok(record.timestamp.map(|time| time.to_string()).unwrap_or_default()),
        Field::Headers => record
            .headers
            .iter()
            .map(|header| {
                Ok(format!(
                    "{}:{};",
                    STANDARD.encode(&*header.key),
                    base64(&header.value)?
                ))
            })
            .collect(),
    }
}

fn json_cell(field: Field, sink_record: &SinkRecord, converter: &mut JsonConverter) -> Result<Bytes> {
    let record = &sink_record.record;
    match field {
        Field::Key => json(converter, record.key_schema.as_ref(), &record.key),
        Field::Value => json(converter, record.value_schema.as_ref(), &record.value),
        Field::Offset => Ok(sink_record.original_offset().to_string().into()),
        Field::Timestamp => {
            let time = record.timestamp.and_then(DateTime::from_timestamp_millis);
            let text = time.map(|time| time.to_rfc3339_opts(SecondsFormat::AutoSi, true));
            json(converter, None, &text.map_or(Value::Null, Value::string))
        }
        Field::Headers => {
            let entries = record.headers.iter().map(|header| {
                let key = json(converter, None, &Value::string(&*header.key))?;
                let value = json(converter, header.schema.as_ref(), &header.value)?;
                Ok(joined("{", &[member("key", &key), member("value", &value)], "}"))
            });
            Ok(joined("[", &entries.collect::<Result<Vec<_>>>()?, "]"))
        }
    }
}

fn member(name: &'static str, json: &[u8]) -> Bytes {
    [b"\"", name.as_bytes(), b"\":", json].concat().into()
}
