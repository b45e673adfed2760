//! The number with which nodes and workers agree on what a cluster can do.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The protocol of a program or a cluster. Each release increments it, and works with the release before.
///
/// A cluster stores its own number, which the leader raises once every node and worker has the new one. Until then, the
/// cluster uses nothing that the previous release lacks. Afterwards, it refuses that release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Protocol(u32);

impl Protocol {
    /// The protocol of this release.
    pub const CURRENT: Self = Self(2);
    /// The protocol of the previous release.
    pub const PREVIOUS: Self = Self(Self::CURRENT.0 - 1);
    /// The protocol of the next release.
    pub const NEXT: Self = Self(Self::CURRENT.0 + 1);

    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    pub const fn get(self) -> u32 {
        self.0
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The protocol of data that was stored without a number.
impl Default for Protocol {
    fn default() -> Self {
        Self(1)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
