//! Runs a batch through a pipeline that has stages in the JVM, with one round trip per group of consecutive JVM stages.
//! The task loop still receives the results one by one and handles their errors.
//!
//! Every stage must see the records in order. After a retriable failure, later records therefore wait until the task
//! loop has handled the failure.

use std::collections::VecDeque;

use towpath_connect::{ConnectorError, ErrorKind, SinkRecord};
use towpath_plugin_catalog::stages::{
    Direction, HostedStages, Placement, Stage, StagePlan, StageResult, held_number,
};

use super::Failure;
use crate::meter::{Step, StepClock};

/// The result of processing a record. `Ok(None)` means that a transform dropped it.
pub(super) type Outcome = Result<Option<SinkRecord>, Failure>;

/// The stages that run in the worker.
pub(super) trait WorkerStages {
    /// Runs the stage at `index`. Returns false if it dropped the record.
    fn run_stage(&mut self, index: usize, record: &mut SinkRecord) -> Result<bool, Failure>;
}

#[derive(Debug)]
pub(super) struct Staged {
    pub(super) jvm: Box<dyn HostedStages>,
    /// `None` outside a task.
    pub(super) clock: Option<StepClock>,
    slots: Vec<Slot>,
    /// The index of the first stage in each group of JVM stages.
    entries: Vec<usize>,
    queue: VecDeque<Item>,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    stage: Stage,
    class: &'static str,
    is_in_jvm: bool,
}

/// A record in progress. Source records have the offset -1.
#[derive(Debug)]
struct Item {
    record: SinkRecord,
    next_stage: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    Open,
    Dropped,
    Failed(Box<Failure>),
}

impl Item {
    fn new(record: SinkRecord, next_stage: usize) -> Self {
        Self {
            record,
            next_stage,
            state: State::Open,
        }
    }

    fn is_before(&self, stage: usize) -> bool {
        matches!(self.state, State::Open) && self.next_stage < stage
    }

    fn is_held(&self) -> bool {
        held_number(&self.record.record).is_some()
    }

    /// Returns whether later records must wait, because this one may be retried or will fail the task.
    fn blocks(&self) -> bool {
        let State::Failed(failure) = &self.state else {
            return false;
        };
        let kind = failure.error.kind();
        kind == ErrorKind::Retriable || kind.breaks_pipeline()
    }
}

impl Staged {
    pub(super) fn new(jvm: Box<dyn HostedStages>, plan: &StagePlan<'_>) -> Self {
        let slots = plan.stages.iter().map(|spec| Slot {
            stage: spec.stage,
            class: spec.plugin.plugin.class,
            is_in_jvm: spec.placement == Placement::Jvm,
        });
        let slots: Vec<Slot> = slots.collect();
        let is_entry = |index: &usize| match index.checked_sub(1) {
            Some(previous) => slots[*index].is_in_jvm && !slots[previous].is_in_jvm,
            // The first stage is always an entry for a Java source, because its records start in the JVM if they cannot
            // be transferred to the worker.
            None => slots[0].is_in_jvm || (plan.has_java_task && plan.direction == Direction::Source),
        };
        Self {
            jvm,
            clock: None,
            entries: (0..slots.len()).filter(is_entry).collect(),
            slots,
            queue: VecDeque::new(),
        }
    }

    /// Whether any stage runs in the JVM. If none does, the JVM is needed only for placeholder records.
    pub(super) fn has_jvm_stages(&self) -> bool {
        self.slots.iter().any(|slot| slot.is_in_jvm)
    }

