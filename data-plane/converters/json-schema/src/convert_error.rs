//! Conversion errors, which add the path of the failing field to Kafka Connect's message.

use std::error::Error;
use std::fmt;

use towpath_connect::ConnectorError;

/// The reason a record cannot be converted. The variant determines the message prefix.
#[derive(Debug)]
pub(crate) enum ConvertError {
    /// An error converting between Connect values and JSON. The message has no prefix.
    Conversion(ConnectorError),
    /// An error in the JSON text.
    Text(ConnectorError),
}

impl From<ConnectorError> for ConvertError {
    fn from(error: ConnectorError) -> Self {
        Self::Conversion(error)
    }
}

/// The path to the failing field, innermost field first.
#[derive(Debug, Default)]
pub(crate) struct FieldPath {
    names: Vec<String>,
}

impl FieldPath {
    pub(crate) fn push(&mut self, name: &str) {
        self.names.push(name.to_owned());
    }

    /// Adds the field path to the error as its source.
    pub(crate) fn locate(&self, error: ConnectorError) -> ConnectorError {
        if self.names.is_empty() {
            return error;
        }
        let names: Vec<&str> = self.names.iter().rev().map(String::as_str).collect();
        let path = names.join(".");
        ConnectorError::new(error.kind(), error.message()).with_source(Located { path, error })
    }
}

/// An error source that inserts the field path between an error and its original cause.
#[derive(Debug)]
struct Located {
    path: String,
    error: ConnectorError,
}

impl fmt::Display for Located {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at field `{}`", self.path)
    }
}

impl Error for Located {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.error.source()
    }
}
