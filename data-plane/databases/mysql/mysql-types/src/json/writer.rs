//! Writes binary JSON values as text.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use towpath_cdc::temporal::SECOND;
use towpath_connect::Value;
use towpath_connect::data::java_text;
use towpath_mysql_wire::column_type::{
    DATE, DATETIME, DATETIME2, NEWDECIMAL, TIME, TIME2, TIMESTAMP, TIMESTAMP2, VAR_STRING,
};

use super::{
    DOUBLE, Encoded, INT16, INT32, INT64, LITERAL, MAX_DEPTH, Notation, OPAQUE, STRING, UINT16, UINT32,
    UINT64, slice,
};
use crate::number::{decimal_text, little_endian, logged_float, logged_integer};
use crate::temporal::{Civil, packed_clock};
use crate::{Parsed, ValueError, string};

pub(super) struct Writer {
    text: Vec<u8>,
    /// The number of input bytes that may still be read. Without this limit, offsets that point to the same value twice
    /// could make the text grow exponentially.
    unread: usize,
    notation: Notation,
}

impl Writer {
    pub(super) fn new(input_size: usize, notation: Notation) -> Self {
        Self {
            text: Vec::with_capacity(input_size),
            unread: input_size,
            notation,
        }
    }

    pub(super) fn finish(self) -> Value {
        let text = Bytes::from(self.text);
        string::utf8(&text, &text)
    }

    fn consume(&mut self, size: usize) -> Parsed<()> {
        self.unread = self.unread.checked_sub(size).ok_or(ValueError::Malformed)?;
        Ok(())
    }

    pub(super) fn open(&mut self, is_object: bool) {
        self.text.push(if is_object { b'{' } else { b'[' });
    }

    pub(super) fn close(&mut self, is_object: bool) {
        self.text.push(if is_object { b'}' } else { b']' });
    }

    /// Writes what precedes a value in an object or an array.
    pub(super) fn start_entry(&mut self, index: usize, key: Option<&[u8]>) -> Parsed<()> {
        let space = (self.notation == Notation::Server).then_some(b' ');
        if index > 0 {
            self.text.push(b',');
            self.text.extend(space);
        }
        if let Some(key) = key {
            self.string(key)?;
            self.text.push(b':');
            self.text.extend(space);
        }
        self.consume(1)
    }

    pub(super) fn value(&mut self, value: Encoded<'_>, depth: usize) -> Parsed<()> {
        let Some(container) = value.container()? else {
            return self.scalar(value);
        };
        if depth >= MAX_DEPTH {
            return Err(ValueError::Malformed);
        }
        self.open(container.is_object);
        for index in 0..container.count {
            self.start_entry(index, container.key(index)?)?;
            self.value(container.value(index)?, depth + 1)?;
        }
        self.close(container.is_object);
        Ok(())
    }

