//! What the offset records about the copies, besides the binlog position.

pub(super) mod cascades;
pub(super) mod losses;
pub(super) mod prepared;
pub(super) mod published;
