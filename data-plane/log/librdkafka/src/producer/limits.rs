//! librdkafka's batching settings, as the gate and the window need them.

use std::time::Duration;

use rdkafka::ClientConfig;

/// librdkafka's defaults. The linger time is also Java's default.
pub(super) const DEFAULT_RECORDS: usize = 10_000;
/// The default of both `batch.size` and `message.max.bytes`.
pub(super) const DEFAULT_BYTES: usize = 1_000_000;
pub(super) const DEFAULT_LINGER_MS: usize = 5;
const DEFAULT_TIMEOUT_MS: usize = 300_000;

/// The shortest linger time at which records are held back. A full batch cannot be enqueued within a shorter time, so
/// holding records back would only shrink batches.
const LEAST_GATED_LINGER_MS: usize = 2;
/// An upper bound on the headers of a produce request and its batch, which count towards `batch.size`.
const REQUEST_HEADER_BYTES: usize = 1024;

/// The limits on one librdkafka batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchLimits {
    pub(super) linger: Duration,
    pub(super) records: usize,
    /// The total size of the records, including their framing.
    pub(super) bytes: usize,
    pub(super) is_idempotent: bool,
    /// Whether records are held back while their partition has a batch in flight; see [`super::gate`].
    pub(super) is_gated: bool,
    /// `delivery.timeout.ms`, if it is finite.
    pub(super) timeout: Option<Duration>,
}

impl BatchLimits {
    pub(super) fn from_config(config: &ClientConfig) -> Self {
        let linger_ms = number(config, "linger.ms", DEFAULT_LINGER_MS);
        let timeout_ms = number(config, "message.timeout.ms", DEFAULT_TIMEOUT_MS);
        Self {
            linger: Duration::from_millis(linger_ms as u64),
            records: number(config, "batch.num.messages", DEFAULT_RECORDS),
            bytes: batch_bytes(config).saturating_sub(REQUEST_HEADER_BYTES),
            is_idempotent: is_idempotent(config),
            is_gated: is_idempotent(config) && linger_ms >= LEAST_GATED_LINGER_MS,
            timeout: (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms as u64)),
        }
    }
}

/// Returns the maximum size of a batch, including the request's headers.
pub(super) fn batch_bytes(config: &ClientConfig) -> usize {
    number(config, "batch.size", DEFAULT_BYTES).min(number(config, "message.max.bytes", DEFAULT_BYTES))
}

pub(super) fn is_idempotent(config: &ClientConfig) -> bool {
    config.get("enable.idempotence") == Some("true")
}

pub(super) fn waits_for_replicas(config: &ClientConfig) -> bool {
    matches!(config.get("acks"), None | Some("-1" | "all"))
}

/// Whether record values are sent without TLS or compression, so that the kernel can gather a request directly from
/// them. With TLS, librdkafka would write each value separately.
pub(super) fn sends_values_unchanged(config: &ClientConfig) -> bool {
    let is = |key, words: &[&str]| {
        let value = config.get(key);
        value.is_none_or(|value| words.iter().any(|word| value.eq_ignore_ascii_case(word)))
    };
    is("security.protocol", &["plaintext", "sasl_plaintext"]) && is("compression.type", &["none"])
}

/// Reads the whole part of a numeric setting. `linger.ms` may have a fraction.
pub(super) fn number(config: &ClientConfig, key: &str, default: usize) -> usize {
    let whole = config.get(key).and_then(|text| text.split('.').next());
    whole.and_then(|text| text.parse().ok()).unwrap_or(default)
}
