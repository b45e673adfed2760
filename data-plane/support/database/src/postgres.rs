//! The parts that are specific to PostgreSQL, and independent of the client library.

pub mod options;
pub mod sqlstate;
