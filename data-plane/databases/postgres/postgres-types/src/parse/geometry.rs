//! Parses the built-in geometric types and those of PostGIS. Most become well-known binary (WKB).

use towpath_connect::data::java_text;
use towpath_connect::{Map, SchemaRef, Value};

use super::{Parsed, binary, number, record};
use crate::ValueError;
use crate::mapping::Shape;

const POINT: u32 = 1;
const LINE_STRING: u32 = 2;
const POLYGON: u32 = 3;
/// The flag in the type of extended WKB that says that an SRID follows.
const HAS_SRID: u32 = 0x2000_0000;

pub(super) fn shape(shape: Shape, schema: &SchemaRef, text: &[u8]) -> Parsed {
    let parts = text.split(is_punctuation);
    let parts = parts.filter(|part| !part.is_empty()).map(number::float);
    let mut numbers = parts.collect::<Parsed<Vec<f64>>>()?;

    match (shape, numbers.as_slice()) {
        (Shape::Point, &[x, y]) => point(schema, x, y),
        (Shape::Circle, &[x, y, radius]) => {
            let center = schema.fields().first().ok_or(ValueError::Malformed)?;
            record(schema, vec![point(&center.schema, x, y)?, Value::Float64(radius)])
        }
        (Shape::Line, &[a, b, c]) => record(schema, [a, b, c].map(Value::Float64).into()),
        (Shape::Box, &[x1, y1, x2, y2]) => {
            let ring = [x1, y1, x1, y2, x2, y2, x2, y1, x1, y1];
            geometry(schema, wkb(POLYGON, &ring)?, &[("type", "box")])
        }
        (Shape::Segment, [_, _, _, _]) => geometry(schema, wkb(LINE_STRING, &numbers)?, &[("type", "lseg")]),
        (Shape::Path, [_, _, ..]) => {
            let closed = if text.starts_with(b"[") { "false" } else { "true" };
            geometry(
                schema,
                wkb(LINE_STRING, &numbers)?,
                &[("type", "path"), ("closed", closed)],
            )
        }
        (Shape::Polygon, &[x, y, ref rest @ ..]) => {
            if !rest.is_empty() && !rest.ends_with(&[x, y]) {
                numbers.extend([x, y]);
            }
            geometry(schema, wkb(POLYGON, &numbers)?, &[("type", "polygon")])
        }
        _ => Err(ValueError::Malformed),
    }
}

/// Rewrites the numbers of a shape as Java's `Double.toString` does.
pub(super) fn java_text(text: &[u8]) -> Parsed<String> {
    let mut rewritten = String::new();
    for part in text.split_inclusive(is_punctuation) {
        let end = part.last().filter(|byte| is_punctuation(byte));
        let digits = &part[..part.len() - usize::from(end.is_some())];
        if !digits.is_empty() {
            rewritten.push_str(&java_text::float64(number::float(digits)?));
        }
        rewritten.extend(end.copied().map(char::from));
    }
    Ok(rewritten)
}

fn is_punctuation(byte: &u8) -> bool {
    b"()[]{}<>,".contains(byte)
}

/// The value for NULL in a required `path` column. It does not say whether it is closed.
pub(crate) fn zero_path(schema: &SchemaRef) -> Parsed {
    geometry(
        schema,
        wkb(LINE_STRING, &[0.0, 0.0, 1.0, 0.0])?,
        &[("type", "path")],
    )
}

fn point(schema: &SchemaRef, x: f64, y: f64) -> Parsed {
    record(
        schema,
        vec![
            Value::Float64(x),
            Value::Float64(y),
            wkb(POINT, &[x, y])?,
            Value::Null,
        ],
    )
}

fn geometry(schema: &SchemaRef, wkb: Value, extensions: &[(&str, &str)]) -> Parsed {
    let extensions = extensions.iter().map(|&(key, value)| (key.into(), value.into()));
    record(
        schema,
        vec![
            wkb,
            Value::Null,
            Value::Map(Map::of_distinct(extensions.collect())),
        ],
    )
}

/// Encodes a point, a line string, or a polygon of one ring, in little-endian order.
fn wkb(geometry_type: u32, coordinates: &[f64]) -> Parsed {
    let points = u32::try_from(coordinates.len() / 2).map_err(|_| ValueError::OutOfRange)?;
    let header: &[u32] = match geometry_type {
        _ if !coordinates.len().is_multiple_of(2) => return Err(ValueError::Malformed),
        POINT => &[POINT],
        LINE_STRING => &[LINE_STRING, points],
        _ => &[POLYGON, 1, points],
    };
    let mut bytes = Vec::with_capacity(1 + header.len() * 4 + coordinates.len() * 8);
    bytes.push(1);
    for number in header {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    for coordinate in coordinates {
        bytes.extend_from_slice(&coordinate.to_le_bytes());
    }
    Ok(Value::Bytes(bytes.into()))
}

/// Parses extended WKB in hexadecimal. It is passed on unchanged, and its SRID is repeated in a field.
pub(super) fn postgis(schema: &SchemaRef, text: &[u8]) -> Parsed {
    let wkb = binary::hex(text)?;
    let (&order, rest) = wkb.split_first().ok_or(ValueError::Malformed)?;
    let [geometry_type, srid, ..] = *rest.as_chunks::<4>().0 else {
        return Err(ValueError::Malformed);
    };
    let decode = if order == 0 {
        u32::from_be_bytes
    } else {
        u32::from_le_bytes
    };
    let srid = match decode(geometry_type) & HAS_SRID {
        0 => Value::Null,
        _ => Value::Int32(decode(srid).cast_signed()),
    };
    record(schema, vec![Value::Bytes(wkb), srid, Value::Null])
}
