//! Passes snapshot rows to the writer. Each snapshot has its own Tokio task, which can release locks that the
//! application needs even while the source task is paused or blocked. Dropping the [`Reader`] stops that Tokio task.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::mem;
use std::ops::ControlFlow;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::read_ahead::ReadAhead;
use crate::messages::Problem;
use crate::source::{LoadId, Settings, Writer};

/// The maximum number of open snapshots. With two, one large table does not delay all others.
const MAX_READERS: usize = 2;
/// After this many interruptions in a row, the sink reports the table and backs off.
const MAX_INTERRUPTIONS: u32 = 3;
/// How many chunks a reader may read ahead of the writer.
const QUEUE_LENGTH: usize = 2;
/// How often a reader checks whether the application waits for its locks.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// How long a snapshot may stay open without progress, delaying the database's cleanup of old rows.
/// The limit is generous because a sink may be building another table's indexes.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a scan may take to reach a cursor after its time is up. It then fails, which closes its snapshot.
const SCAN_GRACE: Duration = Duration::from_mins(1);
/// How long a scan waits for the stream before it reads ahead into a file. A stream without lag arrives sooner.
const READ_AHEAD_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
#[error("the load made no progress for an hour")]
pub struct Stalled;

/// A message from a snapshot's reader about the table that it is currently reading.
#[derive(Debug)]
pub enum Event {
    Rows {
        count: u32,
        rows: Bytes,
        cursor: Bytes,
    },
    Finished,
    /// The scan's time is up.
    Paused,
    /// The scan cannot continue at the requested cursor.
    Refused,
    /// The reader gave up its snapshot, because another session was waiting for it. Has the server's description of that
    /// session, if there is one.
    Yielded(Option<String>),
    Failed(Problem),
}

/// Buffers events until their rows fill a chunk, so that small tables share one record and one sink transaction.
#[derive(Debug)]
pub struct Chunks {
    events: mpsc::Sender<Vec<Event>>,
    /// When a scan must pause.
    pause_at: Instant,
    /// Reserves room for the last events, so that a scan cannot time out while sending them.
    last_slot: mpsc::OwnedPermit<Vec<Event>>,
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
        // Count at least one byte, so that rows without columns also fill a chunk.
        self.bytes += (self.rows.len() - before).max(1);
        self.count += 1;
    }

    pub async fn send(&mut self) -> Result<(), Stalled> {
        self.end_rows(Bytes::new());
        self.send_until(Instant::now() + STALL_TIMEOUT).await
    }

    /// Sends a scan's rows, if any, with the cursor after them.
    /// Returns `Break` if the scan's time is up. The caller must then close its snapshot and call [`Self::close`].
    pub async fn send_scanned(&mut self, cursor: Bytes) -> ControlFlow<()> {
        self.end_rows(cursor);
        if Instant::now() < self.pause_at && self.send_until(self.pause_at).await.is_ok() {
            return ControlFlow::Continue(());
        }
        self.unsent.push(Event::Paused);
        ControlFlow::Break(())
    }

    pub fn finish_table(&mut self) {
        self.finish_scan(Bytes::new());
    }

    /// Like [`Self::finish_table`], with the cursor after the last rows.
    pub fn finish_scan(&mut self, cursor: Bytes) {
        self.end_rows(cursor);
        self.unsent.push(Event::Finished);
    }

    /// Sends the last events. Close the snapshot first, because the source may then open another.
    pub async fn close(mut self, interruption: Option<Event>) {
        self.unsent.extend(interruption);
        drop(self.last_slot);
        drop(self.events.send(self.unsent).await);
    }

    fn end_rows(&mut self, cursor: Bytes) {
        self.unsent.push(Event::Rows {
            count: mem::take(&mut self.count),
            rows: mem::take(&mut self.rows).into(),
            cursor,
        });
    }

    async fn send_until(&mut self, deadline: Instant) -> Result<(), Stalled> {
        let room = timeout_at(deadline, self.events.reserve())
            .await
            .ok()
            .and_then(Result::ok);
        room.ok_or(Stalled)?.send(mem::take(&mut self.unsent));
        self.rows.reserve(self.chunk_bytes);
        self.bytes = 0;
        Ok(())
    }
}

#[derive(Debug)]
pub struct Reader {
    remaining: VecDeque<LoadId>,
    events: mpsc::Receiver<Vec<Event>>,
    received: VecDeque<Event>,
    /// Whether the reader's scan waits for the stream to reach its snapshot.
    is_waiting: bool,
    /// The events that precede `received`.
    ahead: ReadAhead,
    /// When a waiting scan starts to read ahead. `None` for other loads.
    reads_ahead_at: Option<Instant>,
    _task: JoinSet<()>,
}

