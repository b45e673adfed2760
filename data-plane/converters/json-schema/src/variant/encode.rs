//! Encodes JSON as a variant.

use std::collections::HashMap;

use bytes::Bytes;
use towpath_connect::{ConnectorError, Decimal, SchemaRef, Struct, Value};
use towpath_json::{Cursor, Kind, Number, ReadError};

use super::{basic, primitive};

const MAX_DEPTH: usize = 100;
/// The maximum length of a short string, whose length fits in the header byte.
const SHORT_TEXT_BYTES: usize = 63;

type Read<T> = Result<T, ReadError>;

/// Reads the next JSON value, of any type, as a variant struct.
///
/// # Errors
/// `Syntax` if it is not valid JSON. `Data` if it is nested too deeply or has a number that a variant cannot hold.
pub(crate) fn read(cursor: &mut Cursor<'_>, schema: &SchemaRef) -> Read<Value> {
    let mut encoder = Encoder::default();
    let mut value = Vec::new();
    encoder.value(cursor, &mut value, 0)?;
    let parts = vec![
        Value::Bytes(encoder.metadata()?.into()),
        Value::Bytes(Bytes::from(value)),
    ];
    Ok(Value::Struct(Struct::of(SchemaRef::clone(schema), parts)?))
}

/// Builds the dictionary of distinct property names.
#[derive(Default)]
struct Encoder {
    ids: HashMap<String, usize>,
    names: Vec<String>,
}

/// An object property's name ID and the byte range of its encoded value.
struct Member {
    id: usize,
    start: usize,
    end: usize,
}

impl Encoder {
    fn value(&mut self, cursor: &mut Cursor<'_>, out: &mut Vec<u8>, depth: usize) -> Read<()> {
        if depth >= MAX_DEPTH {
            return Err(cursor.error("arrays and objects are nested too deep").into());
        }
        match cursor.kind()? {
            Kind::Object => self.object(cursor, out, depth)?,
            Kind::Array => self.array(cursor, out, depth)?,
            Kind::String => text(&cursor.text()?, out)?,
            Kind::Number => number(cursor.number()?, out)?,
            Kind::Boolean => {
                let value = cursor.boolean()?;
                out.push(header(if value { primitive::TRUE } else { primitive::FALSE }));
            }
            Kind::Null | Kind::Missing => {
                cursor.null()?;
                out.push(header(primitive::NULL));
            }
        }
        Ok(())
    }

    fn object(&mut self, cursor: &mut Cursor<'_>, out: &mut Vec<u8>, depth: usize) -> Read<()> {
        let mut data = Vec::new();
        // If a property name is repeated, the last value wins.
        let mut members: HashMap<usize, Member> = HashMap::new();
        cursor.object::<ReadError>(|cursor, name| {
            let id = self.id(&name);
            let start = data.len();
            self.value(cursor, &mut data, depth + 1)?;
            let end = data.len();
            members.insert(id, Member { id, start, end });
            Ok(())
        })?;

        let mut members: Vec<Member> = members.into_values().collect();
        members.sort_by(|a, b| {
            self.names[a.id]
                .encode_utf16()
                .cmp(self.names[b.id].encode_utf16())
        });

        let size = members.iter().map(|member| member.end - member.start).sum();
        let id_width = width(members.iter().map(|member| member.id).max().unwrap_or_default());
        let offset_width = width(size);
        let count_width = count_width(members.len());
        let large = u8::from(count_width > 1);

        out.push(basic::OBJECT | (offset_width - 1) << 2 | (id_width - 1) << 4 | large << 6);
        integer(members.len(), count_width, out)?;
        for member in &members {
            integer(member.id, id_width, out)?;
        }

        let mut offset = 0;
        for member in &members {
            integer(offset, offset_width, out)?;
            offset += member.end - member.start;
        }
        integer(size, offset_width, out)?;

        for member in &members {
            out.extend_from_slice(data.get(member.start..member.end).unwrap_or_default());
        }
        Ok(())
    }

