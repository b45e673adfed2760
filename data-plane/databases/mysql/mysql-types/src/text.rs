//! Formats values as text for an ordered copy. A value gets the same text whether it was read from the binlog or from a
//! query.

use std::io::Write as _;

use num_traits::AsPrimitive;
use towpath_cdc::modes::{from_hex, hex};
use towpath_cdc::text::Digits;
use towpath_connect::Value;
use towpath_mysql_ddl::shape::ColumnType;
use towpath_mysql_wire::column_type::{BLOB_COMPRESSED, VARCHAR_COMPRESSED};
use towpath_mysql_wire::{Charset, ColumnAttributes, LoggedColumn, decompress_column, quote_literal};

use crate::json::{self, Notation};
use crate::mapping::Kind;
use crate::number::{
    big_endian, decimal_text, little_endian, logged_float, logged_integer, normalized, parse_float,
};
use crate::storage::Storage;
use crate::temporal::{Civil, logged_time, logged_timestamp, needs_number, time_text};
use crate::{Parsed, ValueError, string};

/// Prints the values of one column. Each method takes an output buffer, which stays unused if the input is already the
/// required text.
#[derive(Clone, Debug)]
pub struct TextCodec {
    storage: Storage,
    content: Content,
    is_unsigned: bool,
}

#[derive(Clone, Debug)]
enum Content {
    /// A value whose format depends only on its `Storage`.
    Typed,
    /// Text in this character set, which is `None` if it is unknown.
    Text(Option<Charset>),
    /// A binary string. Values are padded to this width, because the binlog omits the trailing zeros of a `BINARY`.
    Binary(usize),
    /// The labels of an `ENUM` or a `SET`. An unclear label is `None`.
    Labels(Vec<Option<String>>),
    /// One of MariaDB's types that are logged as `BINARY`.
    Fixed(fn(&[u8]) -> Parsed),
}

impl TextCodec {
    pub fn new(column: &ColumnType) -> Self {
        let [first, second] = [0, 1].map(|index| u8::try_from(column.modifier(index)).unwrap_or_default());
        let label = |(index, label): (usize, &String)| {
            (!column.unclear_labels.contains(&index)).then(|| label.clone())
        };
        let labels = || Content::Labels(column.labels.iter().enumerate().map(label).collect());
        let typed = |storage| (storage, Content::Typed);

        let (storage, content) = match column.name.as_str() {
            "enum" => (Storage::Enum, labels()),
            "set" => (Storage::Set, labels()),
            _ if !column.collation.is_empty() => {
                (Storage::String, Content::Text(Charset::named(column.charset())))
            }
            "float" => typed(Storage::Float),
            "double" => typed(Storage::Double),
            "decimal" => typed(Storage::Decimal {
                precision: first,
                scale: second,
            }),
            "bit" => typed(Storage::Bit),
            "year" => typed(Storage::Year),
            "date" => typed(Storage::Date),
            "time" => typed(Storage::Time(first)),
            "datetime" => typed(Storage::DateTime(first)),
            "timestamp" => typed(Storage::Timestamp(first)),
            "json" => typed(Storage::Json),
            "uuid" => (Storage::String, Content::Fixed(string::uuid)),
            "inet4" => (Storage::String, Content::Fixed(string::inet4)),
            "inet6" => (Storage::String, Content::Fixed(string::inet6)),
            "binary" => (Storage::String, Content::Binary(first.into())),
            "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                (Storage::String, Content::Binary(0))
            }
            "vector" => (Storage::Vector, Content::Binary(0)),
            _ => column
                .integer_bytes()
                .map(Storage::Integer)
                .map_or((Storage::Geometry, Content::Binary(0)), typed),
        };