    pub(super) fn has_records(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Starts a new batch and discards the rest of the previous one.
    pub(super) fn begin_batch(&mut self, records: impl Iterator<Item = SinkRecord>) {
        self.jvm.begin_batch();
        self.queue.clear();
        self.queue.extend(records.map(|record| Item::new(record, 0)));
    }

    /// Discards the records before the first wanted one, such as those of revoked partitions.
    pub(super) fn skip_to(&mut self, is_wanted: impl Fn(&SinkRecord) -> bool) {
        while self.queue.pop_front_if(|item| !is_wanted(&item.record)).is_some() {}
    }

    /// Returns the result for the next record, or `None` at the end of the batch.
    pub(super) fn take_next(&mut self, worker: &mut impl WorkerStages) -> Option<Outcome> {
        if self.queue.front()?.is_before(self.slots.len()) {
            let mut queue = std::mem::take(&mut self.queue);
            self.advance(queue.make_contiguous(), worker);
            self.queue = queue;
        }
        let item = self.queue.pop_front()?;
        Some(self.outcome(item))
    }

    /// Runs a single record that is not in the batch, starting at `stage`.
    pub(super) fn run_one(
        &mut self,
        record: SinkRecord,
        stage: usize,
        worker: &mut impl WorkerStages,
    ) -> Outcome {
        let mut item = Item::new(record, stage);
        self.advance(std::slice::from_mut(&mut item), worker);
        self.outcome(item)
    }

    fn outcome(&self, item: Item) -> Outcome {
        match (item.state, self.slots.get(item.next_stage)) {
            (State::Open, None) => Ok(Some(item.record)),
            (State::Open, Some(slot)) => {
                let error = ConnectorError::bug("the JVM has not processed the record");
                Err(Failure::new(slot.stage, slot.class, error))
            }
            (State::Dropped, _) => Ok(None),
            (State::Failed(failure), _) => Err(*failure),
        }
    }

    fn advance(&mut self, items: &mut [Item], worker: &mut impl WorkerStages) {
        for number in 0..self.entries.len() {
            let entry = self.entries[number];
            let next_entry = self.entries.get(number + 1).copied();
            run_in_worker(items, entry, worker);
            self.run_in_jvm(items, entry, next_entry.unwrap_or(self.slots.len()));
        }
        run_in_worker(items, self.slots.len(), worker);
    }

    fn run_in_jvm(&mut self, items: &mut [Item], entry: usize, next_entry: usize) {
        let slot = self.slots[entry];
        let mut ready: Vec<&mut Item> = items
            .iter_mut()
            .take_while(|item| !item.blocks())
            .filter(|item| item.is_before(next_entry))
            .filter(|item| item.is_held() || (slot.is_in_jvm && item.next_stage == entry))
            .collect();
        if ready.is_empty() {
            return;
        }

        // One round trip runs all stages of the group, so its converters count as transforms if it has any.
        let mut group = self.slots[entry..next_entry].iter();
        let has_transform = group.any(|slot| slot.is_in_jvm && slot.stage == Stage::Transformation);
        let clock = self.clock.as_ref().filter(|_| has_transform);
        let _timer = clock.map(|clock| clock.time(Step::Transform));

        let records: Vec<&SinkRecord> = ready.iter().map(|item| &item.record).collect();
        match self.jvm.run(entry, &records) {
            Ok(results) => {
                for (item, result) in ready.into_iter().zip(results) {
                    self.apply(item, result);
                }
            }
            Err(error) => {
                ready[0].state = State::Failed(Box::new(Failure::new(slot.stage, slot.class, error)));
            }
        }
    }

    fn apply(&self, item: &mut Item, result: StageResult) {
        match result {
            StageResult::Dropped => item.state = State::Dropped,
            StageResult::Reached(record, stage) => {
                item.record.record = record;
                item.next_stage = stage;
            }
            StageResult::Failed(record, stages_done, error) => {
                let slot = self.slots[stages_done.min(self.slots.len() - 1)];
                let failure = Failure::new(slot.stage, slot.class, error);
                item.state = State::Failed(Box::new(failure.resuming_at(stages_done, record)));
            }
        }
    }
}

/// Runs the records that are not held in the JVM through the stages before `end`.
fn run_in_worker(items: &mut [Item], end: usize, worker: &mut impl WorkerStages) {
    for item in items {
        while item.is_before(end) && !item.is_held() {
            match worker.run_stage(item.next_stage, &mut item.record) {
                Ok(true) => item.next_stage += 1,
                Ok(false) => item.state = State::Dropped,
                Err(failure) => item.state = State::Failed(Box::new(failure)),
            }
        }
        if item.blocks() {
            return;
        }
    }
}
