//! Passes the rows of snapshots to the writer. Each snapshot is read in its own Tokio task, so that it releases its locks
//! for the application even while the source task is paused or blocked. Dropping its [`Reader`] stops it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::mem;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::messages::Problem;
use crate::source::{LoadId, Writer};

/// With two snapshots, one large table does not delay all others.
const MAX_READERS: usize = 2;
/// After this many interruptions in a row, the sink reports the table and backs off.
const MAX_INTERRUPTIONS: u32 = 3;
/// The chunks that are read ahead.
const QUEUE_LENGTH: usize = 2;
/// How often a reader checks whether the application waits for its locks.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// A snapshot holds back the database's cleanup, so it is closed after this time without progress. A sink can be busy
/// with another table's indexes for long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
#[error("the load made no progress for an hour")]
pub struct Stalled;

/// Each event concerns the first table that is not finished.
#[derive(Debug)]
pub enum Event {
    Rows(u32, Bytes),
    Finished,
    /// Another session waited for a lock of the snapshot.
    Yielded,
    Failed(Problem),
}

/// Collects events until they have a chunk of rows. Small tables thus share a record, and with it the sink's transaction
/// and report.
#[derive(Debug)]
pub struct Chunks {
    events: mpsc::Sender<Vec<Event>>,
    unsent: Vec<Event>,
    rows: Vec<u8>,
    count: u32,
    /// The size of `unsent` and `rows`.
    bytes: usize,
    chunk_bytes: usize,
}

impl Chunks {
    /// Whether a row fits without a call of [`Self::send`].
    #[inline]
    pub fn has_room(&self, row_bytes: usize) -> bool {
        self.bytes == 0 || self.bytes + row_bytes <= self.chunk_bytes
    }

    /// Adds the row that `encode` appends.
    #[inline]
    pub fn push(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let before = self.rows.len();
        encode(&mut self.rows);
        // A row without columns has no bytes.
        self.bytes += (self.rows.len() - before).max(1);
        self.count += 1;
    }

    pub async fn send(&mut self) -> Result<(), Stalled> {
        let full = mem::replace(&mut self.rows, Vec::with_capacity(self.chunk_bytes));
        self.unsent
            .push(Event::Rows(mem::take(&mut self.count), full.into()));
        let room = timeout(STALL_TIMEOUT, self.events.reserve())
            .await
            .ok()
            .and_then(Result::ok);
        room.ok_or(Stalled)?.send(mem::take(&mut self.unsent));
        self.bytes = 0;
        Ok(())
    }

    pub fn finish_table(&mut self) {
        let rows = Event::Rows(mem::take(&mut self.count), mem::take(&mut self.rows).into());
        self.unsent.extend([rows, Event::Finished]);
    }

    /// Sends the last events. This can wait for long, so close the snapshot first.
    pub async fn close(mut self, interruption: Option<Event>) {
        self.unsent.extend(interruption);
        drop(self.events.send(self.unsent).await);
    }
}

#[derive(Debug)]
pub struct Reader {
    remaining: VecDeque<LoadId>,
    events: mpsc::Receiver<Vec<Event>>,
    /// The events that have been received but not handled.
    received: VecDeque<Event>,
    _task: JoinSet<()>,
}

impl Reader {
    /// Spawns `read`, which supplies the rows of these loads in order.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        loads: VecDeque<LoadId>,
        chunk_bytes: usize,
        read: impl FnOnce(Chunks) -> F,
    ) -> Self {
        let ((sender, events), mut task) = (mpsc::channel(QUEUE_LENGTH), JoinSet::new());
        task.spawn(read(Chunks {
            events: sender,
            unsent: Vec::new(),
            rows: Vec::new(),
            count: 0,
            bytes: 0,
            chunk_bytes,
        }));
        Self {
            remaining: loads,
            events,
            received: VecDeque::new(),
            _task: task,
        }
    }
}

#[derive(Debug, Default)]
pub struct Readers {
    readers: VecDeque<Reader>,
    interruptions: BTreeMap<u64, u32>,
    pub chunk_bytes: usize,
    /// Whether loads filled the last poll, so that the next belongs to the log.
    has_filled_poll: bool,
}

impl Readers {
    pub fn new(chunk_bytes: usize) -> Self {
        Self {
            chunk_bytes,
            ..Self::default()
        }
    }

    /// Whether the source may open another snapshot.
    pub fn has_room(&self, writer: &Writer) -> bool {
        self.readers.len() < MAX_READERS && !writer.has_max_loads() && writer.has_load_room()
    }

    /// Adds a reader whose loads have begun.
    pub fn push(&mut self, reader: Reader) {
        self.readers.push_back(reader);
    }

    pub fn contains(&self, id: LoadId) -> bool {
        self.readers.iter().any(|reader| reader.remaining.contains(&id))
    }

    /// Passes about one chunk to the writer, and returns the number of its rows. The readers take turns.
    pub fn pump(&mut self, writer: &mut Writer) -> u64 {
        let mut budget = if self.has_filled_poll {
            0
        } else {
            self.chunk_bytes.div_ceil(2)
        };
        let mut total = 0;
        for reader in &mut self.readers {
            while let Some(&id) = reader.remaining.front() {
                if !writer.is_loading(id) {
                    // Only closing the connection ends its query.
                    reader
                        .remaining
                        .drain(..)
                        .for_each(|id| writer.abort_load(id, None));
                    break;
                }
                if budget == 0 || !writer.has_load_room() {
                    break;
                }
                if reader.received.is_empty() {
                    reader.received = reader.events.try_recv().unwrap_or_default().into();
                }
                let problem = match reader.received.pop_front() {
                    None => break,
                    Some(Event::Rows(count, rows)) => {
                        (budget, total) = (budget.saturating_sub(rows.len()), total + u64::from(count));
                        writer.load_rows(id, count, rows);
                        continue;
                    }
                    Some(Event::Finished) => {
                        writer.finish_load(id);
                        self.interruptions.remove(&id.table());
                        reader.remaining.pop_front();
                        continue;
                    }
                    Some(Event::Failed(problem)) => problem,
                    Some(Event::Yielded) => Problem::new(
                        "its load gave way to a statement that needs an exclusive lock",
                        "suspend the jobs that alter, truncate or lock the table until it is loaded",
                    ),
                };
                tracing::info!(
                    table = id.table(),
                    reason = problem.reason,
                    "a load was interrupted"
                );
                let count = self.interruptions.entry(id.table()).or_default();
                *count += 1;
                writer.abort_load(id, (*count >= MAX_INTERRUPTIONS).then_some(problem));
            }
        }
        self.readers.retain(|reader| !reader.remaining.is_empty());
        self.readers.rotate_left(self.readers.len().min(1));
        self.has_filled_poll = total > 0 && writer.is_full();
        total
    }

    /// Waits until [`Self::pump`] has an event. Cancel-safe.
    pub async fn ready(&mut self) {
        std::future::poll_fn(|context| {
            for reader in self
                .readers
                .iter_mut()
                .filter(|reader| reader.received.is_empty())
            {
                if let Poll::Ready(events) = reader.events.poll_recv(context) {
                    let stopped = || vec![Event::Failed(unreadable("the reader has stopped"))];
                    reader.received = events.unwrap_or_else(stopped).into();
                }
            }
            if self.readers.iter().any(|reader| !reader.received.is_empty()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

pub fn unreadable(error: impl Display) -> Problem {
    Problem::new(
        format!("its rows cannot be read: {error}"),
        "fix the cause in the source database, or exclude the table",
    )
}
