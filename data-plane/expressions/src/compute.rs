//! The transform `Compute`. All of its expressions read the input record, so their order does not matter.
//!
//! `config` parses the keys into assignments. For each pair of input schemas, `plan` derives the output's. `fit` converts
//! a result to its target's schema, and `edit` writes it.

mod config;
mod edit;
mod fit;
mod plan;
mod target;
mod updates;

use std::sync::Arc;

use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, Result, Transform, Type, Value};
use towpath_connector_kit::change_events::is_bookkeeping;

pub(crate) use self::config::config_def;
use self::config::{Assignment, Settings, Tombstones};
use self::plan::{Plan, Plans, Slot};
use self::target::Target;
use crate::context::Context;
use crate::expression::{Copied, Expression};
use crate::fault::{Fault, Problem};
use crate::path::{Input, Side};

const MAX_TOPIC_BYTES: usize = 249;

#[derive(Debug)]
struct Compute {
    settings: Settings,
    ordinary: Rules,
    tombstones: Rules,
    bookkeeping: Rules,
}

/// The parts of the configuration that apply to one kind of record.
#[derive(Debug)]
struct Rules {
    keep: Option<Arc<Expression>>,
    assignments: Vec<Arc<Assignment>>,
    removals: Vec<Target>,
    plans: Plans,
}

pub(crate) fn new(config: &ConfigMap) -> Result<Box<dyn Transform>> {
    config_def().parse(config)?;
    let settings = Settings::parse(config).map_err(|problems| {
        let lines = problems
            .iter()
            .map(|(key, problem)| format!("`{key}`: {problem}"));
        ConnectorError::config(Vec::from_iter(lines).join("\n"))
    })?;

    let unread: &[Side] = match settings.tombstones {
        Tombstones::Evaluate => &[],
        Tombstones::Keep | Tombstones::Drop => &[Side::Value],
    };
    Ok(Box::new(Compute {
        ordinary: Rules::without(&settings, &[]),
        tombstones: Rules::without(&settings, unread),
        bookkeeping: Rules::without(&settings, &[Side::Key, Side::Value]),
        settings,
    }))
}

impl Transform for Compute {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        Ok(self.apply_in_place(&mut record, origin)?.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, origin: RecordOrigin) -> Result<bool> {
        let settings = &self.settings;
        let rules = match &record.value {
            Value::Null if settings.tombstones == Tombstones::Drop => return Ok(false),
            Value::Null => &mut self.tombstones,
            Value::Struct(fields) if fields.schema().name().is_some_and(is_bookkeeping) => {
                &mut self.bookkeeping
            }
            _ => &mut self.ordinary,
        };
        let offset = match origin {
            RecordOrigin::Sink { offset } => Some(offset),
            RecordOrigin::Source => None,
        };
        let context = Context::new(settings.placeholder.as_ref());

        let input = Input::new(record, offset);
        if let Some(keep) = &rules.keep
            && !keep.test(input, &context)?
        {
            let delete = settings
                .deletes_filtered_rows
                .then(|| updates::as_delete(keep, input, &context));
            let Some(delete) = delete.flatten() else {
                return Ok(false);
            };
            record.value = delete;
        }
        if rules.assignments.is_empty() && rules.removals.is_empty() {
            return Ok(true);
        }

        let plan = rules.plans.get(record, &rules.assignments, &rules.removals)?;
        let input = Input::new(record, offset);
        let results = rules.assignments.iter().zip(&plan.slots);
        let results = results.map(|(assignment, slot)| assignment.result(slot, input, &context, settings));
        let results = results.collect::<Result<Vec<_>>>()?;
        rules.write(record, results, &plan, origin)?;
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        let assigned = self
            .settings
            .assignments
            .iter()
            .map(|assignment| &assignment.expression);
        assigned
            .chain(self.settings.keep.as_deref())
            .all(|expression| !expression.reads.is_volatile)
    }
}

impl Rules {
    /// Selects the rules that neither read nor change these sides of a record.
    fn without(settings: &Settings, sides: &[Side]) -> Self {
        let reads_none = |expression: &Expression| !sides.iter().any(|side| expression.reads.has_side(*side));
        let changes_none = |target: &Target| target.side().is_none_or(|side| !sides.contains(&side));
        let assignments = settings.assignments.iter();
        let assignments = assignments.filter(|one| reads_none(&one.expression) && changes_none(&one.target));
        Self {
            keep: settings.keep.clone().filter(|keep| reads_none(keep)),
            assignments: assignments.cloned().collect(),
            removals: settings
                .removals
                .iter()
                .filter(|target| changes_none(target))
                .cloned()
                .collect(),
            plans: Plans::default(),
        }
    }

