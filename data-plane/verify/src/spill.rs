//! An unlinked file of entries, grouped into buckets by their key's digest, so that a join holds one bucket at a time.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};

use crate::context::{Context, Outcome, Stop};
use crate::digest::KeyDigest;

/// With ten million keys, a bucket has ten thousand.
pub(crate) const BUCKETS: usize = 1024;
/// All buckets' buffers together take 4 to 8 MB.
const BLOCK_BYTES: usize = 4 << 10;
const MAX_BYTES: u64 = 16 << 30;

#[derive(Debug)]
pub(crate) struct Spill {
    file: File,
    bytes: u64,
    buckets: Vec<Bucket>,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    /// The position and length of each block in the file.
    blocks: Vec<(u64, usize)>,
    buffer: Vec<u8>,
}

impl Spill {
    pub(crate) fn new(context: &Context<'_>) -> Outcome<Self> {
        Ok(Self {
            file: tempfile::tempfile_in(context.host.spill_directory())?,
            bytes: 0,
            buckets: vec![Bucket::default(); BUCKETS],
        })
    }

    /// Appends the entry that `write` produces. Must not be called after [`Self::read`].
    pub(crate) fn push(&mut self, key: KeyDigest, write: impl FnOnce(&mut Vec<u8>)) -> Outcome<()> {
        let bucket = &mut self.buckets[bucket_of(key)];
        write(&mut bucket.buffer);
        if bucket.buffer.len() < BLOCK_BYTES {
            return Ok(());
        }
        if self.bytes > MAX_BYTES {
            return Err(Stop::Inconclusive(format!(
                "the digests exceed {} GiB of disk space; verify fewer tables at a time, or compact the topics",
                MAX_BYTES >> 30
            )));
        }
        self.file.write_all(&bucket.buffer)?;
        bucket.blocks.push((self.bytes, bucket.buffer.len()));
        self.bytes += bucket.buffer.len() as u64;
        bucket.buffer.clear();
        Ok(())
    }

    /// Passes a bucket's entries to `take` in the order in which they were pushed. Each call consumes one entry.
    pub(crate) fn read(&self, bucket: usize, mut take: impl FnMut(&mut &[u8])) -> Outcome<()> {
        let mut take_all = |mut entries: &[u8]| {
            while !entries.is_empty() {
                take(&mut entries);
            }
        };
        let (bucket, mut file, mut block) = (&self.buckets[bucket], &self.file, Vec::new());
        for (position, length) in &bucket.blocks {
            block.resize(*length, 0);
            file.seek(SeekFrom::Start(*position))?;
            file.read_exact(&mut block)?;
            take_all(&block);
        }
        take_all(&bucket.buffer);
        Ok(())
    }
}

pub(crate) fn bucket_of(key: KeyDigest) -> usize {
    let [low, high, ..] = key.to_le_bytes();
    usize::from(u16::from_le_bytes([low, high])) % BUCKETS
}
