//! The sink task. Each `put` is one transaction, which is committed before `put` returns. There are two exceptions: a
//! change of a table's key or column types splits a batch into several transactions, and records that have to wait for a
//! lock or for another row are held for a later `put`.

mod missing_rows;
mod positions;
mod restoring;
mod writing;

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use async_trait::async_trait;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, Topic, TopicPartition,
    TopicPartitionOffsets,
};
use towpath_connector_kit::TargetCheck;
use towpath_connector_kit::change_events::may_seek_beginning;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::table::TableId;

use self::missing_rows::MissingRows;
use super::debezium::skipped_deletes::SkippedDeletes;
use super::offsets::{self, Offsets};
use super::parking::{self, Parking};
use super::plan::Plans;
use super::retries::Retries;
use super::rounding::RoundedColumns;
use super::settings::{InsertMode, SinkClass, SinkSettings};
use super::store::{Store, WriteError};
use super::tables::Tables;
use super::writer::BatchError;
use super::{engines, locks};

/// Writes records to tables.
pub(crate) struct JdbcSinkTask {
    class: SinkClass,
    started: Option<Started>,
}

struct Started {
    settings: SinkSettings,
    context: SinkTaskContext,
    /// The connection, or `None` while disconnected.
    store: Option<Box<dyn Store>>,
    tables: Tables,
    plans: Plans,
    offsets: Option<Offsets>,
    /// Whether the positions were compared with the database during this attempt at a batch.
    are_positions_confirmed: bool,
    /// Whether all partitions have been compared with the database since the last assignment, detected difference or
    /// loss of the cached tables.
    is_surveyed: bool,
    /// Whether a partition without any offset must be read from its first record.
    needs_beginning: bool,
    check: TargetCheck,
    /// Whether the next periodic check acts on a difference, because the previous check saw one too or an assignment
    /// has just happened.
    acts_on_difference: bool,
    parking: Parking,
    rounded: RoundedColumns,
    skipped_deletes: SkippedDeletes,
    missing_rows: MissingRows,
    /// Whether the last `put` returned an error.
    is_waiting: bool,
    /// The records of this batch that were already reported as errors, so that a retry skips them.
    reported: HashSet<(Topic, i32, i64)>,
    /// How many entries of `reported` date from earlier calls to `put`. Their dead letters are already in Kafka.
    reported_earlier: usize,
    /// The next offsets after the parts of this batch that were committed before a key or type change. A retry skips them.
    committed_parts: HashMap<TopicPartition, i64>,
    retries: Retries,
    /// Whether a connection has ever succeeded, which shows that the database exists.
    has_connected: bool,
}

impl JdbcSinkTask {
    pub(crate) fn new(class: SinkClass) -> Self {
        Self { class, started: None }
    }

    fn started(&mut self) -> Result<&mut Started> {
        self.started
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("a JDBC sink was used before it was started"))
    }
}

