//! The configuration history of a connector, in the format of Towpath's REST API.

use serde::{Deserialize, Serialize};
use towpath_types::ConnectorConfig;
use towpath_wire::v1;
use towpath_wire::v1::history_client::HistoryClient;

use super::diagnostics::iso;
use super::grpc::{Grpc, MAX_ANSWER_BYTES};
use super::{ApiError, Caller};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ConfigRevision {
    pub(crate) revision: u64,
    pub(crate) time: Option<String>,
    pub(crate) by: Option<Caller>,
    pub(crate) config: ConnectorConfig,
}

impl Grpc {
    pub(super) async fn list_revisions(&self, name: &str) -> Result<Vec<ConfigRevision>, ApiError> {
        let request = v1::ListRevisionsRequest {
            connector: name.to_owned(),
        };
        let answer = self.ask(request, async |r| {
            HistoryClient::new(self.channel())
                .max_decoding_message_size(MAX_ANSWER_BYTES)
                .list(r)
                .await
        });
        let revisions = answer.await?.revisions.into_iter().map(|kept| ConfigRevision {
            revision: kept.revision,
            time: kept.time_ms.and_then(iso),
            by: kept.by.map(Into::into),
            config: kept.config.unwrap_or_default().into(),
        });
        Ok(revisions.collect())
    }
}
