//! Runs a connector of a live Kafka Connect as a *shadow*, and compares the results of the two runtimes.
//!
//! The shadow's tasks are ordinary tasks in an environment that cannot write to Kafka.
//!
//! 1. `plan` decides whether the connector may run twice, and with which configuration.
//! 2. `isolation` builds the environment, and `tasks` runs the connector in it.
//! 3. `source` matches a source's records with those in Kafka Connect's topics. `sink` compares the rows of a sink's
//!    target.
//! 4. `differences` groups what they find, and `report` turns it into a verdict.

mod defaults;
mod differences;
mod isolation;
mod plan;
mod report;
mod sink;
mod source;
mod tasks;
mod topics;

use std::panic::{AssertUnwindSafe, catch_unwind};

use towpath_connect::ConnectorError;
use towpath_kafka_api::ClientError;
use towpath_runtime::blocking::Caller;

pub use self::plan::Plan;
use self::plan::Role;
pub use self::report::Report;

/// Runs a shadow until it has a verdict, fails, or is cancelled through `caller`. Blocks its thread.
pub fn run(plan: &Plan, caller: &Caller, report: &Report) {
    let _runtime = caller.runtime.enter();
    let compare = || {
        caller.call(|| match &plan.role {
            Role::Source(source) => source::run(plan, source, caller, report),
            Role::Sink(sink) => sink::run(plan, sink, caller, report),
        })
    };

    let panicked = |_| {
        Err(ConnectorError::bug(
            "the comparison panicked; see the worker's log",
        ))
    };
    match catch_unwind(AssertUnwindSafe(compare)).unwrap_or_else(panicked) {
        Ok(evidence) => report.conclude(evidence, plan.min_records),
        Err(_) if caller.cancellation.is_cancelled() => report.cancel(),
        Err(error) => report.fail(error.message()),
    }
}

fn from_kafka(error: ClientError) -> ConnectorError {
    ConnectorError::external(error.to_string())
}
