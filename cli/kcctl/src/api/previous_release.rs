//! What kcctl needs only for a server of release 0.1.7.

use serde_json::{Value, json};
use towpath_wire::v1;

/// Whether the sender of this gRPC response is of release 0.1.7 or later. That release sends no protocol number.
pub(super) fn is_reached_by(listed: &v1::ListPipelinesResponse) -> bool {
    listed.supports_column_rules
}

/// The first option of the request that release 0.1.7 lacks.
pub(super) fn new_option_of_create(request: &v1::CreatePipelineRequest) -> Option<&'static str> {
    if request.adopt {
        Some("`--adopt`")
    } else if has_rule(&request.casts, "replace") {
        Some("`--cast SELECTOR=replace`")
    } else {
        new_mask(&request.masks)
    }
}

/// The first option of the request that release 0.1.7 lacks.
pub(super) fn new_option_of_change(request: &v1::ChangePipelineRequest) -> Option<&'static str> {
    new_mask(&request.masks)
}

/// The request's REST body. It omits an unused `adopt`, which release 0.1.7 would reject as an unknown field.
pub(super) fn create_body(request: &v1::CreatePipelineRequest) -> Value {
    let mut body = json!(request);
    if let Some(fields) = body.as_object_mut()
        && !request.adopt
    {
        fields.shift_remove("adopt");
    }
    body
}

fn new_mask(masks: &[String]) -> Option<&'static str> {
    has_rule(masks, "none").then_some("`--mask COLUMN=none`")
}

fn has_rule(values: &[String], wanted: &str) -> bool {
    let mut rules = values.iter().filter_map(|value| value.rsplit_once('='));
    rules.any(|(_, rule)| rule.trim() == wanted)
}
