//! Masks, hashes and truncates column values, and adds source types to field schemas (`column.mask.*`,
//! `column.truncate.*` and `*.propagate.source.type`).

use std::sync::Arc;

use md5::{Digest, Md5};
use ring::digest;
use towpath_connect::data::logical;
use towpath_connect::{ConfigMap, Decimal, Map, SchemaBuilder, SchemaRef, Struct, Type, Value};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::change_events::is_placeholder;

use crate::filter::Patterns;
use crate::hidden::ALLOW_KEY;
use crate::modes::hex;
use crate::{Column, CommonSettings, TableId};

/// The rules in order of precedence. Only the first one that matches a column applies.
#[derive(Clone, Debug)]
pub(crate) struct Rules(Vec<(Patterns, Rule)>);

#[derive(Clone, Debug)]
pub(crate) enum Rule {
    Truncate(usize),
    Asterisks(usize),
    Hash(Arc<Hash>),
    PropagateColumn,
    PropagateType,
}

/// What a rule does to the values of one column.
#[derive(Clone, Debug)]
pub(crate) enum Mask {
    Truncate(usize),
    Replace(Value),
    /// The hash, and the column's length, to which it is cut.
    Hash(Arc<Hash>, usize),
    /// The field's schema after a rule has changed it. Converters reject a struct value whose own schema differs from
    /// its field's schema.
    Schema(SchemaRef),
}

pub struct Hash {
    /// `None` for MD5.
    algorithm: Option<&'static digest::Algorithm>,
    salt: Vec<u8>,
    /// Whether the Java serialization of the string is hashed (version 1) instead of its UTF-8.
    is_serialized: bool,
}

impl std::fmt::Debug for Hash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hash").finish_non_exhaustive()
    }
}

/// The longest mask. A longer one would not fit into a Kafka record of the default size.
const MAX_ASTERISKS: usize = 1 << 20;

impl Rules {
    pub(crate) fn read(config: &ConfigMap) -> Result<Self, SettingError> {
        let mut rules = Vec::new();
        for (key, value) in config.iter() {
            if let Some(rule) = Rule::of_key(key)? {
                rules.push((Patterns::parse(key, value.unwrap_or_default())?, rule));
            }
        }
        // Sort the rules that hide most first. Debezium lets a truncation override a mask, and propagation a hash, which
        // publishes what the user wanted to hide.
        rules.sort_by_key(|(_, rule)| match rule {
            Rule::Asterisks(_) => 0,
            Rule::Hash(hash) => 2 - u8::from(hash.is_serialized),
            Rule::Truncate(_) => 3,
            Rule::PropagateColumn => 4,
            Rule::PropagateType => 5,
        });
        Ok(Self(rules))
    }
}

impl CommonSettings {
    pub(crate) fn rule(&self, table: &TableId, column: &Column) -> Option<&Rule> {
        let names = self.filters.masked_names(table, &column.name);
        let matches = |(patterns, rule): &&(Patterns, Rule)| match rule {
            Rule::PropagateType => patterns.matches(&format!("{table}.{}", column.type_name)),
            Rule::PropagateColumn => patterns.matches(&format!("{table}.{}", column.name)),
            Rule::Truncate(_) | Rule::Asterisks(_) | Rule::Hash(_) => {
                names.iter().any(|name| patterns.matches(name))
            }
        };
        self.rules.0.iter().find(matches).map(|(_, rule)| rule)
    }

    /// A text that changes whenever the column's mask does, or `None` if it has no mask.
    pub fn mask_signature(&self, table: &TableId, column: &str) -> Option<String> {
        Some(self.text_masks(table, column).next()?.signature())
    }

    /// Returns the column's mask, whatever the column's type. Truncation has the lowest precedence, because it shows a
    /// part of the value.
    pub fn text_mask(&self, table: &TableId, column: &str) -> Option<TextMask> {
        self.text_masks(table, column)
            .min_by_key(|mask| matches!(mask, TextMask::Truncate(_)))
    }

