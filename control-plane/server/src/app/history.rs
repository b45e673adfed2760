//! A connector's configuration history. No value is masked, so the guard allows only editors to read it.

use towpath_state::{ConfigRevision, Connector};
use towpath_wire::v1;

use super::App;
use super::events::{signed, wire_caller};
use crate::error::ApiError;

impl App {
    pub(crate) async fn history(&self, name: &str) -> Result<v1::ListRevisionsResponse, ApiError> {
        let found = self.read(|state| state.connector(name).map(Connector::revisions));
        let revisions = found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;
        Ok(v1::ListRevisionsResponse {
            revisions: revisions.iter().map(wire).collect(),
        })
    }
}

fn wire(kept: &ConfigRevision) -> v1::ConfigRevision {
    let submission = kept.submission.as_ref();
    v1::ConfigRevision {
        revision: kept.revision.get(),
        time_ms: submission.map(|submission| signed(submission.at_ms)),
        by: submission
            .and_then(|submission| submission.by.as_deref())
            .map(wire_caller),
        config: Some((&*kept.config).into()),
    }
}
