//! Database keys. Numbers are big-endian, so that keys sort numerically.

const HEAD: u8 = b'h';
const LOG: u8 = b'l';
const SNAPSHOT: u8 = b's';

/// Keys of the singleton values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Head {
    Vote,
    Committed,
    Purged,
    /// Identifies the current snapshot.
    Snapshot,
    /// The id of this disk.
    Identity,
    /// The known disk IDs of the other nodes.
    Known,
    /// The ID of the node to which the log belongs.
    Node,
}

impl Head {
    pub(super) fn key(self) -> Vec<u8> {
        vec![
            HEAD,
            match self {
                Self::Vote => b'v',
                Self::Committed => b'c',
                Self::Purged => b'p',
                Self::Snapshot => b's',
                Self::Identity => b'i',
                Self::Known => b'k',
                Self::Node => b'n',
            },
        ]
    }

    pub(super) fn what(self) -> &'static str {
        match self {
            Self::Vote => "the vote",
            Self::Committed => "the commit mark",
            Self::Purged => "the purge mark",
            Self::Snapshot => "the snapshot metadata",
            Self::Identity => "the id of the data directory",
            Self::Known => "the disk ids of the other nodes",
            Self::Node => "the ID of the node",
        }
    }
}

/// The key of a log entry's first chunk. The keys of its other chunks sort directly after it.
pub(super) fn log(index: u64) -> Vec<u8> {
    numbered(LOG, index)
}

/// Parses a log key into the entry's index and whether it is the entry's first chunk.
pub(super) fn log_index(key: &[u8]) -> Option<(u64, bool)> {
    let (number, rest) = key.strip_prefix(&[LOG])?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*number), rest.is_empty()))
}

pub(super) fn all_logs() -> [u8; 1] {
    [LOG]
}

/// The key range of the log entries from `start` on.
pub(super) fn logs_from(start: u64) -> std::ops::Range<Vec<u8>> {
    log(start)..vec![LOG + 1]
}

/// The key range of the log entries before `end`.
pub(super) fn logs_before(end: u64) -> std::ops::Range<Vec<u8>> {
    vec![LOG]..log(end)
}

pub(super) fn snapshot(number: u64) -> Vec<u8> {
    numbered(SNAPSHOT, number)
}

pub(super) fn all_snapshots() -> [u8; 1] {
    [SNAPSHOT]
}

pub(super) fn chunk(key: &[u8], number: u32) -> Vec<u8> {
    [key, &number.to_be_bytes()].concat()
}

fn numbered(kind: u8, number: u64) -> Vec<u8> {
    [&[kind][..], &number.to_be_bytes()].concat()
}
