//! Tests of the source and sink task loops against an in-memory Kafka, with injected faults. Tokio's clock is paused,
//! and tests wait for states rather than for time to pass.

#![cfg(test)]

mod alteration;
mod asking;
mod exactly_once;
mod following;
mod harness;
mod limits;
mod measuring;
mod offsets_alone;
mod plugins;
mod records;
mod side_output;
mod sink;
mod source;
mod starting;
mod switching;
mod tenants;
mod traces;
mod versions;
