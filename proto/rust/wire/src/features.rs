//! The names of the optional features that a worker lists in `Register.features`. The control plane uses them to detect
//! an older worker that would silently ignore a setting.

/// The worker enforces the allowlists of tenants.
pub const TENANTS: &str = "tenants";
/// The worker enforces the shares of rate limits that it is sent.
pub const RATE_LIMITS: &str = "rate-limits";
/// The worker runs sample records through transforms.
pub const PREVIEW: &str = "preview";
/// The worker reports the findings of its units.
pub const HEALTH: &str = "health";
/// The worker runs verifications, and its tasks commit and repair on request.
pub const VERIFY: &str = "verify";
/// The worker checks source offsets without changing them.
pub const CHECK_OFFSETS: &str = "check-offsets";
/// The worker knows `copy.ordered`, and takes the reports of sinks.
pub const ORDERED_COPIES: &str = "ordered-copies";
/// The worker drops a source's resources and deletes its topics on request.
pub const CLEAN_UP: &str = "clean-up";
/// The worker reports the positions of tasks, and its CDC sources resync in the default format.
pub const PIPELINE_STATUS: &str = "pipeline-status";
/// The worker reads a source's offsets from the offsets topics on request.
pub const READ_OFFSETS: &str = "read-offsets";
/// The worker reports whether its tasks have begun to move data.
pub const READINESS: &str = "readiness";
/// The worker reads `CheckTarget` in a validation.
pub const COPY_CHECKS: &str = "copy-checks";
