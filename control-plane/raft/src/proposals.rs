//! Batches concurrent proposals into one log entry, so that they share one `fdatasync`.
//!
//! Entries are kept small. While the leader writes and sends an entry, it can neither write another nor send
//! heartbeats, so an entry of several megabytes would cost it the leadership. A large change is therefore split into
//! parts, one per entry, and each part is batched with the small changes that have arrived in the meantime.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use towpath_state::{ItemOutcome, LogItem, Outcome};
use uuid::Uuid;

use crate::StoreError;
use crate::error_mapper::ErrorMapper;
use crate::types::{Batch, Raft};

/// Maximum number of queued proposals. Further ones are rejected immediately, which callers handle better than a long
/// wait.
pub(crate) const MAX_PENDING: usize = 4_096;
/// Maximum total size of queued proposals, in KiB.
pub(crate) const MAX_PENDING_KIB: usize = 128 * 1024;

/// Limits for one entry, excluding the part of a large change that it may also carry.
const BATCH_CHANGES: usize = 512;
const BATCH_BYTES: usize = 256 * 1024;

/// Changes up to this size are written whole. Larger ones are split into parts of this size.
const PART_BYTES: usize = 256 * 1024;

/// The maximum size of a change, encoded as JSON.
pub const MAX_CHANGE_BYTES: usize = 32 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) to: oneshot::Sender<Result<Outcome, StoreError>>,
    /// The proposal's share of [`MAX_PENDING_KIB`].
    pub(crate) room: OwnedSemaphorePermit,
}

impl Reply {
    fn send(self, answer: Result<Outcome, StoreError>) {
        // Ignore a send error, which only means that the caller has stopped waiting.
        drop(self.to.send(answer));
        drop(self.room);
    }
}

#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) work: Work,
    pub(crate) reply: Reply,
}

#[derive(Debug)]
pub(crate) enum Work {
    Whole { item: LogItem, bytes: usize },
    Parts(Vec<LogItem>),
}

/// Added to the proposal timeout for each part of a large change.
const TIMEOUT_PER_PART: Duration = Duration::from_millis(250);

impl Work {
    /// Splits the item, whose JSON is `bytes` long, if it is too large for one entry.
    pub(crate) fn new(item: LogItem, bytes: usize) -> Result<Self, StoreError> {
        let limit = MAX_CHANGE_BYTES;
        if bytes > limit {
            return Err(StoreError::TooLarge { bytes, limit });
        }
        if bytes > PART_BYTES {
            let id = Uuid::new_v4().to_string();
            return Ok(Self::Parts(item.split(&id, PART_BYTES)));
        }
        Ok(Self::Whole { item, bytes })
    }

    pub(crate) fn extra_timeout(&self) -> Duration {
        match self {
            Self::Whole { .. } => Duration::ZERO,
            Self::Parts(parts) => TIMEOUT_PER_PART * u32::try_from(parts.len()).unwrap_or(u32::MAX),
        }
    }
}

/// The batching task. Runs until the store is shut down or dropped.
pub(crate) async fn run(
    raft: Raft,
    errors: ErrorMapper,
    queue: mpsc::Receiver<Proposal>,
    stop: CancellationToken,
) {
    let mut waiting = Waiting {
        queue,
        next: None,
        long: VecDeque::new(),
    };
    // Stopping drops the reply senders, so waiting callers report that the node has stopped.
    let write_all = async { while waiting.write_next(&raft, &errors).await {} };
    tokio::select! { () = stop.cancelled() => {}, () = write_all => {} }
}

#[derive(Debug)]
struct Waiting {
    queue: mpsc::Receiver<Proposal>,
    /// A proposal that did not fit in the previous entry.
    next: Option<Short>,
    /// Multi-part changes, written one at a time.
    long: VecDeque<Long>,
}

#[derive(Debug)]
struct Short {
    item: LogItem,
    bytes: usize,
    reply: Reply,
}

#[derive(Debug)]
struct Long {
    parts: Vec<LogItem>,
    written: usize,
    reply: Reply,
}