#[async_trait]
impl SinkTask for JdbcSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        let settings = SinkSettings::parse(self.class, config)?;
        if settings.offsets_table.is_some() {
            context.use_own_offsets();
        }
        // A loss of missing rows survives an offset reset, so the note that reveals it has to survive too.
        if settings.mode == InsertMode::Upsert && !settings.events.reloads {
            context.use_lasting_notes();
        }
        context.accept_large_batches();
        // Declare that the sink keeps a copy if its settings imply change events. Any sink may receive change events,
        // but only these settings reveal that before the first one arrives.
        if settings.deletes
            || settings.events.evolves
            || settings.events.reloads
            || matches!(self.class, SinkClass::Debezium)
        {
            context.keep_copy();
        }

        self.started = Some(Started {
            offsets: Offsets::new(&settings, &context)?,
            are_positions_confirmed: false,
            is_surveyed: false,
            needs_beginning: settings.events.reloads && may_seek_beginning(config),
            check: TargetCheck::default(),
            acts_on_difference: false,
            parking: Parking::new(context.clone(), &settings),
            rounded: RoundedColumns::default(),
            skipped_deletes: SkippedDeletes::default(),
            missing_rows: MissingRows::new(context.clone()),
            is_waiting: false,
            settings,
            context,
            store: None,
            tables: Tables::default(),
            plans: Plans::default(),
            reported: HashSet::new(),
            reported_earlier: 0,
            committed_parts: HashMap::new(),
            retries: Retries::default(),
            has_connected: false,
        });
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let task = self.started()?;
        task.plans.sources.add_partitions(partitions);
        task.plans.partitions += partitions.len();
        // Check at once and act on the first difference, because a run may end before a second check.
        task.check.make_due();
        task.acts_on_difference = true;
        task.is_surveyed = false;
        task.find_positions(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let task = self.started()?;
        let accepted = task.accept(records).await;
        task.is_waiting = accepted.is_err();
        accepted?;
        task.check_target().await;
        task.restore_types().await;
        Ok(())
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let task = self.started()?;
        let committable = task.parking.committable(delivered);
        if let Some(offsets) = &mut task.offsets {
            offsets.note_processed(&committable);
        }
        Ok(committable)
    }

    fn findings(&self) -> Vec<Finding> {
        let Some(task) = &self.started else {
            return Vec::new();
        };
        let mut findings: Vec<_> = task.offsets.iter().flat_map(Offsets::findings).collect();
        findings.extend(task.plans.new_columns.findings());
        findings.extend(task.rounded.findings());
        findings.extend(task.skipped_deletes.finding());
        findings.extend(task.missing_rows.findings());
        // Omit these findings while waiting, because they would replace the runtime's finding for the error of `put`.
        if !task.is_waiting {
            findings.extend(task.parking.findings().chain(task.check.finding()));
        }
        findings
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        if let Some(task) = &mut self.started {
            task.store_skipped_at_close().await;
            task.discard(partitions);
            task.plans.partitions = task.plans.partitions.saturating_sub(partitions.len());
            if let Some(offsets) = &mut task.offsets {
                offsets.close(partitions);
            }
        }
    }

    async fn stop(&mut self) {
        if let Some(store) = self.started.take().and_then(|task| task.store) {
            store.close().await;
        }
    }
}

impl Started {
    /// Takes the connection, or opens one.
    async fn connect(&mut self) -> Result<Box<dyn Store>, DbError> {
        if let Some(store) = self.store.take() {
            return Ok(store);
        }
        let store = engines::open(&self.settings).await?;
        self.has_connected = true;
        // Forget the cached tables, because the new connection may lead to another server or a restored database.
        self.forget_tables();
        Ok(store)
    }

    fn forget_tables(&mut self) {
        self.tables.forget();
        self.plans.forget();
        self.are_positions_confirmed = false;
        self.is_surveyed = false;
    }

    /// Forgets the unfinished work of partitions whose records Kafka will deliver again.
    fn discard(&mut self, partitions: &[TopicPartition]) {
        self.parking.discard(partitions);
        self.committed_parts
            .retain(|partition, _| !partitions.contains(partition));
    }

    /// Writes the records, or holds those that have to wait.
    async fn accept(&mut self, records: &[SinkRecord]) -> Result<()> {
        if self.context.is_large_batch() {
            return self.accept_large(records).await;
        }

        self.reported_earlier = self.reported.len();
        self.parking.release_next();
        // An idle connection may have been closed, so reconnect once before treating the error as an outage.
        let mut may_reconnect = self.store.is_some();

        loop {
            let pending = self.pending(records);
            if pending.is_empty() {
                break;
            }
            match self.write(&pending).await {
                Ok(()) => break,
                Err(BatchError::Locked { table, topics }) => {
                    self.settings.lock_timeouts.add(&table);
                    if self.can_be_overtaken(&table).await {
                        for topic in topics {
                            self.parking.park(topic, &table);
                        }
                    } else {
                        // Wait here instead of returning a retriable error, which would pause the partitions and so
                        // change the order in which their records arrive.
                        tracing::warn!(%table, "table is locked by another session; all topics wait, to keep the order for foreign keys");
                        tokio::time::sleep(parking::FIRST_PAUSE).await;
                    }
                }
                // The records are parked now, so the next attempt omits them.
                Err(BatchError::Dependent { .. }) => {}
                Err(BatchError::Db(_)) if may_reconnect && self.store.is_none() => may_reconnect = false,
                Err(BatchError::Db(failed)) => return Err(self.classify(failed)),
                // Do not write again: a rejected record is in `reported`, so it would be skipped even if not tolerated.
                Err(BatchError::Refused(error)) => return Err(error),
            }
        }

        self.context
            .mark_written(self.parking.writable(records).map(SinkRecord::place));
        self.parking.accept(records, |record| {
            offsets::is_written(&self.committed_parts, record)
                || self.reported.contains(&writing::place(record))
        });
        self.settings
            .lock_timeouts
            .retain(|table| self.parking.waits_for(table));

        self.retries = Retries::default();
        self.reported.clear();
        self.committed_parts.clear();
        Ok(())
    }

