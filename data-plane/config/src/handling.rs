//! The ways in which the runtime treats a task differently from Kafka Connect. Only ordered copies need any of them.
//! The runtime checks the specific property that it depends on, rather than the kind of connector.

use towpath_connect::ConfigMap;

/// What the runtime may assume about a connector's tasks. The default is Kafka Connect's contract.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handling {
    /// The records are numbered, so the sink recognizes repeats, stale writers and gaps, and repairs the gaps. Such
    /// tasks need neither Kafka transactions nor the runtime's reports of lost records.
    pub checks_own_delivery: bool,
    /// Each record is an encoded batch of rows. No converter or Debezium format applies, and none may be skipped.
    pub has_encoded_batches: bool,
    /// The sinks report their tables to the source through the control plane, and the source loads what they lack.
    pub exchanges_reports: bool,
    /// The source creates one topic, which only its sinks read. A local log can replace that topic.
    pub has_private_topic: bool,
    /// A failure of any kind is followed by a restart. Its cause, such as a rejected login, is usually fixed in a
    /// database and not in the configuration, and a stopped source makes its database retain WAL.
    pub restarts_after_any_failure: bool,
}

impl Handling {
    const ORDERED_COPY: Self = Self {
        checks_own_delivery: true,
        has_encoded_batches: true,
        exchanges_reports: true,
        has_private_topic: true,
        restarts_after_any_failure: true,
    };

    /// Returns the handling that a connector's configuration asks for.
    pub fn from_config(config: &ConfigMap) -> Self {
        if config.is_ordered_copy() {
            Self::ORDERED_COPY
        } else {
            Self::default()
        }
    }
}
