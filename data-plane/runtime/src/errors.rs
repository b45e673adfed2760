//! Errors of units: what a kind leads to, what is said of it, and how it is shown in a status.

pub mod disposition;
mod exception;
mod record;
pub mod trace;

pub use disposition::{
    Disposition, Prospect, Retries, Stage, Tolerance, begins_again, decide, is_interrupted,
};
pub use exception::PluginException;
pub(crate) use record::{RecordFailure, RecordReporter, json};
