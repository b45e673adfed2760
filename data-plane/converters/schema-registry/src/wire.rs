//! Confluent's wire format, in which the schema ID precedes the payload or is stored in a header.

use crate::schema::SchemaType;

/// The magic byte before a four-byte schema ID.
const ID: u8 = 0;
/// The magic byte before a schema GUID.
const GUID: u8 = 1;

/// The schema identifier in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SchemaId {
    Id(i32),
    Guid([u8; 16]),
}

/// The parsed prefix of a payload.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Prefix {
    pub(crate) id: SchemaId,
    /// The message indexes. Only Protobuf messages have them.
    pub(crate) message_indexes: Vec<i32>,
    /// The length of the prefix, in bytes.
    pub(crate) length: usize,
}

impl Prefix {
    /// # Errors
    /// A description of why the prefix is invalid.
    #[inline]
    pub(crate) fn read(bytes: &[u8], schema_type: SchemaType) -> Result<Self, &'static str> {
        const CUT: &str = "the message ends within its schema id";
        let (&magic, rest) = bytes.split_first().ok_or("the message is empty")?;
        let (id, mut rest) = match magic {
            ID => {
                let (id, rest) = rest.split_first_chunk().ok_or(CUT)?;
                (SchemaId::Id(i32::from_be_bytes(*id)), rest)
            }
            GUID => {
                let (guid, rest) = rest.split_first_chunk().ok_or(CUT)?;
                (SchemaId::Guid(*guid), rest)
            }
            b' '..=b'~' => {
                return Err(
                    "Unknown magic byte! The message begins like JSON or other text, not with a schema id",
                );
            }
            _ => return Err("Unknown magic byte! The message does not begin with a schema id"),
        };

        let message_indexes = match schema_type {
            SchemaType::Protobuf => read_indexes(&mut rest)?,
            SchemaType::Avro | SchemaType::Json => Vec::new(),
        };
        Ok(Self {
            id,
            message_indexes,
            length: bytes.len() - rest.len(),
        })
    }
}

#[inline]
pub(crate) fn write_id(id: i32, message_indexes: Option<&[i32]>, out: &mut Vec<u8>) {
    out.push(ID);
    out.extend(id.to_be_bytes());
    write_indexes(message_indexes, out);
}

pub(crate) fn write_guid(guid: [u8; 16], message_indexes: Option<&[i32]>, out: &mut Vec<u8>) {
    out.push(GUID);
    out.extend(guid);
    write_indexes(message_indexes, out);
}

/// Writes Protobuf message indexes. The most common case, a file's first message, is encoded as the single byte 0.
fn write_indexes(indexes: Option<&[i32]>, out: &mut Vec<u8>) {
    match indexes {
        None => {}
        Some([0]) => out.push(0),
        Some(indexes) => {
            write_number(i32::try_from(indexes.len()).unwrap_or(i32::MAX), out);
            for index in indexes {
                write_number(*index, out);
            }
        }
    }
}

fn read_indexes(bytes: &mut &[u8]) -> Result<Vec<i32>, &'static str> {
    let count =
        usize::try_from(read_number(bytes)?).map_err(|_| "the number of message indexes is negative")?;
    if count == 0 {
        return Ok(vec![0]);
    }
    // Reject a count that exceeds the remaining bytes, since each index takes at least one byte. A corrupt count could
    // otherwise cause a large allocation.
    if count > bytes.len() {
        return Err("the message ends within its message indexes");
    }
    (0..count).map(|_| read_number(bytes)).collect()
}

/// Writes a zigzag varint: 0, -1, 1, -2… map to 0, 1, 2, 3…, with seven bits per byte, least significant first.
fn write_number(number: i32, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 31)).cast_unsigned();
    loop {
        let [low, ..] = rest.to_le_bytes();
        rest >>= 7;
        if rest == 0 {
            return out.push(low & 0x7f);
        }
        out.push(low | 0x80);
    }
}

fn read_number(bytes: &mut &[u8]) -> Result<i32, &'static str> {
    let mut number = 0u32;
    for shift in [0, 7, 14, 21, 28] {
        let (&byte, rest) = bytes
            .split_first()
            .ok_or("the message ends within its message indexes")?;
        *bytes = rest;
        number |= u32::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
        }
    }
    Err("it has a message index of more than 32 bits")
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn read(bytes: &[u8]) -> (SchemaId, Vec<i32>, usize) {
        let prefix = Prefix::read(bytes, SchemaType::Protobuf).unwrap();
        (prefix.id, prefix.message_indexes, prefix.length)
    }

    #[test]
    fn schema_ids_and_message_indexes_match_the_confluent_wire_format() {
        let mut out = Vec::new();
        write_id(0x0102_0304, None, &mut out);
        assert_eq!(out, [0, 1, 2, 3, 4]);
        for (indexes, bytes) in [
            (&[0][..], &[0][..]),
            (&[1], &[2, 2]),
            (&[2, 0], &[4, 4, 0]),
            (&[64], &[2, 0x80, 1]),
        ] {
            let mut out = Vec::new();
            write_id(7, Some(indexes), &mut out);
            assert_eq!(out[5..], *bytes);
            out.extend(b"payload");
            assert_eq!(read(&out), (SchemaId::Id(7), indexes.to_vec(), 5 + bytes.len()));
        }
        let mut out = Vec::new();
        write_guid([9; 16], Some(&[0]), &mut out);
        assert_eq!((out[0], out.len()), (1, 18));
        assert_eq!(read(&out), (SchemaId::Guid([9; 16]), vec![0], 18));
    }

    #[test]
    fn prefix_parser_does_not_panic_on_random_bytes() {
        let mut random = SmallRng::seed_from_u64(16);
        for _ in 0..20_000 {
            let mut bytes = vec![0u8; random.random_range(0..30)];
            random.fill(&mut bytes[..]);
            if let Some(first) = bytes.first_mut() {
                *first %= 3;
            }
            if let Ok(prefix) = Prefix::read(&bytes, SchemaType::Protobuf) {
                assert!(prefix.length <= bytes.len() && prefix.message_indexes.len() <= bytes.len());
            }
        }
    }

    #[test]
    fn varints_round_trip() {
        for number in [0, 1, -1, 63, 64, -64, -65, i32::MAX, i32::MIN] {
            let mut out = Vec::new();
            write_number(number, &mut out);
            assert_eq!(read_number(&mut &out[..]), Ok(number));
        }
    }
}
