//! The wire schema: code generated from `proto/towpath/v1`, and conversions between wire and domain types.

/// Version 1 of the schema.
#[expect(clippy::all, clippy::too_many_lines, reason = "generated code")]
pub mod v1 {
    tonic::include_proto!("towpath.v1");
}

pub mod assignment;
pub mod convert;
mod copy_checks;
pub mod dead_letters;
pub mod diagnostics;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod imports;
pub mod parts;
pub mod previous_release;

/// The encoded descriptors, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/towpath.bin"));
