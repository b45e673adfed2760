//! What the offset records about the copies, besides the binlog position.

pub(crate) mod cascades;
pub(crate) mod losses;
pub(crate) mod prepared;
pub(crate) mod published;
