//! A cursor that decodes Avro's binary encoding.

use bytes::Bytes;
use bytestring::ByteString;

use crate::value_error::ValueError;

type Read<T> = Result<T, ValueError>;

/// The limit on zero-length array elements in a message. Each byte of the message raises it by one.
const FREE_ELEMENTS: usize = 1000;

/// The limit on the values decoded from a message (about 160 MB). Each byte of the message raises it by one. Without a
/// limit, wide unions or field defaults could expand a few bytes into any number of values.
const FREE_VALUES: usize = 4_000_000;

#[derive(Debug)]
pub(crate) struct Input<'a> {
    /// The whole message. Decoded strings and bytes are zero-copy slices of it.
    whole: &'a Bytes,
    /// The length of the payload, which is the end of `whole`.
    payload_length: usize,
    at: usize,
    /// The remaining budget for zero-length array elements, which stops a few bytes from expanding without limit.
    free_elements: usize,
    /// The remaining budget for decoded values.
    room: usize,
}

impl<'a> Input<'a> {
    /// Creates a cursor for the payload that begins at offset `start` of the message.
    pub(crate) fn new(whole: &'a Bytes, start: usize) -> Self {
        let payload_length = whole.len() - start;
        Self {
            whole,
            payload_length,
            at: start,
            free_elements: payload_length.saturating_add(FREE_ELEMENTS),
            room: payload_length.saturating_add(FREE_VALUES),
        }
    }

    pub(crate) fn left(&self) -> usize {
        self.whole.len() - self.at
    }

    /// Charges `values` against the budget. Call this before creating values that may consume no input.
    #[inline]
    pub(crate) fn charge_values(&mut self, values: usize) -> Read<()> {
        match self.room.checked_sub(values) {
            Some(room) => self.room = room,
            None => {
                return Err(ValueError::encoding(format!(
                    "a message of {} bytes has more than {FREE_VALUES} values that were not written",
                    self.payload_length
                )));
            }
        }
        Ok(())
    }

    /// Consumes the next `length` bytes.
    #[inline]
    fn take(&mut self, length: usize) -> Read<&'a [u8]> {
        let bytes = self
            .whole
            .get(self.at..)
            .and_then(|rest| rest.get(..length))
            .ok_or_else(|| self.ended(length))?;
        self.at += length;
        Ok(bytes)
    }

    #[cold]
    fn ended(&self, length: usize) -> ValueError {
        ValueError::encoding(format!(
            "the message ends too early: a value needs {length} bytes, but only {} are left",
            self.left()
        ))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let bytes = self.whole.get(self.at..).and_then(<[u8]>::first_chunk::<N>);
        match bytes {
            Some(bytes) => {
                self.at += N;
                Ok(*bytes)
            }
            None => Err(self.ended(N)),
        }
    }

    #[inline]
    pub(crate) fn boolean(&mut self) -> Read<bool> {
        match self.array::<1>()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [other] => Err(ValueError::encoding(format!(
                "a boolean is {other}, which is neither 0 nor 1"
            ))),
        }
    }

    pub(crate) fn float(&mut self) -> Read<f32> {
        Ok(f32::from_le_bytes(self.array()?))
    }

    pub(crate) fn double(&mut self) -> Read<f64> {
        Ok(f64::from_le_bytes(self.array()?))
    }

    /// Reads an Avro `int` or `long`.
    #[inline(always)]
    pub(crate) fn long(&mut self) -> Read<i64> {
        let rest = self.whole.get(self.at..).unwrap_or_default();
        if let Some(&first) = rest.first()
            && first < 0x80
        {
            self.at += 1;
            return Ok(decode_zigzag(u64::from(first)));
        }
        self.long_of_many_bytes(rest)
    }

    #[inline(never)]
    fn long_of_many_bytes(&mut self, rest: &[u8]) -> Read<i64> {
        let mut number = 0_u64;
        for (index, &byte) in rest.iter().take(10).enumerate() {
            let bits = u64::from(byte & 0x7f);
            let shifted = bits << (7 * index);
            // Only one bit of the tenth byte fits in 64 bits.
            if index == 9 && bits > 1 {
                break;
            }
            number |= shifted;
            if byte < 0x80 {
                self.at += index + 1;
                return Ok(decode_zigzag(number));
            }
        }
        Err(if rest.len() < 10 {
            self.ended(1)
        } else {
            ValueError::encoding("Invalid long encoding")
        })
    }

    #[inline]
    pub(crate) fn int(&mut self) -> Read<i32> {
        i32::try_from(self.long()?).map_err(|_| ValueError::encoding("Invalid int encoding"))
    }

    /// Reads a length prefix and checks that enough bytes follow.
    #[inline(always)]
    fn length(&mut self) -> Read<usize> {
        let length = self.long()?;
        match usize::try_from(length) {
            Ok(length) if length <= self.left() => Ok(length),
            Ok(length) => Err(self.ended(length)),
            Err(_) => Err(ValueError::encoding(format!(
                "Malformed data. Length is negative: {length}"
            ))),
        }
    }

    pub(crate) fn bytes(&mut self) -> Read<Bytes> {
        let length = self.length()?;
        self.fixed(length)
    }

    #[inline(always)]
    pub(crate) fn fixed(&mut self, length: usize) -> Read<Bytes> {
        let from = self.at;
        self.take(length)?;
        Ok(self.whole.slice(from..self.at))
    }

    /// Borrows `length` bytes from the input, or length-prefixed bytes if `length` is `None`.
    pub(crate) fn borrowed(&mut self, length: Option<usize>) -> Read<&'a [u8]> {
        let length = match length {
            Some(length) => length,
            None => self.length()?,
        };
        self.take(length)
    }

    /// Reads a string. Invalid UTF-8 is replaced, as in Java.
    #[inline(always)]
    pub(crate) fn text(&mut self) -> Read<ByteString> {
        let length = self.length()?;
        let bytes = self.fixed(length)?;
        ByteString::try_from(bytes).or_else(|_| self.decode_lossy(length))
    }

    /// Decodes the last-read string a second time, replacing invalid UTF-8.
    #[cold]
    fn decode_lossy(&self, length: usize) -> Read<ByteString> {
        let bytes = self.whole.get(self.at - length..self.at).unwrap_or_default();
        Ok(String::from_utf8_lossy(bytes).into_owned().into())
    }

    /// Reads the element count of the next array or map block, which is 0 at the end. `min_bytes` is the minimum element
    /// size in bytes, used to reject counts that the remaining input cannot hold.
    pub(crate) fn block(&mut self, min_bytes: usize) -> Read<usize> {
        let mut count = self.long()?;
        if count < 0 {
            // A negative count is followed by the block's size in bytes, which lets readers skip the block.
            self.long()?;
            count = count.checked_neg().unwrap_or(i64::MAX);
        }
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let room = match min_bytes {
            0 => self.free_elements,
            min_bytes => self.left() / min_bytes,
        };
        if count > room {
            return Err(ValueError::encoding(format!(
                "an array or map says that it has {count} more elements, but at most {room} can follow"
            )));
        }
        if min_bytes == 0 {
            self.free_elements -= count;
        }
        Ok(count)
    }
}

/// Decodes a zigzag-encoded integer.
#[inline]
fn decode_zigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}
