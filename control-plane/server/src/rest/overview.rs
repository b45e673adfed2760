//! The JSON of `GET /overview`: the load summed over each connector's tasks, so that the response is small enough to
//! poll.

use std::collections::BTreeMap;

use serde::Serialize;
use towpath_types::UnitState;
use towpath_wire::v1;

use super::load::{WorkerLoad, type_of};

#[derive(Debug, Serialize)]
pub(super) struct Overview<'a> {
    connectors: Vec<Summary<'a>>,
    workers: Vec<WorkerLoad<'a>>,
}

/// One connector's totals. A number is `null` if no task has reported it.
#[derive(Debug, Serialize)]
struct Summary<'a> {
    name: &'a str,
    r#type: Option<&'static str>,
    /// The state of the connector instance.
    state: &'static str,
    /// Task counts by state. Running tasks that are waiting count as `WAITING`, and those that skip every record as
    /// `SKIPPING`.
    tasks: BTreeMap<&'static str, u32>,
    /// Records delivered per second.
    rate: Option<f64>,
    lag: Option<u64>,
    errors: Option<u64>,
}

impl<'a> From<&'a v1::Load> for Overview<'a> {
    fn from(load: &'a v1::Load) -> Self {
        Self {
            connectors: load.connectors.iter().map(Into::into).collect(),
            workers: load.workers.iter().map(Into::into).collect(),
        }
    }
}

impl<'a> From<&'a v1::ConnectorLoad> for Summary<'a> {
    fn from(connector: &'a v1::ConnectorLoad) -> Self {
        let mut tasks = BTreeMap::new();
        for task in &connector.tasks {
            let state = if task.is_waiting {
                "WAITING"
            } else if task.is_skipping {
                "SKIPPING"
            } else {
                UnitState::from(task.state()).as_str()
            };
            *tasks.entry(state).or_default() += 1;
        }
        let loads = || connector.tasks.iter().filter_map(|task| task.load.as_ref());
        let rate = loads()
            .map(|load| load.out_per_second)
            .reduce(|sum, rate| sum + rate);
        Self {
            name: &connector.name,
            r#type: type_of(connector),
            state: UnitState::from(connector.state()).as_str(),
            tasks,
            rate: rate.map(|rate| (rate * 100.0).round() / 100.0),
            lag: connector
                .committed_lag
                .or_else(|| loads().filter_map(|load| load.lag).reduce(u64::saturating_add)),
            errors: loads().map(|load| load.errors).reduce(u64::saturating_add),
        }
    }
}
