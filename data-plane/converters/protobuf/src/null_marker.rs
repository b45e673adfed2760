//! Marks null arrays and maps, which a repeated field cannot tell from empty ones.
//!
//! The marker is a varint field that the schema does not declare. Its value is the number of the field that is null.
//! Other readers skip it as an unknown field, and see an empty list. The registered schema does not change.

/// The marker's field number, which is near the maximum to stay clear of declared fields. Stored records depend on it.
pub(crate) const NUMBER: u32 = 536_870_000;
