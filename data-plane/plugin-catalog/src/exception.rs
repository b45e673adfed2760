//! The exception that a hosted plugin threw, kept as the innermost cause of its error so that dead letters can show it.

use std::error::Error as _;

use towpath_connect::ConnectorError;

/// `Display` shows only the location, because the wrapping errors carry the class names and messages.
#[derive(Debug, thiserror::Error)]
#[error("at {}", .place.as_deref().unwrap_or("an unknown place"))]
pub struct PluginException {
    /// The class of the outermost exception.
    pub class: String,
    /// Its message.
    pub message: Option<String>,
    /// Its stack trace, with the causes.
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