impl Waiting {
    /// Waits for proposals and writes one entry. Returns false once the queue is closed.
    async fn write_next(&mut self, raft: &Raft, errors: &ErrorMapper) -> bool {
        if self.next.is_none() && self.long.is_empty() {
            let Some(proposal) = self.queue.recv().await else {
                return false;
            };
            self.admit(proposal);
        }

        let (mut items, replies) = self.take_short();
        let part = self.next_part();
        let has_part = part.is_some();
        items.extend(part);
        if items.is_empty() {
            return true;
        }

        // openraft never answers if this node is deposed and then receives a snapshot in place of the entry.
        let written = match tokio::time::timeout(errors.timeout, raft.client_write(Batch(items))).await {
            Ok(written) => written.map_err(|error| errors.write_error(error)),
            Err(_) => Err(errors.no_quorum()),
        };

        match written {
            Ok(mut response) => {
                if has_part && let Some(outcome) = response.data.pop() {
                    self.note_part(outcome);
                }
                debug_assert_eq!(response.data.len(), replies.len(), "each change has an outcome");
                for (reply, outcome) in replies.into_iter().zip(response.data) {
                    answer(reply, outcome);
                }
            }
            Err(error) => {
                // The queued multi-part changes would hit the same error, so fail them too.
                let long = self.long.drain(..).map(|long| long.reply);
                for reply in replies.into_iter().chain(long) {
                    reply.send(Err(error.clone()));
                }
            }
        }
        true
    }

    fn admit(&mut self, Proposal { work, reply }: Proposal) {
        match work {
            Work::Whole { item, bytes } => self.next = Some(Short { item, bytes, reply }),
            Work::Parts(parts) => self.long.push_back(Long {
                parts,
                written: 0,
                reply,
            }),
        }
    }

    /// Takes the queued small changes in order, as many as fit in one entry.
    fn take_short(&mut self) -> (Vec<LogItem>, Vec<Reply>) {
        let mut items = Vec::new();
        let mut replies = Vec::new();
        let mut total = 0;
        while items.len() < BATCH_CHANGES {
            let Some(next) = self.next.take() else {
                match self.queue.try_recv() {
                    Ok(proposal) => self.admit(proposal),
                    Err(_) => break,
                }
                continue;
            };
            if !items.is_empty() && total + next.bytes > BATCH_BYTES {
                self.next = Some(next);
                break;
            }
            // Skip a proposal whose caller has given up, so that the change is not applied unexpectedly later.
            if !next.reply.to.is_closed() {
                total += next.bytes;
                items.push(next.item);
                replies.push(next.reply);
            }
        }
        (items, replies)
    }

    fn next_part(&mut self) -> Option<LogItem> {
        while let Some(long) = self.long.front() {
            if !long.reply.to.is_closed() {
                return Some(long.parts[long.written].clone());
            }
            let has_begun = long.written > 0;
            self.long.pop_front();
            if has_begun {
                return Some(LogItem::discard_parts());
            }
        }
        None
    }

    fn note_part(&mut self, outcome: ItemOutcome) {
        let Some(long) = self.long.front_mut() else { return };
        match outcome {
            ItemOutcome::PartKept => long.written += 1,
            ItemOutcome::PartsMissing => long.written = 0,
            ItemOutcome::PartsDropped => {}
            ItemOutcome::Applied(_) => {
                if let Some(long) = self.long.pop_front() {
                    answer(long.reply, outcome);
                }
            }
        }
    }
}

fn answer(reply: Reply, outcome: ItemOutcome) {
    if let ItemOutcome::Applied(outcome) = outcome {
        reply.send(Ok(outcome));
    }
}

/// Returns the size of the value as JSON, without allocating the JSON.
pub(crate) fn json_bytes(value: &impl Serialize) -> usize {
    #[derive(Default)]
    struct Count(usize);
    impl std::io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count::default();
    serde_json::to_writer(&mut count, value).expect("what the log takes has a JSON form");
    count.0
}
