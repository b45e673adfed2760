//! The database's catalog, for both record formats: surveys and fingerprints of the tables, and the publication.

pub(crate) mod comparison;
pub(crate) mod fingerprint;
pub(crate) mod generated;
pub(crate) mod identity_trigger;
pub(crate) mod inheritance;
pub(crate) mod lineage;
pub(crate) mod partitions;
pub(crate) mod probes;
pub(crate) mod publication;
pub(crate) mod publishing;
pub(crate) mod resources;
pub(crate) mod survey;
pub(crate) mod unpublished;
pub(crate) mod writes;
