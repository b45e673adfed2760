//! The load of tasks and workers. The overview sums it over each connector's tasks, so that it is small enough to poll.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use towpath_rest::health::{ConnectorHealth, Verdict};
use towpath_rest::load::{ConnectorLoad, Load, WorkerLoad};

use super::operation::{Answer, Call, Operation};
use super::overview::Details;
use super::verdicts;
use crate::guard::Need;
use crate::guard::Role::Viewer;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.list", Need::Anywhere(Viewer))
            .grpc("Monitoring/GetLoad")
            .rest("GET /load", "getLoad", load)
            .summary("Get the load of every task and worker")
            .not_in_kafka_connect()
            .returns::<Load>(
                200,
                "The connectors and workers that the caller may view, sorted by name.",
            ),
        Operation::new("connector.status", Need::Connector(Viewer))
            .rest("GET /connectors/{name}/load", "getConnectorLoad", connector_load)
            .summary("Get the load of a connector's tasks")
            .not_in_kafka_connect()
            .returns::<ConnectorLoad>(200, "The connector's entry in `/load`."),
        Operation::new("connector.list", Need::Anywhere(Viewer))
            .rest("GET /overview", "getOverview", overview)
            .summary("Get the health verdict and the total load of each connector")
            .not_in_kafka_connect()
            .flag(
                "brief",
                false,
                "Keep only the first reason of each verdict, and omit the verdicts that are healthy and not partial.",
            )
            .flag(
                "details",
                false,
                "Add each connector's class, topics and schedule.",
            )
            .returns::<Overview>(
                200,
                "The connectors and workers that the caller may view, sorted by name.",
            ),
    ]
}

async fn load(call: Call) -> Answer {
    Ok(reply::ok(&Load::from(call.app.load().await?)))
}

async fn connector_load(call: Call) -> Answer {
    let load = call.app.connector_load(&call.name).await?;
    Ok(reply::ok(&ConnectorLoad::from(load)))
}

async fn overview(call: Call) -> Answer {
    let Load { connectors, workers } = call.app.load().await?.into();
    let mut connectors: Vec<Summary> = connectors.into_iter().map(Summary::from).collect();
    let mut verdicts = verdicts::by_name(&call.app).await?;
    let is_brief = call.query.flag("brief", false);
    for connector in &mut connectors {
        let health = verdicts.remove(&connector.name);
        connector.health = if is_brief { health.and_then(brief) } else { health };
    }
    if call.query.flag("details", false) {
        let mut details = call.app.connector_details().await?;
        for connector in &mut connectors {
            connector.details = details.remove(&connector.name).map(Details::from);
        }
    }
    Ok(reply::ok(&Overview {
        connectors,
        workers,
        is_brief,
    }))
}

/// Shortens a verdict for the web UI's list, which polls all connectors.
fn brief(mut health: ConnectorHealth) -> Option<ConnectorHealth> {
    health.reasons.truncate(1);
    (health.verdict != Verdict::Healthy || health.is_partial).then_some(health)
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Overview {
    connectors: Vec<Summary>,
    workers: Vec<WorkerLoad>,
    /// `true` with `brief=true`: a connector without `health` is healthy. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_brief: bool,
}

/// One connector's totals. A number is `null` if no task has reported it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Summary {
    name: String,
    #[schemars(extend("enum" = ["source", "sink", null]))]
    r#type: Option<String>,
    /// The state of the connector instance, or `STARTING`.
    state: String,
    /// Absent if the connector has just been deleted, or if `brief=true` omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<ConnectorHealth>,
    /// Task counts by state. Running tasks that are waiting count as `WAITING`, and those that skip every record as
    /// `SKIPPING`. Tasks that a worker is starting count as `STARTING`.
    tasks: BTreeMap<String, u32>,
    /// Records delivered per second, over the last 10 seconds.
    rate: Option<f64>,
    /// Rows committed per second. Only for the sink of an ordered copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    row_rate: Option<f64>,
    /// Records that a sink still has to write.
    lag: Option<u64>,
    /// The bytes of its database's log that a CDC source still has to confirm. Absent for other connectors.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_bytes: Option<u64>,
    /// Records that could not be processed.
    errors: Option<u64>,
    /// `true` if a task has recently waited for a rate limit or for the worker's memory budget. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_throttled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Details>,
}

impl From<ConnectorLoad> for Summary {
    fn from(connector: ConnectorLoad) -> Self {
        let mut tasks = BTreeMap::new();
        for task in &connector.tasks {
            *tasks.entry(task.shown_state().to_owned()).or_default() += 1;
        }
        let loads = || connector.tasks.iter().filter_map(|task| task.load.as_ref());
        let rate = loads()
            .map(|load| load.out_per_second)
            .reduce(|sum, rate| sum + rate);
        Self {
            state: connector.shown_state().to_owned(),
            name: connector.name,
            r#type: connector.kind,
            health: None,
            tasks,
            rate: rate.map(|rate| (rate * 100.0).round() / 100.0),
            row_rate: loads().find_map(|load| load.rows_per_second),
            lag: connector
                .committed_lag
                .or_else(|| loads().filter_map(|load| load.lag).reduce(u64::saturating_add)),
            lag_bytes: loads().filter_map(|load| load.progress?.lag_bytes).max(),
            errors: loads().map(|load| load.errors).reduce(u64::saturating_add),
            is_throttled: loads().any(|load| load.is_throttled),
            details: None,
        }
    }
}
