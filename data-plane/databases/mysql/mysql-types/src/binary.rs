//! Converts binary strings, bits, geometries and vectors.

use bytes::Bytes;
use towpath_cdc::text::share;
use towpath_connect::{SchemaRef, Struct, Value};

use crate::{Parsed, ValueError};

/// The geometry type of a point in well-known binary (WKB).
const POINT: u32 = 1;

#[inline]
pub(crate) fn padded(bytes: &[u8], width: u8, buffer: &Bytes) -> Bytes {
    if bytes.len() >= width.into() {
        return share(bytes, buffer);
    }
    let mut padded = vec![0; width.into()];
    padded[..bytes.len()].copy_from_slice(bytes);
    padded.into()
}

/// Converts big-endian bits to little-endian ones, with enough bytes for `length` bits.
pub(crate) fn bits(bytes: &[u8], length: u8) -> Value {
    let mut reversed: Vec<u8> = bytes.iter().rev().copied().collect();
    reversed.resize(bytes.len().max(length.div_ceil(8).into()), 0);
    Value::Bytes(reversed.into())
}

/// Splits a stored geometry into its SRID, which is null if it is zero, and its WKB.
fn split_srid(bytes: &[u8]) -> Parsed<(Value, &[u8])> {
    let (srid, wkb) = bytes.split_first_chunk().ok_or(ValueError::Malformed)?;
    Ok(match i32::from_le_bytes(*srid) {
        0 => (Value::Null, wkb),
        srid => (Value::Int32(srid), wkb),
    })
}

/// Builds a struct whose remaining fields are null.
fn record(schema: &SchemaRef, mut values: Vec<Value>) -> Parsed {
    values.resize(schema.fields().len(), Value::Null);
    let record = Struct::of(schema.clone(), values);
    record.map(Value::Struct).map_err(|_| ValueError::Malformed)
}

pub(crate) fn geometry(schema: &SchemaRef, bytes: &[u8], buffer: &Bytes) -> Parsed {
    let (srid, wkb) = split_srid(bytes)?;
    record(schema, vec![Value::Bytes(share(wkb, buffer)), srid])
}

pub(crate) fn point(schema: &SchemaRef, bytes: &[u8], buffer: &Bytes) -> Parsed {
    let (srid, wkb) = split_srid(bytes)?;
    let (&[order, a, b, c, d], coordinates) = wkb.split_first_chunk().ok_or(ValueError::Malformed)?;
    let (geometry_type, decode): (_, fn([u8; 8]) -> f64) = match order {
        0 => (u32::from_be_bytes([a, b, c, d]), f64::from_be_bytes),
        _ => (u32::from_le_bytes([a, b, c, d]), f64::from_le_bytes),
    };
    let (POINT, (&[x, y], [])) = (geometry_type, coordinates.as_chunks::<8>()) else {
        return Err(ValueError::Malformed);
    };
    let [x, y] = [x, y].map(decode).map(Value::Float64);
    record(schema, vec![x, y, Value::Bytes(share(wkb, buffer)), srid])
}

pub(crate) fn vector(bytes: &[u8]) -> Parsed {
    let (elements, []) = bytes.as_chunks() else {
        return Err(ValueError::Malformed);
    };
    let elements = elements
        .iter()
        .map(|&element| Value::Float32(f32::from_le_bytes(element)));
    Ok(Value::Array(elements.collect()))
}