    fn array(&mut self, cursor: &mut Cursor<'_>, out: &mut Vec<u8>, depth: usize) -> Read<()> {
        let mut data = Vec::new();
        let mut offsets = Vec::new();
        cursor.array::<ReadError>(|cursor| {
            offsets.push(data.len());
            self.value(cursor, &mut data, depth + 1)
        })?;
        let offset_width = width(data.len());
        let count_width = count_width(offsets.len());
        let large = u8::from(count_width > 1);
        out.push(basic::ARRAY | (offset_width - 1) << 2 | large << 4);
        integer(offsets.len(), count_width, out)?;
        offsets.push(data.len());
        for offset in offsets {
            integer(offset, offset_width, out)?;
        }
        out.extend_from_slice(&data);
        Ok(())
    }

    fn id(&mut self, name: &str) -> usize {
        if let Some(&id) = self.ids.get(name) {
            return id;
        }
        let id = self.names.len();
        self.ids.insert(name.to_owned(), id);
        self.names.push(name.to_owned());
        id
    }

    fn metadata(&self) -> Read<Vec<u8>> {
        const VERSION: u8 = 1;
        let size: usize = self.names.iter().map(String::len).sum();
        let width = width(size.max(self.names.len()));
        let mut out = vec![VERSION | (width - 1) << 6];
        integer(self.names.len(), width, &mut out)?;
        let mut offset = 0;
        for name in &self.names {
            integer(offset, width, &mut out)?;
            offset += name.len();
        }
        integer(offset, width, &mut out)?;
        out.extend(self.names.iter().flat_map(|name| name.bytes()));
        Ok(out)
    }
}

fn header(primitive: u8) -> u8 {
    basic::PRIMITIVE | primitive << 2
}

fn text(text: &str, out: &mut Vec<u8>) -> Read<()> {
    match u8::try_from(text.len()) {
        Ok(length) if text.len() <= SHORT_TEXT_BYTES => out.push(basic::SHORT_TEXT | length << 2),
        _ => {
            out.push(header(primitive::TEXT));
            integer(text.len(), 4, out)?;
        }
    }
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

fn number(number: Number<'_>, out: &mut Vec<u8>) -> Read<()> {
    if let Some(int) = number.int() {
        out.push(header(primitive::INT32));
        out.extend_from_slice(&int.to_le_bytes());
        return Ok(());
    }
    if number.is_integral()
        && let Some(long) = number.long()
    {
        out.push(header(primitive::INT64));
        out.extend_from_slice(&long.to_le_bytes());
        return Ok(());
    }
    let Some(decimal) = number.decimal() else {
        let double = number.double();
        out.push(header(primitive::DOUBLE));
        out.extend_from_slice(&double.to_le_bytes());
        return Ok(());
    };
    self::decimal(&decimal, out)
}

fn decimal(number: &Decimal, out: &mut Vec<u8>) -> Read<()> {
    const MAX_DIGITS: usize = 38;
    let too_long = || {
        ConnectorError::data(format!(
            "a number has more than {MAX_DIGITS} digits, which a Variant cannot hold"
        ))
    };

    let in_reach = number.scale() >= -38;
    let whole = (number.scale() < 0 && in_reach).then(|| Decimal::new(number.truncated(), 0));
    let number = whole.as_ref().unwrap_or(number);
    let scale = u8::try_from(number.scale()).map_err(|_| too_long())?;
    let digits = number.unscaled().magnitude().to_string().len();
    let bytes = number.unscaled().to_signed_bytes_le();

    let (kind, width) = match digits {
        0..=9 => (primitive::DECIMAL4, 4),
        10..=18 => (primitive::DECIMAL8, 8),
        19..=MAX_DIGITS => (primitive::DECIMAL16, 16),
        _ => return Err(too_long().into()),
    };

    out.push(header(kind));
    out.push(scale);
    let sign = if bytes.last().is_some_and(|&byte| byte >= 0x80) {
        0xff
    } else {
        0
    };
    out.extend(bytes.into_iter().chain(std::iter::repeat(sign)).take(width));
    Ok(())
}

/// Returns the number of bytes needed to store `number`.
fn width(number: usize) -> u8 {
    match number {
        0..=0xff => 1,
        0x100..=0xffff => 2,
        0x1_0000..=0xff_ffff => 3,
        _ => 4,
    }
}

fn count_width(count: usize) -> u8 {
    if count > 0xff { 4 } else { 1 }
}

fn integer(number: usize, width: u8, out: &mut Vec<u8>) -> Read<()> {
    let number = u32::try_from(number).map_err(|_| ConnectorError::data("a Variant is larger than 4 GB"))?;
    out.extend(number.to_le_bytes().into_iter().take(usize::from(width)));
    Ok(())
}
