//! Lists, creates, configures and deletes connectors.

use std::collections::HashMap;

use http::StatusCode;
use indexmap::IndexMap;
use serde::Serialize;
use towpath_rest::health::ConnectorHealth;
use towpath_types::TargetState;

use super::entities::{Config, ConnectorInfo, ConnectorStateInfo};
use super::operation::{Answer, Call, INVALID_CONFIG, NO_CONNECTOR, NO_WORKER, Operation};
use super::schemas::{CreateConnectorRequest, Expand, Listing};
use super::verdicts;
use crate::app::{ConnectorView, Expansion, ListedConnector};
use crate::guard::Need;
use crate::guard::Role::{Editor, Viewer};
use crate::rest::body::{self, BodyError};
use crate::rest::{path, reply};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.list", Need::Anywhere(Viewer))
            .grpc("Connectors/List")
            .grpc("Connectors/Watch")
            .rest("GET /connectors", "listConnectors", list)
            .summary("List the connectors")
            .query::<Vec<Expand>>(
                "expand",
                "Repeatable. With `status`, connectors without a status are omitted. `health` and \
                 `target_state` are not in Kafka Connect. Other values are ignored.",
            )
            .returns::<Listing>(200, "A list of names or, with `expand`, an object keyed by name."),
        Operation::audited("connector.create", Need::Connector(Editor))
            .grpc("Connectors/Create")
            .rest("POST /connectors", "createConnector", create)
            .name_in_body(|bytes| Ok(body::create_request(bytes)?.name))
            .summary("Create a connector")
            .body::<CreateConnectorRequest>()
            .returns::<ConnectorInfo<'_>>(201, "The connector was created.")
            .error(400, INVALID_CONFIG)
            .error(409, "A connector with this name already exists.")
            .error(503, NO_WORKER),
        Operation::new("connector.read", Need::Connector(Viewer))
            .grpc("Connectors/Get")
            .rest("GET /connectors/{name}", "getConnector", get)
            .summary("Get a connector")
            .returns::<ConnectorInfo<'_>>(200, "The configuration as submitted, and the tasks.")
            .error(404, NO_CONNECTOR),
        Operation::audited("connector.delete", Need::Connector(Editor))
            .grpc("Connectors/Delete")
            .rest("DELETE /connectors/{name}", "deleteConnector", delete)
            .summary("Delete a connector, but keep its offsets and its consumer group")
            .returns_nothing(204, "The connector was deleted.")
            .error(404, NO_CONNECTOR),
        Operation::new("connector.read", Need::Connector(Viewer))
            .rest("GET /connectors/{name}/config", "getConnectorConfig", get_config)
            .summary("Get the configuration of a connector")
            .returns::<Config>(200, "The configuration, exactly as submitted.")
            .error(404, NO_CONNECTOR),
        Operation::audited("connector.configure", Need::Connector(Editor))
            .grpc("Connectors/PutConfig")
            .rest("PUT /connectors/{name}/config", "putConnectorConfig", put_config)
            .summary("Replace the configuration, or create the connector")
            .body::<Config>()
            .returns::<ConnectorInfo<'_>>(200, "The configuration was replaced.")
            .returns::<ConnectorInfo<'_>>(201, "The connector was created.")
            .error(400, INVALID_CONFIG)
            .error(503, NO_WORKER),
        Operation::audited("connector.configure", Need::Connector(Editor))
            .grpc("Connectors/PatchConfig")
            .rest(
                "PATCH /connectors/{name}/config",
                "patchConnectorConfig",
                patch_config,
            )
            .summary("Change some keys of the configuration; a null value removes its key")
            .body::<Config>()
            .returns::<ConnectorInfo<'_>>(200, "The configuration was changed.")
            .error(400, INVALID_CONFIG)
            .error(404, NO_CONNECTOR)
            .error(409, "Concurrent changes prevented the update. Try again.")
            .error(503, NO_WORKER),
    ]
}

