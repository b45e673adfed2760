//! Digests of keys and cells. Equal values have equal digests even if a schema change has altered their type.

use std::fmt::Write as _;

use towpath_connect::{Decimal, Value};
use twox_hash::{XxHash3_64, XxHash3_128};

/// The digest of a key together with its topic or target.
pub(crate) type KeyDigest = u128;
/// The digest of a column's name.
pub(crate) type ColumnId = u32;

/// The digest of a null. Like an absent column, it adds nothing to [`Row::sum`].
pub(crate) const NULL: u64 = 0;
/// The digest of an unchanged value that an event omits.
pub(crate) const UNKNOWN: u64 = 1;

/// The digests of a row's values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Row(pub(crate) Vec<(ColumnId, u64)>);

impl Row {
    /// Returns a function that looks up a column's digest. Lookups are fastest in column order.
    pub(crate) fn finder(&self) -> impl FnMut(ColumnId) -> Option<u64> {
        let mut next = 0;
        move |column| {
            let index = (next..self.0.len())
                .chain(0..next)
                .find(|index| self.0[*index].0 == column)?;
            next = index + 1;
            Some(self.0[index].1)
        }
    }

    /// One digest for the columns that `is_compared` accepts, whatever their order.
    pub(crate) fn sum(&self, is_compared: impl Fn(ColumnId) -> bool) -> u64 {
        let cells = self.0.iter().filter(|(column, _)| is_compared(*column));
        cells.fold(0, |sum: u64, (column, cell)| {
            sum.wrapping_add(cell.wrapping_mul(u64::from(*column) * 2 + 1))
        })
    }

    /// Returns the columns of this row that differ in `other`. [`UNKNOWN`] matches any value.
    pub(crate) fn differences<'r>(&'r self, other: &'r Self) -> impl Iterator<Item = ColumnId> + 'r {
        let mut find = other.finder();
        self.0.iter().filter_map(move |&(column, cell)| {
            let found = find(column).unwrap_or(NULL);
            (found != cell && found != UNKNOWN && cell != UNKNOWN).then_some(column)
        })
    }

    /// Replaces unknown cells with those of an earlier version of the row.
    pub(crate) fn fill_from(&mut self, earlier: &Self) {
        let mut find = earlier.finder();
        for (column, cell) in self.0.iter_mut().filter(|(_, cell)| *cell == UNKNOWN) {
            *cell = find(*column).unwrap_or(UNKNOWN);
        }
    }

    pub(crate) fn has_unknown_cell(&self) -> bool {
        self.0.iter().any(|(_, cell)| *cell == UNKNOWN)
    }
}

pub(crate) fn column_id(name: &str) -> ColumnId {
    let [a, b, c, d, ..] = XxHash3_64::oneshot(name.as_bytes()).to_le_bytes();
    ColumnId::from_le_bytes([a, b, c, d])
}

/// Computes digests, with buffers that it reuses.
#[derive(Debug, Default)]
pub struct Digester {
    buffer: Vec<u8>,
    digits: String,
}

impl Digester {
    /// Returns the digest of a value. Numbers may differ in width and scale, and maps in order.
    pub fn cell(&mut self, value: &Value) -> u64 {
        let digest = match value {
            Value::Null => return NULL,
            // Hash text directly, so that long text is not copied.
            Value::String(text) => XxHash3_64::oneshot_with_seed(1, text.as_bytes()),
            _ => {
                self.buffer.clear();
                self.append(value);
                XxHash3_64::oneshot(&self.buffer)
            }
        };
        digest.max(UNKNOWN + 1)
    }

    pub(crate) fn topic_key(&mut self, topic: &str, key: &Value) -> KeyDigest {
        self.buffer.clear();
        self.append_sized(b't', topic.as_bytes());
        self.append(key);
        XxHash3_128::oneshot(&self.buffer)
    }

    pub(crate) fn target_key(&mut self, target: &str, key: &[String]) -> KeyDigest {
        self.buffer.clear();
        self.append_sized(b't', target.as_bytes());
        for column in key {
            self.append_sized(b's', column.as_bytes());
        }
        XxHash3_128::oneshot(&self.buffer)
    }

