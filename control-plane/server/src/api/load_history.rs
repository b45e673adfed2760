//! The recent rates, lag and errors of the cluster and of each connector.

use schemars::JsonSchema;
use serde::Serialize;
use towpath_rest::iso;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::app::{App, Sample};
use crate::clock::now_ms;
use crate::guard::Need;
use crate::guard::Role::Viewer;
use crate::rest::reply;

const RETENTION: &str = "The leader keeps the last 120 samples in memory: one hour, with the default \
    `--load-interval-ms`. A new leader starts without samples.";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.list", Need::Anywhere(Viewer))
            .rest("GET /load/history", "getLoadHistory", cluster)
            .summary("Get the total load of the last hour")
            .description(RETENTION)
            .not_in_kafka_connect()
            .returns::<LoadHistory>(200, "The totals of the connectors that the caller may view."),
        Operation::new("connector.status", Need::Connector(Viewer))
            .rest(
                "GET /connectors/{name}/load/history",
                "getConnectorLoadHistory",
                connector,
            )
            .summary("Get a connector's load of the last hour")
            .description(RETENTION)
            .not_in_kafka_connect()
            .returns::<LoadHistory>(200, "The totals of the connector's tasks.")
            .error(404, NO_CONNECTOR),
    ]
}

#[derive(Debug, Serialize, JsonSchema)]
struct LoadHistory {
    /// The leader's current time, from which a client can compute the age of a sample.
    #[schemars(extend("format" = "date-time"))]
    time: Option<String>,
    /// The time between two samples.
    interval_ms: u64,
    /// Oldest first.
    samples: Vec<LoadSample>,
}

/// A number is `null` if no task reported it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct LoadSample {
    #[schemars(extend("format" = "date-time"))]
    time: Option<String>,
    /// Records that sources delivered per second.
    source_rate: Option<f32>,
    /// Records that sinks delivered per second.
    sink_rate: Option<f32>,
    /// Records that sinks still had to write.
    lag: Option<f32>,
    /// Records per second that could not be processed.
    error_rate: Option<f32>,
    /// Rows that ordered copies committed per second. Absent if none reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    row_rate: Option<f32>,
    /// How far the slowest target of a pipeline was behind its source. Absent if none was known.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_ms: Option<f32>,
}

impl LoadHistory {
    fn new(app: &App, samples: Vec<Sample>) -> Self {
        let sample = |Sample { at_ms, figures }| LoadSample {
            time: iso(u64::cast_signed(at_ms)),
            source_rate: figures.source_rate.get(),
            sink_rate: figures.sink_rate.get(),
            lag: figures.lag.get(),
            error_rate: figures.error_rate.get(),
            row_rate: figures.row_rate.get(),
            lag_ms: figures.lag_ms.get(),
        };
        Self {
            time: iso(now_ms().cast_signed()),
            interval_ms: u64::try_from(app.load_sample_interval().as_millis()).unwrap_or(u64::MAX),
            samples: samples.into_iter().map(sample).collect(),
        }
    }
}

async fn cluster(call: Call) -> Answer {
    let samples = call.app.load_history()?;
    Ok(reply::ok(&LoadHistory::new(&call.app, samples)))
}

async fn connector(call: Call) -> Answer {
    let samples = call.app.connector_load_history(&call.name).await?;
    Ok(reply::ok(&LoadHistory::new(&call.app, samples)))
}
