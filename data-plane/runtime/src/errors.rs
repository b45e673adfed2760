//! Error handling for connectors and tasks: whether to retry, skip or fail, and how errors are logged and shown in a
//! status.

pub mod disposition;
mod record;
pub mod trace;

pub use disposition::{Disposition, FailureKind, Retries, Tolerance, decide};
pub(crate) use disposition::{is_interrupted, should_retry_start};
pub(crate) use record::{RecordFailure, RecordReporter, json};
