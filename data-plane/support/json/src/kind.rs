//! The kinds of JSON values, and the errors from parsing them.

use towpath_connect::ConnectorError;

/// The error for invalid JSON. The message never quotes the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON at byte {at}: {problem}")]
pub struct SyntaxError {
    /// The zero-based byte offset of the error.
    pub at: usize,
    pub problem: &'static str,
}

/// The error from reading a value with a schema.
#[derive(Debug)]
pub enum ReadError {
    /// The input is not valid JSON.
    Syntax(SyntaxError),
    /// The input is valid JSON but does not match the schema.
    Data(ConnectorError),
}

impl From<SyntaxError> for ReadError {
    fn from(error: SyntaxError) -> Self {
        Self::Syntax(error)
    }
}

impl From<ConnectorError> for ReadError {
    fn from(error: ConnectorError) -> Self {
        Self::Data(error)
    }
}

/// The kind of the next value in the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Object,
    Array,
    String,
    Number,
    Boolean,
    Null,
    /// The input is empty or only whitespace.
    Missing,
}

impl Kind {
    /// The name used in Kafka Connect's error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Object => "OBJECT",
            Self::Array => "ARRAY",
            Self::String => "STRING",
            Self::Number => "NUMBER",
            Self::Boolean => "BOOLEAN",
            Self::Null => "NULL",
            Self::Missing => "MISSING",
        }
    }
}
