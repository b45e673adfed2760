//! Fast paths for names and values in their most common form, with the same results as the general methods. On anything
//! unusual, such as whitespace or escapes, a fast path consumes nothing and the caller falls back.

use bytestring::ByteString;
use towpath_connect::{Type, Value};
use towpath_connector_kit::slots::fill;

use super::Cursor;
use crate::scan::{Ends, run_length};

/// The largest number of digits that always fits in an `i64`.
const INTEGER_DIGITS: usize = 18;
/// The largest number of digits for the float fast path. Up to this limit, both the digits and the power of ten are
/// exact in an `f64`, so their quotient is correctly rounded.
const FLOAT_DIGITS: usize = 15;
const POWERS: [f64; FLOAT_DIGITS + 1] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15,
];

impl Cursor<'_> {
    /// Consumes `null` if it comes next, directly before a comma or a closing bracket.
    #[inline]
    pub fn eat_null(&mut self) -> bool {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        rest.first_chunk() == Some(b"null") && self.consume_scalar(rest, 4).is_some()
    }

    /// Consumes `text` if it comes next.
    #[inline]
    pub fn eat_text(&mut self, text: &[u8]) -> bool {
        let found = self
            .bytes
            .get(self.at..)
            .is_some_and(|rest| rest.starts_with(text));
        if found {
            self.at += text.len();
        }
        found
    }

    /// Reads the next value if it is a simple literal of the wanted type.
    #[inline]
    pub fn plain(&mut self, wanted: Type) -> Option<Value> {
        let mut value = Value::Null;
        self.plain_into(wanted, &mut value).map(|()| value)
    }

    /// Like [`Cursor::plain`], but stores the value in `slot`, which must be null.
    #[inline]
    pub fn plain_into(&mut self, wanted: Type, slot: &mut Value) -> Option<()> {
        let rest = self.bytes.get(self.at..)?;
        match wanted {
            Type::String => fill(slot, Value::String(self.plain_string(b"\"")?)),
            Type::Int32 | Type::Int64 | Type::Float64 => self.plain_number(rest, Some(wanted), slot)?,
            Type::Boolean => fill(slot, Value::Boolean(self.plain_boolean(rest)?)),
            _ => return None,
        }
        Some(())
    }

    /// Reads the next value if it is a simple scalar literal of any type.
    #[inline]
    pub(crate) fn plain_scalar(&mut self) -> Option<Value> {
        let mut value = Value::Null;
        self.plain_scalar_into(&mut value).map(|()| value)
    }

    /// Like [`Cursor::plain_scalar`], but stores the value in `slot`, which must be null.
    #[inline]
    pub(crate) fn plain_scalar_into(&mut self, slot: &mut Value) -> Option<()> {
        let rest = self.bytes.get(self.at..)?;
        match rest.first()? {
            b'"' => fill(slot, Value::String(self.plain_string(b"\"")?)),
            b'-' | b'0'..=b'9' => self.plain_number(rest, None, slot)?,
            b'n' if rest.starts_with(b"null") => self.consume_scalar(rest, 4)?,
            _ => fill(slot, Value::Boolean(self.plain_boolean(rest)?)),
        }
        Some(())
    }

    /// Reads a number into `slot`. Without a wanted type, an integer becomes INT64 and any other number FLOAT64.
    #[inline(always)]
    fn plain_number(&mut self, rest: &[u8], wanted: Option<Type>, slot: &mut Value) -> Option<()> {
        let number = Digits::parse(rest);
        if !is_delimiter(rest.get(number.length)) {
            return None;
        }
        match (wanted, number.integer()) {
            (None | Some(Type::Int64), Some(integer)) => fill(slot, Value::Int64(integer)),
            (Some(Type::Int32), Some(integer)) => fill(slot, Value::Int32(integer.try_into().ok()?)),
            (None | Some(Type::Float64), _) => fill(slot, Value::Float64(number.float()?)),
            _ => return None,
        }
        self.at += number.length;
        Some(())
    }

    #[inline]
    fn plain_boolean(&mut self, rest: &[u8]) -> Option<bool> {
        match rest {
            [b't', b'r', b'u', b'e', ..] => self.consume_scalar(rest, 4).map(|()| true),
            [b'f', b'a', b'l', b's', b'e', ..] => self.consume_scalar(rest, 5).map(|()| false),
            _ => None,
        }
    }

    /// Reads a member name that has no escapes, and the colon after it.
    #[inline]
    pub(crate) fn plain_member_name(&mut self) -> Option<ByteString> {
        self.plain_string(b"\":")
    }

    /// Consumes a scalar of `length` bytes, but only if a delimiter follows it.
    #[inline]
    fn consume_scalar(&mut self, rest: &[u8], length: usize) -> Option<()> {
        is_delimiter(rest.get(length)).then(|| self.at += length)
    }

    /// Reads a string that has no escapes and is terminated by `end`.
    #[inline(always)]
    fn plain_string(&mut self, end: &[u8]) -> Option<ByteString> {
        let text = self.bytes.get(self.at..)?.strip_prefix(b"\"")?;
        let length = run_length(text, Ends::InJson);
        if !text.get(length..)?.starts_with(end) {
            return None;
        }
        let start = self.at + 1;
        self.at = start + length + end.len();
        Some(self.text.slice_ref(self.text.get(start..start + length)?))
    }
}

