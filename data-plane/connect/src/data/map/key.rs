//! Hashing of map keys, for finding duplicates in large maps.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use crate::data::{Schema, Value};

/// Makes a value hashable. Keys are equal if their values are, except that NaN equals NaN, as in Java.
pub(super) struct Key<'v>(pub(super) &'v Value);

impl Value {
    /// Feeds the value to a hasher. `Value` cannot implement `Hash`, because NaN is not equal to itself.
    pub fn hash_into(&self, state: &mut impl Hasher) {
        Key(self).hash(state);
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        let all = |one: &[Value], other: &[Value]| {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| Key(one) == Key(other))
        };
        match (self.0, other.0) {
            (Value::Float32(one), Value::Float32(other)) => one == other || (one.is_nan() && other.is_nan()),
            (Value::Float64(one), Value::Float64(other)) => one == other || (one.is_nan() && other.is_nan()),
            (Value::Array(one), Value::Array(other)) => all(one, other),
            (Value::Struct(one), Value::Struct(other)) => {
                Schema::same(one.schema(), other.schema()) && all(one.values(), other.values())
            }
            (one, other) => one == other,
        }
    }
}

impl Eq for Key<'_> {}

impl Hash for Key<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self.0).hash(state);
        match self.0 {
            Value::String(text) => text.hash(state),
            Value::Null => {}
            Value::Int8(n) => n.hash(state),
            Value::Int16(n) => n.hash(state),
            Value::Int32(n) => n.hash(state),
            Value::Int64(n) | Value::Instant(n) => n.hash(state),
            Value::Float32(n) => float(f64::from(*n)).hash(state),
            Value::Float64(n) => float(*n).hash(state),
            Value::Boolean(b) => b.hash(state),
            Value::Bytes(bytes) => bytes.hash(state),
            Value::Decimal(number) => number.hash(state),
            Value::Array(elements) => elements.iter().for_each(|element| Key(element).hash(state)),
            Value::Struct(inner) => inner.values().iter().for_each(|value| Key(value).hash(state)),
            // The hash must not depend on the order of the entries.
            Value::Map(map) => {
                let entry = |(key, value): (&Value, &Value)| {
                    let mut state = DefaultHasher::new();
                    Key(key).hash(&mut state);
                    Key(value).hash(&mut state);
                    state.finish()
                };
                map.iter().map(entry).fold(0_u64, u64::wrapping_add).hash(state);
            }
        }
    }
}

/// Returns the bits to hash: 0.0 and -0.0 give the same result, as do all NaNs.
fn float(number: f64) -> u64 {
    if number.is_nan() {
        f64::NAN.to_bits()
    } else {
        (number + 0.0).to_bits()
    }
}