    fn scalar(&mut self, Encoded { tag, data }: Encoded<'_>) -> Parsed<()> {
        let signed = |size| logged_integer(slice(data, 0, size)?, false);
        let unsigned = |size| little_endian(slice(data, 0, size)?);
        let mut digits = itoa::Buffer::new();

        let text = match (tag, data) {
            (LITERAL, [0, ..]) => "null",
            (LITERAL, [1, ..]) => "true",
            (LITERAL, [2, ..]) => "false",
            (INT16, _) => digits.format(signed(2)?),
            (INT32, _) => digits.format(signed(4)?),
            (INT64, _) => digits.format(signed(8)?),
            (UINT16, _) => digits.format(unsigned(2)?),
            (UINT32, _) => digits.format(unsigned(4)?),
            (UINT64, _) => digits.format(unsigned(8)?),
            (DOUBLE, _) if self.notation == Notation::Server => {
                &server_double(logged_float(slice(data, 0, 8)?)?)
            }
            (DOUBLE, _) => &double(logged_float(slice(data, 0, 8)?)?),
            (STRING, _) => return self.string(with_length(data)?),
            (OPAQUE, [sql_type, rest @ ..]) => return self.opaque(*sql_type, with_length(rest)?),
            _ => return Err(ValueError::Malformed),
        };
        self.text.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn string(&mut self, mut rest: &[u8]) -> Parsed<()> {
        self.consume(rest.len())?;
        self.text.push(b'"');

        while let Some(at) = rest
            .iter()
            .position(|&byte| byte < b' ' || byte == b'"' || byte == b'\\')
        {
            self.text.extend_from_slice(&rest[..at]);
            self.text.push(b'\\');
            match rest[at] {
                8 => self.text.push(b'b'),
                b'\t' => self.text.push(b't'),
                b'\n' => self.text.push(b'n'),
                12 => self.text.push(b'f'),
                b'\r' => self.text.push(b'r'),
                control @ ..b' ' if self.notation == Notation::Server => {
                    self.formatted(format_args!("u{control:04x}"))?;
                }
                control @ ..b' ' => self.formatted(format_args!("u{control:04X}"))?,
                other => self.text.push(other),
            }
            rest = &rest[at + 1..];
        }

        self.text.extend_from_slice(rest);
        self.text.push(b'"');
        Ok(())
    }

    fn formatted(&mut self, arguments: std::fmt::Arguments<'_>) -> Parsed<()> {
        self.text.write_fmt(arguments).map_err(|_| ValueError::Malformed)
    }

    fn opaque(&mut self, sql_type: u8, data: &[u8]) -> Parsed<()> {
        if sql_type == VAR_STRING && self.notation == Notation::Server {
            return self.string(data);
        }

        self.consume(data.len())?;
        if let (NEWDECIMAL, [precision, scale, digits @ ..]) = (sql_type, data) {
            self.text.extend(decimal_text(*precision, *scale, digits)?);
            return Ok(());
        }

        // A date or time is its sign, the bit fields of its type, and 24 bits of microseconds.
        let packed = || {
            let number = logged_integer(slice(data, 0, 8)?, false)?;
            let magnitude = number.saturating_abs();
            Ok((number < 0, magnitude >> 24, magnitude & 0xff_ffff))
        };

        self.text.push(b'"');
        match sql_type {
            TIME | TIME2 => {
                let (is_negative, clock, fraction) = packed()?;
                self.text.extend(is_negative.then_some(b'-'));
                self.time(packed_clock(clock) + fraction)?;
            }
            DATE | DATETIME | DATETIME2 | TIMESTAMP | TIMESTAMP2 => {
                let (_, fields, fraction) = packed()?;
                let Civil {
                    year,
                    month,
                    day,
                    micros,
                } = Civil::unpack(fields, fraction);
                self.formatted(format_args!("{year:04}-{month:02}-{day:02}"))?;
                if sql_type != DATE {
                    self.text.push(b' ');
                    self.time(micros)?;
                }
            }
            _ if self.notation == Notation::Server => {
                self.formatted(format_args!("base64:type{sql_type}:"))?;
                // The server breaks Base64 into lines of 76 characters.
                let lines: Vec<String> = data.chunks(57).map(|line| STANDARD.encode(line)).collect();
                self.text.extend_from_slice(lines.join("\\n").as_bytes());
            }
            _ => self.text.extend_from_slice(STANDARD.encode(data).as_bytes()),
        }
        self.text.push(b'"');
        Ok(())
    }

    fn time(&mut self, micros: i64) -> Parsed<()> {
        let seconds = micros / SECOND;
        let fraction = micros % SECOND;
        self.formatted(format_args!(
            "{:02}:{:02}:{:02}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60
        ))?;
        if self.notation == Notation::Server {
            self.formatted(format_args!(".{fraction:06}"))?;
        } else if fraction != 0 {
            self.formatted(format_args!(".{fraction:06}"))?;
            while self.text.pop_if(|digit| *digit == b'0').is_some() {}
        }
        Ok(())
    }
}

/// Reads length-prefixed bytes. The prefix is a varint of up to five bytes, with seven bits in each.
fn with_length(data: &[u8]) -> Parsed<&[u8]> {
    let last = data.iter().take(5).position(|byte| byte & 0x80 == 0);
    let (length, rest) = data.split_at(last.ok_or(ValueError::Malformed)? + 1);
    let length = length
        .iter()
        .rfold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
    slice(rest, 0, length)
}

/// Formats a number as MySQL does: with the fewest digits, and with an exponent only if the decimal point is far from
/// those digits.
fn server_double(number: f64) -> String {
    let magnitude = number.abs();
    let is_integer = number.fract() == 0.0;
    if magnitude != 0.0 && magnitude < 1e-15 || is_integer && magnitude >= 1e15 {
        format!("{number:e}")
    } else if is_integer {
        format!("{number}.0")
    } else {
        number.to_string()
    }
}

/// Formats a number as Java does, except that it writes all exact digits where Java would use scientific notation.
fn double(number: f64) -> String {
    let text = java_text::float64(number);
    if !text.contains('E') {
        return text;
    }

    // Each binary digit after the point needs one decimal digit.
    let mut rest = number;
    let mut digits = 0;
    while rest.fract() != 0.0 {
        rest *= 2.0;
        digits += 1;
    }
    format!("{number:.digits$}")
}
