//! Plans a batch, alters its tables, and writes it in one transaction for each key or type change.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{ConnectorError, Result, SinkRecord, SinkTaskContext, Topic};
use towpath_connector_kit::change_events::{self, Operation};
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::table::TableId;

use super::Started;
use crate::sink::batch::{Batch, Order, Refused};
use crate::sink::evolution::{self, Alteration};
use crate::sink::locks::{self, LockWait};
use crate::sink::offsets::{self, NextOffsets, Offsets};
use crate::sink::plan::{self, Plan, Precondition, RejectionReason};
use crate::sink::prefetch::Prefetched;
use crate::sink::settings::InsertMode;
use crate::sink::store::{Coupling, Part, Step, Store, Target, WriteError};
use crate::sink::writer::{self, BatchError, Pass};
use crate::sink::{isolation, tables};

/// How many times a batch may be retried immediately because one of its tables was altered.
const MAX_REWRITES: usize = 3;

/// The plan of each record of a batch.
type Planned = [Result<Arc<Plan>, RejectionReason>];

#[derive(Debug)]
enum Outcome {
    Committed,
    /// A table or a stored offset has changed since the plan was made. The transaction is still open.
    Outdated,
    /// These columns of the targets have to be widened first. The transaction is still open.
    TooNarrow(Vec<(Arc<Target>, usize)>),
}

impl Started {
    /// Writes all records or none. A lost connection is discarded.
    pub(super) async fn write(&mut self, records: &[SinkRecord]) -> Result<(), BatchError> {
        let mut store = self.connect().await?;
        self.are_positions_confirmed = false;
        let mut written = self.write_by(store.as_mut(), records).await;
        let db_error = written.as_ref().err().and_then(BatchError::db_error);
        if db_error.is_some_and(|error| error.remedy() == Remedy::Reconnect) {
            store.close().await;
            return written;
        }
        if written.is_err()
            && let Err(error) = locks::release(store.as_mut(), "ROLLBACK").await
            && error.remedy() == Remedy::Reconnect
        {
            if matches!(written, Err(BatchError::Db(_))) {
                written = Err(error.into());
            }
            store.close().await;
            return written;
        }

        let is_locked = written.as_ref().is_err_and(|failure| {
            matches!(failure, BatchError::Locked { .. }) || failure.db_error().is_some_and(locks::is_timeout)
        });
        if is_locked {
            locks::end_stalled_writers(store.as_mut()).await;
        }
        self.store = Some(store);
        written
    }

