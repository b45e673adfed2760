//! Confluent's four format classes, for values, keys or headers.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use towpath_avro::Container;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigKey, ConfigMap, ConnectorError, Result, Schema, SchemaRef, Value};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{choice, flag, long, text};

use super::lines::{self, Compression, Lines};
use super::parquet::{self, Table};
use super::{FileWriter, avro, plain_json};
use crate::naming::usable;
use crate::settings::{Values, class_name};

pub(super) const CLASSES: &str = "`JsonFormat`, `AvroFormat`, `ParquetFormat` or `ByteArrayFormat`";
/// The maximum number of cached layouts. An evicted layout is simply rebuilt.
const MAX_LAYOUTS: usize = 64;
const OPTIONAL_MAP_KEYS: &str = "allow.optional.map.keys";
const AVRO_KEYS: [(&str, bool); 3] = [
    ("enhanced.avro.schema.support", true),
    ("connect.meta.data", true),
    ("scrub.invalid.names", false),
];

pub(crate) struct Row {
    pub(crate) layout: Arc<Layout>,
    pub(crate) bytes: Bytes,
}

/// A format with a schema. Rows can share an object if their layouts are equal.
pub(crate) struct Layout {
    pub(crate) extension: String,
    /// The field names and types as text. It is hashed with the rows, so that identical bytes under different layouts
    /// get different checksums. Changing this text invalidates stored checksums.
    pub(crate) outline: String,
    pub(super) schema: Option<SchemaRef>,
    pub(super) file: File,
}

pub(super) enum File {
    Lines(Lines),
    Avro(Container, avro::Codec),
    Parquet(Table),
}

pub(super) struct Encoder {
    format: Format,
    extension: String,
    layouts: VecDeque<Arc<Layout>>,
}

enum Format {
    Json(Lines, Box<JsonConverter>),
    Bytes(Lines),
    Avro(ConfigMap, avro::Codec),
    /// Parquet. For keys and headers, the string names the single column that holds them.
    Parquet(Option<&'static str>, parquet::Options),
}

pub(super) fn keys() -> Vec<ConfigKey> {
    let mut keys = vec![
        long("parquet.decimal.precision", 38)
            .valid(Validator::AtLeast(1))
            .doc("The precision of decimals whose schema does not declare one. Spark and Trino read at most 38."),
        choice("json.decimal.format", &["BASE64", "NUMERIC"]).doc("How `JsonFormat` writes decimals."),
        text("format.bytearray.extension", ".bin").doc("The file extension for `ByteArrayFormat`."),
        text("format.bytearray.separator", "\n")
            .doc("The separator written after each value by `ByteArrayFormat`."),
        text("avro.codec", "null").doc("The compression of `AvroFormat`: `null`, `deflate` or `snappy`."),
        choice(
            "parquet.codec",
            &["snappy", "none", "uncompressed", "gzip", "lz4", "zstd"],
        )
        .doc("The compression of `ParquetFormat`."),
        flag(OPTIONAL_MAP_KEYS, false)
            .doc("Whether Avro and Parquet store a map with optional string keys as a map, not as a list of entries."),
    ];
    keys.extend(
        AVRO_KEYS
            .map(|(name, default)| flag(name, default).doc("For `AvroFormat`, as in the Avro converter.")),
    );
    keys
}

impl Encoder {
    /// Reads the format settings for one `part`: `"keys"`, `"headers"`, or `None` for values.
    pub(super) fn read(values: &Values<'_>, part: Option<&'static str>) -> Result<Self, SettingError> {
        let key = part.map_or("format.class".to_owned(), |part| format!("{part}.format.class"));
        let terminated = |end: &str, extension: &str| {
            let compression = Compression::read(values)?;
            Ok((
                Lines::new(["", end, end], compression),
                format!("{extension}{}", compression.extension()),
            ))
        };

        let (format, extension) = match class_name(values, &key) {
            "JsonFormat" => {
                let converter =
                    lines::json_converter(values.optional("json.decimal.format").unwrap_or("BASE64"));
                let (lines, extension) = terminated("\n", ".json")?;
                (Format::Json(lines, Box::new(converter)), extension)
            }
            "ByteArrayFormat" if part == Some("headers") => {
                return Err(SettingError::new(
                    &key,
                    "must be `JsonFormat`, `AvroFormat` or `ParquetFormat`",
                ));
            }
            "ByteArrayFormat" => {
                let extension = usable(
                    "format.bytearray.extension",
                    values.text("format.bytearray.extension"),
                )?;
                let separator = values.untrimmed("format.bytearray.separator").unwrap_or("\n");
                let (lines, extension) = terminated(separator, &extension)?;
                (Format::Bytes(lines), extension)
            }
            "AvroFormat" => {
                let mut mapping =
                    ConfigMap::from_iter(AVRO_KEYS.map(|(key, _)| (key, values.flag(key).to_string())));
                mapping.insert(OPTIONAL_MAP_KEYS, values.flag(OPTIONAL_MAP_KEYS).to_string());
                mapping.insert("ignore.default.for.nullables", "true");
                let codec = avro::Codec::named(&values.word("avro.codec")).ok_or_else(|| {
                    SettingError::unknown_value("avro.codec", "`null`, `deflate` or `snappy`")
                })?;
                (Format::Avro(mapping, codec), ".avro".to_owned())
            }
            "ParquetFormat" => {
                let (codec, extension) = parquet::codec(&values.word("parquet.codec"));
                let precision = values
                    .long("parquet.decimal.precision")
                    .try_into()
                    .unwrap_or(i32::MAX);
                (
                    Format::Parquet(
                        part.map(|part| if part == "keys" { "key" } else { part }),
                        parquet::Options {
                            codec,
                            precision,
                            allows_optional_map_keys: values.flag(OPTIONAL_MAP_KEYS),
                        },
                    ),
                    format!("{extension}.parquet"),
                )
            }
            _ => return Err(SettingError::unknown_class(&key, CLASSES)),
        };

        Ok(Self {
            format,
            extension: part
                .map(|part| format!(".{part}{extension}"))
                .unwrap_or(extension),
            layouts: VecDeque::new(),
        })
    }

