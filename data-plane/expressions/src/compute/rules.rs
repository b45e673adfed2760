//! Selects the parts of the configuration that apply to a kind of record, and applies them.

use std::sync::Arc;

use towpath_connect::{ConnectRecord, ConnectorError, Result, Value};
use towpath_connector_kit::change_events::is_bookkeeping;

use super::assignment::Assignment;
use super::config::{Settings, Tombstones};
use super::edit;
use super::exposure::{Exposure, KEY_HEADERS};
use super::filter::Filter;
use super::plan::{Plan, Plans};
use super::target::{Target, is_row};
use crate::context::Context;
use crate::expression::Expression;
use crate::path::{Input, Side};

const MAX_TOPIC_BYTES: usize = 249;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    Ordinary,
    Tombstone,
    /// Debezium's event for `TRUNCATE`, whose key and rows are null.
    Truncation,
    /// Debezium's event for a logical decoding message, which has no fields for rows.
    Message,
    /// A heartbeat, a schema change, a transaction record or a notification.
    Bookkeeping,
}

#[derive(Debug)]
pub(super) struct Rules {
    pub(super) filter: Option<Arc<Filter>>,
    assignments: Vec<Arc<Assignment>>,
    removals: Vec<Target>,
    exposures: Vec<Exposure>,
    changes_key: bool,
    plans: Plans,
}

impl RecordKind {
    pub(super) const ALL: [Self; 5] = [
        Self::Ordinary,
        Self::Tombstone,
        Self::Truncation,
        Self::Message,
        Self::Bookkeeping,
    ];

    #[inline]
    pub(super) fn of(input: Input<'_>, context: &Context<'_>) -> Self {
        let field = |name| input.field(name, context);
        let is_event = || matches!(field("source"), Some(Value::Struct(_) | Value::Map(_)));
        match input.value {
            Value::Null => Self::Tombstone,
            Value::Struct(fields) if fields.schema().name().is_some_and(is_bookkeeping) => Self::Bookkeeping,
            _ => match field("op").and_then(Value::as_str) {
                Some("t") if is_event() => Self::Truncation,
                Some("m") if is_event() => Self::Message,
                _ => Self::Ordinary,
            },
        }
    }

    /// Whether records of this kind lack the data at a path.
    fn lacks(self, side: Side, names: &[Arc<str>]) -> bool {
        match self {
            Self::Ordinary => false,
            Self::Tombstone => side == Side::Value,
            Self::Truncation | Self::Message => side == Side::Key || is_row(side, names),
            Self::Bookkeeping => true,
        }
    }
}

impl Rules {
    /// Selects the rules that neither read nor change what this kind of record lacks.
    pub(super) fn new(settings: &Settings, kind: RecordKind) -> Self {
        let kind = match (kind, settings.tombstones) {
            (RecordKind::Tombstone, Tombstones::Evaluate) => RecordKind::Ordinary,
            _ => kind,
        };
        let can_read = |expression: &Expression| {
            let mut paths = expression.reads.paths.iter();
            !paths.any(|path| path.side().is_some_and(|side| kind.lacks(side, &path.names)))
        };
        let applies = |target: &Target, can_read: bool| match target {
            // The null rows of a truncation still need the schema of the table's other events.
            Target::Field(side, names) if kind == RecordKind::Truncation && is_row(*side, names) => true,
            Target::Field(side, names) => can_read && !kind.lacks(*side, names),
            _ => can_read,
        };

        let assignments = settings
            .assignments
            .iter()
            .filter(|one| applies(&one.target, can_read(&one.expression)));
        let removals = settings.removals.iter().filter(|target| applies(target, true));
        let assignments = Vec::from_iter(assignments.cloned());
        let removals = Vec::from_iter(removals.cloned());
        let changing = assignments.iter().filter(|one| !one.keeps_target());
        let mut targets = changing.map(|one| &one.target).chain(&removals);
        Self {
            filter: settings
                .filter
                .clone()
                .filter(|filter| can_read(&filter.condition)),
            changes_key: targets.any(Target::is_in_key),
            exposures: Exposure::find_all(&assignments, &removals),
            assignments,
            removals,
            plans: Plans::default(),
        }
    }

    /// Applies the assignments and removals. Only a sink's record has an `offset`.
    #[inline]
    pub(super) fn change(
        &mut self,
        record: &mut ConnectRecord,
        offset: Option<i64>,
        context: &Context<'_>,
    ) -> Result<()> {
        if self.assignments.is_empty() && self.removals.is_empty() {
            return Ok(());
        }

        let plan = self.plans.get(record, &self.assignments, &self.removals)?;
        let input = Input::new(record, offset);
        self.exposures
            .iter()
            .try_for_each(|exposure| exposure.check(input, context))?;
        let results = self.assignments.iter().zip(&plan.slots);
        let results = results.map(|(assignment, slot)| assignment.result(slot, input, context));
        let results = results.collect::<Result<_>>()?;

        // These headers would still have the key as it was.
        for name in KEY_HEADERS.into_iter().filter(|_| self.changes_key) {
            if record.headers.last_with_name(name).is_some() {
                record.headers.remove(name);
            }
        }
        self.write(record, results, &plan, offset.is_none())
    }

    fn write(
        &self,
        record: &mut ConnectRecord,
        results: Vec<Option<Value>>,
        plan: &Plan,
        is_source: bool,
    ) -> Result<()> {
        for ((assignment, slot), result) in self.assignments.iter().zip(&plan.slots).zip(results) {
            let key = &assignment.expression.key;
            let unfit = |what: &str| ConnectorError::data(format!("the result of `{key}` must be {what}"));
            match (&assignment.target, result) {
                (Target::Field(side, names), result) => {
                    edit::assign(record, *side, names, plan.schema(*side), result);
                }
                (_, None) => {}
                (Target::Header(name), Some(value)) => {
                    record.headers.remove(name);
                    record.headers.add(Arc::clone(name), slot.schema.clone(), value);
                }
                (Target::Topic, Some(Value::String(topic))) if is_topic(&topic, is_source) => {
                    record.topic = (*topic).into();
                }
                (Target::Topic, _) => {
                    return Err(unfit(
                        "1 to 249 letters, digits, dots, hyphens or underscores; clean it with `regexReplace()`",
                    ));
                }
                (Target::Partition, Some(Value::Int32(partition @ 0..))) => {
                    record.partition = Some(partition);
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
fn is_topic(name: &str, is_source: bool) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_kafkas =
        || name.len() <= MAX_TOPIC_BYTES && name.bytes().all(is_legal) && ![".", ".."].contains(&name);
    !name.is_empty() && (!is_source || is_kafkas())
}
