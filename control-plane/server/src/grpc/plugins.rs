//! The `towpath.v1.Plugins` service.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::plugins_server::Plugins;

use super::{GrpcApi, answered};

#[tonic::async_trait]
impl Plugins for GrpcApi {
    async fn list(
        &self,
        request: Request<v1::ListPluginsRequest>,
    ) -> Result<Response<v1::ListPluginsResponse>, Status> {
        let app = self.app_for(&request)?;
        let connectors_only = request.into_inner().connectors_only;
        answered(async {
            let plugins = app
                .plugins(connectors_only)
                .await?
                .into_iter()
                .map(|plugin| v1::PluginInfo {
                    class: plugin.class,
                    r#type: plugin.kind.as_str().to_owned(),
                    version: plugin.version.unwrap_or_default(),
                    implementation: plugin.implementation.map(str::to_owned),
                });
            Ok(v1::ListPluginsResponse {
                plugins: plugins.collect(),
            })
        })
        .await
    }

    async fn describe(
        &self,
        request: Request<v1::DescribePluginRequest>,
    ) -> Result<Response<v1::DescribePluginResponse>, Status> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        answered(async {
            let keys = app.plugin_keys(&name, None).await?;
            Ok(v1::DescribePluginResponse {
                keys_json: keys.get().to_owned(),
            })
        })
        .await
    }

    async fn validate(
        &self,
        request: Request<v1::ValidateRequest>,
    ) -> Result<Response<v1::ValidateResponse>, Status> {
        let app = self.app_for(&request)?;
        let v1::ValidateRequest { plugin, config } = request.into_inner();
        let config = config.unwrap_or_default().into();
        answered(async {
            let answer = app.validate(&plugin, &config).await?;
            let v1::ValidationAnswer {
                config_infos_json,
                error_count,
                warnings,
                ..
            } = answer;
            Ok(v1::ValidateResponse {
                config_infos_json,
                error_count,
                warnings,
            })
        })
        .await
    }
}