async fn list(call: Call) -> Answer {
    let wanted: Vec<&str> = call.query.all("expand").collect();
    let expansion = Expansion {
        info: wanted.contains(&"info") || wanted.contains(&"target_state"),
        status: wanted.contains(&"status"),
    };
    let listed = call.app.list(expansion).await?;

    if wanted.is_empty() {
        let names: Vec<_> = listed.iter().map(|one| &one.name).collect();
        return Ok(reply::ok(&names));
    }

    let verdicts = if wanted.contains(&"health") {
        verdicts::by_name(&call.app).await?
    } else {
        HashMap::new()
    };
    // With `expand=status`, omit connectors that have no status yet.
    let shown = listed
        .iter()
        .filter(|one| !expansion.status || one.status.is_some());
    let entries: IndexMap<&str, IndexMap<&str, Expanded<'_>>> = shown
        .map(|one| (one.name.as_str(), expanded_fields(one, &verdicts, &wanted)))
        .collect();
    Ok(reply::ok(&entries))
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Expanded<'a> {
    Health(&'a ConnectorHealth),
    Info(Option<ConnectorInfo<'a>>),
    Status(ConnectorStateInfo<'a>),
    TargetState(Option<TargetState>),
}

/// Builds a connector's expanded fields, in the order of the `expand` parameters.
fn expanded_fields<'a>(
    listed: &'a ListedConnector,
    verdicts: &'a HashMap<String, ConnectorHealth>,
    wanted: &[&str],
) -> IndexMap<&'a str, Expanded<'a>> {
    let mut members = IndexMap::new();
    for expansion in wanted {
        match (*expansion, &listed.status) {
            ("health", _) => {
                let health = verdicts.get(listed.name.as_str());
                members.extend(health.map(|health| ("health", Expanded::Health(health))));
            }
            ("info", _) => {
                members.insert("info", Expanded::Info(listed.info.as_ref().map(Into::into)));
            }
            ("target_state", _) => {
                let state = listed.info.as_ref().map(|info| info.target);
                members.insert("target_state", Expanded::TargetState(state));
                if let Some(state) = listed
                    .info
                    .as_ref()
                    .and_then(ConnectorView::overridden_user_state)
                {
                    members.insert("user_state", Expanded::TargetState(Some(state)));
                }
            }
            ("status", Some(status)) => {
                members.insert("status", Expanded::Status(status.into()));
            }
            _ => {}
        }
    }
    members
}

async fn create(call: Call) -> Answer {
    let view = call.app.create(body::create_request(&call.body)?).await?;
    Ok(reply::created(
        &location(&call, view.name.as_str()),
        &ConnectorInfo::from(&view),
    ))
}

async fn get(call: Call) -> Answer {
    Ok(reply::ok(&ConnectorInfo::from(&call.app.get(&call.name).await?)))
}

async fn delete(call: Call) -> Answer {
    call.app.delete(&call.name).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn get_config(call: Call) -> Answer {
    Ok(reply::ok(&*call.app.get(&call.name).await?.config))
}

async fn put_config(call: Call) -> Answer {
    let (view, created) = call.app.put_config(&call.name, body::config(&call.body)?).await?;
    let info = ConnectorInfo::from(&view);
    if created {
        return Ok(reply::created(&location(&call, view.name.as_str()), &info));
    }
    Ok(reply::ok(&info))
}

async fn patch_config(call: Call) -> Answer {
    let patch = match body::config(&call.body) {
        Err(missing @ BodyError::Missing) => {
            // Look up the connector first, so that an unknown connector is reported instead of a missing body.
            call.app.get(&call.name).await?;
            return Err(missing.into());
        }
        other => other?,
    };
    let view = call.app.patch_config(&call.name, &patch).await?;
    Ok(reply::ok(&ConnectorInfo::from(&view)))
}

fn location(call: &Call, name: &str) -> String {
    format!("{}/connectors/{}", call.base_url, path::encode(name))
}
