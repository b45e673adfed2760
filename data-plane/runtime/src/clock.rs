//! Wall-clock time, for timestamps shown to users.

use std::time::SystemTime;

#[expect(clippy::disallowed_methods, reason = "this is the crate's clock")]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}
