//! The invariants that must hold after a run, regardless of its faults. Each check takes the observations and returns
//! descriptions of the violations.

pub mod delivered;
pub mod overlaps;
pub mod stale_nodes;
pub mod stayed;
