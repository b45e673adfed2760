//! A regular file that is being read. It is identified by a fingerprint of its first bytes, because rotation, copying
//! and remounting change names and inodes.

use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// The maximum number of bytes that a fingerprint covers: several lines, so that a shared header line does not make
/// files look identical. The fingerprint stores this length in ten bits.
const HEAD: usize = 1023;

/// A read position, together with the fingerprint of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) position: i64,
    /// The file's fingerprint. Offsets written by Kafka Connect or by users have none.
    pub(crate) fingerprint: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct TextFile {
    file: File,
    /// The first bytes of the file, as far as they have been read.
    head: Vec<u8>,
    /// The cached fingerprint, once `head` is complete.
    fingerprint: Option<i64>,
}

impl TextFile {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: File::open(path)?,
            head: Vec::new(),
            fingerprint: None,
        })
    }

    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    pub(crate) fn is_at(&self, found: &Metadata) -> io::Result<bool> {
        let own = self.metadata()?;
        Ok((own.dev(), own.ino()) == (found.dev(), found.ino()))
    }

    /// Whether this file matches `checkpoint`, judging by its length and fingerprint.
    pub(crate) fn holds(&self, checkpoint: Checkpoint) -> io::Result<bool> {
        let Ok(position) = u64::try_from(checkpoint.position) else {
            return Ok(false);
        };
        if self.metadata()?.len() < position {
            return Ok(false);
        }
        let Some(fingerprint) = checkpoint.fingerprint else {
            return Ok(true);
        };
        let length = usize::try_from(fingerprint).unwrap_or_default() & HEAD;
        Ok(fingerprint_of(&self.first(length)?) == fingerprint)
    }

    /// Whether the content read so far is unchanged. Detects truncation even if the file has grown again since.
    pub(crate) fn is_intact(&self) -> io::Result<bool> {
        let read = (&self.file).stream_position()?;
        Ok(self.metadata()?.len() >= read && self.first(self.head.len())? == self.head)
    }

    /// Seeks to `position`. Returns `true` if that is inside a multi-byte character, which can happen if the stored
    /// offset counted characters instead of bytes.
    pub(crate) fn seek(&mut self, position: i64) -> io::Result<bool> {
        let position = u64::try_from(position).unwrap_or_default();
        let mut around = [b'\n'; 2];
        if let Some(before) = position.checked_sub(1) {
            self.file.read_at(&mut around, before)?;
        }
        self.file.seek(SeekFrom::Start(position))?;
        self.update_head()?;
        Ok(!matches!(around[0], b'\n' | b'\r') && (0x80..0xC0).contains(&around[1]))
    }

    /// Appends up to `count` bytes to the buffer and returns the number read.
    pub(crate) fn read(&mut self, buffer: &mut Vec<u8>, count: usize) -> io::Result<usize> {
        let limit = u64::try_from(count).unwrap_or(u64::MAX);
        let count = (&self.file).take(limit).read_to_end(buffer)?;
        if count > 0 && self.head.len() < HEAD {
            self.update_head()?;
        }
        Ok(count)
    }

    /// Returns the offset to store for a position that has been read.
    #[inline]
    pub(crate) fn checkpoint(&self, position: i64) -> Checkpoint {
        let length = usize::try_from(position).unwrap_or_default();
        let fingerprint = match self.fingerprint {
            Some(fingerprint) if length >= HEAD => fingerprint,
            _ => fingerprint_of(&self.head[..length.min(self.head.len())]),
        };
        Checkpoint {
            position,
            fingerprint: Some(fingerprint),
        }
    }

    fn update_head(&mut self) -> io::Result<()> {
        let read = usize::try_from(self.file.stream_position()?).unwrap_or(HEAD);
        self.head = self.first(read.min(HEAD))?;
        self.fingerprint = (self.head.len() == HEAD).then(|| fingerprint_of(&self.head));
        Ok(())
    }

    fn first(&self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        let mut filled = 0;
        while filled < count {
            let at = u64::try_from(filled).unwrap_or(u64::MAX);
            match self.file.read_at(&mut bytes[filled..], at) {
                Ok(0) => break,
                Ok(more) => filled += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }
}

/// Packs the length and checksum of `head` into 42 bits, so the value survives tools that parse JSON numbers as floats.
fn fingerprint_of(head: &[u8]) -> i64 {
    let length = u64::try_from(head.len()).unwrap_or_default();
    let packed = u64::from(crc32fast::hash(head)) << 10 | length;
    i64::try_from(packed).expect("42 bits fit")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_format_is_stable() {
        assert_eq!(fingerprint_of(b""), 0);
        assert_eq!(fingerprint_of(b"123456789"), 0xCBF4_3926 * 1024 + 9);
        assert!(fingerprint_of(&[b'x'; HEAD]) < 1 << 53);
    }
}
