//! The hash functions of PartitionRouting. They decide the partitions of existing records, so no result may change.

use towpath_connect::{Decimal, Schema, Value};

/// The one binary type that Debezium's connectors hold as `byte[]`. All others are `ByteBuffer`s.
const BITS: &str = "io.debezium.data.Bits";
const SEED: u64 = 9001;

#[derive(Clone, Copy, Debug)]
pub(super) enum HashFunction {
    Java,
    Murmur,
}

impl HashFunction {
    pub(super) fn hash(self, schema: &Schema, value: &Value) -> i32 {
        match (self, value) {
            (Self::Java, _) => hash_code(value),
            (Self::Murmur, Value::String(text)) => murmur(text.as_bytes()),
            (Self::Murmur, Value::Bytes(bytes)) if schema.name() == Some(BITS) => murmur(bytes),
            (Self::Murmur, _) => murmur(&hash_code(value).to_le_bytes()),
        }
    }
}

/// Computes Java's `hashCode`. In Java, the hash of a `byte[]` or a struct depends on object identity, so here bytes
/// are hashed as a `ByteBuffer`, and a struct as the list of its values.
fn hash_code(value: &Value) -> i32 {
    match value {
        Value::Null => 0,
        Value::Int8(number) => (*number).into(),
        Value::Int16(number) => (*number).into(),
        Value::Int32(number) => *number,
        Value::Int64(number) | Value::Instant(number) => fold_halves(number.cast_unsigned()),
        Value::Float32(number) if number.is_nan() => 0x7fc0_0000,
        Value::Float32(number) => number.to_bits().cast_signed(),
        Value::Float64(number) if number.is_nan() => 0x7ff8_0000,
        Value::Float64(number) => fold_halves(number.to_bits()),
        Value::Boolean(true) => 1231,
        Value::Boolean(false) => 1237,
        Value::String(text) => polynomial(0, text.encode_utf16().map(i32::from)),
        Value::Bytes(bytes) => polynomial(1, bytes.iter().rev().map(|byte| i32::from(byte.cast_signed()))),
        Value::Decimal(number) => decimal_hash_code(number),
        Value::Array(elements) => polynomial(1, elements.iter().map(hash_code)),
        Value::Struct(inner) => polynomial(1, inner.values().iter().map(hash_code)),
        Value::Map(map) => {
            let entries = map.iter().map(|(key, value)| hash_code(key) ^ hash_code(value));
            entries.fold(0, i32::wrapping_add)
        }
    }
}

fn polynomial(start: i32, terms: impl IntoIterator<Item = i32>) -> i32 {
    let terms = terms.into_iter();
    terms.fold(start, |hash, term| hash.wrapping_mul(31).wrapping_add(term))
}

fn high_half(bits: u64) -> i32 {
    let [.., a, b, c, d] = bits.to_le_bytes();
    i32::from_le_bytes([a, b, c, d])
}

fn fold_halves(bits: u64) -> i32 {
    high_half(bits ^ (bits << 32))
}

fn decimal_hash_code(number: &Decimal) -> i32 {
    let magnitude = polynomial(0, number.unscaled().iter_u32_digits().rev().map(u32::cast_signed));
    let is_negative = number.unscaled_bytes().first().is_some_and(|byte| *byte >= 0x80);
    let unscaled = if is_negative {
        magnitude.wrapping_neg()
    } else {
        magnitude
    };
    polynomial(unscaled, [number.scale()])
}

/// The early draft of MurmurHash3 (x64) that Debezium uses. Its results differ from those of the final algorithm.
fn murmur(bytes: &[u8]) -> i32 {
    let mut state = [0x9368_e53c_2f6a_f274 ^ SEED, 0x586d_cd20_8f7c_d3fd ^ SEED];
    let mut factors = [0x87c3_7b91_1142_53d5_u64, 0x4cf5_ad43_2745_937f];
    for block in bytes.chunks(16) {
        let mut words = [0_u64; 2];
        for (index, byte) in block.iter().enumerate() {
            // The bytes of a final partial block are sign-extended.
            let wide = match block.len() {
                16 => u64::from(*byte),
                _ => i64::from(byte.cast_signed()).cast_unsigned(),
            };
            words[index / 8] ^= wide << (index % 8 * 8);
        }

        let scramble = |lane: usize| {
            let word = words[lane].wrapping_mul(factors[lane]);
            word.rotate_left(23).wrapping_mul(factors[1 - lane])
        };
        let first = (state[0] ^ scramble(0)).wrapping_add(state[1]);
        let second = (state[1].rotate_left(41) ^ scramble(1)).wrapping_add(first);
        let step = |value: u64, factor, addend| value.wrapping_mul(factor).wrapping_add(addend);
        state = [step(first, 3, 0x52dc_e729), step(second, 3, 0x3849_5ab5)];
        factors = [step(factors[0], 5, 0x7b7d_159c), step(factors[1], 5, 0x6bce_6396)];
    }

    let second = state[1] ^ bytes.len() as u64;
    let first = state[0].wrapping_add(second);
    high_half(avalanche(first).wrapping_add(avalanche(second.wrapping_add(first))))
}

fn avalanche(word: u64) -> u64 {
    let word = (word ^ (word >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let word = (word ^ (word >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    word ^ (word >> 33)
}
