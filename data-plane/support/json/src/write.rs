//! Writes scalar values as JSON.

use std::fmt::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use towpath_connect::data::{java_text, logical};
use towpath_connect::{ConnectorError, Decimal, Result, Schema, Value};

use crate::escape::append_string;
use crate::scan::Ends;
use crate::text::Text;

/// How the logical type Decimal is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalFormat {
    /// As Base64 text of its unscaled bytes.
    Base64,
    /// As a JSON number.
    Numeric,
}

impl Text {
    /// Appends a quoted and escaped string.
    pub fn string(&mut self, text: &str) {
        append_string(self, text, Ends::ForJackson);
    }

    /// Appends an integer.
    pub fn integer(&mut self, number: i64) {
        self.push_short(itoa::Buffer::new().format(number).as_bytes());
    }

    /// Appends a decimal number as Java's `BigDecimal` writes it.
    pub fn number(&mut self, number: &Decimal) {
        let written = write!(self, "{number}");
        debug_assert!(written.is_ok(), "the buffer grows");
    }

    /// Appends a primitive value.
    ///
    /// # Errors
    /// `Bug` if the value is null, an array, a map, a struct or of a logical type.
    pub fn primitive(&mut self, value: &Value) -> Result<()> {
        match value {
            Value::Int8(n) => self.integer(i64::from(*n)),
            Value::Int16(n) => self.integer(i64::from(*n)),
            Value::Int32(n) => self.integer(i64::from(*n)),
            Value::Int64(n) => self.integer(*n),
            Value::Float32(n) => self.float(n.is_finite(), |out| java_text::append_float32(out, *n)),
            Value::Float64(n) => self.float(n.is_finite(), |out| java_text::append_float64(out, *n)),
            Value::Boolean(true) => self.push(b"true"),
            Value::Boolean(false) => self.push(b"false"),
            Value::String(text) => self.string(text),
            Value::Bytes(bytes) => self.base64(bytes),
            other => {
                return Err(ConnectorError::bug(format!(
                    "a {} was to be written as a primitive value",
                    other.java_class()
                )));
            }
        }
        Ok(())
    }

    /// Appends the value if the schema name `name` is a logical type. Otherwise writes nothing and returns false.
    ///
    /// # Errors
    /// `Data` if the value does not match the logical type.
    pub fn logical(
        &mut self,
        name: &str,
        schema: &Schema,
        value: &Value,
        decimals: DecimalFormat,
    ) -> Result<bool> {
        let wrong = |kind: &str, class: &str| {
            Err(ConnectorError::data(format!(
                "Invalid type for {kind}, expected {class} but was class {}",
                value.java_class()
            )))
        };

        match (name, value) {
            (logical::DECIMAL, Value::Decimal(number)) => match decimals {
                DecimalFormat::Numeric => self.number(number),
                DecimalFormat::Base64 => self.base64(&logical::decimal_to_bytes(schema, number)?),
            },
            (logical::DATE, Value::Instant(millis)) => {
                self.integer(i64::from(logical::date_to_days(*millis)?));
            }
            (logical::TIME, Value::Instant(millis)) => {
                self.integer(i64::from(logical::time_to_millis(*millis)?));
            }
            (logical::TIMESTAMP, Value::Instant(millis)) => self.integer(*millis),
            (logical::DECIMAL, _) => return wrong("Decimal", "BigDecimal"),
            (logical::DATE, _) => return wrong("Date", "Date"),
            (logical::TIME, _) => return wrong("Time", "Date"),
            (logical::TIMESTAMP, _) => return wrong("Timestamp", "Date"),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Appends a float. NaN and the infinities are not JSON numbers, so they are written as strings.
    fn float(&mut self, finite: bool, append: impl FnOnce(&mut Self) -> fmt::Result) {
        let quote: &[u8] = if finite { b"" } else { b"\"" };
        self.push(quote);
        let written = append(self);
        debug_assert!(written.is_ok(), "the buffer grows");
        self.push(quote);
    }

    fn base64(&mut self, bytes: &[u8]) {
        self.push(b"\"");
        let length = base64::encoded_len(bytes.len(), true).unwrap_or_default();
        let written = STANDARD.encode_slice(bytes, self.grow(length));
        debug_assert_eq!(written.ok(), Some(length), "room was made for the whole text");
        self.push(b"\"");
    }
}
