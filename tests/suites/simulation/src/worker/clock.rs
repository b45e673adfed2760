//! A monotonic clock that drifts.

use crate::agenda::Millis;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    /// Local milliseconds per real second.
    rate: u64,
    /// Set while the process is frozen.
    pub(crate) is_frozen: bool,
    /// When the process was last thawed.
    pub(crate) thawed: Option<Millis>,
}

impl Clock {
    pub(crate) fn new(rate: u64) -> Self {
        Self {
            rate,
            is_frozen: false,
            thawed: None,
        }
    }

    /// Converts a duration on this clock to real time.
    pub(crate) fn takes(&self, local: Millis) -> Millis {
        (local * 1_000).div_ceil(self.rate)
    }
}
