//! Building blocks that Towpath's own connectors and converters share. Unlike `towpath-connect`, this is not a stable API.

pub use towpath_backoff::{Backoff, Jitter};
