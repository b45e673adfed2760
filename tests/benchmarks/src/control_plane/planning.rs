//! Measures planning time as the number of tasks grows, using only an in-memory cluster state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use towpath_state::{
    ApplyError, Change, ClusterState, Expect, LiveWorkers, Loads, Plugin, Policy, Registration,
    RemovalReason, Replaces, Reporter, Tolerance, Usage, plan_with,
};
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, PluginKind, SessionId, TargetState, UnitId, WorkerId,
};

use super::worker::CLASS;
use crate::Outcome;

const WORKERS: usize = 200;
const TASKS_EACH: usize = 5;
const CONNECTORS: [usize; 4] = [200, 1_000, 2_000, 10_000];
/// The workers of the clusters with loads and zones. Each has [`CONNECTORS_PER_WORKER`].
const MEASURED_WORKERS: [usize; 2] = [20, 200];
const CONNECTORS_PER_WORKER: usize = 20;
const ZONE_LABEL: &str = "zone";
const ZONES: usize = 3;
/// The number of runs. The median is reported.
const RUNS: usize = 5;

/// The planning time for one cluster size in one situation.
#[derive(Clone, Debug)]
pub(crate) struct Planned {
    pub(crate) connectors: usize,
    pub(crate) tasks: usize,
    pub(crate) workers: usize,
    pub(crate) situation: &'static str,
    /// The median over all runs.
    pub(crate) took: Duration,
}

pub(crate) fn measure() -> Outcome<Vec<Planned>> {
    let by_load = MEASURED_WORKERS.into_iter().map(measure_by_load);
    let clusters = CONNECTORS.into_iter().map(measure_one).chain(by_load);
    Ok(clusters.collect::<Result<Vec<_>, _>>()?.concat())
}

fn measure_one(connectors: usize) -> Result<Vec<Planned>, ApplyError> {
    let mut cluster = Cluster::new(connectors, WORKERS)?;
    let mut measured = Vec::new();
    let mut note = |situation, cluster: &Cluster| {
        measured.push(Planned {
            connectors,
            tasks: connectors * TASKS_EACH,
            workers: WORKERS,
            situation,
            took: cluster.time_to_plan(),
        });
    };

    cluster.obey_plan()?;
    cluster.make_tasks()?;
    note("tasks without a place", &cluster);
    cluster.obey_plan()?;
    note("nothing to do", &cluster);
    cluster.lose(0)?;
    note("a worker is lost", &cluster);
    cluster.obey_plan()?;
    cluster.join(0)?;
    note("a worker has joined", &cluster);
    Ok(measured)
}

/// Measures with loads that differ by a factor of 100, and three zones. Workers and tasks grow together.
fn measure_by_load(workers: usize) -> Result<Vec<Planned>, ApplyError> {
    let connectors = workers * CONNECTORS_PER_WORKER;
    let mut cluster = Cluster::new(connectors, workers)?;
    cluster.obey_plan()?;
    cluster.make_tasks()?;
    cluster.record_loads(|number| 0.005 * 100_f64.powf(f64::from(number * 37 % 101) / 100.0));

    let mut times = vec![("load: nothing is placed", cluster.time_to_plan())];
    cluster.obey_plan()?;
    times.push(("load: nothing to do", cluster.time_to_plan()));

    let mut uneven = cluster.clone();
    uneven.record_loads(|number| if number % 97 == 0 { 3.0 } else { 0.05 });
    times.push(("load: loads have changed", uneven.time_to_plan()));

    // Time the work that the leader does when a worker's lease ends. The two writes to its log are not included.
    let begin = Instant::now();
    let mut failed_over = cluster.clone();
    let copying = begin.elapsed();
    failed_over.lose(0)?;
    failed_over.obey_plan()?;
    times.push(("load: lost to reassigned", begin.elapsed() - copying));
    failed_over.join(0)?;
    times.push(("load: a worker joined", failed_over.time_to_plan()));

    let planned = |(situation, took)| Planned {
        connectors,
        tasks: connectors * TASKS_EACH,
        workers,
        situation,
        took,
    };
    Ok(times.into_iter().map(planned).collect())
}

#[derive(Clone)]
struct Cluster {
    state: ClusterState,
    config: Arc<ConnectorConfig>,
    /// If set, tasks are balanced by these loads and spread across zones.
    loads: Option<Loads>,
}