    /// Whether the column's values leave the connector as they are, although no rule allows that.
    pub fn exposes(&self, namespace: &str, table: &str, column: &str) -> bool {
        let table = TableId {
            namespace: namespace.into(),
            name: table.into(),
        };
        self.filters.admits_table(&table)
            && self.filters.admits_column(&table, column)
            && self.text_mask(&table, column).is_none()
            && !self.filters.allows_column(&format!("{table}.{column}"))
    }

    fn text_masks(&self, table: &TableId, column: &str) -> impl Iterator<Item = TextMask> {
        let names = self.filters.masked_names(table, column);
        self.rules.0.iter().filter_map(move |(patterns, rule)| {
            let mask = match rule {
                Rule::Truncate(length) => TextMask::Truncate(*length),
                Rule::Asterisks(length) => TextMask::Asterisks(*length),
                Rule::Hash(hash) => TextMask::Hash(Arc::clone(hash)),
                Rule::PropagateColumn | Rule::PropagateType => return None,
            };
            names.iter().any(|name| patterns.matches(name)).then_some(mask)
        })
    }
}

/// A mask for values in the database's text form, as an ordered copy has them.
#[derive(Clone, Debug)]
pub enum TextMask {
    Truncate(usize),
    /// Replaces the value, even a null, with this many asterisks.
    Asterisks(usize),
    /// The hash is not cut to the column's length, so distinct values stay distinct.
    Hash(Arc<Hash>),
}

impl TextMask {
    /// A text that differs between masks.
    pub fn signature(&self) -> String {
        match self {
            Self::Truncate(length) => format!("truncate {length}"),
            Self::Asterisks(length) => format!("mask {length}"),
            Self::Hash(hash) => hash.of("hash"),
        }
    }

    pub fn apply(&self, value: Option<&[u8]>) -> Option<Vec<u8>> {
        let text = || value.map(String::from_utf8_lossy);
        Some(match self {
            Self::Truncate(limit) => prefix(&text()?, *limit).into(),
            Self::Asterisks(count) => vec![b'*'; *count],
            Self::Hash(hash) => hash.of(&text()?).into(),
        })
    }
}

impl Rule {
    pub(crate) fn of_key(key: &str) -> Result<Option<Self>, SettingError> {
        let length = |prefix: &str| {
            key.strip_prefix(prefix)?
                .strip_suffix(".chars")?
                .parse::<usize>()
                .ok()
        };

        Ok(Some(if key == "column.propagate.source.type" {
            Self::PropagateColumn
        } else if key == "datatype.propagate.source.type" {
            Self::PropagateType
        } else if let Some(length) = length("column.truncate.to.") {
            Self::Truncate(length)
        } else if let Some(length) = length("column.mask.with.").filter(|length| *length <= MAX_ASTERISKS) {
            Self::Asterisks(length)
        } else if let Some(hash) = key.strip_prefix("column.mask.hash.").and_then(Hash::parse) {
            Self::Hash(Arc::new(hash))
        } else if key == ALLOW_KEY {
            return Ok(None);
        } else if key.starts_with("column.mask.") || key.starts_with("column.truncate.") {
            let forms = "is not a valid key; use `column.truncate.to.N.chars`, `column.mask.with.N.chars` or \
                 `column.mask.hash[.v2].ALGORITHM.with.salt.SALT`, with MD5, SHA-1, SHA-256, SHA-384 or SHA-512";
            return Err(SettingError::new(key, forms));
        } else {
            return Ok(None);
        }))
    }

    /// Whether the rule hides the whole value.
    pub(crate) fn is_mask(&self) -> bool {
        matches!(self, Self::Asterisks(_) | Self::Hash(_))
    }

