//! Turns the update that takes a row out of a filter into a delete. If it were only dropped, a copy of the table would
//! keep the row's last version forever.

use towpath_connect::Value;

use super::edit;
use crate::context::Context;
use crate::expression::Expression;
use crate::path::{Input, Side};

/// Returns the delete event for a change event that `keep` has rejected, if it needs one.
pub(super) fn as_delete(keep: &Expression, input: Input<'_>, context: &Context<'_>) -> Option<Value> {
    let field = |name| {
        input
            .side(Side::Value)
            .child(name, context)
            .ok()
            .map(|stored| stored.value)
    };
    if field("op")?.as_str() != Some("u") {
        return None;
    }

    let event = |operation: &str, row: &Value| {
        let mut event = input.value.clone();
        edit::set(&mut event, &["op".into()], None, Some(operation.into()));
        edit::set(&mut event, &["after".into()], None, Some(row.clone()));
        event
    };
    let keeps = |value: &Value| keep.test(Input { value, ..input }, context).ok();

    // Ask whether the filter would keep each version as an insert, because it may reject updates as such.
    let has_left = keeps(&event("c", field("after")?)) == Some(false);
    let before = field("before").filter(|before| !before.is_null());
    if !has_left || before.is_some_and(|before| keeps(&event("c", before)) == Some(false)) {
        return None;
    }
    Some(event("d", &Value::Null)).filter(|delete| keeps(delete) == Some(true))
}
