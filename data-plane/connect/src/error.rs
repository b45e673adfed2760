//! The error type of the plugin API: a kind, a message and an optional cause. How each kind is handled is decided in
//! one place, the runtime's `errors/disposition.rs`.

use std::error::Error as StdError;
use std::fmt;

use towpath_types::SettingError;

pub use towpath_types::Chain;

/// The result type of all plugin operations.
pub type Result<T, E = ConnectorError> = std::result::Result<T, E>;

/// The category of an error, which determines how the runtime handles it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// A transient error, such as a lost connection or a busy system. Retrying the same operation may succeed.
    Retriable,
    /// The configuration is invalid, and a user has to fix it.
    Config,
    /// This record (its bytes, value or schema) cannot be processed.
    Data,
    /// The external system returned a permanent error.
    External,
    /// An internal invariant was violated.
    Bug,
}

impl ErrorKind {
    /// Whether the error would affect every record, in which case `errors.tolerance` must not skip it.
    pub fn breaks_pipeline(self) -> bool {
        match self {
            Self::Config | Self::Bug => true,
            Self::Retriable | Self::Data | Self::External => false,
        }
    }

    /// The Java exception class shown for this kind in status traces and dead letter queue (DLQ) headers.
    pub fn java_class(self) -> &'static str {
        match self {
            Self::Retriable => "org.apache.kafka.connect.errors.RetriableException",
            Self::Config => "org.apache.kafka.common.config.ConfigException",
            Self::Data => "org.apache.kafka.connect.errors.DataException",
            Self::External => "org.apache.kafka.connect.errors.ConnectException",
            Self::Bug => "java.lang.IllegalStateException",
        }
    }
}

/// An error from a connector, converter or transform.
///
/// `Display` prints the message without the cause. Use [`Chain`] to print both.
#[derive(Debug)]
pub struct ConnectorError {
    kind: ErrorKind,
    is_outage: bool,
    message: String,
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl ConnectorError {
    /// Creates an error of the given kind. The message should say what was attempted, what is wrong and what to do.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            is_outage: false,
            message: message.into(),
            source: None,
        }
    }

    /// Creates an [`ErrorKind::Retriable`] error.
    pub fn retriable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Retriable, message)
    }

    /// Creates an [`ErrorKind::Retriable`] error for a converter whose service is unavailable. The record is not at
    /// fault, so `errors.tolerance` never skips it.
    pub fn outage(message: impl Into<String>) -> Self {
        Self {
            is_outage: true,
            ..Self::retriable(message)
        }
    }

    /// Creates an [`ErrorKind::Config`] error.
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    /// Creates an [`ErrorKind::Data`] error.
    pub fn data(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Data, message)
    }

    /// Creates an [`ErrorKind::External`] error.
    pub fn external(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::External, message)
    }

    /// Creates an [`ErrorKind::Bug`] error.
    pub fn bug(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Bug, message)
    }

    /// Attaches the cause.
    pub fn with_source(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// The category of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether [`ConnectorError::outage`] created the error.
    pub fn is_outage(&self) -> bool {
        self.is_outage
    }

    /// The message without the cause.
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl From<SettingError> for ConnectorError {
    fn from(error: SettingError) -> Self {
        Self::config(error.to_string())
    }
}

impl fmt::Display for ConnectorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl StdError for ConnectorError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.source.as_deref().map(|source| source as _)
    }
}

/// Marks a failure that needs no operator action, such as the exit of the task's plugin host process. The task can
/// restart immediately from its committed offsets. Attach it with [`ConnectorError::with_source`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Interruption(pub String);
