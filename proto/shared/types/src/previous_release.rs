//! What the nodes and workers of release 0.1.7 need during a rolling upgrade.

/// The connector key with which 0.1.7 chooses between its own defaults and those of earlier releases. The control plane
/// adds it to the configurations that it sends to workers. This release's workers ignore it.
pub const BEHAVIOR_VERSION: &str = "behavior.version";
/// The value of [`BEHAVIOR_VERSION`] that selects 0.1.7's own defaults.
pub const LATEST_BEHAVIOR_VERSION: u32 = 2;