    /// Returns the mask for a key column, if distinct values stay distinct. The column must hold the whole hash: a cut one
    /// can collide, and would change when the column is lengthened.
    pub(crate) fn key_mask(&self, column: &Column) -> Option<Mask> {
        let (_, mask) = self.apply(column, SchemaBuilder::like(column.schema.as_ref()?));
        mask.filter(|mask| matches!(mask, Mask::Hash(hash, limit) if hash.of("").len() <= *limit))
    }

    /// Adds the rule's parameters to a column's schema, and returns what happens to its values.
    pub(crate) fn apply(&self, column: &Column, schema: SchemaBuilder) -> (SchemaBuilder, Option<Mask>) {
        let length = column.length.and_then(|length| usize::try_from(length).ok());
        let is_bits =
            column.schema.as_ref().and_then(|schema| schema.name()) == Some("io.debezium.data.Bits");
        let masked = |schema: SchemaBuilder, mask| {
            let is_text = column.is_character
                && column
                    .schema
                    .as_ref()
                    .is_some_and(|own| own.kind() == Type::String);
            (schema.parameter("masked", "true"), is_text.then_some(mask))
        };

        match self {
            Self::Truncate(limit) if length.is_some_and(|length| length <= *limit) => (schema, None),
            Self::Truncate(limit) => (
                schema.parameter("truncateLength", limit.to_string()),
                // As in Debezium, a bit string gets the parameter but stays whole.
                (!is_bits).then_some(Mask::Truncate(*limit)),
            ),
            Self::Asterisks(count) => masked(schema, Mask::Replace(Value::string("*".repeat(*count)))),
            Self::Hash(hash) => {
                let limit = length.filter(|length| *length > 0).unwrap_or(usize::MAX);
                masked(schema, Mask::Hash(Arc::clone(hash), limit))
            }
            Self::PropagateColumn | Self::PropagateType => {
                let parameters = [
                    ("type", Some(column.type_name.to_uppercase())),
                    ("length", column.length.map(|length| length.to_string())),
                    ("scale", column.scale.map(|scale| scale.to_string())),
                    ("comment", column.comment.clone().filter(|text| !text.is_empty())),
                    ("name", Some(column.name.clone())),
                ];
                let present = parameters
                    .into_iter()
                    .filter_map(|(name, value)| Some((name, value?)));
                let add = |schema: SchemaBuilder, (name, value)| {
                    schema.parameter(format!("__debezium.source.column.{name}"), value)
                };
                (present.fold(schema, add), None)
            }
        }
    }
}

impl Mask {
    pub(crate) fn apply(&self, value: Value) -> Value {
        match (self, value) {
            (Self::Replace(text), _) => text.clone(),
            // A sink must still recognize that the value is unchanged.
            (_, value) if is_placeholder(&value) => value,
            (Self::Truncate(limit), Value::String(text)) => {
                Value::String(text.slice_ref(prefix(&text, *limit)))
            }
            (Self::Truncate(limit), Value::Bytes(bytes)) => {
                Value::Bytes(bytes.slice(..bytes.len().min(*limit)))
            }
            (Self::Hash(hash, limit), Value::String(text)) => Value::from(prefix(&hash.of(&text), *limit)),
            (Self::Schema(schema), Value::Struct(fields)) => {
                Struct::of(schema.clone(), fields.into_values()).map_or(Value::Null, Value::Struct)
            }
            (_, other) => other,
        }
    }
}