impl Reader {
    /// Spawns `read`, which supplies the rows of these loads in order.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        loads: VecDeque<LoadId>,
        chunk_bytes: usize,
        read: impl FnOnce(Chunks) -> F,
    ) -> Self {
        let (sender, events) = mpsc::channel(QUEUE_LENGTH + 1);
        let last_slot = sender
            .clone()
            .try_reserve_owned()
            .expect("a new channel has room");

        let mut task = JoinSet::new();
        task.spawn(read(Chunks {
            events: sender,
            pause_at: Instant::now(),
            last_slot,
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
            is_waiting: false,
            ahead: ReadAhead::default(),
            reads_ahead_at: None,
            _task: task,
        }
    }

    /// Spawns `read`, which supplies the rows of a scan. Drops the future if the scan has not paused in time.
    pub fn spawn_scan<F: Future<Output = ()> + Send + 'static>(
        id: LoadId,
        settings: &Settings,
        read: impl FnOnce(Chunks) -> F,
    ) -> Self {
        let pause_at = Instant::now() + settings.scan_max_time;
        let reader = Self::spawn([id].into(), settings.load_chunk_bytes(), |chunks| {
            let events = chunks.events.clone();
            let reading = Box::pin(read(Chunks { pause_at, ..chunks }));
            async move {
                if timeout_at(pause_at + SCAN_GRACE, reading).await.is_err() {
                    let failure = Event::Failed(unreadable("a scan timed out"));
                    drop(events.send(vec![failure]).await);
                }
            }
        });
        Self {
            reads_ahead_at: Some(Instant::now() + READ_AHEAD_DELAY),
            ..reader
        }
    }

    /// Lets a scan continue while it waits for the stream. Call it in each poll: one call takes at most a full queue,
    /// so the scan gets about the same share of the worker as the log.
    pub fn read_ahead(&mut self) {
        if self.reads_ahead_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        for _ in 0..=QUEUE_LENGTH {
            if self.ahead.has_room()
                && let Some(event) = self.receive()
            {
                self.ahead.push(event);
            }
        }
    }

    fn receive(&mut self) -> Option<Event> {
        if self.received.is_empty() {
            self.received = self.events.try_recv().unwrap_or_default().into();
        }
        self.received.pop_front()
    }

    fn has_event(&self) -> bool {
        !self.is_waiting && (!self.ahead.is_empty() || !self.received.is_empty())
    }
}

#[derive(Debug, Default)]
pub struct Readers {
    readers: VecDeque<Reader>,
    interruptions: BTreeMap<u64, u32>,
    pub chunk_bytes: usize,
    /// Whether load rows filled the last poll. The next poll then skips loads, so that log changes are not starved.
    has_filled_poll: bool,
}

impl Readers {
    pub fn new(chunk_bytes: usize) -> Self {
        Self {
            chunk_bytes,
            ..Self::default()
        }
    }

    /// Whether the source may open another snapshot or make an offer. A paused scan still counts as an open snapshot,
    /// so that sinks keep journals only for the tables that are being read.
    pub fn has_room(&self, writer: &Writer) -> bool {
        self.readers.len() + writer.paused_scans() < MAX_READERS
            && !writer.has_max_loads()
            && writer.has_load_room()
    }

    /// Adds a reader whose loads have begun.
    pub fn push(&mut self, reader: Reader) {
        self.readers.push_back(reader);
    }

    pub fn contains(&self, id: LoadId) -> bool {
        self.readers.iter().any(|reader| reader.remaining.contains(&id))
    }

    /// Passes about one chunk to the writer, and returns how many rows were passed. The readers take turns.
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
                    // The load was aborted.
                    // Cancelling its query requires closing the connection, which ends the reader's other loads too.
                    for id in reader.remaining.drain(..) {
                        writer.interrupt_load(id, "another load in the same snapshot was interrupted");
                    }
                    break;
                }

                reader.is_waiting = !writer.has_begun(id);
                if reader.is_waiting {
                    reader.read_ahead();
                    break;
                }
                if budget == 0 || !writer.has_load_room() {
                    break;
                }

                let problem = match reader.ahead.pop().or_else(|| reader.receive()) {
                    None => break,
                    Some(Event::Rows { count, rows, cursor }) => {
                        if !cursor.is_empty() {
                            // Reset the count of interruptions, because a later interruption cannot undo the progress
                            // up to this cursor.
                            self.interruptions.remove(&id.table());
                        }
                        budget = budget.saturating_sub(rows.len());
                        total += u64::from(count);
                        writer.scan_rows(id, count, rows, cursor);
                        continue;
                    }
                    Some(Event::Finished) => {
                        writer.finish_load(id);
                        self.interruptions.remove(&id.table());
                        reader.remaining.pop_front();
                        continue;
                    }
                    Some(Event::Paused) => {
                        writer.abort_load(id, None);
                        continue;
                    }
                    Some(Event::Refused) => {
                        writer.refuse_scan(id);
                        continue;
                    }
                    Some(Event::Failed(problem)) => problem,
                    Some(Event::Yielded(waiter)) => yielded(waiter),
                };
                interrupt(
                    writer,
                    id,
                    problem,
                    self.interruptions.entry(id.table()).or_default(),
                );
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

            if self.readers.iter().any(Reader::has_event) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

/// Aborts a load, and increments `count`, the number of consecutive interruptions of its table.
fn interrupt(writer: &mut Writer, id: LoadId, problem: Problem, count: &mut u32) {
    tracing::info!(
        table = id.table(),
        reason = problem.reason,
        "a load was interrupted"
    );
    *count += 1;
    if *count >= MAX_INTERRUPTIONS {
        writer.abort_load(id, Some(problem));
    } else {
        writer.interrupt_load(id, &problem.reason);
    }
}

fn yielded(waiter: Option<String>) -> Problem {
    match waiter {
        Some(waiter) => Problem::new(
            format!("its load was interrupted: {waiter}"),
            "suspend that job until the table is loaded",
        ),
        None => Problem::new(
            "its load gave way to a statement that needs an exclusive lock",
            "suspend the jobs that alter, truncate or lock the table until it is loaded",
        ),
    }
}

pub fn unreadable(error: impl Display) -> Problem {
    Problem::new(
        format!("its rows cannot be read: {error}"),
        "fix the cause in the source database, or exclude the table",
    )
}
