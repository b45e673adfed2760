//! Converts the cells of one column to Connect values.

use std::collections::HashSet;

use bytes::Bytes;
use towpath_cdc::modes::{BinaryMode, FailureMode, hex};
use towpath_cdc::text::Digits;
use towpath_connect::{Schema, SchemaRef, Type, Value};
use towpath_mysql_ddl::ColumnDef;
use towpath_mysql_wire::column_type::{BLOB_COMPRESSED, JSON, VARCHAR_COMPRESSED};
use towpath_mysql_wire::{Cell, LoggedColumn, decompress_column, quote_literal};

use crate::json::Notation;
use crate::mapping::{Kind, split_name};
use crate::storage::Storage;
use crate::temporal::{self, Civil};
use crate::{Parsed, TextCodec, TypeOptions, ValueError, binary, defaults, json, number, string};

/// Converts the cells of one column. The values are valid for the column's schema.
///
/// NULL in a required column becomes the column's default, or else the type's zero value. A column without a schema
/// yields null.
/// Strings and bytes are slices of `buffer` if the cell lies within that buffer.
#[derive(Clone, Debug)]
pub struct Converter {
    kind: Kind,
    storage: Storage,
    schema: SchemaRef,
    /// The value for NULL.
    null: Value,
    /// The value for a cell that the row image omits.
    absent: Parsed,
    adjusts_years: bool,
    /// Whether a value that the schema cannot hold exactly is an error.
    is_lossless: bool,
    /// Whether a zero year, month or day gets Debezium's substitute instead of being an error.
    replaces_zeros: bool,
    /// Whether the type is a `TEXT` or a `BLOB`.
    is_large: bool,
}

impl Converter {
    pub(crate) fn new(
        kind: Kind,
        storage: Storage,
        schema: Option<SchemaRef>,
        column: &ColumnDef,
        options: &TypeOptions,
    ) -> Self {
        let schema = schema.unwrap_or_else(|| Schema::optional(Type::String));
        let null = match schema.default_value() {
            _ if column.is_optional => Value::Null,
            Some(default) => default.clone(),
            None => defaults::zero(&kind, &schema).unwrap_or_default(),
        };

        let name = column.type_name.to_ascii_uppercase();
        let (base, _) = split_name(&name);
        let is_large = base == "LONG" || base.ends_with("TEXT") || base.ends_with("BLOB");
        let placeholder = &options.modes.placeholder;
        let is_lossless = options.modes.keeps_lossy_as_text;
        let absent = match kind {
            Kind::Binary { mode, .. } if is_large => Ok(mode.encode(placeholder.clone())),
            Kind::Text(_) if is_large => Ok(string::utf8(placeholder, placeholder)),
            Kind::Json => Ok(string::utf8(placeholder, placeholder)),
            _ if is_lossless => Err(ValueError::NoPlaceholder),
            _ => Ok(null.clone()),
        };

        Self {
            kind,
            storage,
            schema,
            null,
            absent,
            adjusts_years: options.adjusts_years,
            is_lossless,
            replaces_zeros: options.modes.on_conversion_failure != FailureMode::Fail,
            is_large,
        }
    }

    /// The schema that the values are valid for.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The zero value of the column's type, or null if it has none.
    pub fn zero(&self) -> Value {
        defaults::zero(&self.kind, &self.schema).unwrap_or_default()
    }

