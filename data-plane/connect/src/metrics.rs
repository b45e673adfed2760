//! Metrics that a source task publishes through [`SourceTask::metrics`](crate::SourceTask::metrics).

use std::collections::BTreeMap;

/// The metrics of a running source task. The worker reads them on demand, concurrently with the task's methods, so
/// implementations must not block.
pub trait SourceMetrics: Send + Sync {
    /// Returns values that are exported under the same names as the MBeans of a Java plugin.
    fn mbeans(&self) -> Vec<MBean> {
        Vec::new()
    }

    /// Returns the task's progress, which `kcctl`, the web UI and the worker's metrics show.
    fn progress(&self) -> SourceProgress {
        SourceProgress::default()
    }
}

/// The equivalent of a JMX MBean with numeric attributes.
#[derive(Clone, Debug, PartialEq)]
pub struct MBean {
    /// The domain of the MBean's name, such as `debezium.postgres`.
    pub domain: String,
    /// The key properties of the MBean's name. They become labels, and must distinguish it from those of other tasks.
    pub properties: BTreeMap<String, String>,
    /// The name of each attribute, the entry's key if the attribute is a map, and the value.
    pub attributes: Vec<(&'static str, Option<String>, f64)>,
}

/// How far a source is behind its system. A field is `None` if it is unknown or does not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceProgress {
    /// The bytes of the system's log after the position that the task has confirmed, such as a replication slot's lag.
    pub lag_bytes: Option<u64>,
    /// The bytes of log that the system retains for the task.
    pub retained_bytes: Option<u64>,
    /// The snapshot in progress.
    pub snapshot: Option<SnapshotProgress>,
}

/// The progress of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The tables that have been read completely.
    pub tables_done: u64,
    /// All tables of the snapshot.
    pub tables: u64,
    /// The rows that have been read.
    pub rows_done: u64,
    /// An estimate of all rows, which `rows_done` may exceed.
    pub estimated_rows: u64,
}
