//! Resources that a source creates in its external system and that outlive its tasks, such as a replication slot.
//!
//! This module serves the built-in connectors, and is not part of the stable API.

/// A resource that a task has created. This description is plain data, so it can be stored, and another process can use
/// it to drop the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedResource {
    /// What it is, such as `replication slot`.
    pub kind: String,
    /// Its name in the external system.
    pub name: String,
    /// Where it is, such as `db:5432/shop`.
    pub location: String,
    /// The statement with which a user can drop it.
    pub drop_statement: String,
}
