//! Checks that a value is either kept exactly or refused.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use towpath_copy::messages::TypeKind;
use towpath_copy::translation::canonical;

use super::Scalar;

fn decimal(precision: u8, scale: u8) -> Scalar {
    Scalar::Decimal { precision, scale }
}

fn round_trip(scalar: Scalar, text: &[u8]) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    scalar.nullable().encode(Some(text), &mut encoded)?;
    assert_eq!(scalar.nullable().split(&mut &encoded[..encoded.len() - 1]), None);
    let value = scalar.nullable().split(&mut encoded.as_slice()).unwrap().unwrap();
    let mut decoded = Vec::new();
    scalar.decode(value, &mut decoded).unwrap();
    Some(decoded)
}

#[test]
fn values_that_the_servers_parser_would_change_are_refused() {
    for (scalar, text) in [
        (Scalar::Int32, "4294967295"),
        (Scalar::UInt64, "-1"),
        (decimal(10, 2), "1.239"),
        (decimal(3, 2), "10"),
        (decimal(76, 30), "NaN"),
        (Scalar::Date, "2024-02-30"),
        (Scalar::Instant, "2024-01-01 00:00:00+02"),
        (Scalar::Timestamp, "infinity"),
    ] {
        assert_eq!(round_trip(scalar, text.as_bytes()), None, "{text}");
    }
    assert_eq!(Scalar::Int32.required().encode(None, &mut Vec::new()), None);
}

#[test]
fn mutated_values_are_kept_exactly_or_refused() {
    let widest = format!("-{}.{}", "9".repeat(46), "9".repeat(30));
    let mut random = SmallRng::seed_from_u64(0);
    for (scalar, kind, sample) in [
        (decimal(9, 9), TypeKind::Decimal, "-0.000000001"),
        (decimal(18, 0), TypeKind::Decimal, "-4294967296"),
        (decimal(38, 4), TypeKind::Decimal, "18446744073709551616.05"),
        (decimal(76, 30), TypeKind::Decimal, &widest),
        (Scalar::UInt8, TypeKind::Int16, "255"),
        (Scalar::UInt16, TypeKind::Int32, "65535"),
        (Scalar::UInt32, TypeKind::Int64, "4294967295"),
        (Scalar::Int16, TypeKind::Int16, "-32768"),
        (Scalar::Date, TypeKind::Date, "2000-02-29"),
        (
            Scalar::Timestamp,
            TypeKind::Timestamp,
            "1969-12-31 23:59:50.00001",
        ),
        (Scalar::Binary, TypeKind::Binary, r"\x00ff"),
    ] {
        assert_eq!(round_trip(scalar, sample.as_bytes()).unwrap(), sample.as_bytes());
        for _ in 0..2000 {
            let mut text = sample.as_bytes().to_vec();
            for _ in 0..2 {
                let at = random.random_range(0..text.len());
                let byte = *b"0001256999-.: \xff".choose(&mut random).unwrap();
                let end = at + random.random_range(0..2);
                text.splice(at..end, random.random_bool(0.8).then_some(byte));
            }
            if let Some(decoded) = round_trip(scalar, &text) {
                assert_eq!(decoded, *canonical(kind, &text), "{}", text.escape_ascii());
            }
        }
    }
}
