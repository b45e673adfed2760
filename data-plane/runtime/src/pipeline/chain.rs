//! Transforms in the order of `transforms`, each with its predicate.

use std::ops::Range;

use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConnectRecord, Predicate, Transform};
use towpath_plugin_catalog::stages::Stage;

use super::{Failure, Reached};
use crate::meter::{StepClock, TransformSampler};

/// The package of Kafka's transforms.
const KAFKA_TRANSFORMS: &str = "org.apache.kafka.connect.transforms.";
/// Those of Kafka's transforms that neither read nor change a record's timestamp.
const IGNORING_TIMESTAMPS: [&str; 12] = [
    "Cast",
    "DropHeaders",
    "ExtractField",
    "Flatten",
    "HeaderFrom",
    "HoistField",
    "InsertHeader",
    "MaskField",
    "RegexRouter",
    "ReplaceField",
    "SetSchemaMetadata",
    "ValueToKey",
];

/// A transform and its optional predicate.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) class: &'static str,
    pub(super) transform: Box<dyn Transform>,
    pub(super) condition: Option<Condition>,
}

/// A transform's predicate. The transform applies when the predicate is true, or false if `negate` is set.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) predicate: Box<dyn Predicate>,
    pub(super) negate: bool,
}

/// The transforms of a connector, in order.
#[derive(Debug, Default)]
pub struct TransformChain {
    steps: Vec<Step>,
    /// Whether each record is copied before each transform, so that a failed transform can be retried.
    keeps_records: bool,
    /// `None` outside a task.
    sampler: Option<Box<TransformSampler>>,
}

impl TransformChain {
    pub(super) fn new(steps: Vec<Step>) -> Self {
        Self {
            steps,
            keeps_records: false,
            sampler: None,
        }
    }

    /// Returns whether the chain has no transforms.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(super) fn is_stateless(&self) -> bool {
        self.steps.iter().all(|step| {
            let mut conditions = step.condition.iter();
            step.transform.is_stateless() && conditions.all(|condition| condition.predicate.is_stateless())
        })
    }

    /// Whether every step is known to neither read nor change a record's timestamp.
    pub(super) fn ignores_timestamps(&self) -> bool {
        self.steps.iter().all(|step| {
            let nested = step.class.strip_prefix(KAFKA_TRANSFORMS);
            let name = nested.and_then(|nested| nested.split('$').next());
            step.condition.is_none() && name.is_some_and(|name| IGNORING_TIMESTAMPS.contains(&name))
        })
    }

    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    /// Makes each [`Failure`] include the record and the stage to resume at. This costs one copy per transform.
    pub(super) fn keep_records(&mut self) {
        self.keeps_records = true;
    }

    pub(super) fn time_with(&mut self, clock: &StepClock) {
        self.sampler = Some(Box::new(TransformSampler::new(clock)));
    }

    /// Applies all transforms. Returns `false` if one of them dropped the record.
    ///
    /// # Errors
    /// When a transform or predicate fails.
    pub fn apply(&mut self, record: &mut ConnectRecord, origin: RecordOrigin) -> Result<bool, Failure> {
        self.apply_from(0, record, origin)
    }

    /// Like `apply`, but skips the first `done` transforms, which have already been applied.
    pub(super) fn apply_from(
        &mut self,
        done: usize,
        record: &mut ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<bool, Failure> {
        self.apply_range(done..self.steps.len(), record, origin)
    }

    /// Like `apply`, but only applies the transforms in `range`.
    #[inline]
    pub(super) fn apply_range(
        &mut self,
        range: Range<usize>,
        record: &mut ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<bool, Failure> {
        let Some(mut sampler) = self.sampler.take_if(|sampler| sampler.take_due()) else {
            return self.apply_untimed(range, record, origin);
        };
        let outcome = sampler.time(|| self.apply_untimed(range, record, origin));
        self.sampler = Some(sampler);
        outcome
    }

    #[inline]
    fn apply_untimed(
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

#[cfg(test)]
mod tests {
    use towpath_connect::{Map, PluginFactory, Value};

    use super::*;

    fn chain(name: &str, config: &[(&str, &str)]) -> TransformChain {
        let plugins = towpath_builtins::transforms::plugins();
        let plugin = plugins
            .iter()
            .find(|plugin| plugin.class.ends_with(name))
            .unwrap();
        let PluginFactory::Transform(make) = &plugin.factory else {
            panic!("{name} is not a transform");
        };
        TransformChain::new(vec![Step {
            class: plugin.class,
            transform: make(&config.iter().copied().collect()).unwrap(),
            condition: None,
        }])
    }

    #[test]
    fn chain_ignores_timestamps_only_if_its_output_does_not_depend_on_them() {
        let cases: [(&str, &[(&str, &str)]); 4] = [
            ("HoistField$Value", &[("field", "line")]),
            ("RegexRouter", &[("regex", ".*"), ("replacement", "other")]),
            ("InsertField$Value", &[("timestamp.field", "at")]),
            ("TimestampRouter", &[]),
        ];
        for (name, config) in cases {
            let mut chain = chain(name, config);
            let [early, late] = [1, 1_000_000_000].map(|timestamp| {
                let mut record = ConnectRecord::of_value("topic".into(), None, Value::Map(Map::default()));
                record.timestamp = Some(timestamp);
                chain.apply(&mut record, RecordOrigin::Source).unwrap();
                (record.topic, record.value)
            });
            assert_eq!(chain.ignores_timestamps(), early == late, "{name}");
        }
    }
}
