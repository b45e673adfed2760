//! The sink of an ordered copy. [`Machine`] decides what to do without any I/O, a [`Target`] does it in one engine, and
//! [`CopyTask`] connects both to the runtime.
//!
//! The first comment of `machine.rs` lists the machine's parts and the state that each may touch. A held table resumes in
//! `Drain::finish` (`machine/drains.rs`), which changes only the stored state and the open transaction.

mod cascades;
mod difference;
mod format;
mod journal;
mod lacking;
mod lookup;
mod machine;
mod merge;
mod plugin;
mod schedule;
mod settings;
mod state;
mod step;
mod tables;
mod target;
mod task;

pub use self::difference::Difference;
pub use self::format::FormatTask;
pub use self::lookup::{BUCKET_CHARS, Found, Lookup, bucket};
pub use self::machine::Machine;
pub use self::plugin::{CopyConnector, TargetPlugin};
pub use self::settings::Settings;
pub use self::state::{Checkpoint, CopyState, Status, Stored, StoredTable, TableCopy};
pub use self::step::Step;
pub use self::target::{
    Action, Alteration, Atomicity, Deletion, FaultKind, Inspection, Jobs, MAX_PAGE_BYTES, Mark, Move, Page,
    Pages, Place, ProgressReporter, Publication, Role, RowSet, TableFault, Target, TargetError,
};
pub use self::task::CopyTask;