    pub(super) fn is_json(&self) -> bool {
        matches!(self.format, Format::Json(..))
    }

    pub(super) fn encode(&mut self, schema: Option<&SchemaRef>, value: &Value) -> Result<Row> {
        let layout = self.layout(schema).map_err(|cause| {
            // A null key has no schema, so only this record fails. Other failures affect the whole schema.
            if schema.is_none() && value.is_null() {
                return cause;
            }
            ConnectorError::config("the format cannot hold records of this schema").with_source(cause)
        })?;
        let mut row = Vec::new();
        let bytes = match (&layout.file, &mut self.format) {
            (File::Avro(container, _), _) => container.value(value, &mut row).map(|()| row.into()),
            (File::Parquet(table), _) => table.shred(value, &mut row).map(|()| row.into()),
            (File::Lines(_), Format::Json(_, converter)) => plain_json::encode(converter, schema, value),
            (File::Lines(_), _) => raw(value),
        }?;
        Ok(Row { layout, bytes })
    }

    fn layout(&mut self, schema: Option<&SchemaRef>) -> Result<Arc<Layout>> {
        if let Some(known) = self
            .layouts
            .iter()
            .find(|known| Schema::same_option(known.schema.as_ref(), schema))
        {
            return Ok(Arc::clone(known));
        }

        let file = match &self.format {
            Format::Json(lines, _) | Format::Bytes(lines) => File::Lines(lines.clone()),
            Format::Avro(mapping, codec) => File::Avro(Container::new(schema, mapping)?, *codec),
            Format::Parquet(column, options) => File::Parquet(Table::new(schema, *column, *options)?),
        };
        let mut outline = String::new();
        if let (Some(schema), File::Avro(..) | File::Parquet(_)) = (schema, &file) {
            append_outline(schema, &mut outline);
        }

        let layout = Arc::new(Layout {
            outline,
            extension: self.extension.clone(),
            schema: schema.cloned(),
            file,
        });
        self.layouts.push_front(Arc::clone(&layout));
        self.layouts.truncate(MAX_LAYOUTS);
        Ok(layout)
    }
}

impl Layout {
    pub(crate) fn writer(&self, name: &str) -> Result<Box<dyn FileWriter>> {
        match &self.file {
            File::Lines(lines) => lines.writer(),
            File::Avro(container, codec) => Ok(avro::writer(container, *codec, name)),
            File::Parquet(table) => parquet::writer(table),
        }
    }
}

impl PartialEq for Layout {
    fn eq(&self, other: &Self) -> bool {
        self.extension == other.extension && Schema::same_option(self.schema.as_ref(), other.schema.as_ref())
    }
}

fn append_outline(schema: &Schema, out: &mut String) {
    out.extend([schema.kind().name(), " ", schema.name().unwrap_or_default(), "("]);
    for field in schema.fields() {
        out.extend([&*field.name, ":"]);
        append_outline(&field.schema, out);
    }
    for part in [schema.key_schema(), schema.value_schema()].into_iter().flatten() {
        append_outline(part, out);
    }
    out.push(')');
}

pub(super) fn raw(value: &Value) -> Result<Bytes> {
    match value {
        Value::Null => Ok(Bytes::new()),
        Value::Bytes(bytes) => Ok(bytes.clone()),
        Value::String(text) => Ok(text.as_bytes().clone()),
        _ => Err(ConnectorError::config(
            "this format takes only bytes and text; use `ByteArrayConverter`, or another format",
        )),
    }
}