        Self {
            storage,
            content,
            is_unsigned: column.is_unsigned,
        }
    }

    pub(crate) fn from_kind(kind: &Kind, storage: Storage) -> Self {
        let content = match kind {
            Kind::Text(string::Encoding::Utf8) => Content::Text(Charset::named("utf8mb4")),
            Kind::Text(string::Encoding::Other { charset, .. }) => Content::Text(*charset),
            Kind::Binary { width, .. } => Content::Binary((*width).into()),
            Kind::Enum(labels) | Kind::Set(labels) => {
                Content::Labels(labels.iter().map(|label| Some(label.to_string())).collect())
            }
            Kind::Uuid => Content::Fixed(string::uuid),
            Kind::Inet4 => Content::Fixed(string::inet4),
            Kind::Inet6 => Content::Fixed(string::inet6),
            _ if storage == Storage::String => Content::Text(None),
            _ => Content::Typed,
        };

        Self {
            storage,
            content,
            is_unsigned: matches!(
                kind,
                Kind::Integer {
                    is_unsigned: true,
                    ..
                }
            ),
        }
    }

    /// Whether the column type in a binlog table map is compatible with this column.
    pub fn fits(&self, logged: LoggedColumn, attributes: ColumnAttributes) -> bool {
        self.storage.fits(logged)
            && match (&self.content, self.storage) {
                (Content::Text(Some(charset)), _) => {
                    attributes.charset.is_none_or(|name| name == charset.name())
                }
                (_, Storage::Integer(_)) => attributes.is_unsigned != Some(!self.is_unsigned),
                _ => true,
            }
    }

    /// The expression that a query selects for [`print_queried`](Self::print_queried).
    pub fn select(&self, quoted_name: &str) -> String {
        match self.storage {
            // Convert to a plain `DOUBLE`, because the server rounds the text of a `FLOAT` and of a `DOUBLE(m,d)`.
            Storage::Float | Storage::Double => format!("{quoted_name} * 1e0"),
            _ => quoted_name.to_owned(),
        }
    }

    /// Whether an index on the column's whole values can be searched exactly with a [`key_literal`](Self::key_literal).
    pub fn can_be_range_key(&self) -> bool {
        match &self.content {
            Content::Typed => matches!(
                self.storage,
                Storage::Integer(_)
                    | Storage::Decimal { .. }
                    | Storage::Date
                    | Storage::DateTime(_)
                    | Storage::Timestamp(_)
            ),
            Content::Text(charset) => {
                charset.is_some_and(|charset| string::Encoding::new(Some(charset.name())).is_reversible())
            }
            Content::Binary(_) | Content::Fixed(_) => self.storage == Storage::String,
            Content::Labels(_) => false,
        }
    }

    /// The SQL for a printed value of a range key. Returns `None` if the value is malformed.
    pub fn key_literal(&self, printed: &[u8]) -> Option<String> {
        let text = str::from_utf8(printed).ok()?;
        let number = |text: String| Digits::parse(text.as_bytes()).is_some().then_some(text);
        match (&self.content, self.storage) {
            (Content::Binary(_), _) => Some(format!("X'{}'", hex(&from_hex(text.strip_prefix("\\x")?)?))),
            (_, Storage::Integer(_) | Storage::Decimal { .. }) => number(text.to_owned()),
            (Content::Typed, _) => match text.trim_end_matches("+00") {
                time if needs_number(time.as_bytes()) => number(time.replace(['-', ' ', ':'], "")),
                time => Some(quote_literal(time)),
            },
            _ => Some(quote_literal(text)),
        }
    }

    /// The SQL that equals a value of a row image. Returns `None` if the value is malformed, or its type cannot be
    /// compared exactly.
    pub fn logged_literal(&self, logged: LoggedColumn, cell: &[u8]) -> Option<String> {
        let mut buffer = Vec::new();
        let printed = self.print_logged(logged, cell, &mut buffer).ok()?;

        match (&self.content, self.storage) {
            _ if self.can_be_range_key() => self.key_literal(printed),
            // Send the stored bytes, because converting the text back can give other ones.
            (Content::Text(Some(charset)), _) => Some(format!("_{} X'{}'", charset.name(), hex(cell))),
            (Content::Labels(_), _) | (_, Storage::Time(_)) => {
                str::from_utf8(printed).ok().map(quote_literal)
            }
            (_, Storage::Year | Storage::Bit) => String::from_utf8(printed.to_vec()).ok(),
            _ => None,
        }
    }

    /// The SQL that gives a variable of the column's type a value of a row image. Returns `None` if the value is malformed.
    pub fn assignable_literal(&self, logged: LoggedColumn, cell: &[u8]) -> Option<String> {
        let is_compressed = matches!(logged.kind, BLOB_COMPRESSED | VARCHAR_COMPRESSED);
        if !is_compressed && let Some(literal) = self.logged_literal(logged, cell) {
            return Some(literal);
        }
        self.key_literal(self.print_logged(logged, cell, &mut Vec::new()).ok()?)
    }

    /// Prints a cell of the text protocol, from a session that has `utf8mb4` and the time zone UTC.
    ///
    /// # Errors
    /// If text is not valid Unicode, or the cell has another type.
    #[inline]
    pub fn print_queried<'a>(&self, cell: &'a [u8], out: &'a mut Vec<u8>) -> Result<&'a [u8], ValueError> {
        out.clear();
        match (&self.content, self.storage) {
            (Content::Binary(width), _) => binary(cell, *width, out),
            (Content::Text(_) | Content::Labels(_), _) => {
                return str::from_utf8(cell)
                    .map(str::as_bytes)
                    .map_err(|_| ValueError::InvalidText);
            }
            (_, Storage::Json) => out.extend(String::from_utf8_lossy(cell).as_bytes()),
            (_, Storage::Float | Storage::Double) => self.float(parse_float(cell)?, out)?,
            (_, Storage::Bit) => integer(big_endian(cell).cast_unsigned(), out),
            (_, Storage::Timestamp(_)) => out.extend(cell.iter().chain(b"+00")),
            // Add the century, which MariaDB's `YEAR(2)` omits.
            (_, Storage::Year) if cell.len() == 2 => {
                out.extend(if cell[0] < b'7' { b"20" } else { b"19" }.iter().chain(cell));
            }
            // Removes `ZEROFILL` and the sign of zero.
            (_, Storage::Integer(_) | Storage::Decimal { .. } | Storage::Year)
                if matches!(cell, [b'0', b'0'..=b'9', ..] | [b'-', b'0', ..]) =>
            {
                let digits = normalized(Digits::parse(cell).ok_or(ValueError::Malformed)?);
                out.extend(digits.to_text(digits.fraction.len()));
            }
            _ => return Ok(cell),
        }
        Ok(out)
    }

    /// Prints a value of a row image.
    ///
    /// # Errors
    /// If text is not valid Unicode, a label is unknown, or the value is malformed.
    #[inline]
    pub fn print_logged<'a>(
        &self,
        logged: LoggedColumn,
        cell: &'a [u8],
        out: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], ValueError> {
        out.clear();
        let plain = match logged.kind {
            BLOB_COMPRESSED | VARCHAR_COMPRESSED => {
                decompress_column(cell).map_err(|_| ValueError::Malformed)?
            }
            _ => cell.into(),
        };

        match &self.content {
            Content::Typed => self.typed(logged.kind, cell, out)?,
            Content::Text(charset) => {
                let text = charset
                    .ok_or(ValueError::Charset)?
                    .decode(&plain)
                    .map_err(|_| ValueError::InvalidText)?;
                if std::ptr::eq(text.as_bytes(), cell) {
                    return Ok(cell);
                }
                out.extend(text.as_bytes());
            }
            Content::Binary(width) => binary(&plain, *width, out),
            Content::Labels(labels) => self
                .labels(labels, little_endian(cell)?, out)
                .ok_or(ValueError::UnknownLabel)?,
            Content::Fixed(print) => append(&print(cell)?, out),
        }
        Ok(out)
    }

    /// Prints a JSON value after a partial update.
    ///
    /// # Errors
    /// If the update does not apply to `old`.
    pub fn print_patched<'a>(old: &[u8], diff: &[u8], out: &'a mut Vec<u8>) -> Result<&'a [u8], ValueError> {
        out.clear();
        append(&json::patched_text(old, diff, Notation::Server)?, out);
        Ok(out)
    }

    fn typed(&self, logged: u8, cell: &[u8], out: &mut Vec<u8>) -> Parsed<()> {
        match self.storage {
            Storage::Integer(_) if self.is_unsigned => integer(little_endian(cell)?, out),
            Storage::Integer(_) => integer(logged_integer(cell, false)?, out),
            Storage::Float | Storage::Double => self.float(logged_float(cell)?, out)?,
            Storage::Decimal { precision, scale } => out.extend(decimal_text(precision, scale, cell)?),
            Storage::Bit => integer(big_endian(cell).cast_unsigned(), out),
            Storage::Year if cell == [0] => out.push(b'0'),
            Storage::Year => integer(1900 + little_endian(cell)?, out),
            Storage::Date => append(&Civil::from_log(logged, cell)?.text(None), out),
            Storage::Time(digits) => append(&time_text(logged_time(logged, cell)?, digits), out),
            Storage::DateTime(digits) => append(&Civil::from_log(logged, cell)?.text(Some(digits)), out),
            Storage::Timestamp(digits) => {
                append(
                    &Civil::from_timestamp(logged_timestamp(logged, cell)?).text(Some(digits)),
                    out,
                );
                out.extend(b"+00");
            }
            Storage::Json => append(&json::to_text(cell, Notation::Server)?, out),
            _ => return Err(ValueError::Malformed),
        }
        Ok(())
    }

    /// Prints the fewest digits that identify the number. Zero has no sign, because MariaDB's queries do not show it.
    fn float(&self, number: f64, out: &mut Vec<u8>) -> Parsed<()> {
        let double = number + 0.0;
        let single: f32 = double.as_();
        let written = match self.storage {
            Storage::Float if single == 0.0 || (1e-4..1e15).contains(&single.abs()) => {
                write!(out, "{single}")
            }
            Storage::Float => write!(out, "{single:e}"),
            _ if double == 0.0 || (1e-4..1e15).contains(&double.abs()) => write!(out, "{double}"),
            _ => write!(out, "{double:e}"),
        };
        written.map_err(|_| ValueError::Malformed)
    }

    fn labels(&self, labels: &[Option<String>], mut number: u64, out: &mut Vec<u8>) -> Option<()> {
        while number != 0 {
            let (index, rest) = match self.storage {
                Storage::Enum => (usize::try_from(number - 1).ok()?, 0),
                _ => (number.trailing_zeros() as usize, number & (number - 1)),
            };
            // The server writes no comma after an empty first label.
            out.extend((!out.is_empty()).then_some(b','));
            out.extend(labels.get(index)?.as_ref()?.as_bytes());
            number = rest;
        }
        Some(())
    }
}

fn integer(number: impl itoa::Integer, out: &mut Vec<u8>) {
    out.extend(itoa::Buffer::new().format(number).as_bytes());
}

fn binary(bytes: &[u8], width: usize, out: &mut Vec<u8>) {
    let length = 2 + 2 * bytes.len().max(width);
    out.reserve(length);
    out.extend(b"\\x");
    // Work in chunks, to avoid another copy of a large value.
    for chunk in bytes.chunks(1 << 16) {
        out.extend(hex(chunk).as_bytes());
    }
    out.resize(length, b'0');
}

fn append(text: &Value, out: &mut Vec<u8>) {
    if let Value::String(text) = text {
        out.extend_from_slice(text.as_bytes());
    }
}