impl Cluster {
    /// Builds a cluster whose connectors are unassigned and have no tasks yet.
    fn new(connectors: usize, workers: usize) -> Result<Self, ApplyError> {
        let config = [("connector.class", CLASS), ("topic", "simulated")];
        let mut cluster = Self {
            state: ClusterState::new(),
            loads: None,
            config: Arc::new(config.into_iter().collect()),
        };
        for worker in 0..workers {
            cluster.join(worker)?;
        }
        for number in 0..connectors {
            let name = format!("connector-{number}");
            cluster.apply(&Change::PutConnector {
                name: ConnectorName::new(name).expect("it has a letter"),
                config: Arc::clone(&cluster.config),
                kind: ConnectorKind::Source,
                expect: Expect::MustNotExist,
                initial_state: TargetState::Running,
                implementation: None,
                user_state: None,
                difference: None,
            })?;
        }
        Ok(cluster)
    }

    fn apply(&mut self, change: &Change) -> Result<(), ApplyError> {
        self.state.apply(change).map(drop)
    }

    fn join(&mut self, number: usize) -> Result<(), ApplyError> {
        let worker = worker_id(number);
        self.apply(&Change::RegisterWorker(Registration {
            address: worker.as_str().to_owned(),
            worker,
            session: session_of(number),
            resumes: None,
            process: None,
            replaces: Replaces::default(),
            version: "1.0".to_owned(),
            labels: [(ZONE_LABEL.to_owned(), (number % ZONES).to_string())].into(),
            plugins: vec![Plugin {
                class: CLASS.to_owned(),
                aliases: Vec::new(),
                kind: PluginKind::Source,
                version: "1.0".to_owned(),
                implementation: None,
                has_ordered_copies: false,
            }],
            held: Vec::new(),
        }))
    }

    fn lose(&mut self, number: usize) -> Result<(), ApplyError> {
        let worker = worker_id(number);
        self.apply(&Change::RemoveWorker {
            from: Reporter {
                worker,
                session: session_of(number),
            },
            reason: RemovalReason::LeaseExpired,
        })
    }

    /// Submits task configurations on behalf of each connector instance.
    fn make_tasks(&mut self) -> Result<(), ApplyError> {
        let names: Vec<ConnectorName> = self.state.list().cloned().collect();
        for name in names {
            let unit = self.state.unit(&UnitId::Connector(name.clone()));
            let (holder, epoch) = unit
                .and_then(|unit| Some((unit.holder.as_ref()?, unit.epoch)))
                .expect("every instance was assigned");
            let from = Reporter {
                worker: holder.worker.clone(),
                session: holder.session.clone(),
            };
            self.apply(&Change::PutTaskConfigs {
                from,
                connector: name,
                epoch,
                configs: vec![Arc::clone(&self.config); TASKS_EACH],
            })?;
        }
        Ok(())
    }

    /// Replaces the loads. `cores` gives the load of each task by its position in the cluster.
    fn record_loads(&mut self, cores: impl Fn(u32) -> f64) {
        let mut loads = Loads::default();
        // A load is known after three samples.
        for _ in 0..3 {
            let tasks = self
                .state
                .list()
                .flat_map(|name| (0..).take(TASKS_EACH).map(move |task| UnitId::task(name, task)));
            let usages = (0..).map(|number| Usage {
                cpu_cores: cores(number),
                ..Usage::default()
            });
            loads.record(&self.state, tasks.zip(usages));
        }
        self.loads = Some(loads);
    }

    fn policy(&self) -> Policy<'_> {
        Policy {
            zone_label: self.loads.as_ref().map(|_| ZONE_LABEL),
            loads: self.loads.as_ref(),
            tolerance: Some(Tolerance::Wide),
        }
    }

    fn obey_plan(&mut self) -> Result<(), ApplyError> {
        let changes = plan_with(&self.state, &self.live(), self.policy());
        changes.iter().try_for_each(|change| self.apply(change))
    }

    fn live(&self) -> LiveWorkers {
        self.state.workers().keys().cloned().collect()
    }

    fn time_to_plan(&self) -> Duration {
        let live = self.live();
        let mut runs: Vec<Duration> = (0..RUNS)
            .map(|_| {
                let begin = Instant::now();
                drop(plan_with(&self.state, &live, self.policy()));
                begin.elapsed()
            })
            .collect();
        runs.sort_unstable();
        runs[RUNS / 2]
    }
}

fn worker_id(number: usize) -> WorkerId {
    WorkerId::new(format!("worker-{number}:8083"))
}

fn session_of(number: usize) -> SessionId {
    SessionId::new(format!("session-{number}"))
}
