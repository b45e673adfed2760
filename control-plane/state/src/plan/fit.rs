//! Determines which workers can run a connector's units, and explains why when none can.

use std::collections::BTreeMap;

use towpath_types::copy::ORDERED;
use towpath_types::{Implementation, Selector, WorkerId};

use crate::{ClusterState, Connector, Worker};

/// Connected workers that get no units because they cannot use Kafka, each with the reason.
pub type WithoutKafka = BTreeMap<WorkerId, String>;

/// Why no worker can run a unit, and how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    #[error("no worker is available{}: start one", draining_note(.draining))]
    NoWorker { draining: usize },
    #[error("no worker has the plugin `{class}`{}: start one that has it", draining_note(.draining))]
    NoPlugin { class: String, draining: usize },
    #[error("no worker can run `{class}` in Java{}: one needs Java, and the jars on its `plugin.path`", draining_note(.draining))]
    NoJar { class: String, draining: usize },
    #[error("no worker can run `{class}` with `{ORDERED}`{}: start one that has the built-in connector", draining_note(.draining))]
    NoOrderedCopies { class: String, draining: usize },
    #[error(
        "no worker with the plugin `{class}` meets `{requirement}` of `worker.selector`{}: start one whose \
         `worker.labels` do, or change the selector",
        draining_note(.draining)
    )]
    Unmet {
        class: String,
        requirement: String,
        draining: usize,
    },
    #[error(
        "no worker with the plugin `{class}` meets all of `worker.selector` (`{selector}`) at once{}: start one whose \
         `worker.labels` do, or change the selector",
        draining_note(.draining)
    )]
    UnmetTogether {
        class: String,
        selector: String,
        draining: usize,
    },
    #[error("`worker.selector` (`{selector}`) cannot be read: change it")]
    Unreadable { selector: String },
    #[error(
        "no worker that may run it can use Kafka: check the brokers, and `bootstrap.servers` and the login in the worker \
         configuration; worker \"{worker}\" reports: {reason}"
    )]
    NoKafka { worker: WorkerId, reason: String },
}

fn draining_note(draining: &usize) -> String {
    match draining {
        0 => String::new(),
        1 => " (1 is draining)".to_owned(),
        count => format!(" ({count} are draining)"),
    }
}

/// A connector's requirements for a worker.
#[derive(Debug)]
pub(super) struct Needs<'a> {
    class: &'a str,
    runs_in_java: bool,
    is_ordered_copy: bool,
    /// `None` if the selector cannot be parsed, which validation normally prevents. No worker matches then.
    selector: Option<Selector>,
}

impl<'a> Needs<'a> {
    pub(super) fn for_connector(connector: &'a Connector) -> Self {
        Self {
            class: connector.class(),
            runs_in_java: connector.runs_in_java(),
            is_ordered_copy: connector.config.is_ordered_copy(),
            selector: connector.selector().parse().ok(),
        }
    }

    pub(super) fn are_met_by(&self, worker: &Worker) -> bool {
        let selector = self.selector.as_ref();
        selector.is_some_and(|selector| selector.is_met_by(&worker.labels)) && self.plugin_is_on(worker)
    }

    fn plugin_is_on(&self, worker: &Worker) -> bool {
        if self.is_ordered_copy {
            worker.can_copy(self.class)
        } else if self.runs_in_java {
            worker.has_connector(self.class, Implementation::Java)
        } else {
            worker.connector_plugin(self.class).is_some()
        }
    }
}

impl ClusterState {
    /// Returns why no worker can run this connector's units, or `None` if one can. The worker `leaving`, which the
    /// units must leave, is not considered.
    pub fn obstacle(&self, connector: &Connector, leaving: Option<&WorkerId>) -> Option<PlacementError> {
        obstacle(self.workers(), connector, leaving)
    }

    /// Whether a worker has this connector's plugin and matches its selector.
    pub fn can_run(connector: &Connector, worker: &Worker) -> bool {
        Needs::for_connector(connector).are_met_by(worker)
    }

    /// Like [`Self::obstacle`], but also reports the case where every eligible worker is in `without_kafka`.
    pub fn obstacle_given(
        &self,
        connector: &Connector,
        leaving: Option<&WorkerId>,
        without_kafka: &WithoutKafka,
    ) -> Option<PlacementError> {
        self.obstacle(connector, leaving).or_else(|| {
            let needs = Needs::for_connector(connector);
            let mut candidates = self
                .workers()
                .iter()
                .filter(|(id, worker)| Some(*id) != leaving && !worker.draining && needs.are_met_by(worker))
                .map(|(id, _)| without_kafka.get_key_value(id));
            let (worker, reason) = candidates.next()??;
            candidates
                .all(|other| other.is_some())
                .then(|| PlacementError::NoKafka {
                    worker: worker.clone(),
                    reason: reason.clone(),
                })
        })
    }
}

fn obstacle(
    workers: &BTreeMap<WorkerId, Worker>,
    connector: &Connector,
    leaving: Option<&WorkerId>,
) -> Option<PlacementError> {
    let needs = Needs::for_connector(connector);
    let others = || {
        workers
            .iter()
            .filter(|(id, _)| Some(*id) != leaving)
            .map(|(_, worker)| worker)
    };
    let takers: Vec<&Worker> = others().filter(|worker| !worker.draining).collect();
    if takers.iter().any(|worker| needs.are_met_by(worker)) {
        return None;
    }

    let class = needs.class.to_owned();
    let selector = connector.selector().to_owned();
    let Some(wanted) = &needs.selector else {
        return Some(PlacementError::Unreadable { selector });
    };

    // Find the workers that could run the connector if they were not draining.
    let draining = others()
        .filter(|worker| worker.draining && needs.are_met_by(worker))
        .count();
    if takers.is_empty() {
        return Some(PlacementError::NoWorker { draining });
    }

    let able: Vec<&&Worker> = takers
        .iter()
        .filter(|worker| needs.plugin_is_on(worker))
        .collect();
    if able.is_empty() && needs.is_ordered_copy {
        return Some(PlacementError::NoOrderedCopies { class, draining });
    }
    if able.is_empty() && needs.runs_in_java {
        return Some(PlacementError::NoJar { class, draining });
    }
    if able.is_empty() {
        return Some(PlacementError::NoPlugin { class, draining });
    }

    let unmet = wanted
        .requirements()
        .iter()
        .find(|requirement| !able.iter().any(|worker| requirement.is_met_by(&worker.labels)));
    Some(match unmet {
        Some(requirement) => PlacementError::Unmet {
            class,
            requirement: requirement.to_string(),
            draining,
        },
        None => PlacementError::UnmetTogether {
            class,
            selector,
            draining,
        },
    })
}
