//! The object metadata that lets a task recognize an object that it, or an earlier task, has already stored.
//!
//! Clock-based rotation ends a batch at an arbitrary record. The stamp records that offset, so a task that replays the
//! same records can end its batch at the same place and find that its objects already exist.

use std::fmt;

use crc32fast::Hasher;

/// The metadata key. Azure allows no hyphen in it, and some proxies drop headers with an underscore.
pub(crate) const KEY: &str = "towpath";
const VERSION: &str = "v1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The offset of the last record in any object of the batch.
    pub(crate) batch_end: i64,
    pub(crate) content: Content,
}

/// A fingerprint of one group's records. Offsets are not enough, because a recreated topic reuses them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) last_offset: i64,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// The CRC-32 of the schemas and the first record.
    pub(crate) first_checksum: u32,
    /// The CRC-32 of the schemas and all records.
    pub(crate) checksum: u32,
}

impl Content {
    /// Continues the checksum over these bytes.
    pub(crate) fn hash(&mut self, bytes: &[u8]) {
        let mut hasher = Hasher::new_with_initial(self.checksum);
        hasher.update(bytes);
        self.checksum = hasher.finalize();
        self.bytes += bytes.len() as u64;
    }

    pub(crate) fn end_record(&mut self, offset: i64) {
        if self.count == 0 {
            self.first_checksum = self.checksum;
        }
        self.last_offset = offset;
        self.count += 1;
    }
}

impl Stamp {
    /// Parses a stamp. Returns `None` if another program or an unknown version wrote it.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let [
            VERSION,
            batch_end,
            last_offset,
            count,
            bytes,
            first_checksum,
            checksum,
        ] = parts[..]
        else {
            return None;
        };

        Some(Self {
            batch_end: batch_end.parse().ok()?,
            content: Content {
                last_offset: last_offset.parse().ok()?,
                count: count.parse().ok()?,
                bytes: bytes.parse().ok()?,
                first_checksum: u32::from_str_radix(first_checksum, 16).ok()?,
                checksum: u32::from_str_radix(checksum, 16).ok()?,
            },
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { batch_end, content } = self;
        write!(
            f,
            "{VERSION}:{batch_end}:{}:{}:{}:{:08x}:{:08x}",
            content.last_offset, content.count, content.bytes, content.first_checksum, content.checksum
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Content, Stamp};

    proptest! {
        #[test]
        fn metadata_stamp_round_trips_and_unknown_formats_are_rejected(
            (batch_end, last_offset, count, bytes, first_checksum, checksum) in any::<(i64, i64, u64, u64, u32, u32)>(),
        ) {
            let stamp = Stamp { batch_end, content: Content { last_offset, count, bytes, first_checksum, checksum } };
            let text = stamp.to_string();
            prop_assert_eq!(Stamp::parse(&text), Some(stamp));
            prop_assert_eq!(Stamp::parse(&text.replace("v1", "v2")), None);
            prop_assert_eq!(Stamp::parse(&(text + ":0")), None);
        }
    }
}
