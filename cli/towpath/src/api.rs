//! A client of the public gRPC API, for `standalone` and the demo.

use towpath_transport::Dialer;
use towpath_types::TargetState;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;

/// A failed API call.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("the control plane of this process cannot be reached")]
    Connect(#[from] tonic::transport::Error),
    #[error("connector \"{name}\": {message}")]
    Refused { name: String, message: String },
}

/// A client of the control plane.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    connectors: ConnectorsClient<tonic::transport::Channel>,
}

impl Api {
    pub(crate) async fn connect(address: std::net::SocketAddr, dialer: &Dialer) -> Result<Self, ApiError> {
        // The user agent identifies this client in the cluster's event log.
        let program = concat!("towpath/", env!("CARGO_PKG_VERSION"));
        let endpoint = dialer.endpoint(&address.to_string())?.user_agent(program)?;
        Ok(Self {
            connectors: ConnectorsClient::new(dialer.connect(&endpoint).await?),
        })
    }

    pub(crate) async fn create(
        &self,
        name: &str,
        config: v1::Config,
        state: TargetState,
    ) -> Result<(), ApiError> {
        let request = v1::CreateConnectorRequest {
            name: name.to_owned(),
            config: Some(config),
            initial_state: v1::TargetState::from(state).into(),
        };
        self.connectors
            .clone()
            .create(request)
            .await
            .map_err(|status| refused(name, &status))?;
        Ok(())
    }

    /// Whether the connector instance has reached its target state.
    ///
    /// # Errors
    /// When the instance has failed. The message includes its trace.
    pub(crate) async fn has_started(&self, name: &str) -> Result<bool, ApiError> {
        let Some(connector) = self.status(name).await?.and_then(|status| status.connector) else {
            return Ok(false);
        };
        match connector.state() {
            v1::UnitState::Failed => {
                let trace = connector.trace.unwrap_or_default();
                let message = format!("it has failed: {}", trace.trim_end());
                Err(ApiError::Refused {
                    name: name.to_owned(),
                    message,
                })
            }
            v1::UnitState::Running | v1::UnitState::Paused | v1::UnitState::Stopped => Ok(true),
            v1::UnitState::Unspecified | v1::UnitState::Unassigned | v1::UnitState::Restarting => Ok(false),
        }
    }

    /// Returns the trace of the connector if it has failed, or else of its first failed task.
    pub(crate) async fn failure(&self, name: &str) -> Result<Option<String>, ApiError> {
        let Some(status) = self.status(name).await? else {
            return Ok(None);
        };
        let units = status
            .connector
            .into_iter()
            .chain(status.tasks.into_iter().filter_map(|task| task.status));
        let failed = |unit: v1::UnitStatus| {
            (unit.state() == v1::UnitState::Failed).then(|| unit.trace.unwrap_or_default())
        };
        Ok(units.filter_map(failed).next())
    }

    /// Returns the state of each task, in the order of their numbers.
    pub(crate) async fn task_states(&self, name: &str) -> Result<Vec<v1::UnitState>, ApiError> {
        let tasks = self.status(name).await?.unwrap_or_default().tasks;
        Ok(tasks
            .into_iter()
            .map(|task| task.status.unwrap_or_default().state())
            .collect())
    }

    /// Returns `None` until a unit has reported its state.
    async fn status(&self, name: &str) -> Result<Option<v1::ConnectorStatus>, ApiError> {
        let request = v1::GetConnectorStatusRequest {
            name: name.to_owned(),
        };
        match self.connectors.clone().get_status(request).await {
            Ok(status) => Ok(Some(status.into_inner())),
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(refused(name, &status)),
        }
    }
}

fn refused(name: &str, status: &tonic::Status) -> ApiError {
    ApiError::Refused {
        name: name.to_owned(),
        message: status.message().to_owned(),
    }
}
