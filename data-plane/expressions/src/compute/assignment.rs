//! Evaluates one key `set.TARGET`, and decides what its target gets if the expression fails.

use towpath_connect::{ConnectorError, Result, SchemaRef, Type, Value};

use super::plan::Slot;
use super::target::Target;
use super::{edit, filter, fit};
use crate::context::Context;
use crate::expression::{Copied, Expression};
use crate::fault::{Fault, Problem};
use crate::path::{Input, Side};

#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) target: Target,
    pub(super) expression: Expression,
    pub(super) declared: Option<SchemaRef>,
    pub(super) propagates_nulls: bool,
    /// Whether it repeats for `before` what the user has set for `after`. Otherwise `before` would keep a value that
    /// was to be hidden, and Avro would get two different schemas with one name.
    pub(super) is_mirror: bool,
}

impl Assignment {
    /// Returns the value to write, or `None` if the target stays as it is.
    pub(super) fn result(
        &self,
        slot: &Slot,
        input: Input<'_>,
        context: &Context<'_>,
    ) -> Result<Option<Value>> {
        if !self.has_parent(input, context)? || self.lacks_row(input, context) {
            return Ok(None);
        }

        if let Some(Copied::Path(path)) = self.expression.copied().filter(|_| slot.is_copy)
            && let Ok(stored) = path.resolve(input, context)
            && !stored.value.is_null()
            && (self.target.is_value_field() || !context.is_placeholder(stored.value))
        {
            return slot.copy(stored.value).map(Some);
        }

        let result = match self.expression.evaluate(input, context) {
            Ok(result) => fit::to_slot(&result, self, slot, context),
            Err(fault) if let Some(placeholder) = self.placeholder(fault, slot, context) => Ok(placeholder),
            Err(fault) if fault.problem.is_null() && self.propagates_nulls && self.accepts_null(slot) => {
                Ok(Value::Null)
            }
            Err(fault) => Err(self.error(fault, slot)),
        };
        match result {
            // A source may send only the key in `before`, and fill the other columns with nulls or zeros.
            Err(_) if self.is_mirror => Ok(Some(filter::filler(slot.schema.as_ref()))),
            result => result.map(Some),
        }
    }

    /// Whether it assigns a field to itself.
    pub(super) fn keeps_target(&self) -> bool {
        let (Target::Field(side, names), Some(Copied::Path(path))) = (&self.target, self.expression.copied())
        else {
            return false;
        };
        path.side() == Some(*side) && path.names == *names && self.declared.is_none()
    }

    /// Whether a null operand may make the target null. It must never turn a record into a tombstone or spoil its key.
    fn accepts_null(&self, slot: &Slot) -> bool {
        slot.is_optional() && !self.target.is_whole() && !self.target.is_in_key()
    }

    /// Whether it rebuilds a row of a change event from that row, and the event has none.
    fn lacks_row(&self, input: Input<'_>, context: &Context<'_>) -> bool {
        let Some(name) = self.target.row_name() else {
            return false;
        };
        let reads = &self.expression.reads;
        let is_rebuilt = reads.has_field(name) && !(reads.has_field("after") && reads.has_field("before"));
        let row = input.side(Side::Value).child(name, context);
        is_rebuilt && row.map_or(self.is_mirror, |row| row.value.is_null())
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
        // A sink looks for the placeholder only in the fields of a value.
        let is_unchanged = fault.problem == Problem::Unchanged && self.expression.reads.is_one_path();
        let survives = is_unchanged && is_text && self.target.is_value_field();
        context
            .placeholder
            .filter(|_| survives)
            .map(|placeholder| placeholder.text().into())
    }

    fn error(&self, fault: Fault<'_>, slot: &Slot) -> ConnectorError {
        let mut message = self.expression.describe(fault);
        if fault.problem.is_null() && self.accepts_null(slot) {
            message += "; to get a null result instead, set `null.operands=propagate`";
        } else if fault.problem.is_null() && self.target.is_in_key() {
            message += "; a key that is computed from `key` works for deletes too";
        } else if fault.problem.is_null() && !self.target.is_whole() {
            message += &format!("; {}", self.target.null_advice());
        }
        ConnectorError::data(message)
    }
}