    fn append(&mut self, value: &Value) {
        match value {
            Value::Null => self.buffer.push(0),
            Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => {
                self.append_number(b'i', value.as_integer().unwrap_or_default().cast_unsigned());
            }
            Value::Float32(number) => self.append_float(f64::from(*number)),
            Value::Float64(number) => self.append_float(*number),
            // Hash a boolean as an integer, because MySQL describes a column that was declared `BOOLEAN` as an integer.
            Value::Boolean(value) => self.append_number(b'i', u64::from(*value)),
            Value::Instant(millis) => self.append_number(b'm', millis.cast_unsigned()),
            Value::Decimal(number) => self.append_decimal(number),
            Value::String(text) => self.append_sized(b's', text.as_bytes()),
            Value::Bytes(bytes) => self.append_sized(b'x', bytes),
            Value::Array(elements) => {
                self.append_number(b'a', elements.len() as u64);
                elements.iter().for_each(|element| self.append(element));
            }
            Value::Map(map) => self.append_entries(map.iter(), Self::append),
            Value::Struct(inner) => {
                let names = inner.schema().fields().iter().map(|field| &*field.name);
                self.append_entries(names.zip(inner.values()), |digester, name| {
                    digester.append_sized(b's', name.as_bytes());
                });
            }
        }
    }

    /// Appends one digest for all entries, whatever their order.
    fn append_entries<'v, K>(
        &mut self,
        entries: impl Iterator<Item = (K, &'v Value)>,
        append_key: fn(&mut Self, K),
    ) {
        let start = self.buffer.len();
        let mut sum = 0_u128;
        for (key, value) in entries {
            append_key(self, key);
            self.append(value);
            sum = sum.wrapping_add(XxHash3_128::oneshot(&self.buffer[start..]));
            self.buffer.truncate(start);
        }
        self.append_sized(b'o', &sum.to_le_bytes());
    }

    fn append_float(&mut self, number: f64) {
        let number = if number.is_nan() { f64::NAN } else { number };
        self.append_number(b'f', number.to_bits());
    }

    /// Appends the digits without trailing zeros, or the integer that equals the decimal.
    fn append_decimal(&mut self, number: &Decimal) {
        let mut digits = std::mem::take(&mut self.digits);
        digits.clear();
        let written = write!(digits, "{}", number.unscaled());
        debug_assert!(written.is_ok(), "writing to a string cannot fail");
        let significant = digits.trim_end_matches('0');
        let zeros = i64::try_from(digits.len() - significant.len()).unwrap_or(i64::MAX);
        let exponent = zeros - i64::from(number.scale());
        let integer = || {
            let factor = 10_i64.checked_pow(u32::try_from(exponent).ok()?)?;
            significant.parse::<i64>().ok()?.checked_mul(factor)
        };
        if significant.is_empty() {
            self.append_number(b'i', 0);
        } else if let Some(integer) = integer() {
            self.append_number(b'i', integer.cast_unsigned());
        } else {
            self.append_number(b'e', exponent.cast_unsigned());
            self.append_sized(b'd', significant.as_bytes());
        }
        self.digits = digits;
    }

    fn append_number(&mut self, tag: u8, number: u64) {
        self.buffer.push(tag);
        self.buffer.extend_from_slice(&number.to_le_bytes());
    }

    fn append_sized(&mut self, tag: u8, bytes: &[u8]) {
        self.append_number(tag, bytes.len() as u64);
        self.buffer.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::Map;

    use super::*;

    fn map(entries: &[(&str, i32)]) -> Value {
        let entries = entries
            .iter()
            .map(|(key, value)| ((*key).into(), Value::Int32(*value)));
        Value::Map(Map::from_entries(entries.collect()))
    }

    #[test]
    fn cells_are_equal_exactly_if_their_values_are() {
        let decimal = |unscaled: i64, scale| Value::Decimal(Decimal::new(unscaled, scale));
        let classes = [
            vec![Value::Null],
            vec![Value::Int8(0), decimal(0, 3)],
            vec![
                Value::Int16(-120),
                Value::Int64(-120),
                decimal(-12_000, 2),
                decimal(-12, -1),
            ],
            vec![decimal(15, 1), decimal(1500, 3)],
            vec![decimal(15, 2)],
            vec![Value::Float32(0.1), Value::Float64(f64::from(0.1_f32))],
            vec![Value::Float64(0.1)],
            vec![Value::Float32(f32::NAN), Value::Float64(-f64::NAN)],
            vec!["".into()],
            vec![Value::Array(vec!["a".into(), "bc".into()])],
            vec![Value::Array(vec!["ab".into(), "c".into()])],
            vec![map(&[("a", 1), ("b", 2)]), map(&[("b", 2), ("a", 1)])],
            vec![map(&[("a", 2), ("b", 1)])],
        ];

        let mut digester = Digester::default();
        let mut cells = Vec::new();
        for (class, values) in classes.iter().enumerate() {
            cells.extend(values.iter().map(|value| (class, value, digester.cell(value))));
        }

        for (class, value, cell) in &cells {
            for (other_class, other, other_cell) in &cells {
                assert_eq!(
                    cell == other_cell,
                    class == other_class,
                    "{value:?} and {other:?}"
                );
            }
        }
    }
}