/// Returns null if the schema allows it, and otherwise a zero value that sinks accept for its logical type.
pub(crate) fn blank(schema: &SchemaRef) -> Value {
    if schema.is_optional() {
        return Value::Null;
    }

    match (schema.kind(), schema.name().unwrap_or_default()) {
        (_, logical::DECIMAL) => Value::Decimal(Decimal::new(
            0,
            logical::decimal_scale(schema).unwrap_or_default(),
        )),
        (_, logical::DATE | logical::TIME | logical::TIMESTAMP) => Value::Instant(0),
        (Type::Int8, _) => Value::Int8(0),
        (Type::Int16, _) => Value::Int16(0),
        (Type::Int32, _) => Value::Int32(0),
        (Type::Int64, _) => Value::Int64(0),
        (Type::Float32, _) => Value::Float32(0.0),
        (Type::Float64, _) => Value::Float64(0.0),
        (Type::Boolean, _) => Value::Boolean(false),
        (Type::String, name) => blank_text(name).into(),
        // One byte is also a valid decimal.
        (Type::Bytes, _) => Value::Bytes(vec![0].into()),
        (Type::Array, _) => Value::Array(Vec::new()),
        (Type::Map, _) => Value::Map(Map::default()),
        (Type::Struct, _) => {
            let fields = schema.fields().iter().map(|field| blank(&field.schema));
            Struct::of(schema.clone(), fields.collect()).map_or(Value::Null, Value::Struct)
        }
    }
}

fn blank_text(logical_type: &str) -> &'static str {
    match logical_type.rsplit('.').next() {
        Some("Json") => "null",
        Some("Uuid") => "00000000-0000-0000-0000-000000000000",
        Some("ZonedTimestamp" | "IsoTimestamp") => "1970-01-01T00:00:00Z",
        Some("ZonedTime" | "IsoTime") => "00:00:00Z",
        Some("IsoDate") => "1970-01-01Z",
        Some("Interval") => "P0Y0M0DT0H0M0S",
        _ => "",
    }
}

/// The longest prefix with at most `limit` UTF-16 code units, which is how Java counts.
fn prefix(text: &str, limit: usize) -> &str {
    let mut units = 0;
    let mut characters = text.char_indices();
    let end = characters.find(|(_, character)| {
        units += character.len_utf16();
        units > limit
    });
    end.and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

impl Hash {
    /// Parses `[v2.]ALGORITHM.with.salt.SALT`.
    fn parse(text: &str) -> Option<Self> {
        let second_version = text.strip_prefix("v2.");
        let (name, salt) = second_version.unwrap_or(text).split_once(".with.salt.")?;
        let algorithm = match name.to_ascii_uppercase().replace('-', "").as_str() {
            "MD5" => None,
            "SHA" | "SHA1" => Some(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            "SHA256" => Some(&digest::SHA256),
            "SHA384" => Some(&digest::SHA384),
            "SHA512" => Some(&digest::SHA512),
            _ => return None,
        };
        Some(Self {
            algorithm,
            salt: salt.into(),
            is_serialized: second_version.is_none(),
        })
    }

    fn of(&self, text: &str) -> String {
        let mut input = self.salt.clone();
        if self.is_serialized {
            serialize(text, &mut input);
        } else {
            input.extend(text.as_bytes());
        }
        match self.algorithm {
            Some(algorithm) => hex(digest::digest(algorithm, &input).as_ref()),
            None => hex(&Md5::digest(&input)),
        }
    }
}

/// Appends a Java object stream that holds one string, in Java's modified UTF-8.
fn serialize(text: &str, out: &mut Vec<u8>) {
    let mut encoded = Vec::with_capacity(text.len());
    for unit in text.encode_utf16() {
        let bits = |shift: u16, mask: u8| (unit >> shift).to_le_bytes()[0] & mask;
        match unit {
            1..=0x7f => encoded.push(bits(0, 0x7f)),
            0 | 0x80..=0x7ff => encoded.extend([0xc0 | bits(6, 0x1f), 0x80 | bits(0, 0x3f)]),
            _ => encoded.extend([0xe0 | bits(12, 0x0f), 0x80 | bits(6, 0x3f), 0x80 | bits(0, 0x3f)]),
        }
    }
    out.extend([0xac, 0xed, 0, 5]);
    if let Ok(length) = u16::try_from(encoded.len()) {
        out.push(0x74);
        out.extend(length.to_be_bytes());
    } else {
        out.push(0x7c);
        out.extend((encoded.len() as u64).to_be_bytes());
    }
    out.extend(encoded);
}