    /// Returns a text that names the settings that change the column's values without changing its schema. Offsets
    /// store a hash of this text.
    pub fn value_mode(&self) -> &'static str {
        match self.kind {
            Kind::Binary { mode, .. } => match mode {
                BinaryMode::Bytes => "",
                BinaryMode::Base64 => "base64",
                BinaryMode::Base64UrlSafe => "base64-url-safe",
                BinaryMode::Hex => "hex",
            },
            Kind::Date(_) | Kind::DateTime(_) if self.adjusts_years => "adjusted",
            Kind::Year { .. } | Kind::Json if self.is_lossless => "exact",
            Kind::DateText { .. } => match self.storage {
                Storage::Date => "date",
                Storage::Timestamp(_) => "timestamp",
                _ => "datetime",
            },
            _ => "",
        }
    }

    /// Whether the column type in a binlog table map is compatible with this column.
    pub fn fits(&self, logged: LoggedColumn) -> bool {
        self.storage.fits(logged)
    }

    /// Whether an integer column is unsigned. `None` for other types, whose values do not depend on signedness.
    pub fn is_unsigned(&self) -> Option<bool> {
        match self.kind {
            Kind::Integer { is_unsigned, .. } => Some(is_unsigned),
            _ => None,
        }
    }

    /// Converts a cell of a row image. An omitted `TEXT`, `BLOB` or `JSON` becomes `unavailable.value.placeholder`, and
    /// any other omitted cell is treated as NULL, or is an error with `lossy.type.handling.mode=string`.
    ///
    /// # Errors
    /// If the column's schema cannot represent the value, and for a [`Cell::JsonDiff`], which needs
    /// [`from_json_diff`](Self::from_json_diff). Converting `Cell::Null` does not fail.
    #[inline]
    pub fn from_log(
        &self,
        logged: LoggedColumn,
        cell: Cell<'_>,
        buffer: &Bytes,
    ) -> Result<Value, ValueError> {
        match cell {
            Cell::Value(bytes) if matches!(logged.kind, BLOB_COMPRESSED | VARCHAR_COMPRESSED) => {
                let plain = decompress_column(bytes).map_err(|_| ValueError::Malformed)?;
                self.logged_value(logged.kind, &plain, buffer)
            }
            Cell::Value(bytes) => self.logged_value(logged.kind, bytes, buffer),
            Cell::Null => Ok(self.null.clone()),
            Cell::Absent => self.absent.clone(),
            Cell::JsonDiff(_) => Err(ValueError::JsonDiff),
        }
    }

    fn logged_value(&self, logged: u8, bytes: &[u8], buffer: &Bytes) -> Parsed {
        match &self.kind {
            Kind::Integer { target, is_unsigned } => {
                number::integer(*target, number::logged_integer(bytes, *is_unsigned)?)
            }
            Kind::Text(string::Encoding::Utf8) => self.utf8(bytes, buffer),
            Kind::Text(encoding) => encoding.decode(bytes, buffer),
            Kind::Decimal(format) => number::logged_decimal(*format, bytes),
            Kind::Float32 => number::logged_float(bytes).map(number::float32),
            Kind::Float64 => number::logged_float(bytes).map(Value::Float64),
            Kind::Year { .. } if bytes == [0] => self.zero_year(),
            Kind::Year { .. } => temporal::logged_year(bytes),
            Kind::Date(_) | Kind::DateTime(_) => {
                let civil = Civil::from_log(logged, bytes)?;
                // Debezium treats every date in the year 0 as a zero date, but only when it reads the binlog.
                if civil.year == 0 {
                    self.zero_date(civil)
                } else {
                    self.civil(civil)
                }
            }
            Kind::DateText { digits } if matches!(self.storage, Storage::Timestamp(_)) => {
                Ok(Civil::from_timestamp(temporal::logged_timestamp(logged, bytes)?).text(*digits))
            }
            Kind::DateText { digits } => Ok(Civil::from_log(logged, bytes)?.text(*digits)),
            Kind::Time(unit) => temporal::time(*unit, temporal::logged_time(logged, bytes)?),
            Kind::TimeText { digits } => Ok(temporal::time_text(
                temporal::logged_time(logged, bytes)?,
                *digits,
            )),
            Kind::Timestamp {
                digits,
                zero_is_epoch,
            } => match temporal::logged_timestamp(logged, bytes)? {
                0 => {
                    let value = self.zero_date(Civil::from_timestamp(0))?;
                    Ok(if *zero_is_epoch {
                        temporal::zoned(0, *digits)
                    } else {
                        value
                    })
                }
                micros => Ok(temporal::zoned(micros, *digits)),
            },
            Kind::Json if bytes.is_empty() && !self.is_lossless => Ok(if self.null.is_null() {
                Value::Null
            } else {
                "{}".into()
            }),
            Kind::Json if logged == JSON => json::to_text(bytes, self.notation()),
            Kind::Json => self.utf8(bytes, buffer),
            Kind::Enum(labels) => string::enum_label(labels, bytes),
            Kind::Set(labels) => string::set_labels(labels, bytes),
            Kind::Uuid => string::uuid(bytes),
            Kind::Inet4 => string::inet4(bytes),
            Kind::Inet6 => string::inet6(bytes),
            _ => self.binary_value(bytes, buffer),
        }
    }

    /// Converts the kinds that have the same bytes in the log and in the text protocol.
    fn binary_value(&self, bytes: &[u8], buffer: &Bytes) -> Parsed {
        match self.kind {
            Kind::Binary { mode, width } => Ok(mode.encode(binary::padded(bytes, width, buffer))),
            Kind::Bit => Ok(Value::Boolean(bytes.last().is_some_and(|byte| byte & 1 == 1))),
            Kind::Bits { length } => Ok(binary::bits(bytes, length)),
            Kind::Point => binary::point(&self.schema, bytes, buffer),
            Kind::Geometry => binary::geometry(&self.schema, bytes, buffer),
            Kind::Vector => binary::vector(bytes),
            _ => Ok(Value::Null),
        }
    }

    #[inline]
    fn civil(&self, civil: Civil) -> Parsed {
        match civil.days(self.adjusts_years)? {
            Some(days) => temporal::on_day(&self.kind, days, civil.micros),
            None => self.zero_date(civil),
        }
    }

    /// Converts a date with a zero year, month or day. Debezium treats each of them as NULL, which is accurate only
    /// for a wholly zero date in a nullable column.
    fn zero_date(&self, civil: Civil) -> Parsed {
        if self.replaces_zeros || (civil.is_zero() && self.null.is_null()) {
            Ok(self.null.clone())
        } else {
            Err(ValueError::ZeroDate)
        }
    }

    /// Converts the `YEAR` 0000.
    fn zero_year(&self) -> Parsed {
        if self.is_lossless {
            Ok(Value::Int32(0))
        } else if self.replaces_zeros {
            temporal::year(temporal::ZERO_YEAR)
        } else {
            Err(ValueError::ZeroDate)
        }
    }

    #[inline]
    fn utf8(&self, text: &[u8], buffer: &Bytes) -> Parsed {
        if self.is_lossless {
            return string::exact_utf8(text, buffer);
        }
        Ok(string::utf8(text, buffer))
    }

    fn notation(&self) -> Notation {
        if self.is_lossless {
            Notation::Server
        } else {
            Notation::Debezium
        }
    }

    /// Applies a partial update, the content of a [`Cell::JsonDiff`], to the column's cell in the old row.
    ///
    /// # Errors
    /// If either is malformed, or the update does not apply to `old`.
    pub fn from_json_diff(&self, old: &[u8], diff: &[u8]) -> Result<Value, ValueError> {
        match self.kind {
            Kind::Json => json::patched_text(old, diff, self.notation()),
            _ => Err(ValueError::JsonDiff),
        }
    }

    /// A codec for the column's values as the server shows them, whatever their form in records.
    pub fn codec(&self) -> TextCodec {
        TextCodec::from_kind(&self.kind, self.storage)
    }

    /// The expression with which a query reads the column without loss.
    pub fn select(&self, quoted_name: &str) -> String {
        match self.storage {
            // Convert to a DOUBLE, because the server rounds the text of a FLOAT to six digits.
            Storage::Float | Storage::Real => format!("{quoted_name} * 1e0"),
            // Drop the scale, because the text of a `DOUBLE(m,d)` has only d digits and may parse as a slightly
            // different value.
            Storage::Double if self.is_lossless => format!("{quoted_name} * 1e0"),
            _ => quoted_name.to_owned(),
        }
    }

    /// Converts a cell of the text protocol, from a session that has `utf8mb4` and the time zone UTC.
    ///
    /// # Errors
    /// If the column's schema cannot represent the value. Converting NULL does not fail.
    pub fn from_text(&self, cell: Option<&[u8]>, buffer: &Bytes) -> Result<Value, ValueError> {
        let Some(text) = cell else {
            return Ok(self.null.clone());
        };

        match &self.kind {
            Kind::Integer { target, .. } => number::integer(*target, number::parse_integer(text)?),
            Kind::Text(string::Encoding::Binary) => string::Encoding::Binary.decode(text, buffer),
            Kind::Text(_)
            | Kind::Json
            | Kind::Enum(_)
            | Kind::Set(_)
            | Kind::Uuid
            | Kind::Inet4
            | Kind::Inet6
            | Kind::DateText { .. }
            | Kind::TimeText { .. } => self.utf8(text, buffer),
            Kind::Decimal(format) => number::parse_decimal(*format, text, buffer),
            Kind::Float32 => number::parse_float(text).map(number::float32),
            Kind::Float64 => number::parse_float(text).map(Value::Float64),
            Kind::Year { .. } if text == b"0000" => self.zero_year(),
            Kind::Year { .. } => temporal::parse_year(text),
            Kind::Date(_) | Kind::DateTime(_) | Kind::Timestamp { .. } => {
                self.civil(Civil::parse(text).ok_or(ValueError::Malformed)?)
            }
            Kind::Time(unit) => {
                temporal::time(*unit, temporal::parse_time(text).ok_or(ValueError::Malformed)?)
            }
            _ => self.binary_value(text, buffer),
        }
    }

    /// Whether comparing the column with [`key_literal`](Self::key_literal) agrees with `ORDER BY`.
    pub fn can_be_range_key(&self) -> bool {
        match &self.kind {
            Kind::Integer { .. } | Kind::Decimal(_) | Kind::Uuid | Kind::Inet4 | Kind::Inet6 => true,
            Kind::Date(_) | Kind::DateTime(_) | Kind::Timestamp { .. } => true,
            Kind::Time(_) | Kind::TimeText { .. } | Kind::DateText { .. } => true,
            // Exclude `YEAR(2)`, because the server sorts it with its century but compares it without.
            Kind::Year { is_short } => !is_short,
            // Each label must map to exactly one number. An empty label is ambiguous with the invalid value, and a `?`
            // may stand for a character that the definition cannot show.
            Kind::Enum(labels) => {
                let mut seen = HashSet::new();
                labels
                    .iter()
                    .all(|label| !label.is_empty() && !label.contains('?') && seen.insert(&**label))
            }
            // Exclude large types, because the server sorts their values by the first bytes only.
            Kind::Text(encoding) => !self.is_large && encoding.is_reversible(),
            Kind::Binary { .. } => !self.is_large && self.storage == Storage::String,
            _ => false,
        }
    }

    /// The SQL for a cell of the text protocol in `column > literal`. Returns `None` if the column cannot be a range
    /// key, or the cell is malformed.
    pub fn key_literal(&self, cell: &[u8]) -> Option<String> {
        let text = str::from_utf8(cell).ok();
        match &self.kind {
            _ if !self.can_be_range_key() => None,
            // Use the label's number. The server sorts an `ENUM` by number, but compares by number only if the other
            // operand is a number.
            Kind::Enum(labels) => string::enum_number(labels, cell).map(|number| number.to_string()),
            Kind::Binary { .. } => Some(format!("X'{}'", hex(cell))),
            Kind::Integer { .. } | Kind::Decimal(_) | Kind::Year { .. } => {
                let digits = number::normalized(Digits::parse(cell)?);
                String::from_utf8(digits.to_text(digits.fraction.len())).ok()
            }
            Kind::Date(_) | Kind::DateTime(_) | Kind::Timestamp { .. } | Kind::DateText { .. }
                if temporal::needs_number(cell) =>
            {
                Some(text?.replace(['-', ' ', ':'], ""))
            }
            _ => text.map(quote_literal),
        }
    }

    /// The condition that compares the column with a cell, or `None` as for [`key_literal`](Self::key_literal).
    pub fn key_condition(&self, quoted_name: &str, operator: &str, cell: &[u8]) -> Option<String> {
        let literal = self.key_literal(cell)?;
        let (Kind::Enum(labels), ">") = (&self.kind, operator) else {
            return Some(format!("{quoted_name} {operator} {literal}"));
        };
        // List the later labels with `IN`. The server uses the index of an `ENUM` only for equality, so `>` would scan
        // the index from the start.
        let later = string::enum_number(labels, cell)? + 1..=labels.len();
        let later: Vec<_> = later.map(|number| number.to_string()).collect();
        Some(if later.is_empty() {
            "FALSE".to_owned()
        } else {
            format!("{quoted_name} IN ({})", later.join(", "))
        })
    }
}
