//! The IDs of dead letters, and the rules of a replay that the control plane, workers and clients share.

use crate::v1::{ReplayRequest, SkippedLetter};

/// Parses `PARTITION:OFFSET`.
pub fn position(id: &str) -> Option<(i32, i64)> {
    let (partition, offset) = id.split_once(':')?;
    Some((partition.parse().ok()?, offset.parse().ok()?))
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ReplayRequest {
    /// Whether the server selects the dead letters.
    pub fn is_bulk(&self) -> bool {
        self.all || !self.cause.is_empty()
    }

    pub fn is_edit(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }
}

impl SkippedLetter {
    pub const ALREADY_REPLAYED: &'static str = "already_replayed";
    pub const DUPLICATE: &'static str = "duplicate";
    pub const FAILED: &'static str = "failed";

    pub fn already_replayed(letter: String) -> Self {
        Self {
            letter,
            code: Self::ALREADY_REPLAYED.to_owned(),
            reason: "it has already been replayed".to_owned(),
        }
    }

    /// A dead letter whose record was sent from the dead letter `other`.
    pub fn duplicate(letter: String, other: &str) -> Self {
        Self {
            letter,
            code: Self::DUPLICATE.to_owned(),
            reason: format!("its record has been replayed from dead letter {other}"),
        }
    }

    pub fn failed(letter: String, reason: String) -> Self {
        Self {
            letter,
            code: Self::FAILED.to_owned(),
            reason,
        }
    }
}
