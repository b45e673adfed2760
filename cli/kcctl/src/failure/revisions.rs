//! Errors of `diff` and `rollback`.

use crate::api::ApiError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryError {
    #[error("connector \"{name}\" has no such revision; choose one of {kept:?}")]
    NoSuchRevision { name: String, kept: Vec<u64> },
    #[error("connector \"{name}\" has no configuration from before revision {revision}")]
    NothingEarlier { name: String, revision: u64 },
    #[error("the files have no connector \"{0}\"; omit the name to compare all connectors in them")]
    NotInFiles(String),
    #[error("{0} does not name its connector; write `kcctl diff NAME -f FILE`")]
    Unnamed(String),
    #[error(
        "connector \"{0}\" cannot be compared: the cluster hides its values from you; ask for the role `editor`"
    )]
    Hidden(String),
    #[error(
        "revision {revision} cannot be restored, because its `{key}` had a password that was replaced; see the changes with \
         `kcctl diff`, and undo them with `kcctl patch connector`"
    )]
    HiddenValue { revision: u64, key: String },
    #[error("the rollback to revision {revision} did not complete")]
    NotRestored { revision: u64, source: Box<ApiError> },
}
