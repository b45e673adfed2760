//! Tests of the gate with the real planner and a paused clock.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use towpath_state::{Expect, Plugin, Registration, Replaces, Reporter, UnitReport, plan};
use towpath_types::{ConnectorKind, PluginKind, TargetState};

use super::*;

/// The instances of the connectors `a` to `d` on the worker `old`, and the new worker `new`.
struct Cluster {
    state: ClusterState,
    gate: MoveGate,
    /// Cancelled when `new` has prepared.
    is_prepared: CancellationToken,
}

fn instance(name: &str) -> UnitId {
    UnitId::Connector(ConnectorName::new(name).unwrap())
}

impl Cluster {
    fn with_running(names: &[&str]) -> Self {
        let mut cluster = Self {
            state: ClusterState::new(),
            gate: MoveGate::default(),
            is_prepared: CancellationToken::new(),
        };
        cluster.join("old");
        for name in ["a", "b", "c", "d"] {
            cluster.apply(&Change::PutConnector {
                name: ConnectorName::new(name).unwrap(),
                config: Arc::new([("connector.class", "X")].into_iter().collect()),
                kind: ConnectorKind::Source,
                expect: Expect::Any,
                initial_state: TargetState::Running,
                implementation: None,
                user_state: None,
                difference: None,
            });
        }
        for change in cluster.plan() {
            cluster.apply(&change);
        }

        names.iter().for_each(|name| cluster.report_running(name));
        cluster.join("new");
        cluster
    }

    fn apply(&mut self, change: &Change) {
        self.state.apply(change).unwrap();
    }

    fn join(&mut self, worker: &str) {
        self.apply(&Change::RegisterWorker(Registration {
            worker: WorkerId::new(worker),
            session: SessionId::new(worker),
            resumes: None,
            process: None,
            replaces: Replaces::default(),
            address: worker.to_owned(),
            version: String::new(),
            labels: BTreeMap::new(),
            plugins: vec![Plugin {
                class: "X".to_owned(),
                aliases: Vec::new(),
                kind: PluginKind::Source,
                version: String::new(),
                implementation: None,
                has_ordered_copies: false,
            }],
            held: Vec::new(),
        }));
    }

    fn report_running(&mut self, name: &str) {
        let unit = instance(name);
        let report = UnitReport {
            epoch: self.state.unit(&unit).unwrap().epoch,
            unit,
            state: UnitState::Running,
            trace: None,
            version: None,
        };
        let from = Reporter {
            worker: WorkerId::new("old"),
            session: SessionId::new("old"),
        };
        let reports = vec![report];
        self.apply(&Change::ReportUnitStates { from, reports });
    }

    fn plan(&self) -> Vec<Change> {
        plan(&self.state, &self.state.workers().keys().cloned().collect())
    }

    /// Returns the names of the connectors that may move now.
    fn moves(&mut self, rebalance: Rebalance) -> String {
        let mut changes = self.plan();
        let prepare = |_: &ConnectorName, _: &WorkerId| Some(self.is_prepared.clone().cancelled_owned());
        self.gate.filter(&self.state, &mut changes, rebalance, prepare);

        let moved = revocations(&changes).map(|one| one.unit.connector_name().as_str());
        let moved: String = moved.collect();
        assert_eq!(
            moved.is_empty(),
            changes.is_empty(),
            "the new worker stays unsettled"
        );
        moved
    }

    async fn finish_preparations(&mut self) {
        self.is_prepared.cancel();
        while !self.gate.preparations.is_empty() {
            self.gate.prepared().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn running_unit_moves_once_its_destination_is_prepared() {
    let mut cluster = Cluster::with_running(&["a", "b", "c", "d"]);
    assert_eq!(cluster.moves(Rebalance::ByCount), "");
    assert_eq!(cluster.moves(Rebalance::ByCount), "");
    assert_eq!(cluster.gate.preparations.len(), 2, "each is asked for once");

    cluster.finish_preparations().await;
    assert_eq!(cluster.moves(Rebalance::ByCount), "ab");
}

#[tokio::test(start_paused = true)]
async fn neither_a_silent_destination_nor_a_hanging_start_delays_a_move_forever() {
    for (running, timeout) in [(&["a", "b"][..], PREPARE_TIMEOUT), (&[], START_TIMEOUT)] {
        let mut cluster = Cluster::with_running(running);
        assert_eq!(cluster.moves(Rebalance::ByCount), "");

        tokio::time::advance(timeout - Duration::from_secs(1)).await;
        assert!(cluster.gate.needs_plan());
        assert_eq!(cluster.moves(Rebalance::ByCount), "");

        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(cluster.moves(Rebalance::ByCount), "ab");
    }
}

#[tokio::test(start_paused = true)]
async fn starting_unit_delays_its_own_move_or_a_whole_rebalance_by_load() {
    let mut cluster = Cluster::with_running(&["b"]);
    cluster.moves(Rebalance::ByCount);
    cluster.finish_preparations().await;
    assert_eq!(cluster.moves(Rebalance::ByCount), "b");
    assert_eq!(cluster.moves(Rebalance::ByLoad), "");

    cluster.report_running("a");
    cluster.moves(Rebalance::ByLoad);
    cluster.finish_preparations().await;
    assert_eq!(cluster.moves(Rebalance::ByLoad), "ab");
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_the_destination_but_not_for_a_start() {
    for (running, expected) in [(&["a"][..], ""), (&[], "a")] {
        let mut cluster = Cluster::with_running(running);
        cluster.apply(&Change::SetDraining {
            worker: WorkerId::new("old"),
            draining: true,
            process: None,
        });
        assert_eq!(cluster.moves(Rebalance::ByCount), expected);
    }
}
