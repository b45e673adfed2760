//! Tests of the source and sink task loops against an in-memory Kafka, with injected faults. Tokio's clock is paused,
//! and tests wait for states rather than for time to pass.

#![cfg(test)]

mod alter_offsets;
mod backlog;
mod converter_lookups;
mod exactly_once;
mod exactly_once_switching;
mod expiring_secrets;
mod findings;
mod harness;
mod last_poll;
mod limits;
mod offsets_without_records;
mod ordered_copies;
mod ownership;
mod plugins;
mod readiness;
mod record_errors;
mod record_notifications;
mod side_output;
mod sink;
mod sink_notes;
mod sink_outages;
mod source;
mod start_failures;
mod task_metrics;
mod task_requests;
mod tenants;
mod traces;
mod versions;
