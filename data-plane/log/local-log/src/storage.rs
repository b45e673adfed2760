//! The thread that does all of the log's I/O, until the log is dropped. It alternates between reads and transactions on
//! one connection, so no reader can keep the WAL from being truncated.

use std::io;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use towpath_clock::now_ms;
use towpath_connect::source::Position;
use towpath_kafka_api::{Delivery, OutgoingRecord};
use tracing::{info, warn};
use uuid::Uuid;

use crate::database::{Database, ROW_BYTES, Result, StorageError};
use crate::folder::{Disk, LockedDirectory, MIN_FREE_BYTES, START_FREE_BYTES, WAL};
use crate::frame;
use crate::producer::queued_bytes;
use crate::retention::{self, Backpressure, Budget, DEFAULT_LIMIT_BYTES, MIN_LIMIT_BYTES};
use crate::state::{Group, Shared, Space, Topics};

/// The pause between transactions, during which sinks read the last transaction's records and new records accumulate.
const LINGER: Duration = Duration::from_millis(2);
/// How often the log deletes consumed records, and checks its files and the disk even if it is idle.
const CLEAN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Storage {
    pub(crate) shared: Arc<Shared>,
    /// The open database. `None` after the log was discarded, until a new database can be created.
    pub(crate) database: Option<Database>,
    folder: LockedDirectory,
    /// The records of the next transaction. They are kept if the transaction fails, so producers see no errors.
    batch: Vec<Pending>,
    backpressure: Backpressure,
    write_at: Instant,
    clean_at: Instant,
}

struct Pending {
    producer: Uuid,
    record: OutgoingRecord,
    frame: Vec<u8>,
}

impl Storage {
    pub(crate) fn open(folder: LockedDirectory, max_bytes: Option<u64>) -> io::Result<Self> {
        let disk = folder.adjust_reserve(START_FREE_BYTES);
        let max_bytes = max_bytes.unwrap_or(DEFAULT_LIMIT_BYTES.min(disk.total_bytes / 4));
        let mut storage = Self {
            shared: Arc::default(),
            database: None,
            folder,
            batch: Vec::new(),
            backpressure: Backpressure::default(),
            write_at: Instant::now(),
            clean_at: Instant::now(),
        };

        let missing_bytes = START_FREE_BYTES.saturating_sub(disk.free_bytes);
        if missing_bytes > 0 && storage.folder.log_bytes() >= missing_bytes {
            storage.discard("the disk is full");
        } else if let Err(error) = storage.load() {
            match error {
                StorageError::Io(error) => return Err(error),
                error if error.is_access_error() => return Err(io::Error::other(error)),
                error => storage.discard(&error.to_string()),
            }
        }

        storage.shared.lock().max_bytes = max_bytes.max(MIN_LIMIT_BYTES);
        storage.update_budget(storage.folder.adjust_reserve(START_FREE_BYTES));
        Ok(storage)
    }

    fn update_budget(&self, disk: Disk) -> Budget {
        let log_bytes = self.folder.log_bytes();
        let space = Space {
            log_bytes,
            free_bytes: disk.free_bytes,
            is_disk_full: self.folder.needs_reserve(disk)
                || retention::room(log_bytes, disk) < MIN_LIMIT_BYTES,
        };

        let mut state = self.shared.lock();
        let budget = Budget::new(state.max_bytes, log_bytes, disk);
        state.limit_bytes = budget.limit_bytes;
        state.space = space;
        budget
    }

    fn load(&mut self) -> Result<()> {
        let (database, mut topics) = Database::open(&self.folder)?;
        for group in topics.values_mut().flat_map(|topic| topic.groups.values_mut()) {
            group.position = group.committed.unwrap_or(0);
            // Treat the sink as having just polled, so that a source's backlog cannot overtake a sink that is still
            // starting.
            group.polled_at = Some(Instant::now());
        }
        self.database = Some(database);
        self.shared.lock().topics = topics;
        Ok(())
    }

    pub(crate) fn run(mut self) {
        while !self.shared.lock().is_closed {
            if let Err(error) = self.serve_reads() {
                self.discard(&error.to_string());
            }
            if self.due_at() <= Instant::now() {
                self.write();
            }
            self.shared
                .wait_for_work(self.due_at().saturating_duration_since(Instant::now()));
        }
        // Store the last group offsets. Skip this without a database, to avoid recreating a temporary folder that has
        // been deleted.
        if self.database.is_some() {
            let _outcome = self.try_write();
        }
    }

    fn due_at(&self) -> Instant {
        let state = self.shared.lock();
        if self.batch.is_empty() && state.queue.is_empty() && state.flushes.is_empty() {
            return self.write_at.max(self.clean_at);
        }
        self.write_at
    }

    fn serve_reads(&self) -> Result<()> {
        let reads = take(&mut self.shared.lock().reads);
        for (mut read, answer) in reads {
            match self.shared.lock().topic_mut(&read.topic, &read.topic_id) {
                Some(topic) => {
                    read.offsets.start = read.offsets.start.max(topic.start.offset);
                    read.offsets.end = read.offsets.end.min(topic.end.offset);
                }
                None => continue,
            }
            let records = match &self.database {
                Some(database) if !read.offsets.is_empty() => database.read(&read)?,
                _ => Vec::new(),
            };
            let _cancelled = answer.send(records);
        }
        Ok(())
    }

    pub(crate) fn write(&mut self) {
        let _flushes = take(&mut self.shared.lock().flushes);
        let Err(error) = self.try_write() else {
            self.write_at = Instant::now() + LINGER;
            if self.shared.lock().stall.take().is_some() {
                info!("the local log can be written again");
            }
            return;
        };
        self.write_at = Instant::now() + RETRY_INTERVAL;
        self.recover(&error);
    }

