//! The sink task. Each `put` is one transaction, which is committed before `put` returns. Only a change of a table's
//! key or column types splits a batch into several.

mod restoring;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::{
    ConfigMap, ConnectorError, Result, SinkRecord, SinkTask, SinkTaskContext, Topic, TopicPartition,
    TopicPartitionOffsets,
};
use towpath_connector_kit::change_events::{self, Operation};

use super::batch::{Batch, Order, Refused};
use super::evolution::{self, Alteration, LockWait};
use super::offsets::{self, Offsets};
use super::plan::{Plan, Plans, Precondition, RejectionReason};
use super::retries::Retries;
use super::settings::{SinkClass, SinkSettings};
use super::store::{self, Coupling, Store, Target, WriteError};
use super::tables::{self, Tables};
use super::writer::{self, BatchError, Pass};

use crate::error::{DbError, Remedy};
use crate::table::TableId;

/// How many times a batch may be retried immediately because one of its tables was altered.
const MAX_REWRITES: usize = 3;

/// The plan of each record of a batch.
type Planned = [Result<Arc<Plan>, RejectionReason>];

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

#[derive(Clone, Copy, Debug)]
struct Attempt {
    pass: Pass,
    /// Whether `max.retries` allows another retry.
    can_retry: bool,
}

#[derive(Debug)]
enum Outcome {
    Committed,
    /// A table has changed since the plan was made. The transaction is still open.
    Outdated,
    /// These columns of the targets have to be widened first. The transaction is still open.
    TooNarrow(Vec<(Arc<Target>, usize)>),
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
        self.started = Some(Started {
            offsets: Offsets::new(&settings, context.connector())?,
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
        task.find_positions(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let task = self.started()?;
        if records.is_empty() {
            task.restore_types().await;
            return Ok(());
        }
        task.reported_earlier = task.reported.len();
        // An idle connection may have been closed, so reconnect once before treating the error as an outage.
        let was_connected = task.store.is_some();
        let can_retry = task.retries.are_left(&task.settings);
        let mut written = task.write(records, can_retry).await;
        // Do not write again after a rejection: the record is in `reported`, so it would be skipped even if not
        // tolerated.
        if was_connected && task.store.is_none() && !matches!(written, Err(BatchError::Refused(_))) {
            written = task.write(records, can_retry).await;
        }
        match written {
            Ok(()) => {
                task.context.mark_written(records.iter().map(SinkRecord::place));
                task.retries = Retries::default();
                task.reported.clear();
                task.committed_parts.clear();
                task.restore_types().await;
                Ok(())
            }
            Err(failure) => Err(task.classify(failure, can_retry)),
        }
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        Ok(delivered.clone())
    }

    async fn stop(&mut self) {
        if let Some(store) = self.started.take().and_then(|task| task.store) {
            store.close().await;
        }
    }
}

impl Started {
    /// Seeks to the offsets stored in the database, if `offsets.table` is set.
    async fn find_positions(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let Some(offsets) = &mut self.offsets else {
            return Ok(());
        };
        let mut attempts = 0..2;
        let found = loop {
            let mut store = match self.store.take() {
                Some(store) => store,
                None => {
                    attempts.next();
                    let opened = store::open(&self.settings).await;
                    self.has_connected |= opened.is_ok();
                    let attempt = "could not load the stored offsets";
                    match opened {
                        Ok(store) => store,
                        // A host that has never resolved may be a typo, so do not retry.
                        Err(error @ DbError::NotFound { .. }) if !self.has_connected => {
                            return Err(ConnectorError::external(attempt).with_source(error));
                        }
                        Err(error) => return Err(error.during(attempt)),
                    }
                }
            };
            match offsets.open(store.as_mut(), partitions).await {
                Ok(found) => {
                    self.store = Some(store);
                    break found;
                }
                // The connection may have been closed while idle.
                Err(error) if error.remedy() == Remedy::Reconnect && attempts.next().is_some() => {}
                Err(error) => return Err(error.during("could not read the table that `offsets.table` names")),
            }
        };
        if !found.is_empty() {
            self.context.seek(&found);
        }
        Ok(())
    }

    /// Writes all records or none. A lost connection is discarded.
    async fn write(&mut self, records: &[SinkRecord], can_retry: bool) -> Result<(), BatchError> {
        let mut store = match self.store.take() {
            Some(store) => store,
            None => {
                let opened = store::open(&self.settings).await;
                self.has_connected |= opened.is_ok();
                opened?
            }
        };
        let mut written = self.write_by(store.as_mut(), records, can_retry).await;
        let db_error = written.as_ref().err().and_then(BatchError::db_error);
        if db_error.is_some_and(|error| error.remedy() == Remedy::Reconnect) {
            store.close().await;
            return written;
        }
        if written.is_err()
            && let Err(error) = store.run("ROLLBACK").await
            && error.remedy() == Remedy::Reconnect
        {
            if matches!(written, Err(BatchError::Db(_))) {
                written = Err(error.into());
            }
            store.close().await;
            return written;
        }
        self.store = Some(store);
        written
    }

    async fn write_by(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        can_retry: bool,
    ) -> Result<(), BatchError> {
        let is_committed = |record: &&SinkRecord| offsets::is_written(&self.committed_parts, record);
        let mut rest = &records[records.iter().take_while(is_committed).count()..];
        while !rest.is_empty() {
            let count = self.write_part(store, rest, can_retry).await?;
            if count < rest.len() {
                self.committed_parts = offsets::ends(&rest[..count], &self.committed_parts);
            }
            rest = &rest[count..];
        }
        Ok(())
    }

    /// Writes the records up to the next key or type change in one transaction, and returns their number.
    async fn write_part(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        can_retry: bool,
    ) -> Result<usize, BatchError> {
        let (mut pass, mut rewrites) = (Pass::Optimistic, 0);
        loop {
            let plans = self.plan(store, records).await?;
            let attempt = Attempt { pass, can_retry };
            let mut narrow = Vec::new();
            match self
                .transact(store, &records[..plans.len()], &plans, attempt)
                .await
            {
                Ok(Outcome::Committed) => {
                    let written = records.iter().zip(&plans);
                    let written =
                        written.filter_map(|(record, plan)| Some((record, &plan.as_ref().ok()?.table)));
                    self.plans.types.restorations.note_reads(written);
                    return Ok(plans.len());
                }
                Ok(Outcome::TooNarrow(columns)) if rewrites < MAX_REWRITES => {
                    (narrow, rewrites) = (columns, rewrites + 1);
                }
                Ok(Outcome::Outdated) if rewrites < MAX_REWRITES => rewrites += 1,
                Ok(Outcome::Outdated | Outcome::TooNarrow(_)) => {
                    self.forget_tables();
                    return Err(DbError::Busy("a table of the batch keeps being altered".into()).into());
                }
                Err(failure) => match (failure.db_error(), pass.next()) {
                    (Some(DbError::Row(error)), Some(next)) if !(error.is_retriable && can_retry) => {
                        pass = next;
                    }
                    _ => return Err(failure),
                },
            }
            store.run("ROLLBACK").await?;
            // Refresh after a rejected row too, so that no record is rejected because of an outdated column type.
            self.forget_tables();
            for (target, index) in narrow {
                let column = &target.columns[index];
                if let Some(limit) = &column.limit {
                    let history = &mut self.plans.types.history;
                    limit
                        .retype
                        .apply(store, &self.settings, &target.table, history)
                        .await?;
                    continue;
                }
                let alteration = Alteration::Widen {
                    column: &column.name,
                    kind: &column.field_type.kind,
                    keys: target.is_key(index).then_some(target.keys.len()),
                };
                evolution::alter(store, &self.settings, &target.table, alteration).await?;
            }
        }
    }

    fn forget_tables(&mut self) {
        self.tables.forget();
        self.plans.forget();
    }

    /// Plans the records up to the next key or type change, which has to wait until the earlier records are committed.
    async fn plan(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
    ) -> Result<Vec<Result<Arc<Plan>, RejectionReason>>, BatchError> {
        let mut plans = Vec::with_capacity(records.len());
        while let Some(record) = records.get(plans.len()) {
            let plan = self
                .plans
                .for_record(record, store, &mut self.tables, &self.settings)
                .await?;
            if let Ok(plan) = &plan
                && let Some(precondition) = &plan.precondition
            {
                self.verify(record, plan, precondition)?;
                if matches!(precondition, Precondition::NewKey(_) | Precondition::NewTypes(_)) {
                    if !plans.is_empty() {
                        break;
                    }
                    let follow = self.follow(store, record, &plan.table, precondition, LockWait::Unlimited);
                    let written = Box::pin(follow).await?;
                    // `transact` skips these records, so they need no targets.
                    let skipped = records
                        .iter()
                        .take_while(|record| offsets::is_written(&written, record));
                    plans.extend(skipped.map(|_| Ok(Arc::default())));
                    continue;
                }
            }
            plans.push(plan);
            if self.tables.take_changed() {
                // Discard the plans, which were made before the table changed.
                self.plans.forget();
                plans.clear();
            }
        }
        Ok(plans)
    }

    /// Alters a table to follow the key or the types of the next event, unless another task has written that event.
    /// Returns the stored offsets that are ahead of this task's.
    async fn follow(
        &mut self,
        store: &mut dyn Store,
        record: &SinkRecord,
        table: &TableId,
        change: &Precondition,
        wait: LockWait,
    ) -> Result<HashMap<TopicPartition, i64>, DbError> {
        self.forget_tables();
        let (settings, history) = (&self.settings, &mut self.plans.types.history);
        if let Precondition::NewKey(layout) = change {
            tables::prepare_key(store, settings, table, layout).await?;
        }
        let lock = evolution::lock_with(store, settings, table, wait).await?;
        let followed = async {
            let written = match &self.offsets {
                Some(offsets) => offsets.peek(store, std::slice::from_ref(record)).await?,
                None => HashMap::new(),
            };
            match change {
                _ if offsets::is_written(&written, record) => {}
                Precondition::NewKey(layout) => tables::replace_key(store, settings, table, layout).await?,
                Precondition::NewTypes(retyping) => retyping.apply(store, settings, table, history).await?,
                Precondition::Truncation | Precondition::PartialKey(_) => {}
            }
            Ok::<_, DbError>(written)
        };
        let followed = followed.await;
        lock.release(store, followed).await
    }

    /// Fails the task if a change event could damage other rows. As a bad record, it could be skipped, and its
    /// tombstone would still be applied.
    fn verify(&self, record: &SinkRecord, plan: &Plan, precondition: &Precondition) -> Result<(), DbError> {
        let (settings, table) = (&self.settings, &plan.table);
        let (event, fix) = match precondition {
            Precondition::Truncation if !settings.events.truncates => {
                tracing::warn!(%table, "truncate event skipped, so the table keeps rows that its source has lost");
                return Ok(());
            }
            Precondition::Truncation if !settings.rejects_removals() => (
                "truncate event",
                "To continue without it, set `change.events.truncate` to `false`, and once the sink has caught up, \
                 empty the table and backfill it",
            ),
            Precondition::NewKey(_) => (
                "key change",
                "Otherwise copy the table again from a new snapshot, through a new topic",
            ),
            Precondition::PartialKey(message)
                if settings.deletes
                    && change_events::from_record(&record.record, true).operation == Operation::Delete =>
            {
                return Err(DbError::Setting(message.clone()));
            }
            Precondition::Truncation | Precondition::PartialKey(_) | Precondition::NewTypes(_) => {
                return Ok(());
            }
        };
        self.plans
            .sources
            .verify(record, table, settings.routing())
            .map_err(|reason| {
                DbError::Setting(format!(
                    "the {event} at offset {} cannot be applied to table \"{table}\": {reason}. {fix}",
                    record.original_offset()
                ))
            })
    }

    async fn transact(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        plans: &Planned,
        attempt: Attempt,
    ) -> Result<Outcome, BatchError> {
        let targets = distinct_targets(plans);
        let coupling = targets.iter().map(|target| target.coupling).max();
        let can_roll_back = coupling != Some(Coupling::NoRollback);
        let is_optimistic = attempt.pass == Pass::Optimistic && can_roll_back;
        let order = if is_optimistic && coupling == Some(Coupling::Independent) {
            Order::OfTables
        } else {
            Order::OfRecords
        };
        let (database, zone) = (self.settings.database(), self.settings.clocks.zone);
        writer::begin(store, database, zone, attempt.pass).await?;
        if !can_roll_back && !self.tables.are_current(store, &targets).await? {
            return Ok(Outcome::Outdated);
        }
        let before = match &self.offsets {
            Some(offsets) => offsets.lock(store, records).await?,
            None => Default::default(),
        };
        let due = records.iter().enumerate().zip(plans);
        let due = due.filter(|((_, record), _)| {
            !offsets::is_written(&before, record) && !self.reported.contains(&place(record))
        });
        let batch = Batch::new(
            due.map(|((index, record), plan)| (index, record, plan)),
            &self.settings,
            order,
        );
        if !batch.narrow.is_empty() {
            return Ok(Outcome::TooNarrow(batch.narrow));
        }
        // A record must not be rejected because of a column that has been widened since.
        if !batch.refused.is_empty() && !self.tables.are_current(store, &targets).await? {
            return Ok(Outcome::Outdated);
        }
        let Self {
            context,
            reported,
            settings,
            ..
        } = self;
        let mut refuse = |refused: Refused| {
            refuse(
                context,
                reported,
                &records[refused.record],
                &settings.reword(&refused.problem),
            )
        };
        for refused in batch.refused {
            refuse(refused).map_err(BatchError::Refused)?;
        }
        if is_optimistic {
            writer::write(store, batch.steps, self.settings.batch_rows).await?;
        } else {
            // Do not retry without rollback, because each retry would duplicate the rows already written.
            let can_retry = attempt.can_retry && can_roll_back;
            writer::write_isolating(store, batch.steps, can_retry, refuse).await?;
        }
        // Check after writing, when the writes' locks block DDL. An earlier check could race with DDL.
        if can_roll_back && !self.tables.are_current(store, &targets).await? {
            return Ok(Outcome::Outdated);
        }
        self.commit(store, records, &before).await?;
        Ok(Outcome::Committed)
    }

    /// Stores the offsets, if `offsets.table` is set, and commits. `before` is the result of [`Offsets::lock`].
    async fn commit(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        before: &HashMap<TopicPartition, i64>,
    ) -> Result<(), BatchError> {
        let Some(offsets) = &mut self.offsets else {
            return Ok(store.run("COMMIT").await?);
        };
        // Defer the commit until new dead letters are in Kafka. A restart resumes at the stored offset, so a crash
        // after the commit would lose them.
        if self.context.keeps_reports() && self.reported.len() > self.reported_earlier {
            self.context.timeout(Duration::ZERO);
            return Err(BatchError::Refused(ConnectorError::retriable(
                "the batch is written once its refused records have been reported",
            )));
        }
        let ends = offsets::ends(records, before);
        offsets.store(store, &ends).await?;
        store.run("COMMIT").await?;
        offsets.committed(ends);
        Ok(())
    }

    /// Decides whether the runtime retries the batch or fails the task.
    fn classify(&mut self, failure: BatchError, can_retry: bool) -> ConnectorError {
        let WriteError { table, error } = match failure {
            BatchError::Refused(error) => return error,
            BatchError::Db(failed) => failed,
        };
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
        if matches!(error, DbError::Statement(_)) {
            // Reconnect, because this server may have become a read-only replica.
            self.store = None;
        }
        if matches!(
            error,
            DbError::Statement(_) | DbError::Missing(_) | DbError::Row(_)
        ) {
            self.forget_tables();
            if !can_retry {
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

/// Returns the targets of a batch's distinct plans. The result may contain duplicates.
fn distinct_targets(plans: &Planned) -> Vec<&Target> {
    let mut distinct: Vec<&Arc<Plan>> = Vec::new();
    let mut seen = foldhash::HashSet::default();
    for plan in plans.iter().flatten() {
        if seen.insert(Arc::as_ptr(plan)) {
            distinct.push(plan);
        }
    }
    let targets = distinct.into_iter().flat_map(|plan| [&plan.rows, &plan.keys]);
    targets.filter_map(Option::as_deref).collect()
}

fn place(record: &SinkRecord) -> (Topic, i32, i64) {
    (
        record.original_topic().clone(),
        record.original_partition(),
        record.original_offset(),
    )
}

/// Reports a rejected record, at most once even if its batch is retried.
fn refuse(
    context: &SinkTaskContext,
    reported: &mut HashSet<(Topic, i32, i64)>,
    record: &SinkRecord,
    problem: &str,
) -> Result<()> {
    if !reported.insert(place(record)) {
        return Ok(());
    }
    let error = ConnectorError::data(format!("the record {problem}"));
    context.report_or_fail(&record.reference(), error)
}
