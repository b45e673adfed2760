//! The cluster store of `towpath standalone`. State is kept in memory, except for source offsets, which are persisted
//! in the offset file. An offset change is acknowledged only after it has been written.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use tokio::sync::watch;
use towpath_raft::{ClusterStore, MemoryStore, Reads as _, StoreError, StoreMetrics};
use towpath_server::Chain;
use towpath_state::{Change, ClusterState, Origin, Outcome};
use towpath_types::{ConnectorName, Revision};

use super::{OffsetFile, OffsetFileError};

#[derive(Debug)]
pub(crate) struct OffsetFileStore {
    /// Shared with the write in progress, which continues even if its caller is cancelled.
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    memory: MemoryStore,
    /// A std mutex, held during file writes on blocking threads.
    file: Mutex<OffsetFile>,
}

impl OffsetFileStore {
    /// Creates a store whose initial state has the offsets in `file`.
    ///
    /// # Errors
    /// When an offset in the file cannot be parsed.
    pub(crate) fn new(file: OffsetFile) -> Result<Self, OffsetFileError> {
        let state = ClusterState::with_source_offsets(file.offsets()?);
        let shared = Arc::new(Shared {
            memory: MemoryStore::new(state),
            file: Mutex::new(file),
        });
        Ok(Self { shared })
    }

    async fn write(&self, change: Change, origin: Option<Origin>) -> Result<Outcome, StoreError> {
        let concerned: BTreeSet<ConnectorName> = change.changes_offsets_of().into_iter().cloned().collect();
        let outcome = match origin {
            Some(origin) => self.shared.memory.propose_from(change, origin).await?,
            None => self.shared.memory.propose(change).await?,
        };
        if outcome.is_ok() && !concerned.is_empty() {
            // Save even if the state did not change: this may be the retry of a change whose write failed.
            self.save(concerned).await?;
        }
        // The offsets are durable at this point, so the change can be acknowledged.
        Ok(outcome)
    }

    async fn save(&self, connectors: BTreeSet<ConnectorName>) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        match tokio::task::spawn_blocking(move || shared.save(&connectors)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(not_durable(&error)),
            Err(error) => Err(not_durable(&error)),
        }
    }
}

impl Shared {
    fn save(&self, connectors: &BTreeSet<ConnectorName>) -> Result<(), OffsetFileError> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        // Read the state while holding the file lock, so that older offsets are never written after newer ones.
        self.memory.read_local(|state| {
            for connector in connectors {
                file.put(connector, state.source_offsets(connector.as_str()));
            }
        });
        file.save()
    }
}

fn not_durable(error: &(dyn Error + 'static)) -> StoreError {
    StoreError::NotDurable {
        reason: Chain(error).to_string(),
    }
}

#[async_trait]
impl ClusterStore for OffsetFileStore {
    /// Returns [`StoreError::NotDurable`] if an offset change cannot be written. The change stays in memory and is
    /// written with the next offset change of any connector, or at shutdown.
    async fn propose(&self, change: Change) -> Result<Outcome, StoreError> {
        self.write(change, None).await
    }

    async fn propose_from(&self, change: Change, origin: Origin) -> Result<Outcome, StoreError> {
        self.write(change, Some(origin)).await
    }

    async fn ensure_linearizable(&self) -> Result<(), StoreError> {
        self.shared.memory.ensure_linearizable().await
    }

    fn with_state(&self, look: &mut dyn FnMut(&ClusterState)) {
        self.shared.memory.with_state(look);
    }

    fn subscribe(&self) -> watch::Receiver<Revision> {
        self.shared.memory.subscribe()
    }

    fn metrics(&self) -> watch::Receiver<StoreMetrics> {
        self.shared.memory.metrics()
    }

    async fn shutdown(&self) {
        self.shared.memory.shutdown().await;
        if let Err(error) = self.save(BTreeSet::new()).await {
            tracing::error!(error = %Chain(&error), "the newest source offsets could not be saved; records since the last saved offsets will be read again");
        }
    }
}
