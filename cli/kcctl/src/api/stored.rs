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
pub struct StoredConnector {
    pub config: ConnectorConfig,
    /// The target state. Kafka Connect reveals it only through the status, so there it is unknown for a failed or
    /// unassigned connector.
    pub state: Option<TargetState>,
    /// The state that the user wants. It differs from `state` while a schedule or a run controls the connector.
    pub user_state: Option<TargetState>,
}

pub type StoredConnectors = BTreeMap<String, StoredConnector>;

#[derive(Deserialize)]
struct Expanded {
    info: Option<ConnectorInfo>,
    target_state: Option<TargetState>,
    user_state: Option<TargetState>,
}

impl Cluster {
    /// Returns all connectors that the user may see. Without `with_states`, their states may be unknown.
    pub(crate) async fn stored(&self, with_states: bool) -> Result<StoredConnectors, ApiError> {
        match self {
            Self::Rest(rest) => {
                let mut stored = self.configs(rest, with_states).await?;
                // Kafka Connect ignores `expand=target_state`. Adding `expand=status` to the same request would omit the
                // connectors that have no status yet.
                if with_states && stored.values().any(|connector| connector.state.is_none()) {
                    for status in self.statuses().await? {
                        if let Some(connector) = stored.get_mut(&status.name) {
                            connector.state = status.connector.state.parse().ok();
                            connector.user_state = connector.state;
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

    async fn configs(&self, rest: &Rest, with_states: bool) -> Result<StoredConnectors, ApiError> {
        let states = if with_states { "&expand=target_state" } else { "" };
        let body: Box<RawValue> = rest.get(&format!("/connectors?expand=info{states}")).await?;
        let entry = |info: ConnectorInfo, state, user_state| {
            (info.name, StoredConnector::new(info.config, state, user_state))
        };
        // Kafka Connect before 2.3 ignores `expand` and returns the names.
        let Ok(names) = serde_json::from_str::<Vec<String>>(body.get()) else {
            let expanded: BTreeMap<String, Expanded> = rest.parse(body.get().as_bytes())?;
            let listed = expanded.into_values();
            return Ok(listed
                .filter_map(|one| Some(entry(one.info?, one.target_state, one.user_state)))
                .collect());
        };
        let mut stored = StoredConnectors::new();
        for name in names {
            stored.extend(if_found(self.connector(&name).await)?.map(|info| entry(info, None, None)));
        }
        Ok(stored)
    }
}

impl StoredConnector {
    /// Creates the entry from a response, in which `user_state` is present only if it differs from `state`.
    fn new(config: ConnectorConfig, state: Option<TargetState>, user_state: Option<TargetState>) -> Self {
        Self {
            config,
            state,
            user_state: user_state.or(state),
        }
    }
}

impl From<v1::Connector> for StoredConnector {
    fn from(connector: v1::Connector) -> Self {
        let known = |sent| {
            let mut states = TargetState::ALL.iter().copied();
            states.find(|state| v1::TargetState::from(*state) == sent)
        };
        let state = known(connector.target_state());
        let user_state = known(connector.user_state());
        Self::new(connector.config.unwrap_or_default().into(), state, user_state)
    }
}
