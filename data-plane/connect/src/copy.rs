//! The reports with which the sink of an ordered copy tells its source what it has and what it lacks. A report
//! describes the sink's current state, so it can safely be lost, late or repeated.
//!
//! This module serves the built-in connectors, and later releases may add fields to its types.

mod extension;

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
pub use towpath_types::copy::{
    CASTS, DEFAULT_SCHEMA, EMBED, LOCKSTEP, ORDERED, REPLACES, SOURCE, WHERE, topic,
};
#[doc(hidden)]
pub use towpath_types::copy::{DERIVED_TABLES, EMBED_ONLY, SEARCHABLE, check, check_settings, row_key};
/// Topic names in the default (Debezium) format. A sink with [`REPLACES`] uses them to recognize the tables of the sink
/// that it replaces.
pub use towpath_types::debezium::topics;

pub(crate) use self::extension::NoExtension;
#[doc(hidden)]
pub use self::extension::{CopyExtension, CopyReader, target_check};

/// The state of a sink. Cheap to clone. Its strings must contain no secrets, and no row values other than keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyReport {
    /// The highest run of the source that the sink has seen, or 0.
    pub run: u64,
    /// The number of records of `run` that the sink has processed.
    pub sequence: u64,
    /// Whether records of `run` are missing, so that the sink ignores everything until a later run starts.
    pub wants_start: bool,
    /// The source position that the target has reached.
    pub position: u64,
    /// When the source was at `position`, in microseconds since 1970, or 0 if unknown.
    pub commit_time: i64,
    /// Whether `tables` reflects a complete catalog of `run`.
    pub has_catalog: bool,
    /// The ID of the last resync request that the source had accepted when `run` started, or 0.
    pub request: u64,
    /// A step in progress that may take long, such as `building the indexes of table "public.orders"`.
    pub activity: Option<String>,
    /// The state of each table. Reuse the same `Arc` while the tables do not change.
    pub tables: Arc<[TableReport]>,
}

/// The state of one table in a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableReport {
    /// The table's ID in the stream.
    pub id: u64,
    /// The name as `schema.table`.
    pub name: String,
    /// Whether readers see current rows.
    pub state: TableState,
    /// Why the table is parked or is loaded again. Empty otherwise.
    pub reason: String,
    /// What the user should do, if anything.
    pub fix: String,
    /// When readers stopped seeing the table's changes, in microseconds since 1970 by the source's clock. 0 if the table
    /// takes changes or is not visible, or if the time is unknown.
    pub behind_since: i64,
    /// Whether the sink needs a load.
    pub load: LoadState,
    /// The encoded details of a wanted load. They can contain keys of rows, so only the source may see them.
    pub load_request: Vec<u8>,
    /// Whether a wanted load continues one that is in progress.
    pub is_resumed: bool,
    /// How often the load in progress has discarded its rows and started over.
    pub restarts: u32,
    /// Why the load last started over. Empty if it has not.
    pub restart_reason: String,
    /// The number of rows that the latest load has delivered.
    pub loaded_rows: u64,
    /// The source's estimate of the number of rows in the latest load, or 0.
    pub estimated_rows: u64,
    /// The `refresh` of the table's definition that its visible rows satisfy.
    pub refresh: u64,
    /// The columns in which a cast rule has changed values.
    pub changed: Vec<ChangedValues>,
}

/// How often a cast rule has changed a column's values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedValues {
    /// The column's name in the source.
    pub column: String,
    /// The cast rule that changed the values.
    pub rule: String,
    /// The number of changed values that the sink has written.
    pub count: u64,
}

/// Whether readers of a table see current rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TableState {
    /// A first load or a reload has not been published yet.
    #[default]
    Loading,
    /// The table follows the source.
    Live,
    /// A problem keeps the table from following the source.
    Parked,
}

/// Whether a sink needs a load of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LoadState {
    /// The sink needs no load now.
    #[default]
    None,
    /// The sink is waiting for a load to begin.
    Wanted,
    /// The sink is receiving a load.
    Receiving,
}

/// Takes the reports of a sink task. Implemented by the runtime.
pub trait CopyReporter: Debug + Send + Sync {
    /// See [`SinkTaskContext::report_copy`](crate::SinkTaskContext::report_copy).
    fn report(&self, report: CopyReport);

    /// See [`SinkTaskContext::count_copied_rows`](crate::SinkTaskContext::count_copied_rows).
    fn count_rows(&self, _rows: u32) {}
}

/// Gives a source task the reports of its sinks. Implemented by the runtime.
#[async_trait]
pub trait CopyReports: Send + Sync {
    /// See [`SourceTaskContext::copy_reports`](crate::SourceTaskContext::copy_reports).
    fn latest(&self) -> Vec<CopyReport>;

    /// See [`SourceTaskContext::copy_reports_changed`](crate::SourceTaskContext::copy_reports_changed).
    async fn changed(&self);
}
