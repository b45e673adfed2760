//! Transforms in the order of `transforms`, each with its predicate.

use std::ops::Range;

use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConnectRecord, Predicate, Transform};

use super::{Failure, Reached};
use crate::errors::Stage;

/// One transform and when it applies.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) class: &'static str,
    pub(super) transform: Box<dyn Transform>,
    pub(super) condition: Option<Condition>,
}

/// Applies when `predicate` says so, or when it does not.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) predicate: Box<dyn Predicate>,
    pub(super) negate: bool,
}

/// The transforms of a connector, in order.
#[derive(Debug, Default)]
pub struct TransformChain {
    steps: Vec<Step>,
    /// Each record is kept until a transform is through with it, so that the transform can be tried again.
    keeps_records: bool,
}

impl TransformChain {
    pub(super) fn new(steps: Vec<Step>) -> Self {
        Self {
            steps,
            keeps_records: false,
        }
    }

    /// Whether records pass unchanged.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// How many there are.
    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    /// A failure will say where to go on, at the price of a copy of each record for each transform.
    pub(super) fn keep_records(&mut self) {
        self.keeps_records = true;
    }

    /// Applies all transforms; false if one dropped the record.
    pub(super) fn apply(
        &mut self,
        record: &mut ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<bool, Failure> {
        self.apply_from(0, record, origin)
    }

    /// As `apply`, without the first `done` transforms, which the record has behind it.
    pub(super) fn apply_from(
        &mut self,
        done: usize,
        record: &mut ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<bool, Failure> {
        self.apply_range(done..self.steps.len(), record, origin)
    }

    /// As `apply`, with only the transforms of these indexes.
    #[inline]
    pub(super) fn apply_range(
        &mut self,
        range: Range<usize>,
        record: &mut ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<bool, Failure> {
        for (index, step) in self
            .steps
            .iter_mut()
            .enumerate()
            .take(range.end)
            .skip(range.start)
        {
            let fail = |error, kept: Option<ConnectRecord>| Failure {
                reached: kept.map(|record| {
                    Box::new(Reached {
                        record,
                        stages_done: index,
                    })
                }),
                ..Failure::new(Stage::Transformation, step.class, error)
            };
            if let Some(condition) = &mut step.condition {
                match condition.predicate.test(record) {
                    Ok(applies) if applies == condition.negate => continue,
                    Ok(_applies) => {}
                    Err(error) => return Err(fail(error, Some(record.clone()))),
                }
            }
            let kept = self.keeps_records.then(|| record.clone());
            match step.transform.apply_in_place(record, origin) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => return Err(fail(error, kept)),
            }
        }
        Ok(true)
    }
}
