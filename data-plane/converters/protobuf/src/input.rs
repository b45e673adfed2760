//! Decodes the Protobuf wire format. The input is untrusted, so every length is checked against the remaining bytes
//! before allocating.

use bytes::Bytes;
use bytestring::ByteString;
use smallvec::SmallVec;

use crate::limits::MAX_NESTING;
use crate::scalar::Wire;
use crate::value_error::{Result, ValueError};

/// A cursor over the unread part of a message.
#[derive(Debug)]
pub(crate) struct Input<'b> {
    /// The whole buffer. Decoded strings and bytes are zero-copy slices of it.
    source: &'b Bytes,
    at: usize,
    end: usize,
}

impl<'b> Input<'b> {
    pub(crate) fn new(source: &'b Bytes) -> Self {
        Self {
            source,
            at: 0,
            end: source.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.at >= self.end
    }

    fn rest(&self) -> &'b [u8] {
        self.source.get(self.at..self.end).unwrap_or_default()
    }

    pub(crate) fn varint(&mut self) -> Result<u64> {
        let rest = self.rest();
        if let Some(&byte) = rest.first()
            && byte < 0x80
        {
            self.at += 1;
            return Ok(u64::from(byte));
        }
        let mut value = 0_u64;
        for (index, &byte) in rest.iter().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.at += index + 1;
                return Ok(value);
            }
        }
        Err(if rest.len() < 10 {
            truncated()
        } else {
            ValueError::new("a number takes more than ten bytes")
        })
    }

    /// Reads a varint and truncates it to 32 bits, as Protobuf does for 32-bit types.
    pub(crate) fn varint32(&mut self) -> Result<u32> {
        let [a, b, c, d, ..] = self.varint()?.to_le_bytes();
        Ok(u32::from_le_bytes([a, b, c, d]))
    }

    /// Reads the next field's number and wire type.
    pub(crate) fn key(&mut self) -> Result<(u32, Wire)> {
        let key = self.varint32()?;
        let number = key >> 3;
        if number == 0 {
            return Err(ValueError::new("a field has the number 0"));
        }
        let wire = Wire::from_bits(key & 7).ok_or_else(|| {
            ValueError::new(format!(
                "field number {number} has the unknown wire type {}",
                key & 7
            ))
        })?;
        Ok((number, wire))
    }

    pub(crate) fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let bytes = self.rest().first_chunk::<N>().ok_or_else(truncated)?;
        self.at += N;
        Ok(*bytes)
    }

    /// Reads a length-delimited value as a nested input.
    pub(crate) fn part(&mut self) -> Result<Input<'b>> {
        let length = self.varint32()?;
        let end = usize::try_from(length)
            .ok()
            .and_then(|length| self.at.checked_add(length))
            .filter(|end| *end <= self.end)
            .ok_or_else(truncated)?;
        let part = Input {
            source: self.source,
            at: self.at,
            end,
        };
        self.at = end;
        Ok(part)
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes> {
        let part = self.part()?;
        Ok(if part.is_empty() {
            Bytes::new()
        } else {
            self.source.slice(part.at..part.end)
        })
    }

    /// Reads a length-delimited string. Invalid UTF-8 is an error if `strict` is set, and is replaced otherwise.
    pub(crate) fn text(&mut self, strict: bool) -> Result<ByteString> {
        let bytes = self.bytes()?;
        match ByteString::try_from(bytes.clone()) {
            Ok(text) => Ok(text),
            Err(_) if strict => Err(ValueError::new("the text is no UTF-8")),
            Err(_) => Ok(String::from_utf8_lossy(&bytes).into_owned().into()),
        }
    }

    /// Skips an unknown field.
    pub(crate) fn skip(&mut self, number: u32, wire: Wire) -> Result<()> {
        // The field numbers of the currently open groups.
        let mut groups: SmallVec<u32, 4> = SmallVec::new();
        let mut number = number;
        let mut wire = wire;

        loop {
            match wire {
                Wire::Varint => {
                    self.varint()?;
                }
                Wire::Fixed32 => {
                    self.fixed::<4>()?;
                }
                Wire::Fixed64 => {
                    self.fixed::<8>()?;
                }
                Wire::Length => {
                    self.part()?;
                }
                Wire::StartGroup if groups.len() < MAX_NESTING => groups.push(number),
                Wire::StartGroup => {
                    return Err(ValueError::new(format!(
                        "groups are nested more than {MAX_NESTING} deep"
                    )));
                }
                Wire::EndGroup => {
                    if groups.pop() != Some(number) {
                        return Err(ValueError::new(format!(
                            "a group {number} ends that has not begun"
                        )));
                    }
                }
            }

            if groups.is_empty() {
                return Ok(());
            }
            (number, wire) = self.key()?;
        }
    }
}

fn truncated() -> Box<ValueError> {
    ValueError::new(
        "the bytes end in the middle of a value; the message was cut off or is no Protobuf of this schema",
    )
}
