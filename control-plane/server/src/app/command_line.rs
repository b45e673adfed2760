//! Keeps the settings of `towpath replicate` with its command line. The command's next start would undo or reject a change
//! that was made through the API, so the API refuses it. This prevents mistakes; it is not access control.

use http::StatusCode;
use towpath_rest::COMMAND_LINE_USER;
use towpath_wire::v1;

use super::App;
use crate::error::ApiError;

/// The actions that change settings, as `GET /permissions` names them.
const SETTINGS_ACTIONS: [&str; 6] = [
    "connector.create",
    "connector.configure",
    "connector.delete",
    "pipeline.create",
    "pipeline.change",
    "pipeline.delete",
];

/// A change of what the command line describes.
#[derive(Clone, Copy, Debug)]
pub(super) enum SettingsChange<'a> {
    /// A new connector or pipeline, or a repeated request for the pipeline.
    Create,
    Configure,
    ChangePipeline,
    DeleteConnector(&'a str),
    DeletePipeline(&'a str),
}

impl App {
    /// Whether the action belongs to the command line, so that the web UI must not offer it.
    pub(crate) fn is_reserved(&self, action: &str) -> bool {
        SETTINGS_ACTIONS.contains(&action) && self.node.embedding.reserved_settings().is_some()
    }

    pub(super) fn is_command_line(&self) -> bool {
        self.node.embedding.reserved_settings().is_some()
            && self.caller.user.as_deref() == Some(COMMAND_LINE_USER)
    }

    /// Remembers which connectors the command describes. Only the others can be deleted through the API.
    pub(super) fn note_command_line(&self, plan: &v1::PipelinePlan) {
        if self.is_command_line() {
            let names = plan.connectors.iter().map(|connector| connector.name.clone());
            self.node.embedding.reserve_settings(names.collect());
        }
    }

    /// # Errors
    /// If the process is `towpath replicate`, and the caller is not that command.
    pub(super) fn require_settings_owner(&self, change: SettingsChange<'_>) -> Result<(), ApiError> {
        let Some(connectors) = self.node.embedding.reserved_settings() else {
            return Ok(());
        };
        let Some(advice) = advice(change, &connectors).filter(|_| !self.is_command_line()) else {
            return Ok(());
        };
        Err(ApiError::Refused {
            status: StatusCode::BAD_REQUEST,
            message: format!(
                "nothing was changed: `towpath replicate` takes its settings only from its command line; {advice}"
            ),
        })
    }
}

/// Returns what to do instead, or `None` if the change is allowed. `connectors` are those of the command, source first.
fn advice(change: SettingsChange<'_>, connectors: &[String]) -> Option<&'static str> {
    const REMOVE: &str = "to end the copy, stop the command, and run it with `--remove`";
    let source = connectors.first().map(String::as_str);
    match change {
        SettingsChange::Create => Some(
            "to add a target, restart the command with another `--to`; for another pipeline, run another command, or \
             use `towpath server`",
        ),
        SettingsChange::Configure => Some(
            "restart the command with `--source-config KEY=VALUE` or `--sink-config KEY=VALUE`, or with a new address \
             or password in `--from` or `--to`",
        ),
        SettingsChange::ChangePipeline => Some(
            "restart the command with other `--tables` or `--exclude-tables`, or with the changed rule, such as \
             `--where`, `--embed` or `--target-schema`",
        ),
        SettingsChange::DeleteConnector(name) if source == Some(name) => Some(REMOVE),
        SettingsChange::DeleteConnector(name) => connectors.iter().any(|sink| sink == name).then_some(
            "to end the copy in one target, restart the command without its `--to`, and then delete its sink",
        ),
        SettingsChange::DeletePipeline(name) => {
            (source.and_then(|source| source.strip_suffix("-source")) == Some(name)).then_some(REMOVE)
        }
    }
}
