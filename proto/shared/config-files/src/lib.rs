//! Reads the user-written text files of kcctl and the control plane.

pub mod properties;
pub mod text;