    async fn write_by(&mut self, store: &mut dyn Store, records: &[SinkRecord]) -> Result<(), BatchError> {
        let mut rest = records;
        while !rest.is_empty() {
            let count = self.write_part(store, rest).await?;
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
    ) -> Result<usize, BatchError> {
        let mut pass = Pass::Optimistic;
        let mut rewrites = 0;
        loop {
            let plans = self.plan(store, records).await;
            self.tables.prefetched = Prefetched::default();
            let plans = plans?;
            let is_large = self.context.is_large_batch();
            if is_large && plans.len() < records.len() {
                return Err(BatchError::Refused(decline("a key or type changes")));
            }
            let mut narrow = Vec::new();

            match self.transact(store, &records[..plans.len()], &plans, pass).await {
                Ok(Outcome::Committed) => {
                    let written = records.iter().zip(&plans);
                    let written =
                        written.filter_map(|(record, plan)| Some((record, &plan.as_ref().ok()?.table)));
                    self.plans.types.restorations.note_reads(written);
                    return Ok(plans.len());
                }
                Ok(Outcome::TooNarrow(columns)) if rewrites < MAX_REWRITES => {
                    narrow = columns;
                    rewrites += 1;
                }
                Ok(Outcome::Outdated) if rewrites < MAX_REWRITES => rewrites += 1,
                Ok(Outcome::Outdated | Outcome::TooNarrow(_)) => {
                    self.forget_tables();
                    return Err(DbError::Busy("a table of the batch keeps being altered".into()).into());
                }
                Err(failure) if is_large => return Err(failure),
                Err(failure) => match (failure.db_error(), pass.next()) {
                    (Some(DbError::Row(_)), Some(next)) => pass = next,
                    // The timeout names no table, because a MySQL request can have the statements of several tables.
                    // Retry with the next pass, which sends them separately.
                    (Some(error), Some(next @ Pass::Isolating))
                        if locks::is_timeout(error)
                            && matches!(failure, BatchError::Db(WriteError { table: None, .. })) =>
                    {
                        pass = next;
                    }
                    _ => return Err(with_locked_topics(failure, records, &plans)),
                },
            }

            locks::release(store, "ROLLBACK").await?;
            // Refresh after a rejected row too, so that no record is rejected because of an outdated column type.
            self.forget_tables();
            self.confirm_positions(store, records).await?;
            for (target, index) in narrow {
                if let Err(error) = self.widen(store, &target, index).await {
                    let table = locks::is_timeout(&error).then(|| Box::new(target.table.clone()));
                    return Err(with_locked_topics(
                        WriteError { table, error }.into(),
                        records,
                        &plans,
                    ));
                }
            }
        }
    }

    async fn widen(&mut self, store: &mut dyn Store, target: &Target, index: usize) -> Result<(), DbError> {
        let column = &target.columns[index];
        if let Some(limit) = &column.limit {
            let history = &mut self.plans.types.history;
            return limit
                .retype
                .apply(store, &self.settings, &target.table, history)
                .await;
        }
        let alteration = Alteration::Widen {
            column: &column.name,
            kind: &column.field_type.kind,
            keys: target.is_key(index).then_some(target.keys.len()),
        };
        evolution::alter(store, &self.settings, &target.table, alteration).await
    }

    /// Plans the first record of a schema, and prepares its table. With `prefetches`, first reads the catalog for the
    /// whole batch.
    async fn add_plan(
        &mut self,
        store: &mut dyn Store,
        record: &SinkRecord,
        batch: &[SinkRecord],
        prefetches: bool,
    ) -> Result<Arc<Plan>, BatchError> {
        self.confirm_positions(store, batch).await?;
        if prefetches {
            let tables = self.plans.unplanned_tables(batch, &self.settings);
            self.tables.prefetched = Prefetched::read(store, self.settings.database(), &tables).await?;
        }
        if let Some(offsets) = &mut self.offsets {
            offsets.check_unwatched(store, &self.settings, record).await?;
        }
        match self
            .plans
            .add(record, store, &mut self.tables, &self.settings)
            .await
        {
            Err(error) if locks::is_timeout(&error) => Err(locked(
                record,
                &plan::table_of(&record.record, store, &self.settings).await?,
            )),
            added => Ok(added?),
        }
    }

    /// Plans the records up to the next key or type change, which has to wait until the earlier records are committed.
    async fn plan(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
    ) -> Result<Vec<Result<Arc<Plan>, RejectionReason>>, BatchError> {
        let mut plans = Vec::with_capacity(records.len());
        // Prefetch only for a batch's first part, because a batch can have a part for each of its tables.
        let mut prefetches = self.committed_parts.is_empty();
        while let Some(record) = records.get(plans.len()) {
            let plan = match self.plans.look_up(&record.record, &self.settings) {
                Some(known) => known,
                // Boxed, so that the state of this rare path does not enlarge the future of every record.
                None => Ok(
                    Box::pin(self.add_plan(store, record, records, std::mem::take(&mut prefetches))).await?,
                ),
            };

            if let Ok(plan) = &plan
                && let Some(precondition) = &plan.precondition
            {
                self.verify(record, plan, precondition).await?;
                if matches!(precondition, Precondition::NewKey(_) | Precondition::NewTypes(_)) {
                    if !plans.is_empty() {
                        break;
                    }
                    let written = match Box::pin(self.follow(store, record, &plan.table, precondition)).await
                    {
                        Err(error) if locks::is_timeout(&error) => return Err(locked(record, &plan.table)),
                        followed => followed?,
                    };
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
    pub(super) async fn follow(
        &mut self,
        store: &mut dyn Store,
        record: &SinkRecord,
        table: &TableId,
        change: &Precondition,
    ) -> Result<NextOffsets, DbError> {
        self.forget_tables();
        let settings = &self.settings;
        let history = &mut self.plans.types.history;
        if let Precondition::NewKey(layout) = change {
            tables::prepare_key(store, settings, table, layout).await?;
        }

        let lock = evolution::lock(store, settings, table).await?;
        let followed = async {
            let written = match &self.offsets {
                Some(offsets) => offsets.peek(store, std::slice::from_ref(record)).await?,
                None => HashMap::new(),
            };
            match change {
                _ if offsets::is_written(&written, record) => {}
                Precondition::NewKey(layout) => tables::replace_key(store, settings, table, layout).await?,
                Precondition::NewTypes(retyping) => retyping.apply(store, settings, table, history).await?,
                Precondition::Truncation | Precondition::PartialKey(_) | Precondition::SkippedDelete => {}
            }
            Ok::<_, DbError>(written)
        };
        let followed = followed.await;
        lock.release(store, followed).await
    }

    /// Fails the task if a change event could damage other rows. The event is not treated as a bad record, because it
    /// could then be skipped while its tombstone would still be applied.
    async fn verify(
        &mut self,
        record: &SinkRecord,
        plan: &Plan,
        precondition: &Precondition,
    ) -> Result<(), BatchError> {
        let settings = &self.settings;
        let table = &plan.table;
        let (event, fix) = match precondition {
            Precondition::SkippedDelete => {
                self.skipped_deletes.add(record);
                return Ok(());
            }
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
                return Err(DbError::Setting(message.clone()).into());
            }
            Precondition::Truncation | Precondition::PartialKey(_) | Precondition::NewTypes(_) => {
                return Ok(());
            }
        };

        let sources = &mut self.plans.sources;
        let routing = settings.routing();
        let asked = sources.ask_kafka(&self.context, record, routing).await;
        asked.map_err(BatchError::Refused)?;
        sources.verify(record, table, routing).map_err(|reason| {
            let offset = record.original_offset();
            DbError::Setting(format!(
                "table \"{table}\" cannot take the {event} at offset {offset}: {reason}. {fix}"
            ))
            .into()
        })
    }

    async fn begin(
        &mut self,
        store: &mut dyn Store,
        pass: Pass,
        coupling: Option<Coupling>,
    ) -> Result<(), DbError> {
        let wait = if coupling == Some(Coupling::NoRollback) {
            LockWait::WriteWithoutRollback
        } else {
            LockWait::Write
        };
        let settings = &self.settings;
        let limits = locks::limits(store, wait, &settings.connection);
        writer::begin_with(store, settings.database(), settings.clocks.zone, pass, &limits).await
    }

    async fn transact(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        plans: &Planned,
        pass: Pass,
    ) -> Result<Outcome, BatchError> {
        let targets = distinct_targets(plans);
        let coupling = targets.iter().map(|target| target.coupling).max();
        let can_roll_back = coupling != Some(Coupling::NoRollback);
        let is_optimistic = pass == Pass::Optimistic && can_roll_back;
        let order = if is_optimistic && coupling == Some(Coupling::Independent) {
            Order::OfTables
        } else {
            Order::OfRecords
        };

        let is_large = self.context.is_large_batch();
        if is_large && !can_roll_back {
            return Err(BatchError::Refused(decline("a table has no transactions")));
        }

        self.begin(store, pass, coupling).await?;
        if !can_roll_back && !self.tables.are_current(store, &targets).await? {
            return Ok(Outcome::Outdated);
        }

        let before = match &self.offsets {
            Some(offsets) => offsets.lock(store, records).await?,
            None => Some(NextOffsets::new()),
        };
        let Some(before) = before else {
            return Ok(Outcome::Outdated);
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

        if is_large && !batch.refused.is_empty() {
            return Err(BatchError::Refused(decline("a record is rejected")));
        }

        // Check that the table definitions are current before rejecting records, because a column may have been widened
        // meanwhile.
        if !batch.refused.is_empty() && !self.tables.are_current(store, &targets).await? {
            return Ok(Outcome::Outdated);
        }
        for refused in batch.refused {
            refuse(
                &self.context,
                &mut self.reported,
                &records[refused.record],
                &self.settings.reword(&refused.problem),
            )
            .map_err(BatchError::Refused)?;
        }

        let mut replacements = self.missing_rows.replacements(&batch.steps, !is_optimistic);
        let skipped = if is_optimistic {
            writer::write(store, batch.steps, self.settings.batch_rows).await?;
            Vec::new()
        } else {
            self.write_isolating(store, records, batch.steps, coupling)
                .await?
        };

        // Check after writing, when the writes' locks block DDL. An earlier check could race with DDL.
        if can_roll_back && !self.tables.are_current(store, &targets).await? {
            return Ok(Outcome::Outdated);
        }

        replacements.retain(|change| !self.reported.contains(&place(&records[change.record])));
        let has_new_loss = self.missing_rows.add(records, &skipped, &mut replacements);
        if has_new_loss && self.offsets.is_some() {
            // A restart resumes at the stored offset, so a crash after the commit would hide the loss. The runtime stores
            // it before the retry.
            return Err(self.defer("the batch is written once its skipped updates have been reported"));
        }

        self.commit(store, records, plans, &before).await?;
        self.missing_rows.remove(records, &replacements);
        for (target, index) in batch.rounded {
            self.rounded.add(&self.settings, &target, index);
        }
        Ok(Outcome::Committed)
    }

    /// Writes the steps with [`isolation::write`], and parks the records that have to wait.
    async fn write_isolating(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        steps: Vec<Step>,
        coupling: Option<Coupling>,
    ) -> Result<Vec<Part>, BatchError> {
        // Do not wait without rollback, because each retry would duplicate the rows already written.
        let may_wait = |index| {
            coupling != Some(Coupling::NoRollback) && self.parking.may_wait(&records[index], &self.settings)
        };
        let refuse = |refused: Refused| {
            let problem = self.settings.reword(&refused.problem);
            refuse(
                &self.context,
                &mut self.reported,
                &records[refused.record],
                &problem,
            )
        };

        let written = isolation::write(store, steps, may_wait, refuse).await;
        if let Err(BatchError::Dependent {
            records: waiting,
            table,
            problem,
        }) = &written
        {
            for index in waiting {
                self.parking.park_dependent(&records[*index], table, problem);
            }
        }
        written
    }

    /// Returns the error that makes the runtime deliver the batch again without a backoff.
    fn defer(&self, reason: &'static str) -> BatchError {
        self.context.timeout(Duration::ZERO);
        BatchError::Refused(ConnectorError::retriable(reason))
    }

    /// Stores the offsets, if `offsets.table` is set, and commits. `before` is the result of [`Offsets::lock`].
    async fn commit(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        plans: &Planned,
        before: &NextOffsets,
    ) -> Result<(), BatchError> {
        // Defer the commit until new dead letters are in Kafka. A restart resumes at the stored offset, so a crash
        // after the commit would lose them.
        if self.offsets.is_some()
            && self.context.keeps_reports()
            && self.reported.len() > self.reported_earlier
        {
            return Err(self.defer("the batch is written once its refused records have been reported"));
        }

        let Some(offsets) = &mut self.offsets else {
            return Ok(locks::release(store, "COMMIT").await?);
        };

        // Watch the tables only in upsert mode. Other sinks append records to tables that their users may drop on
        // purpose, for example after a month.
        if self.settings.mode == InsertMode::Upsert {
            watch_copies(offsets, records, plans);
        }
        Ok(offsets.commit(store, records, before).await?)
    }
}

fn watch_copies(offsets: &mut Offsets, records: &[SinkRecord], plans: &Planned) {
    let mut plans = plans.iter();
    for run in offsets::runs(records) {
        let mut previous = None;
        for plan in plans.by_ref().take(run.len()).flatten() {
            let is_repeated = previous
                .replace(plan)
                .is_some_and(|other| Arc::ptr_eq(other, plan));
            if !is_repeated && plan.is_event && plan.rows.is_some() {
                offsets.watch(&run[0], &plan.table);
            }
        }
    }
}

/// The error with which the task declines a large batch.
pub(super) fn decline(reason: &str) -> ConnectorError {
    ConnectorError::retriable(format!("the batch needs smaller transactions, because {reason}"))
}

fn locked(record: &SinkRecord, table: &TableId) -> BatchError {
    BatchError::Locked {
        table: table.clone(),
        topics: [record.original_topic().clone()].into(),
    }
}

/// Turns a lock timeout on a known table into [`BatchError::Locked`].
fn with_locked_topics(failure: BatchError, records: &[SinkRecord], plans: &Planned) -> BatchError {
    match failure {
        BatchError::Db(WriteError {
            table: Some(table),
            error,
        }) if locks::is_timeout(&error) => {
            let planned = records.iter().zip(plans);
            let waiting = planned.filter(|(_, plan)| plan.as_ref().is_ok_and(|plan| plan.table == *table));
            let topics: BTreeSet<Topic> = waiting
                .map(|(record, _)| record.original_topic().clone())
                .collect();
            BatchError::Locked {
                table: *table,
                topics,
            }
        }
        other => other,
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

pub(super) fn place(record: &SinkRecord) -> (Topic, i32, i64) {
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
