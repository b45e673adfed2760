//! A connector's rate limits, which the control plane reads from its configuration.

use crate::ConnectorConfig;

/// The key for the maximum number of records per second, across a connector's tasks.
pub const RECORD_RATE_LIMIT: &str = "record.rate.limit";
/// The key for the maximum number of bytes per second, across a connector's tasks.
pub const BYTE_RATE_LIMIT: &str = "byte.rate.limit";

/// Limits per second. `None` means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RateLimit {
    pub records: Option<u64>,
    pub bytes: Option<u64>,
}

impl RateLimit {
    pub const KEYS: [&str; 2] = [RECORD_RATE_LIMIT, BYTE_RATE_LIMIT];

    /// Reads the limits. A value that is not a positive number, which validation rejects, sets no limit.
    pub fn from_config(config: &ConnectorConfig) -> Self {
        let read = |key| config.get(key)?.trim().parse().ok().filter(|limit| *limit > 0);
        Self {
            records: read(RECORD_RATE_LIMIT),
            bytes: read(BYTE_RATE_LIMIT),
        }
    }

    pub fn is_set(self) -> bool {
        self != Self::default()
    }

    /// Returns the stricter limit for records and the stricter limit for bytes.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        Self {
            records: self.records.into_iter().chain(other.records).min(),
            bytes: self.bytes.into_iter().chain(other.bytes).min(),
        }
    }

    /// Whether two configurations are equal apart from their rate limits.
    pub fn is_only_difference(one: &ConnectorConfig, other: &ConnectorConfig) -> bool {
        let mut keys = one.keys().chain(other.keys());
        keys.all(|key| Self::KEYS.contains(&key) || one.entry(key) == other.entry(key))
    }
}
