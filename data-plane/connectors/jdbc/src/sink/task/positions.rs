//! Keeps the consumer at the offsets in `offsets.table`: at an assignment, before a table is prepared, and periodically.

use std::time::Duration;

use towpath_connect::{ConnectorError, Result, SinkRecord, TopicPartition, TopicPartitionOffsets};
use towpath_connector_kit::change_events::seek_beginning;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::read_only;

use super::Started;
use crate::sink::offsets::Offsets;
use crate::sink::source_types::SourceTypes;
use crate::sink::store::Store;
use crate::sink::writer::BatchError;

/// How long the offsets of skipped records may delay a rebalance or a stop.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

impl Started {
    /// Seeks to the offsets stored in the database, if `offsets.table` is set.
    pub(super) async fn find_positions(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if self.offsets.is_none() {
            return Ok(());
        }

        let committed = match self.context.consumer_group() {
            Some(group) => group.committed(partitions).await?,
            None => TopicPartitionOffsets::new(),
        };
        if self.needs_beginning {
            seek_beginning(&self.context, partitions, &committed);
        }

        loop {
            let was_connected = self.store.is_some();
            let attempt = "could not load the stored offsets";
            let mut store = match self.connect().await {
                Ok(store) => store,
                // A host that has never resolved may be a typo, so do not retry.
                Err(error @ DbError::NotFound { .. }) if !self.has_connected => {
                    return Err(ConnectorError::external(attempt).with_source(error));
                }
                Err(error) => return Err(error.during(attempt)),
            };

            let offsets = self.offsets.as_mut().expect("`offsets.table` is set");
            match offsets.open(store.as_mut(), partitions, &committed).await {
                Ok(()) => {
                    self.store = Some(store);
                    return Ok(());
                }
                // The connection may have been closed while idle.
                Err(error) if error.remedy() == Remedy::Reconnect && was_connected => {}
                Err(error) if error.is_read_only() => return Err(read_only::wait_error(attempt)),
                Err(error) => return Err(error.during("could not read the table that `offsets.table` names")),
            }
        }
    }

    /// Compares the partitions with the database, before DDL can hide a dropped table or alter a restored one. A new
    /// connection has no plans, so this also precedes its first write. No transaction may be open.
    ///
    /// # Errors
    /// `Retriable` after a seek. The runtime then delivers the batch again, without the records of those partitions.
    pub(super) async fn confirm_positions(
        &mut self,
        store: &mut dyn Store,
        batch: &[SinkRecord],
    ) -> Result<(), BatchError> {
        let Some(offsets) = self.offsets.as_mut().filter(|_| !self.are_positions_confirmed) else {
            return Ok(());
        };

        // After one full comparison, check only this batch, because comparing all partitions for each new table would
        // take quadratic time.
        if self.is_surveyed && offsets.is_intact_for(store, &self.settings, batch).await? {
            self.are_positions_confirmed = true;
            return Ok(());
        }

        offsets.prepare(store).await?;
        let survey = offsets.survey(store).await?;
        let moved = offsets.adopt(&survey);
        self.check.record(Ok::<(), DbError>(()));
        if moved.is_empty() {
            self.are_positions_confirmed = true;
            self.is_surveyed = true;
            return Ok(());
        }

        self.start_over(&moved);
        self.context.timeout(Duration::ZERO);
        let message = "the target has lost commits, so their records are read again";
        Err(BatchError::Refused(ConnectorError::retriable(message)))
    }

    /// Checks whether the database has lost data from partitions that have no new records. An error does not fail the
    /// task.
    pub(super) async fn check_target(&mut self) {
        if !self.check.is_due() {
            return;
        }
        let was_connected = self.store.is_some();
        let mut outcome = self.compare_target().await;
        if was_connected
            && outcome
                .as_ref()
                .is_err_and(|error| error.remedy() == Remedy::Reconnect)
        {
            outcome = self.compare_target().await;
        }
        self.check.record(outcome);
    }

    async fn compare_target(&mut self) -> Result<(), DbError> {
        if !self.offsets.as_ref().is_some_and(Offsets::has_partitions) {
            return Ok(());
        }

        let mut store = self.connect().await?;
        let offsets = self.offsets.as_mut().expect("`offsets.table` is set");
        let surveyed = async {
            let survey = offsets.survey(store.as_mut()).await?;
            let differs = offsets.differs_from(&survey);
            if !differs {
                offsets.store_skipped(store.as_mut(), &offsets.skipped()).await?;
            }
            Ok::<_, DbError>((survey, differs))
        };
        let (survey, differs) = match surveyed.await {
            Ok(found) => found,
            Err(error) => {
                store.close().await;
                return Err(error);
            }
        };

        self.store = Some(store);
        self.is_surveyed &= !differs;
        // Act only on the second consecutive difference, so that a short restore or a table swap can finish first.
        let acts = std::mem::replace(&mut self.acts_on_difference, differs);
        if acts && std::mem::take(&mut self.acts_on_difference) {
            let moved = offsets.adopt(&survey);
            self.start_over(&moved);
        }
        Ok(())
    }

    /// Stores the offsets of skipped records. If that fails, the next task reads those records again.
    pub(super) async fn store_skipped_at_close(&mut self) {
        let mut skipped = self.offsets.as_ref().map(Offsets::skipped).unwrap_or_default();
        if skipped.is_empty() {
            return;
        }

        let stored = async {
            // Keep only the offsets that the consumer group has committed. Outside of `put`, only that commit shows
            // that the dead letters are in Kafka.
            if self.context.keeps_reports() {
                let partitions: Vec<_> = skipped.keys().cloned().collect();
                let committed = self.context.consumer_group()?.committed(&partitions).await.ok()?;
                skipped.retain(|partition, next| {
                    committed.get(partition).is_some_and(|offset| *offset >= *next)
                });
            }
            let mut store = self.connect().await.ok()?;
            self.offsets
                .as_mut()?
                .store_skipped(store.as_mut(), &skipped)
                .await
                .ok()?;
            self.store = Some(store);
            Some(())
        };

        if !matches!(tokio::time::timeout(CLOSE_TIMEOUT, stored).await, Ok(Some(()))) {
            tracing::info!(
                "the offsets of skipped records were not stored, so the records will be read again"
            );
        }
    }

    /// Forgets what the task knew about the target, which may have earlier table definitions now.
    fn start_over(&mut self, moved: &[TopicPartition]) {
        self.discard(moved);
        self.forget_tables();
        if !moved.is_empty() {
            self.plans.types = SourceTypes::default();
        }
    }
}