#[inline]
fn is_delimiter(byte: Option<&u8>) -> bool {
    matches!(byte, Some(b',' | b'}' | b']'))
}

/// Parses eight digits at once, or returns `None` if any byte is not a digit.
#[inline]
fn eight_digits(text: [u8; 8]) -> Option<i64> {
    let repeated = |byte| u64::from_ne_bytes([byte; 8]);
    let digits = u64::from_le_bytes(text) ^ repeated(b'0');
    // Adding 0x76 sets the high bit of every byte from 10 to 0x7f.
    if (digits | digits.wrapping_add(repeated(0x76))) & repeated(0x80) != 0 {
        return None;
    }
    // The first digit is in the lowest byte. Each step merges neighbouring groups of digits.
    let twos = (digits * 10 + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (twos * 100 + (twos >> 16)) & 0x0000_ffff_0000_ffff;
    Some(((fours * 10_000 + (fours >> 32)) & 0xffff_ffff).cast_signed())
}

/// A number without an exponent, parsed from the start of some text.
struct Digits {
    is_negative: bool,
    /// All digits as an integer, ignoring the decimal point.
    number: i64,
    /// The number of digits read, at most [`INTEGER_DIGITS`].
    count: usize,
    /// The number of digits after the decimal point, or `None` if there is no point.
    decimals: Option<usize>,
    /// The number of bytes consumed.
    length: usize,
}

impl Digits {
    #[inline(always)]
    fn parse(text: &[u8]) -> Self {
        let is_negative = text.first() == Some(&b'-');
        let mut digits = Self {
            is_negative,
            number: 0,
            count: 0,
            decimals: None,
            length: usize::from(is_negative),
        };

        let start = text.get(digits.length..).and_then(<[u8]>::first_chunk);
        if let Some(number) = start.copied().and_then(eight_digits) {
            digits.number = number;
            digits.count = 8;
            digits.length += 8;
        }
        digits.read(text);

        if digits.count > 0 && text.get(digits.length) == Some(&b'.') {
            let whole = digits.count;
            digits.length += 1;
            digits.read(text);
            digits.decimals = Some(digits.count - whole);
        }
        digits
    }

    #[inline(always)]
    fn read(&mut self, text: &[u8]) {
        let rest = text.get(self.length..).unwrap_or_default();
        let rest = rest.get(..INTEGER_DIGITS - self.count).unwrap_or(rest);
        let mut count = 0;
        while let Some(digit @ 0..=9) = rest.get(count).map(|byte| byte.wrapping_sub(b'0')) {
            self.number = self.number * 10 + i64::from(digit);
            count += 1;
        }
        self.count += count;
        self.length += count;
    }

    #[inline]
    fn integer(&self) -> Option<i64> {
        let is_one = self.decimals.is_none() && self.count > 0;
        is_one.then_some(if self.is_negative {
            -self.number
        } else {
            self.number
        })
    }

    #[inline]
    fn float(&self) -> Option<f64> {
        if !(1..=FLOAT_DIGITS).contains(&self.count) || self.decimals == Some(0) {
            return None;
        }
        #[expect(clippy::cast_precision_loss, reason = "numbers of so few digits lose none")]
        let digits = self.number as f64;
        let magnitude = digits / POWERS.get(self.decimals.unwrap_or(0))?;
        if self.is_negative {
            // Leave a negative zero to the general path, because its sign depends on whether there is a schema, which
            // only that path knows.
            (self.number != 0).then_some(-magnitude)
        } else {
            Some(magnitude)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use towpath_connect::Schema;

    use super::*;
    use crate::read_scalar;

    const TYPES: [Type; 6] = [
        Type::Int16,
        Type::Int32,
        Type::Int64,
        Type::Float64,
        Type::Boolean,
        Type::String,
    ];

    /// Checks that the fast path returns the same value and position as the general path.
    fn check(value: &str) -> Result<(), TestCaseError> {
        for end in [",", "}", "]", " ", "", "x", "\"", "."] {
            let text = ByteString::from(format!("{value}{end}"));
            let start = Cursor::new(&text);
            for wanted in TYPES {
                let mut plain = start.clone();
                let mut careful = start.clone();
                if let Some(read) = plain.plain(wanted) {
                    let kind = careful.kind().unwrap();
                    let expected = read_scalar(&mut careful, &Schema::required(wanted), kind).unwrap();
                    prop_assert_eq!(bits(Some(read)), bits(expected), "{} as {}", text, wanted);
                    prop_assert_eq!(plain.position(), careful.position());
                }
            }

            let mut plain = start.clone();
            let mut careful = start.clone();
            if let Some(read) = plain.plain_scalar() {
                let kind = careful.kind().unwrap();
                let expected = match read.natural_type() {
                    Some(natural) => read_scalar(&mut careful, &Schema::required(natural), kind).unwrap(),
                    None => careful.null().map(|()| Some(Value::Null)).unwrap(),
                };
                prop_assert_eq!(bits(Some(read)), bits(expected), "{}", text);
                prop_assert_eq!(plain.position(), careful.position());
            }
        }
        Ok(())
    }

    /// Pairs a value with its float bits, so that 0.0 and -0.0 compare as different.
    fn bits(value: Option<Value>) -> (Option<Value>, u64) {
        let bits = match value {
            Some(Value::Float64(number)) => number.to_bits(),
            _ => 0,
        };
        (value, bits)
    }

    proptest! {
        #[test]
        fn fast_path_matches_the_full_parser_for_numbers(
            text in "-?[0-9]{1,20}(\\.[0-9]{0,17})?([eE][+-]?[0-9]{1,2})?"
        ) {
            check(&text)?;
        }

        #[test]
        fn fast_path_matches_the_full_parser_for_short_numbers(text in "-?[0-9]{0,3}(\\.[0-9]{0,3})?") {
            check(&text)?;
        }

        #[test]
        fn fast_path_matches_the_full_parser_for_strings_and_literals(text in "\"[ -~é\\x00-\\x03]{0,20}\"?|true|false|null|nul|t") {
            check(&text)?;
        }
    }

    #[test]
    fn eight_digits_are_parsed_only_if_every_byte_is_a_digit() {
        for place in 0..8 {
            for byte in 0..=u8::MAX {
                let mut text = *b"90817263";
                text[place] = byte;
                let expected = byte
                    .is_ascii_digit()
                    .then(|| std::str::from_utf8(&text).unwrap().parse().unwrap());
                assert_eq!(eight_digits(text), expected, "{text:?}");
            }
        }
        assert_eq!(eight_digits(*b"99999999"), Some(99_999_999));
    }

    #[test]
    fn common_scalars_take_the_fast_path() {
        for (text, value) in [
            ("1700000000042,", Value::Int64(1_700_000_000_042)),
            ("-5}", Value::Int64(-5)),
            ("142.25,", Value::Float64(142.25)),
            ("\"Rotterdam\",", Value::from("Rotterdam")),
            ("false]", Value::Boolean(false)),
            ("null,", Value::Null),
        ] {
            let text = ByteString::from(text);
            assert_eq!(Cursor::new(&text).plain_scalar(), Some(value), "{text}");
        }
    }
}
