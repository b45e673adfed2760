//! The limits that slow tasks down: this worker's shares of the connectors' rate limits, and its memory budget.

mod bucket;
mod memory;
mod rates;
mod throttle;

use std::fmt;

pub use bucket::{Share, Usage};
pub(crate) use memory::TaskMemory;
pub use memory::{MemoryBudget, MemoryPressure};
pub use rates::{RateLimits, RecordsAndBytes};
pub(crate) use throttle::Throttle;

/// The limits that all tasks of a worker share.
#[derive(Debug, Default)]
pub struct Limits {
    pub rates: RateLimits,
    pub memory: MemoryBudget,
}

/// The limit that a task has waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottledBy {
    /// The connector's effective limit in records per second.
    Records(u64),
    /// The connector's effective limit in bytes per second.
    Bytes(u64),
    /// The task's share of the worker's memory budget.
    Memory,
}

impl fmt::Display for ThrottledBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Name both possible causes, because the control plane sends only the lower of the two limits, and the worker
        // cannot tell which one it is.
        const CAUSES: &str = "the connector's own, or its share of a tenant's quota";
        match self {
            Self::Records(limit) => write!(f, "a rate limit of {limit} records/s ({CAUSES})"),
            Self::Bytes(limit) => write!(f, "a rate limit of {limit} bytes/s ({CAUSES})"),
            Self::Memory => f.write_str("the worker's memory budget"),
        }
    }
}
