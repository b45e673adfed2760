//! The session flags of release 0.1.7, which has no protocol number. Without them, its programs turn features off.

use towpath_types::Protocol;

use crate::v1;
use crate::v1::control_message::Message;
use crate::v1::worker_request::Request;

const WORKER_FEATURES: [&str; 12] = [
    "check-offsets",
    "clean-up",
    "copy-checks",
    "health",
    "ordered-copies",
    "pipeline-status",
    "preview",
    "rate-limits",
    "readiness",
    "read-offsets",
    "tenants",
    "verify",
];

/// Adds the flags that a leader of 0.1.7 expects.
pub fn flag_registration(register: &mut v1::Register) {
    register.confirms = true;
    register.takes_changes = true;
    register.features = WORKER_FEATURES.map(String::from).into();
}

/// Adds the flags that a worker of 0.1.7 expects.
pub fn flag_message(message: &mut Message) {
    match message {
        Message::Registered(registered) => {
            registered.takes_parts = true;
            registered.takes_health_reports = true;
            registered.takes_gap_reports = true;
            registered.takes_copy_reports = true;
        }
        Message::OffsetsFound(found) => found.stores_notes = true,
        Message::GapReportHandled(handled) => handled.is_stored = true,
        Message::Request(v1::WorkerRequest {
            request: Some(Request::CheckRun(check)),
            ..
        }) => check.assigns_runs = true,
        _ => {}
    }
}

/// Returns a worker's protocol. Earlier releases than 0.1.7 lack some of its features, and count as 0.
pub fn worker_protocol(register: &v1::Register) -> Protocol {
    let has_feature = |feature: &&str| register.features.iter().any(|own| own == feature);
    let is_previous = WORKER_FEATURES.iter().all(has_feature);
    Protocol::new(register.protocol.max(is_previous.into()))
}

/// Returns a leader's protocol. Releases 0.1.5 and 0.1.6 send the flags of 0.1.7, so only earlier ones count as 0.
pub fn leader_protocol(registered: &v1::Registered) -> Protocol {
    Protocol::new(registered.protocol.max(registered.takes_copy_reports.into()))
}
