//! An unlinked file of entries, grouped into buckets by their key's digest, so that a join holds one bucket at a time.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};

use crate::context::{Context, Outcome, Stop};
use crate::digest::KeyDigest;

/// With ten million keys, a bucket has ten thousand.
pub(crate) const BUCKETS: usize = 1024;
/// One page of the file system. All buckets' buffers together take 4 MB.
const BLOCK_BYTES: usize = 4 << 10;
const MAX_BYTES: usize = 16 << 30;
/// Each entry begins with its length.
const LENGTH_BYTES: usize = size_of::<u32>();

#[derive(Debug)]
pub(crate) struct Spill {
    file: File,
    /// The number of blocks in the file.
    blocks: u32,
    buckets: Vec<Bucket>,
    /// The entry that is being added.
    entry: Vec<u8>,
}

/// A sequence of entries, which may span blocks.
#[derive(Clone, Debug, Default)]
struct Bucket {
    /// The numbers of its blocks in the file.
    blocks: Vec<u32>,
    /// The incomplete last block.
    buffer: Vec<u8>,
}

impl Spill {
    pub(crate) fn new(context: &Context<'_>) -> Outcome<Self> {
        Ok(Self {
            file: tempfile::tempfile_in(context.host.spill_directory())?,
            blocks: 0,
            buckets: vec![Bucket::default(); BUCKETS],
            entry: Vec::new(),
        })
    }

    /// Appends the entry that `write` produces. Must not be called after [`Self::read`].
    pub(crate) fn push(&mut self, key: KeyDigest, write: impl FnOnce(&mut Vec<u8>)) -> Outcome<()> {
        self.entry.clear();
        self.entry.extend_from_slice(&[0; LENGTH_BYTES]);
        write(&mut self.entry);
        let length = u32::try_from(self.entry.len() - LENGTH_BYTES).expect("a row is smaller than 4 GiB");
        self.entry[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        let (bucket, mut rest) = (&mut self.buckets[bucket_of(key)], self.entry.as_slice());
        bucket.buffer.reserve_exact(BLOCK_BYTES - bucket.buffer.len());
        while let Some((fitting, later)) = rest.split_at_checked(BLOCK_BYTES - bucket.buffer.len()) {
            if self.blocks as usize >= MAX_BYTES / BLOCK_BYTES {
                return Err(Stop::Inconclusive(format!(
                    "the digests exceed {} GiB of disk space; verify fewer tables at a time, or compact the topics",
                    MAX_BYTES >> 30
                )));
            }
            bucket.buffer.extend_from_slice(fitting);
            self.file.write_all(&bucket.buffer)?;
            bucket.blocks.push(self.blocks);
            bucket.buffer.clear();
            (self.blocks, rest) = (self.blocks + 1, later);
        }
        bucket.buffer.extend_from_slice(rest);
        Ok(())
    }

    /// Passes a bucket's entries to `take` in the order in which they were pushed.
    pub(crate) fn read(&self, bucket: usize, mut take: impl FnMut(&mut &[u8])) -> Outcome<()> {
        let (bucket, mut file) = (&self.buckets[bucket], &self.file);
        // One hot key can fill a bucket, so only the blocks that the next entry needs are held.
        let (mut unread, mut block) = (Vec::new(), [0; BLOCK_BYTES]);
        for number in &bucket.blocks {
            file.seek(SeekFrom::Start(u64::from(*number) * BLOCK_BYTES as u64))?;
            file.read_exact(&mut block)?;
            unread.extend_from_slice(&block);
            take_complete(&mut unread, &mut take);
        }
        unread.extend_from_slice(&bucket.buffer);
        take_complete(&mut unread, &mut take);
        Ok(())
    }
}

/// Passes the complete entries to `take`, and removes them.
fn take_complete(bytes: &mut Vec<u8>, take: &mut impl FnMut(&mut &[u8])) {
    let mut rest = bytes.as_slice();
    while let Some((length, body)) = rest.split_first_chunk()
        && let Some((mut entry, later)) = body.split_at_checked(u32::from_le_bytes(*length) as usize)
    {
        take(&mut entry);
        rest = later;
    }
    bytes.drain(..bytes.len() - rest.len());
}

pub(crate) fn bucket_of(key: KeyDigest) -> usize {
    let [low, high, ..] = key.to_le_bytes();
    usize::from(u16::from_le_bytes([low, high])) % BUCKETS
}
