//! openraft's log storage over [`Disk`].

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, ErrorSubject, ErrorVerb, LogState, OptionalSend, RaftLogReader};
use tokio::sync::watch;

use crate::disk::{Disk, DiskError, Head};
use crate::machine::SnapshotProgress;
use crate::types::{Entry, LogId, StorageError, StorageIoError, TypeConfig, Vote};

#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    disk: Arc<Disk>,
    snapshot: watch::Receiver<SnapshotProgress>,
}

impl LogStore {
    pub(crate) fn new(disk: Arc<Disk>, snapshot: watch::Receiver<SnapshotProgress>) -> Self {
        Self { disk, snapshot }
    }

    /// Waits until a snapshot on disk includes the entry. Without this wait, a follower would purge its log while still
    /// storing the leader's snapshot, and a crash could leave it with neither. For any other purge, this returns at
    /// once.
    async fn wait_for_snapshot(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let is_pending =
            |progress: &SnapshotProgress| matches!(progress, Ok(last) if *last < Some(log_id.index));
        match self.snapshot.wait_for(|progress| !is_pending(progress)).await {
            Ok(progress) => progress.clone().map(drop),
            Err(_closed) => {
                let cause = AnyError::error("the state machine stopped before it stored the snapshot");
                Err(StorageIoError::new(ErrorSubject::Log(log_id), ErrorVerb::Delete, cause).into())
            }
        }
    }
}

/// Converts a disk error. openraft stops the node on any storage error, as it must: a node must not serve data that it
/// cannot persist.
pub(crate) fn storage_error(subject: ErrorSubject<u64>, verb: ErrorVerb, error: &DiskError) -> StorageError {
    StorageIoError::new(subject, verb, AnyError::new(error)).into()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let (start, end) = bounds(&range);
        let entries = self.disk.run(move |disk| disk.entries(start, end)).await;
        entries.map_err(|error| storage_error(ErrorSubject::Logs, ErrorVerb::Read, &error))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        let entries = self.disk.run(move |disk| disk.limited_entries(start, end)).await;
        entries.map_err(|error| storage_error(ErrorSubject::Logs, ErrorVerb::Read, &error))
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let state = self.disk.run(|disk| {
            let last_purged_log_id: Option<LogId> = disk.get(Head::Purged)?;
            let last_log_id = disk
                .last_entry()?
                .map(|entry| entry.log_id)
                .or(last_purged_log_id);
            Ok(LogState {
                last_purged_log_id,
                last_log_id,
            })
        });
        state
            .await
            .map_err(|error| storage_error(ErrorSubject::Logs, ErrorVerb::Read, &error))
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        let saved = self.disk.run(move |disk| disk.put_vote(&vote)).await;
        saved.map_err(|error| storage_error(ErrorSubject::Vote, ErrorVerb::Write, &error))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let vote = self.disk.run(|disk| disk.get(Head::Vote)).await;
        vote.map_err(|error| storage_error(ErrorSubject::Vote, ErrorVerb::Read, &error))
    }

    /// Stores the commit index without a sync. The index only lets a restarted node restore its state without waiting
    /// for an election.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let saved = self
            .disk
            .run(move |disk| disk.put(Head::Committed, &committed))
            .await;
        saved.map_err(|error| storage_error(ErrorSubject::Store, ErrorVerb::Write, &error))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        let committed = self
            .disk
            .run(|disk| disk.get::<Option<LogId>>(Head::Committed))
            .await;
        let committed =
            committed.map_err(|error| storage_error(ErrorSubject::Store, ErrorVerb::Read, &error))?;
        Ok(committed.flatten())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        match self.disk.run(move |disk| disk.append(&entries)).await {
            Ok(()) => {
                callback.log_io_completed(Ok(()));
                Ok(())
            }
            Err(error) => {
                callback.log_io_completed(Err(std::io::Error::other(error.to_string())));
                Err(storage_error(ErrorSubject::Logs, ErrorVerb::Write, &error))
            }
        }
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let truncated = self.disk.run(move |disk| disk.truncate(log_id.index)).await;
        truncated.map_err(|error| storage_error(ErrorSubject::Log(log_id), ErrorVerb::Delete, &error))
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.wait_for_snapshot(log_id).await?;
        let purged = self.disk.run(move |disk| disk.purge(&log_id)).await;
        purged.map_err(|error| storage_error(ErrorSubject::Log(log_id), ErrorVerb::Delete, &error))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use openraft::storage::RaftStateMachine as _;

    use super::*;
    use crate::disk::fixtures::{entry, snapshot};
    use crate::machine::Machine;

    /// Purges a log up to a snapshot from the leader, and installs that snapshot only once the purge has had its turn.
    /// Returns the outcome of the purge and the number of entries that are left.
    async fn purge_while_installing(bytes: Vec<u8>) -> (Result<(), StorageError>, usize) {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Arc::new(Disk::with_log(dir.path(), 8));
        let mut machine = Machine::load(&disk).unwrap();
        let mut log = LogStore::new(disk.clone(), machine.watch_snapshot());

        let mut purge = std::pin::pin!(log.purge(entry(50).log_id));
        let early = tokio::time::timeout(std::time::Duration::from_secs(1), &mut purge).await;
        assert!(early.is_err(), "the log was purged without a snapshot");

        let meta = snapshot(50).meta;
        let data = Box::new(Cursor::new(bytes));
        let installed = machine.install_snapshot(&meta, data).await;
        let purged = purge.await;
        assert_eq!(purged, installed);
        (purged, disk.entries(0, u64::MAX).unwrap().len())
    }

    #[tokio::test(start_paused = true)]
    async fn purge_waits_until_the_leaders_snapshot_is_stored() {
        assert_eq!(purge_while_installing(snapshot(50).bytes).await, (Ok(()), 0));
    }

    #[tokio::test(start_paused = true)]
    async fn purge_keeps_the_log_if_the_leaders_snapshot_is_not_stored() {
        let (purged, left) = purge_while_installing(b"unreadable".to_vec()).await;
        assert_eq!((purged.is_err(), left), (true, 9));
    }
}
