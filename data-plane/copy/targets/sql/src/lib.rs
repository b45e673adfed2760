//! What the PostgreSQL and MySQL targets of an ordered copy share: settings, validation, names and errors.

pub mod background;
pub mod columns;
pub mod comparison;
pub mod faults;
pub mod names;
pub mod predecessor;
pub mod retries;
pub mod settings;
pub mod validation;

use towpath_connect::{ConnectorError, Result};

pub use self::settings::OrderedSettings;

/// Returns an error if a task committed during the offset reset.
pub fn check_reset(is_reset: bool) -> Result<()> {
    let message = "a task still writes to the target; try again once it has stopped";
    is_reset
        .then_some(())
        .ok_or_else(|| ConnectorError::retriable(message))
}
