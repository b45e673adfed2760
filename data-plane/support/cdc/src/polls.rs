//! What a task keeps between polls: its source partition, its last offset, and a deferred error.

use std::sync::Arc;

use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result, SourceRecord, SourceTaskContext};

use crate::{Batch, CommonSettings};

/// The only key of the source partition. Its value is `topic.prefix`.
const PARTITION_KEY: &str = "server";

#[derive(Debug)]
pub struct Polls {
    partition: Arc<OffsetMap>,
    max_batch_size: usize,
    context: SourceTaskContext,
    /// Whether all input can be read again. `signal.file` is emptied when it is read.
    pub(crate) can_reread: bool,
    /// The newest offset that the runtime has been given.
    offered: Option<OffsetMap>,
    /// An error that occurred after the last poll had read records. The next poll returns it.
    failure: Option<ConnectorError>,
}

impl Polls {
    /// Creates the state of a starting task, and also returns the stored offset.
    ///
    /// # Errors
    /// If the offset store is unavailable.
    pub async fn start(
        settings: &CommonSettings,
        context: &SourceTaskContext,
    ) -> Result<(Self, Option<OffsetMap>)> {
        let partition = Self::partition(settings);
        let stored = context.offset(&partition).await?;
        if let Some(stored) = &stored {
            settings.filters.hidden.restore(stored);
        }

        let polls = Self {
            partition: Arc::new(partition),
            max_batch_size: settings.max_batch_size,
            context: context.clone(),
            can_reread: settings.signals.file.is_none(),
            offered: stored.clone(),
            failure: None,
        };
        Ok((polls, stored))
    }

    pub fn partition(settings: &CommonSettings) -> OffsetMap {
        OffsetMap::new().with(PARTITION_KEY, settings.naming.prefix.as_str())
    }

    /// # Errors
    /// If the partition of an altered offset is not one that a task reads.
    pub fn check_partition(partition: Option<&OffsetMap>) -> Result<()> {
        match partition.and_then(|partition| partition.get(PARTITION_KEY)) {
            Some(OffsetValue::String(_)) => Ok(()),
            _ => Err(ConnectorError::config(
                "the partition must have `server`, with the value of `topic.prefix`",
            )),
        }
    }

    /// # Errors
    /// The error that the last poll deferred.
    pub(crate) fn begin(&mut self) -> Result<Batch> {
        self.failure.take().map_or(Ok(()), Err)?;
        let size = Batch::size_for(self.max_batch_size, &self.context);
        let mut batch = Batch::new(Arc::clone(&self.partition), size);
        batch.configured_size = self.max_batch_size;
        batch.run = self.context.current_run();
        Ok(batch)
    }

    /// Ends a poll. `offset` gives the position after the batch.
    ///
    /// # Errors
    /// The error of `outcome` if the batch is empty.
    pub(crate) fn finish(
        &mut self,
        mut batch: Batch,
        outcome: Result<()>,
        offset: &dyn Fn() -> OffsetMap,
    ) -> Result<Vec<SourceRecord>> {
        if batch.is_empty() {
            return outcome.map(|()| Vec::new());
        }
        // The position has already passed these records, so they must not be dropped.
        self.failure = outcome.err();
        batch.set_offset(offset());
        Ok(batch.into_records())
    }

    /// Returns the partition and the offset if the runtime does not have that offset yet.
    pub(crate) fn offer(&mut self, offset: OffsetMap) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        if self.offered.as_ref() == Some(&offset) {
            return None;
        }
        self.offered = Some(offset.clone());
        Some((Arc::clone(&self.partition), offset))
    }
}
