//! The workers' plugins, and the validation of configurations. Includes the `towpath.v1.Plugins` service.

use std::collections::BTreeMap;

use http::StatusCode;
use serde_json::{Map, Value, json};
use tonic::{Request, Response};
use towpath_rest::plugins::PluginInfo;
use towpath_wire::v1;
use towpath_wire::v1::plugins_server::Plugins;

use super::entities::Config;
use super::operation::{Answer, Call, NO_WORKER, Operation};
use super::schemas::{ConfigInfos, ConfigKeyInfo};
use super::typed_keys;
use super::warnings::ConfigWarnings;
use crate::error::ApiError;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Role::{Editor, Viewer};
use crate::guard::{Need, Target};
use crate::rest::{body, reply};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("plugin.read", Need::Anywhere(Viewer))
            .grpc("Plugins/List")
            .rest("GET /connector-plugins", "listPlugins", list)
            .summary("List the plugins of the connected workers")
            .flag("connectorsOnly", true, "Only sources and sinks.")
            .returns::<Vec<PluginInfo>>(200, "Sorted by type, class and version."),
        Operation::new("plugin.read", Need::Anywhere(Viewer))
            .grpc("Plugins/Describe")
            .rest("GET /connector-plugins/{name}/config", "getPluginConfig", keys)
            .summary("List the configuration keys of a plugin")
            .query::<String>("version", "A version, a range such as `[4,5)`, or `latest`.")
            .returns::<Vec<ConfigKeyInfo>>(200, "The keys.")
            .error(
                400,
                "The version is invalid or not installed, or keys cannot be listed for this plugin type.",
            )
            .error(404, "The plugin does not exist.")
            .error(503, NO_WORKER),
        Operation::audited("plugin.validate", Need::Anywhere(Editor))
            .target(Target::Name)
            .grpc("Plugins/Validate")
            .rest(
                "PUT /connector-plugins/{name}/config/validate",
                "validateConfig",
                validate,
            )
            .summary("Validate a configuration without creating a connector")
            .flag(
                "warnings",
                false,
                "Add the field `warnings` to the result. Not in Kafka Connect.",
            )
            .body::<Config>()
            .returns::<ConfigInfos>(200, "The result, with or without errors.")
            .error(400, "The body or the connector class is invalid.")
            .error(503, NO_WORKER),
    ]
}

async fn list(call: Call) -> Answer {
    let plugins = call.app.plugins(call.query.flag("connectorsOnly", true)).await?;
    Ok(reply::ok(&plugins))
}

async fn keys(call: Call) -> Answer {
    let version = call.query.text("version");
    let keys = call.app.plugin_keys(&call.name, version).await?;
    Ok(reply::raw_json(StatusCode::OK, keys.get().to_owned()))
}

async fn validate(call: Call) -> Answer {
    let config = body::config(&call.body)?;
    let answer = call.app.validate(&call.name, &config).await?;
    // Warnings are opt-in, because Kafka Connect clients may reject an unknown field.
    if call.query.flag("warnings", false) {
        let mut infos: Map<String, Value> = serde_json::from_str(&answer.config_infos_json)
            .map_err(|error| ApiError::Internal(Box::new(error)))?;
        let codes: BTreeMap<_, _> = typed_keys::error_codes(&answer).collect();
        if !codes.is_empty() {
            infos.insert("error_codes".to_owned(), json!(codes));
        }
        infos.insert(
            "warnings".to_owned(),
            json!(ConfigWarnings::from(answer.warnings)),
        );
        return Ok(reply::ok(&infos));
    }
    Ok(reply::raw_json(StatusCode::OK, answer.config_infos_json))
}

#[tonic::async_trait]
impl Plugins for GrpcApi {
    async fn list(&self, request: Request<v1::ListPluginsRequest>) -> GrpcResult<v1::ListPluginsResponse> {
        let app = self.app_for(&request)?;
        let connectors_only = request.into_inner().connectors_only;
        let plugins = app
            .plugins(connectors_only)
            .await?
            .into_iter()
            .map(|plugin| v1::PluginInfo {
                class: plugin.class,
                r#type: plugin.kind,
                version: plugin.version.unwrap_or_default(),
                implementation: plugin.implementation,
                target_url: plugin.target_url,
            });
        Ok(Response::new(v1::ListPluginsResponse {
            plugins: plugins.collect(),
        }))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribePluginRequest>,
    ) -> GrpcResult<v1::DescribePluginResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        let keys = app.plugin_keys(&name, None).await?;
        Ok(Response::new(v1::DescribePluginResponse {
            keys: typed_keys::definitions(keys.get())?,
            keys_json: keys.get().to_owned(),
        }))
    }

    async fn validate(&self, request: Request<v1::ValidateRequest>) -> GrpcResult<v1::ValidateResponse> {
        let app = self.app_for(&request)?;
        let v1::ValidateRequest { plugin, config } = request.into_inner();
        let config = config.unwrap_or_default().into();
        let answer = app.validate(&plugin, &config).await?;
        Ok(Response::new(typed_keys::validation(answer)?))
    }
}
