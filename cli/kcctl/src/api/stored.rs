//! Reads the configurations and target states of all connectors, with at most two requests.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;
use towpath_types::{ConnectorConfig, TargetState};
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;

use super::cluster::Cluster;
use super::model::ConnectorInfo;
use super::rest::Rest;
use super::{ApiError, if_found};

#[derive(Debug)]
pub(crate) struct StoredConnector {
    pub(crate) config: ConnectorConfig,
    /// The target state. REST reveals it only through the status, so it is unknown for a failed or unassigned connector.
    pub(crate) state: Option<TargetState>,
}

pub(crate) type StoredConnectors = BTreeMap<String, StoredConnector>;

#[derive(Deserialize)]
struct Expanded {
    info: Option<ConnectorInfo>,
}

impl Cluster {
    /// Returns all connectors that the user may see. Without `with_states`, their states may be unknown.
    pub(crate) async fn stored(&self, with_states: bool) -> Result<StoredConnectors, ApiError> {
        match self {
            Self::Rest(rest) => {
                // One request with both expansions would omit the connectors that have no status yet.
                let entry = |info: ConnectorInfo| {
                    let config = info.config;
                    (info.name, StoredConnector { config, state: None })
                };
                let mut stored: StoredConnectors = self.infos(rest).await?.into_iter().map(entry).collect();
                if with_states && !stored.is_empty() {
                    for status in self.statuses().await? {
                        if let Some(connector) = stored.get_mut(&status.name) {
                            connector.state = status.connector.state.parse().ok();
                        }
                    }
                }
                Ok(stored)
            }
            Self::Grpc(grpc) => {
                let request = v1::ListConnectorsRequest {
                    with_status: false,
                    with_info: true,
                };
                let listed = grpc.ask(ConnectorsClient::list, request).await?.connectors;
                let entry = |one: v1::ListedConnector| (one.name, one.connector.unwrap_or_default().into());
                Ok(listed.into_iter().map(entry).collect())
            }
        }
    }

    async fn infos(&self, rest: &Rest) -> Result<Vec<ConnectorInfo>, ApiError> {
        let body: Box<RawValue> = rest.get("/connectors?expand=info").await?;
        // Kafka Connect before 2.3 ignores `expand` and returns the names.
        let Ok(names) = serde_json::from_str::<Vec<String>>(body.get()) else {
            let expanded: BTreeMap<String, Expanded> = rest.parse(body.get().as_bytes())?;
            return Ok(expanded.into_values().filter_map(|entry| entry.info).collect());
        };
        let mut infos = Vec::new();
        for name in names {
            infos.extend(if_found(self.connector(&name).await)?);
        }
        Ok(infos)
    }
}

impl From<v1::Connector> for StoredConnector {
    fn from(connector: v1::Connector) -> Self {
        let is_target = |state: &TargetState| v1::TargetState::from(*state) == connector.target_state();
        Self {
            state: TargetState::ALL.iter().copied().find(is_target),
            config: connector.config.unwrap_or_default().into(),
        }
    }
}
