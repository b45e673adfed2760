//! Building blocks that Towpath's own plugins share. Unlike `towpath-connect`, this is not a stable API.

pub mod change_events;
mod destination;
mod ignored_tombstones;
pub mod java_order;
pub mod key;
mod recreated_topics;
pub mod schema_names;
pub mod slots;
pub mod spelling;
mod target_check;
pub mod times;
mod values;

pub use destination::destination_claim;
pub use ignored_tombstones::IgnoredTombstones;
pub use recreated_topics::RecreatedTopics;
pub use target_check::TargetCheck;
pub use towpath_backoff::{Backoff, Jitter};
#[doc(inline)]
pub use towpath_connect::SettingError;
pub use values::{ConnectorClass, Values};
