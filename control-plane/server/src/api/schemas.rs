//! OpenAPI schemas of JSON that has no serde type in this crate: `rest::body` parses request bodies with Kafka
//! Connect's rules, and workers describe configuration keys. A test checks the schemas against recorded responses.

#![expect(dead_code, reason = "only the schemas of these types are used")]

use std::collections::BTreeMap;

use schemars::JsonSchema;
use towpath_rest::health::ConnectorHealth;

use super::entities::{Config, ConnectorInfo, ConnectorStateInfo};
use super::warnings::ConfigWarnings;

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct CreateConnectorRequest {
    name: String,
    config: Config,
    #[schemars(extend("enum" = ["RUNNING", "PAUSED", "STOPPED", null]))]
    initial_state: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(inline)]
pub(super) struct LevelRequest {
    /// OFF, FATAL, ERROR, WARN, INFO, DEBUG, TRACE or ALL, in any letter case.
    level: String,
}

#[derive(JsonSchema)]
pub(super) struct ConfigKeyInfo {
    name: String,
    #[schemars(extend("enum" = ["BOOLEAN", "STRING", "INT", "SHORT", "LONG", "DOUBLE", "LIST", "CLASS", "PASSWORD"]))]
    r#type: String,
    required: bool,
    default_value: Option<String>,
    #[schemars(extend("enum" = ["HIGH", "MEDIUM", "LOW"]))]
    importance: String,
    documentation: Option<String>,
    group: Option<String>,
    order_in_group: i32,
    #[schemars(extend("enum" = ["NONE", "SHORT", "MEDIUM", "LONG"]))]
    width: String,
    display_name: String,
    dependents: Vec<String>,
}

#[derive(JsonSchema)]
pub(super) struct ConfigInfos {
    name: String,
    error_count: i32,
    /// Only with `warnings=true`.
    #[schemars(skip_serializing_if = "Option::is_none", with = "ConfigWarnings")]
    warnings: Option<ConfigWarnings>,
    /// Only with `warnings=true`. The code of each error that has one, by the error's message.
    #[schemars(skip_serializing_if = "Option::is_none", with = "BTreeMap<String, String>")]
    error_codes: Option<BTreeMap<String, String>>,
    groups: Vec<String>,
    configs: Vec<ConfigInfo>,
}

#[derive(JsonSchema)]
#[schemars(inline)]
struct ConfigInfo {
    definition: Option<ConfigKeyInfo>,
    value: Option<ConfigValueInfo>,
}

#[derive(JsonSchema)]
struct ConfigValueInfo {
    name: String,
    value: Option<String>,
    recommended_values: Vec<Option<String>>,
    errors: Vec<String>,
    visible: bool,
}

#[derive(JsonSchema)]
#[schemars(inline, rename_all = "snake_case")]
pub(super) enum Expand {
    Info,
    Status,
    TargetState,
    Health,
}

#[derive(JsonSchema)]
#[schemars(inline, untagged)]
pub(super) enum Listing {
    Names(Vec<String>),
    Expanded(BTreeMap<String, Expanded>),
}

#[derive(JsonSchema)]
#[schemars(inline)]
pub(super) struct Expanded {
    #[schemars(skip_serializing_if = "Option::is_none", with = "ConnectorInfo<'static>")]
    info: Option<()>,
    #[schemars(skip_serializing_if = "Option::is_none", with = "ConnectorStateInfo<'static>")]
    status: Option<()>,
    /// The state that a user or a run last requested: `RUNNING`, `PAUSED` or `STOPPED`.
    #[schemars(skip_serializing_if = "Option::is_none", with = "String")]
    target_state: Option<()>,
    /// The state that the user wants. Only with `target_state`, and only if a schedule or a run has set another one.
    #[schemars(skip_serializing_if = "Option::is_none", with = "String")]
    user_state: Option<()>,
    #[schemars(skip_serializing_if = "Option::is_none", with = "ConnectorHealth")]
    health: Option<()>,
}
