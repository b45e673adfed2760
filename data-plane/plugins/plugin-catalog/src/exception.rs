//! The exception that a plugin threw in a plugin host process. It is attached to the error so that dead letters can
//! show it.

use std::error::Error as _;

use towpath_connect::ConnectorError;

/// A plugin's exception. `Display` shows only the location, because the wrapping errors carry the classes and messages.
#[derive(Debug, thiserror::Error)]
#[error("at {}", .place.as_deref().unwrap_or("an unknown place"))]
pub struct PluginException {
    /// The class of the outermost exception.
    pub class: String,
    /// The message of the outermost exception.
    pub message: Option<String>,
    /// The stack trace, including the causes.
    pub stack: String,
    /// Where the innermost cause was thrown.
    pub place: Option<String>,
}

impl PluginException {
    /// Finds the exception among the causes of `error`.
    pub fn find_in(error: &ConnectorError) -> Option<&Self> {
        std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| cause.downcast_ref())
    }
}
