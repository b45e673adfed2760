//! What `towpath replicate` shares with `kcctl replicate`: the flags, the calls to the server, and the output of a copy's
//! progress. This module is the whole interface between them.

mod client;

use std::process::ExitCode;

use towpath_wire::v1::CreatePipelineRequest;

pub use self::client::Client;
pub use crate::api::{ConnectorStatus, StoredConnector, StoredConnectors, TaskStatus, UnitStatus};
pub use crate::command_log::{CommandLog, Level};
pub use crate::commands::copy::{
    LIVE, LOADING, RECEIVING, UNKNOWN, progress, seconds, table_copied_line, table_lines, warn_of_changes,
};
pub use crate::commands::diagnosis::{causes, without_class};
pub use crate::commands::progress::size;
use crate::commands::replicate;
pub use crate::commands::replicate::{PipelineArgs, add_passwords};
use crate::failure::{CommandError, ReplicateError};
use crate::libpq;
pub use crate::passwords::{VariableError, for_removal as password_for_removal, resolve_variables};
pub use crate::printer::Printer;
pub use crate::style::Style;
pub use crate::table::{Column, Pairs, render as render_table};
pub use crate::untrusted_text::sanitize_line;

/// An error of kcctl, with its hint and exit code.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Error(Box<CommandError>);

impl Error {
    fn new(error: impl Into<CommandError>) -> Self {
        Self(Box::new(error.into()))
    }

    /// Whether a request may succeed if it is repeated.
    pub fn is_transient(&self) -> bool {
        matches!(&*self.0, CommandError::Api(error) if error.is_transient())
    }

    /// Prints the error as kcctl would, and returns the exit code.
    pub fn report(self, printer: &Printer) -> ExitCode {
        ExitCode::from(crate::report(printer, Err(*self.0)) as u8)
    }
}

impl From<VariableError> for Error {
    fn from(error: VariableError) -> Self {
        Self::new(ReplicateError::from(error))
    }
}

/// Builds the request for an ordered pipeline.
///
/// # Errors
/// If the name or a setting is malformed.
pub fn request(args: &PipelineArgs) -> Result<CreatePipelineRequest, Error> {
    replicate::request(args).map_err(Error::new)
}

/// Adds libpq's variables, such as `PGSSLMODE`, to the URLs, for connectors that run in this process.
///
/// # Errors
/// If a variable cannot be applied.
pub fn apply_libpq_variables(printer: &Printer, request: &mut CreatePipelineRequest) -> Result<(), Error> {
    replicate::apply_libpq_variables(printer, request, libpq::Client::ThisProcess).map_err(Error::new)
}