    fn recover(&mut self, error: &StorageError) {
        let stall = format!(
            "cannot write the local log in {}: {error}; check the disk's free space and the folder's permissions",
            self.folder.path.display()
        );
        let is_repeated = self.shared.lock().stall.replace(stall.clone()).is_some();
        // Discard the log after any error but a full disk: SQLite rolls back on a full disk, but after other errors,
        // such as a failed sync, the content is unknown. Also discard a large log if the disk stays full, because even
        // deleting records needs space.
        let is_lost = !error.is_disk_full() || (is_repeated && self.folder.log_bytes() > 2 * MIN_LIMIT_BYTES);
        if is_lost && self.database.is_some() {
            self.discard(&error.to_string());
        } else if !is_repeated {
            warn!("{stall}");
        }
    }

    /// Empties all topics, and gives them new IDs because their offsets restart.
    fn discard(&mut self, reason: &str) {
        let folder = self.folder.path.display();
        warn!(%folder, reason, "discarding the local log; a sink that has missed changes will reload its tables");
        self.database = None;
        // Ignore a failure, because the next write clears the folder again and reports the error.
        let _outcome = self.folder.clear();
        for topic in self.shared.lock().topics.values_mut() {
            for (connector, old) in take(topic).groups {
                let group = Group {
                    polled_at: old.polled_at,
                    ..Group::default()
                };
                topic.groups.insert(connector, group);
            }
        }
        self.shared.changed.notify_waiters();
    }

    fn try_write(&mut self) -> Result<()> {
        let began = Instant::now();
        let disk = self.folder.adjust_reserve(MIN_FREE_BYTES);
        let budget = self.update_budget(disk);
        // Refuse to write, because the remaining space is reserved for Raft, which ends the process if it cannot write.
        if disk.free_bytes < MIN_FREE_BYTES {
            return Err(StorageError::DiskFull);
        }

        let incoming = self.fill_batch(budget);
        let mut topics = self.prepare_topics();
        let database = match &mut self.database {
            Some(database) => database,
            missing => {
                self.folder.clear()?;
                missing.insert(Database::open(&self.folder)?.0)
            }
        };
        database.check_files(&self.folder)?;

        let is_cleaning = began >= self.clean_at;
        let mut offsets = Vec::new();
        let has_more_to_clean = database.commit(&mut topics, |database, topics| {
            if retention::make_room(database, topics, budget, incoming, &mut self.backpressure)? {
                for Pending { record, frame, .. } in &self.batch {
                    let topic = topics
                        .get_mut(&record.topic)
                        .expect("the batch's topics were created");
                    offsets.push(database.append(topic, frame)?);
                }
            }
            if !is_cleaning {
                return Ok(false);
            }
            retention::assess_groups(database, topics, budget)?;
            retention::clean(database, topics, budget, now_ms())
        })?;

        // Invariant 1: the records are durable here.
        publish(
            &self.shared,
            &topics,
            self.batch.drain(..offsets.len()).zip(offsets),
        );

        if has_more_to_clean || self.folder.file_bytes(WAL) > budget.step_bytes {
            database.checkpoint()?;
        }
        if is_cleaning {
            // If there is more to clean, pause for as long as this pass took, so that cleanup uses at most half of the
            // time.
            let pause = if has_more_to_clean {
                began.elapsed()
            } else {
                CLEAN_INTERVAL
            };
            self.clean_at = Instant::now() + pause;
        }
        Ok(())
    }

    /// Moves queued records into the batch, compressing them, and returns the batch's stored size.
    fn fill_batch(&mut self, budget: Budget) -> u64 {
        let size = |pending: &Pending| pending.frame.len() as u64 + ROW_BYTES;
        let mut bytes = self.batch.iter().map(size).sum();
        while bytes < budget.step_bytes {
            let Some((producer, record)) = self.shared.lock().queue.pop_front() else {
                break;
            };
            let frame = frame::encode(&record);
            let pending = Pending {
                producer,
                record,
                frame,
            };
            bytes += size(&pending);
            self.batch.push(pending);
        }
        bytes
    }

    /// Creates the batch's topics, and returns a copy of all topics for a transaction to change.
    fn prepare_topics(&mut self) -> Topics {
        let mut state = self.shared.lock();
        // Drop the records of stopped tasks, so that they cannot recreate a deleted topic.
        self.batch
            .retain(|pending| state.producers.contains_key(&pending.producer));
        for pending in &self.batch {
            state.topics.entry(Arc::clone(&pending.record.topic)).or_default();
        }
        retention::expire_readers(&mut state, now_ms());
        state.topics.clone()
    }
}

impl Drop for Storage {
    /// Closes the log and fails the waiting clients, even after a panic.
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.is_closed = true;
        state.reads.clear();
        state.flushes.clear();
        self.shared.changed.notify_waiters();
    }
}

/// Makes a committed transaction visible to readers, and acknowledges its records.
fn publish(shared: &Shared, topics: &Topics, written: impl Iterator<Item = (Pending, i64)>) {
    let mut state = shared.lock();
    for (name, stored) in topics {
        if let Some(topic) = state.topic_mut(name, &stored.id) {
            topic.start = stored.start;
            topic.end = stored.end;
            for (connector, group) in &mut topic.groups {
                group.is_at_risk = stored
                    .groups
                    .get(connector)
                    .is_some_and(|assessed| assessed.is_at_risk);
            }
        }
    }

    for (pending, offset) in written {
        if let Some(outbox) = state.producers.get_mut(&pending.producer) {
            outbox.queued_bytes -= queued_bytes(&pending.record);
            outbox.deliveries.push(Delivery {
                token: pending.record.token,
                result: Ok(Position { partition: 0, offset }),
            });
        }
    }

    shared.changed.notify_waiters();
}
