//! The sink of an ordered copy. [`Machine`] decides what to do without any I/O, a [`Target`] does it in one engine, and
//! [`CopyTask`] connects both to the runtime.

mod difference;
mod machine;
mod merge;
mod schedule;
mod settings;
mod state;
mod tables;
mod target;
mod task;

pub use self::difference::Difference;
pub use self::machine::{Machine, Step};
pub use self::settings::Settings;
pub use self::state::{Checkpoint, CopyState, Status, Stored, StoredTable, TableCopy};
pub use self::target::{
    Action, Alteration, Deletion, FaultKind, Inspection, Move, Place, Publication, Role, RowSet, TableFault,
    Target, TargetError,
};
pub use self::task::CopyTask;
