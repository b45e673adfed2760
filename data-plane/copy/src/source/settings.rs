//! Where the writer's records go, and its configured limits.

use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{ConfigDef, ConfigMap, OffsetMap, Result, Topic};
use towpath_connector_kit::key::DefineAll as _;

use crate::keys;

/// The connector configuration keys that limit the size of its records in Kafka.
const KAFKA_LIMITS: [&str; 2] = [
    "producer.override.max.request.size",
    "topic.creation.default.max.message.bytes",
];
/// The room to leave below Kafka's limits for framing, a trace header, and the growth of incompressible data.
const KAFKA_OVERHEAD_BYTES: usize = 512;

/// The settings of a [`Writer`](super::Writer).
#[derive(Clone, Debug)]
pub struct Settings {
    pub topic: Topic,
    /// The source partition of the records.
    pub partition: Arc<OffsetMap>,
    /// The largest record value.
    pub max_record_bytes: usize,
    /// How many bytes of load data may be in flight: sent, but not yet processed by a sink.
    pub load_window_bytes: usize,
    /// The size from which a table is loaded in scans.
    pub scan_min_bytes: u64,
    /// The time after which a scan pauses and closes its snapshot.
    pub scan_max_time: Duration,
}

impl Settings {
    /// # Errors
    /// If one of [`keys::writer_keys`] is out of range.
    pub fn from_config(topic: Topic, partition: Arc<OffsetMap>, config: &ConfigMap) -> Result<Self> {
        let parsed = ConfigDef::new().define_all(keys::writer_keys()).parse(config)?;
        let limits = KAFKA_LIMITS.iter().filter_map(|key| {
            let limit: usize = config.get(key)?.trim().parse().ok()?;
            limit.checked_sub(KAFKA_OVERHEAD_BYTES)
        });
        Ok(Self {
            topic,
            partition,
            max_record_bytes: limits.fold(parsed.count(keys::RECORD_MAX_BYTES), usize::min),
            load_window_bytes: parsed.count(keys::LOAD_WINDOW_BYTES),
            scan_min_bytes: parsed.long(keys::SCAN_MIN_BYTES).unsigned_abs(),
            scan_max_time: parsed.duration_ms(keys::SCAN_MAX_MS),
        })
    }

    /// The size at which a source should end a chunk of loaded rows.
    /// It leaves room in the record for a last row that overshoots.
    pub fn load_chunk_bytes(&self) -> usize {
        self.max_record_bytes / 4 * 3
    }
}
