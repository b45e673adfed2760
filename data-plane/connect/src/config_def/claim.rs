//! Claims: resources that two connectors cannot both use, such as a replication slot.

use std::pin::Pin;

use crate::config::ConfigMap;

/// A resource that a connector uses. Two claims conflict if their kinds and identities are equal, unless both are
/// shared. A new connector is rejected if one of its claims conflicts with that of a connector that is not stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claim {
    /// The kind of resource as messages name it, such as `replication slot`.
    pub kind: String,
    /// The normalized values that identify the resource, such as the host, port and name. Only their digest leaves the
    /// worker.
    pub identity: Vec<String>,
    /// The key that the user should change to resolve a conflict.
    pub key: String,
    /// What would happen in a conflict. Never contains a configuration value.
    pub consequence: String,
    /// Whether the connector only reads the resource, so that other readers do not conflict with it.
    pub is_shared: bool,
    /// See [`Self::with_parts`].
    pub parts: Vec<String>,
}

impl Claim {
    /// Creates a claim that conflicts with every other claim to the resource.
    pub fn exclusive(
        kind: impl Into<String>,
        identity: Vec<String>,
        key: impl Into<String>,
        consequence: impl Into<String>,
    ) -> Self {
        Self {
            kind: kind.into(),
            identity,
            key: key.into(),
            consequence: consequence.into(),
            is_shared: false,
            parts: Vec::new(),
        }
    }

    /// Makes the claim conflict only with exclusive claims.
    pub fn shared(mut self) -> Self {
        self.is_shared = true;
        self
    }

    /// Names the parts of the resource that the connector needs, such as the tables of a publication. An exclusive
    /// claim with parts means that the connector removes all other parts, so it does not conflict with a claim that
    /// needs none of the removed parts.
    pub fn with_parts(mut self, parts: Vec<String>) -> Self {
        self.parts = parts;
        self
    }
}

/// A function that returns the claims of a configuration, which may be invalid. It must not block or open connections.
pub type ClaimCheck = fn(&ConfigMap) -> Vec<Claim>;

/// A function that asks the external system for its identity, and returns claims that do not depend on its address. It
/// returns none if the system is unavailable. The worker drops the future after a short timeout.
pub type ClaimProbe = fn(ConfigMap) -> Pin<Box<dyn Future<Output = Vec<Claim>> + Send>>;