    /// Writes a [large batch](SinkTaskContext::accept_large_batches) in one optimistic transaction, or declines it. The
    /// runtime then delivers ordinary batches, in which errors, locks and table changes are handled.
    async fn accept_large(&mut self, records: &[SinkRecord]) -> Result<()> {
        let has_unfinished_work =
            !self.parking.is_empty() || !self.committed_parts.is_empty() || !self.reported.is_empty();
        if has_unfinished_work {
            return Err(writing::decline("earlier records are unfinished"));
        }

        match self.write(records).await {
            Ok(()) => Ok(()),
            Err(BatchError::Locked { .. }) => Err(writing::decline("a table is locked")),
            Err(BatchError::Dependent { .. }) => Err(writing::decline("a record needs another row")),
            Err(BatchError::Db(failed)) => {
                Err(writing::decline("a statement failed").with_source(failed.error))
            }
            Err(BatchError::Refused(error)) => Err(error),
        }
    }

    /// Whether other tables may be written while this one is locked. If that is unknown, the next write finds the error.
    async fn can_be_overtaken(&mut self, table: &TableId) -> bool {
        let Some(store) = &mut self.store else {
            return false;
        };
        let found = locks::has_foreign_keys(store.as_mut(), self.settings.database(), table).await;
        matches!(found, Ok(false))
    }

    /// The records for the next attempt at a batch.
    fn pending<'r>(&self, records: &'r [SinkRecord]) -> Cow<'r, [SinkRecord]> {
        if self.parking.is_empty() && self.committed_parts.is_empty() {
            return Cow::Borrowed(records);
        }
        let writable = self.parking.writable(records);
        writable
            .filter(|record| !offsets::is_written(&self.committed_parts, record))
            .cloned()
            .collect()
    }

    /// Decides whether the runtime retries the batch or fails the task.
    fn classify(&mut self, WriteError { table, error }: WriteError) -> ConnectorError {
        let error = match error {
            DbError::Missing(message) => DbError::Missing(self.settings.reword(&message)),
            DbError::Setting(message) => DbError::Setting(self.settings.reword(&message)),
            other => other,
        };
        let attempt = match table {
            Some(table) => format!("could not write to table \"{table}\""),
            None => format!("could not write to {}", self.settings.connection.url),
        };

        if !self.has_connected && !error.is_transient_at_start() && error.remedy() == Remedy::Reconnect {
            return ConnectorError::external(attempt).with_source(error);
        }
        if error.is_read_only() {
            self.store = None;
            self.context.timeout(self.settings.retry_backoff);
            return towpath_sql_client::read_only::wait_error(&attempt);
        }

        if matches!(error, DbError::Statement(_)) {
            // Reconnect, because the address may lead to another server by now.
            self.store = None;
        }
        if matches!(
            error,
            DbError::Statement(_) | DbError::Missing(_) | DbError::Row(_)
        ) {
            self.forget_tables();
            if !self.retries.are_left(&self.settings) {
                return error.during(&attempt);
            }
            self.retries.add();
            self.context.timeout(self.settings.retry_backoff);
            return ConnectorError::retriable(attempt).with_source(error);
        }

        if error.remedy() != Remedy::Fail {
            self.context.timeout(self.settings.retry_backoff);
        }
        error.during(&attempt)
    }
}
