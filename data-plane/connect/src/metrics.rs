//! Metrics that a source task publishes through [`SourceTask::metrics`](crate::SourceTask::metrics).

use std::collections::BTreeMap;
use std::time::Duration;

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

    /// Returns the status of a CDC source. The status of the source's pipeline is derived from it.
    fn capture_status(&self) -> Option<CaptureStatus> {
        None
    }

    /// Returns the tables of a CDC source.
    fn captured_tables(&self) -> Vec<CapturedTable> {
        Vec::new()
    }
}

/// The status of a CDC source. A position is the number of records that the task's polls have returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CaptureStatus {
    /// The capture lag: the task has read all changes that are older than this duration.
    pub lag: Option<Duration>,
    /// The position after the last snapshot or backfill. `None` while one is pending or may be pending.
    pub loaded_at: Option<u64>,
    /// Whether the changes of at least one table are withheld.
    pub has_withheld: bool,
    /// Whether [`SourceMetrics::captured_tables`] also lists the tables that this task has not read.
    pub has_all_tables: bool,
}

/// A table of a CDC source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturedTable {
    /// The name, as `schema.table`.
    pub name: String,
    /// The number of rows that the table's snapshot or running backfill has read.
    pub rows: u64,
    /// Like [`CaptureStatus::loaded_at`], for this table.
    pub loaded_at: Option<u64>,
    /// If the table's changes are withheld, the reason and what the user should do.
    pub withheld: Option<String>,
}

/// The equivalent of a JMX MBean with numeric attributes.
#[derive(Clone, Debug, PartialEq)]
pub struct MBean {
    /// The domain of the MBean's name, such as `debezium.postgres`.
    pub domain: String,
    /// The key properties of the MBean's name. They become metric labels, and must distinguish this MBean from those of
    /// other tasks.
    pub properties: BTreeMap<String, String>,
    /// The attributes, as `(name, key, value)`. `key` is the entry's key if the attribute is a map.
    pub attributes: Vec<(&'static str, Option<String>, f64)>,
}

/// How far a source lags behind the system that it reads. A field is `None` if it is unknown or does not apply.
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
    /// The total number of tables in the snapshot.
    pub tables: u64,
    /// The rows that have been read.
    pub rows_done: u64,
    /// The estimated total number of rows. `rows_done` may exceed it.
    pub estimated_rows: u64,
}
