//! An unlinked file of entries, grouped into buckets by their key's digest, so that a join holds one bucket at a time.

use std::fs::File;
use std::io::{BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use twox_hash::XxHash3_64;

use crate::context::{Context, Outcome, Stop};
use crate::digest::KeyDigest;

/// The number of buckets. With ten million keys, each bucket holds about ten thousand.
pub(crate) const BUCKETS: usize = 1024;
/// The size of a block: one file system page. Each bucket buffers one block, for 4 MB in total.
const BLOCK_BYTES: usize = 4 << 10;
/// Entries move to their buckets in batches of this size, which overlaps their cache misses and saves system calls.
const BATCH_BYTES: usize = 64 << 10;
const MAX_BYTES: usize = 16 << 30;
/// The size of the length prefix of each entry.
const LENGTH_BYTES: usize = size_of::<u32>();

#[derive(Debug)]
pub(crate) struct Spill {
    file: File,
    blocks: u32,
    buckets: Vec<Bucket>,
    /// The latest entries, which are not in their buckets yet.
    batch: Vec<u8>,
    /// The bucket of each entry in `batch`, and its bytes there.
    batched: Vec<(usize, Range<usize>)>,
}

/// A sequence of entries, which may span blocks.
#[derive(Clone, Debug, Default)]
struct Bucket {
    /// The positions of the bucket's blocks in the file, counted in blocks.
    blocks: Vec<u32>,
    /// The incomplete last block.
    buffer: Vec<u8>,
    /// The sum of the entries' hashes.
    checksum: u64,
}

impl Spill {
    pub(crate) fn new(context: &Context<'_>) -> Outcome<Self> {
        Ok(Self {
            file: tempfile::tempfile_in(context.host.spill_directory())?,
            blocks: 0,
            buckets: vec![Bucket::default(); BUCKETS],
            batch: Vec::new(),
            batched: Vec::new(),
        })
    }

    /// Appends the entry that `write` produces. Must not be called after [`Self::read`].
    pub(crate) fn push(&mut self, key: KeyDigest, write: impl FnOnce(&mut Vec<u8>)) -> Outcome<()> {
        let start = self.batch.len();
        self.batch.extend_from_slice(&[0; LENGTH_BYTES]);
        write(&mut self.batch);
        let (prefix, entry) = self.batch[start..].split_at_mut(LENGTH_BYTES);
        let length = u32::try_from(entry.len()).expect("a row is smaller than 4 GiB");
        prefix.copy_from_slice(&length.to_le_bytes());
        self.batched.push((bucket_of(key), start..self.batch.len()));
        if self.batch.len() >= BATCH_BYTES {
            self.distribute_batch()?;
        }
        Ok(())
    }

    /// Whether a bucket has the same entries in both files, in any order.
    pub(crate) fn has_same_entries(&self, other: &Self, bucket: usize) -> bool {
        let checksum = |spill: &Self| {
            spill
                .batched_entries(bucket)
                .fold(spill.buckets[bucket].checksum, add_hash)
        };
        checksum(self) == checksum(other)
    }

    /// Passes a bucket's entries to `take` in the order in which they were pushed.
    pub(crate) fn read(&self, bucket: usize, mut take: impl FnMut(&mut &[u8])) -> Outcome<()> {
        let batched = self.batched_entries(bucket);
        let bucket = &self.buckets[bucket];
        let mut file = &self.file;
        // One hot key can fill a bucket, so only the blocks that the next entry needs are held.
        let mut unread = Vec::new();
        let mut block = [0; BLOCK_BYTES];
        for number in &bucket.blocks {
            file.seek(SeekFrom::Start(u64::from(*number) * BLOCK_BYTES as u64))?;
            file.read_exact(&mut block)?;
            unread.extend_from_slice(&block);
            take_complete(&mut unread, &mut take);
        }
        unread.extend_from_slice(&bucket.buffer);
        unread.extend(batched.flatten());
        take_complete(&mut unread, &mut take);
        Ok(())
    }

    fn batched_entries(&self, bucket: usize) -> impl Iterator<Item = &[u8]> {
        let own = self.batched.iter().filter(move |(other, _)| *other == bucket);
        own.map(|(_, range)| &self.batch[range.clone()])
    }

    fn distribute_batch(&mut self) -> Outcome<()> {
        let mut file = BufWriter::with_capacity(BATCH_BYTES, &self.file);

        for (bucket, range) in self.batched.drain(..) {
            let bucket = &mut self.buckets[bucket];
            let mut rest = &self.batch[range];
            bucket.checksum = add_hash(bucket.checksum, rest);
            bucket.buffer.reserve_exact(BLOCK_BYTES - bucket.buffer.len());
            while let Some((fitting, later)) = rest.split_at_checked(BLOCK_BYTES - bucket.buffer.len()) {
                if self.blocks as usize >= MAX_BYTES / BLOCK_BYTES {
                    return Err(Stop::Inconclusive(format!(
                        "the digests exceed {} GiB of disk space; verify fewer tables at a time, or compact the topics",
                        MAX_BYTES >> 30
                    )));
                }
                bucket.buffer.extend_from_slice(fitting);
                file.write_all(&bucket.buffer)?;
                bucket.blocks.push(self.blocks);
                bucket.buffer.clear();
                self.blocks += 1;
                rest = later;
            }
            bucket.buffer.extend_from_slice(rest);
        }

        self.batch.clear();
        Ok(file.flush()?)
    }
}

fn add_hash(checksum: u64, entry: &[u8]) -> u64 {
    checksum.wrapping_add(XxHash3_64::oneshot(entry))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn spill(numbers: impl Iterator<Item = u32>) -> Spill {
        let mut spill = Spill {
            file: tempfile::tempfile().unwrap(),
            blocks: 0,
            buckets: vec![Bucket::default(); BUCKETS],
            batch: Vec::new(),
            batched: Vec::new(),
        };
        for number in numbers {
            spill
                .push((number % 2).into(), |out| out.extend(number.to_string().bytes()))
                .unwrap();
        }
        spill
    }

    #[test]
    fn reads_and_checksums_cover_written_buffered_and_batched_entries() {
        let all = spill(0..20_000);
        let mut even = Vec::<u32>::new();
        all.read(0, |entry| {
            even.push(str::from_utf8(entry).unwrap().parse().unwrap());
        })
        .unwrap();
        assert_eq!(even, (0..20_000).step_by(2).collect::<Vec<_>>());

        let without_zero = spill((1..20_000).rev());
        assert!(!all.has_same_entries(&without_zero, 0));
        assert!(all.has_same_entries(&without_zero, 1));
    }
}