    fn write(
        &self,
        record: &mut ConnectRecord,
        results: Vec<Option<Value>>,
        plan: &Plan,
        origin: RecordOrigin,
    ) -> Result<()> {
        for ((assignment, slot), result) in self.assignments.iter().zip(&plan.slots).zip(results) {
            let key = &assignment.expression.key;
            let unfit = |what: &str| ConnectorError::data(format!("the result of `{key}` must be {what}"));
            match (&assignment.target, result) {
                (Target::Field(side, names), result) => {
                    edit::assign(record, *side, names, plan.schema(*side), result)
                }
                (_, None) => {}
                (Target::Header(name), Some(value)) => {
                    record.headers.remove(name);
                    record.headers.add(Arc::clone(name), slot.schema.clone(), value);
                }
                (Target::Topic, Some(Value::String(topic))) if is_topic(&topic, origin) => {
                    record.topic = (*topic).into()
                }
                (Target::Topic, _) => {
                    return Err(unfit(
                        "1 to 249 letters, digits, dots, hyphens or underscores; clean it with `regexReplace()`",
                    ));
                }
                (Target::Partition, Some(Value::Int32(partition @ 0..))) => {
                    record.partition = Some(partition)
                }
                (Target::Partition, Some(Value::Null)) => record.partition = None,
                (Target::Timestamp, Some(Value::Instant(millis @ 0..))) => record.timestamp = Some(millis),
                (Target::Timestamp, Some(Value::Null)) => record.timestamp = None,
                (Target::Partition, _) => return Err(unfit("0 or more, or null")),
                (Target::Timestamp, _) => return Err(unfit("a time since 1970, or null")),
            }
        }

        for (target, schema) in self.removals.iter().zip(&plan.after_removals) {
            match target {
                Target::Field(side, names) => edit::remove(record, *side, names, schema.as_ref())?,
                Target::Header(name) => record.headers.remove(name),
                Target::Topic | Target::Partition | Target::Timestamp => {}
            }
        }
        Ok(())
    }
}

/// A sink takes the topic only for the name of a table or index.
fn is_topic(name: &str, origin: RecordOrigin) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_kafkas =
        || name.len() <= MAX_TOPIC_BYTES && name.bytes().all(is_legal) && ![".", ".."].contains(&name);
    !name.is_empty() && (origin != RecordOrigin::Source || is_kafkas())
}

impl Assignment {
    /// Returns the value to write, or `None` if the target's parent is null.
    fn result(
        &self,
        slot: &Slot,
        input: Input<'_>,
        context: &Context<'_>,
        settings: &Settings,
    ) -> Result<Option<Value>> {
        if !self.has_parent(input, context)? {
            return Ok(None);
        }
        // Only the fields of a value are left unchanged by a sink that finds the placeholder.
        let may_be_unchanged = matches!(&self.target, Target::Field(Side::Value, names) if !names.is_empty());

        if let Some(Copied::Path(path)) = self.expression.copied().filter(|_| slot.is_copy)
            && let Ok(stored) = path.resolve(input, context)
            && !stored.value.is_null()
            && (may_be_unchanged || !context.is_placeholder(stored.value))
        {
            return Ok(Some(stored.value.clone()));
        }

        let result = match self.expression.evaluate(input, context) {
            Ok(result) => result,
            Err(fault)
                if let Some(placeholder) = self
                    .placeholder(fault, slot, context)
                    .filter(|_| may_be_unchanged) =>
            {
                return Ok(Some(placeholder));
            }
            // A source may send only the key in `before`, and fill the other columns with nulls or zeros.
            Err(fault)
                if slot.is_optional()
                    && (self.is_mirror || (settings.propagates_nulls && fault.problem.is_null())) =>
            {
                return Ok(Some(Value::Null));
            }
            Err(fault) => return Err(self.error(fault, settings)),
        };
        fit::to_slot(&result, self, slot, context).map(Some)
    }

    fn has_parent(&self, input: Input<'_>, context: &Context<'_>) -> Result<bool> {
        let Target::Field(side, names) = &self.target else {
            return Ok(true);
        };
        let mut parent = input.side(*side);
        let Some((_, parents)) = names.split_last() else {
            return Ok(true);
        };
        if parents.is_empty() && edit::starts_key(*side, parent) {
            return Ok(true);
        }

        for name in parents {
            parent = match parent.child(name, context) {
                Ok(child) => child,
                Err(Problem::NullParent) => return Ok(false),
                Err(_) if self.is_mirror => return Ok(false),
                Err(_) => return Err(self.no_parent()),
            };
        }
        match parent.value {
            Value::Struct(_) | Value::Map(_) if !context.is_placeholder(parent.value) => Ok(true),
            other if other.is_null() || self.is_mirror => Ok(false),
            _ => Err(self.no_parent()),
        }
    }

    fn no_parent(&self) -> ConnectorError {
        ConnectorError::data(format!(
            "`{}` assigns a field, but the record has no struct or map at the path before it; correct the path, or skip \
             such records with a predicate",
            self.expression.key
        ))
    }

    /// Returns the placeholder if the result is as unchanged as the only field that it is computed from.
    fn placeholder(&self, fault: Fault<'_>, slot: &Slot, context: &Context<'_>) -> Option<Value> {
        let is_text = slot
            .schema
            .as_ref()
            .is_none_or(|schema| schema.kind() == Type::String);
        let survives = fault.problem == Problem::Unchanged && self.expression.reads.is_one_path() && is_text;
        context
            .placeholder
            .filter(|_| survives)
            .map(|placeholder| placeholder.text().into())
    }

    fn error(&self, fault: Fault<'_>, settings: &Settings) -> ConnectorError {
        let advice = match (
            fault.problem.is_null(),
            settings.propagates_nulls || self.is_mirror,
        ) {
            (false, _) => String::new(),
            (true, false) => "; to get a null result instead, set `null.operands=propagate`".to_owned(),
            (true, true) => format!("; {}", self.target.null_advice()),
        };
        ConnectorError::data(self.expression.describe(fault) + &advice)
    }
}
