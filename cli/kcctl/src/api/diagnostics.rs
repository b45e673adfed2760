//! Connector diagnostics (recent failures, stalls and record errors), in the format of Towpath's REST API.

use towpath_rest::diagnostics::ConnectorDiagnostics;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;

use super::cluster::Cluster;
use super::rest::connector_path;
use super::{ApiError, if_found};

impl Cluster {
    /// Returns `None` if the server keeps no diagnostics, as is the case for Kafka Connect.
    pub(crate) async fn diagnostics(&self, name: &str) -> Result<Option<ConnectorDiagnostics>, ApiError> {
        match self {
            Self::Rest(rest) => if_found(rest.get(&connector_path(name, "/diagnostics")).await),
            Self::Grpc(grpc) => {
                let request = v1::GetDiagnosticsRequest { name: name.into() };
                let diagnostics = grpc.ask(ConnectorsClient::get_diagnostics, request).await?;
                Ok(Some(diagnostics.into()))
            }
        }
    }
}
