//! Connectors that crash their workers, and workers that die for other reasons.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_state::{
    Change, ClusterState, CrashTimers, EventKind, OffsetChange, OffsetCommit, RemovalReason, RestartFilter,
    RestartScope, SourceOffset, SourcePartition,
};
use towpath_types::{Epoch, Protocol, TargetState, UnitId, UnitState, WorkerId};

use crate::cluster::{Cluster, SOURCE, instance, name, registration, task};

/// How the control plane learns of a crash.
#[derive(Debug, Clone, Copy)]
enum Detection {
    /// The worker is removed, and returns after this many seconds.
    Removal(u64),
    /// The worker's next process registers first.
    Restart,
}

/// A cluster with a clock in seconds, whose workers are restarted when they die.
struct World {
    cluster: Cluster,
    timers: CrashTimers,
    now: u64,
    detection: Detection,
    /// The connectors whose task 0 crashes its worker, each with the seconds that this takes.
    culprits: BTreeMap<String, u64>,
    /// A worker that crashes a second after it gets any unit, but survives while idle.
    faulty_worker: Option<WorkerId>,
    started: BTreeMap<(UnitId, Epoch), u64>,
    /// When each dead worker returns.
    returns: BTreeMap<String, u64>,
    processes: u32,
    crashes: usize,
}

impl World {
    /// Starts the connectors `c0`, `c1` and so on.
    fn new(workers: usize, connectors: usize, tasks: usize, detection: Detection) -> Self {
        let mut world = Self {
            cluster: Cluster::default(),
            timers: CrashTimers::default(),
            now: 0,
            detection,
            culprits: BTreeMap::new(),
            faulty_worker: None,
            started: BTreeMap::new(),
            returns: BTreeMap::new(),
            processes: 0,
            crashes: 0,
        };
        let to = Protocol::CURRENT;
        world.cluster.must(Change::RaiseProtocol { to });

        for number in 0..workers {
            world.start(&format!("w{number}"));
        }
        for number in 0..connectors {
            world.cluster.running(&format!("c{number}"), tasks);
        }
        world
    }

    /// Returns a cluster in which `c0` has become FAILED.
    fn with_failed_culprit() -> Self {
        let mut world = Self::new(1, 2, 1, Detection::Restart);
        world.culprits.insert("c0".to_owned(), 1);
        world.run_until_failed();
        world
    }

    fn start(&mut self, worker: &str) {
        self.processes += 1;
        let mut registration = registration(worker, &format!("s{}", self.processes), &[SOURCE]);
        registration.process = Some(format!("p{}", self.processes).into());
        self.cluster.must(Change::RegisterWorker(registration));
    }

    fn crash(&mut self, worker: &str) {
        self.crashes += 1;
        println!(
            "{} s: {worker} crashes without {:?}",
            self.now,
            self.not_running()
        );
        match self.detection {
            Detection::Removal(seconds) => {
                let from = self.cluster.reporter(worker);
                let reason = RemovalReason::Crashed;
                self.cluster.must(Change::RemoveWorker { from, reason });
                self.returns.insert(worker.to_owned(), self.now + seconds);
            }
            Detection::Restart => self.start(worker),
        }
        self.cluster.settle();
    }

    fn tick(&mut self) {
        self.now += 1;
        let now = self.now;
        if let Some(worker) = self.faulty_worker.clone()
            && !self.cluster.state.units_of(&worker).is_empty()
        {
            self.crash(worker.as_str());
        }

        let due: Vec<_> = self.returns.extract_if(.., |_, at| *at <= now).collect();
        for (worker, _) in due {
            self.start(&worker);
        }

        let live = self.cluster.live();
        let second = Duration::from_secs(1);
        for change in self.timers.advance(&self.cluster.state, &live, second) {
            self.cluster.must(change);
        }
        self.cluster.settle();

        for (culprit, seconds) in self.culprits.clone() {
            let unit = task(&culprit, 0);
            let Some(worker) = self.cluster.owner(&unit).map(str::to_owned) else {
                continue;
            };
            let epoch = self.cluster.epoch(&unit);
            if now >= *self.started.entry((unit, epoch)).or_insert(now) + seconds {
                self.crash(&worker);
            }
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.tick();
        }
    }

    /// Runs until all culprits are FAILED and all other connectors run. No other connector may ever be FAILED.
    fn run_until_failed(&mut self) {
        let culprits: Vec<String> = self.culprits.keys().cloned().collect();
        let connectors = self.cluster.state.list().len();
        let workers = self.cluster.state.workers().len();
        let case = format!(
            "{:?} of {connectors} on {workers} workers, {:?}",
            self.culprits, self.detection
        );

        for _ in 0..3_600 {
            self.tick();
            let failed = self.failed();
            assert!(
                failed.iter().all(|name| culprits.contains(name)),
                "{failed:?}: {case}"
            );
            if failed == culprits && self.not_running() == culprits {
                return;
            }
        }
        panic!("not contained after {} crashes: {case}", self.crashes);
    }

    fn connectors_with(&self, is_wanted: impl Fn(Option<UnitState>) -> bool) -> Vec<String> {
        let names = self.cluster.state.list().map(ToString::to_string);
        names
            .filter(|name| {
                let units = [instance(name), task(name, 0)];
                units.iter().any(|unit| is_wanted(self.cluster.unit_state(unit)))
            })
            .collect()
    }

    fn failed(&self) -> Vec<String> {
        self.connectors_with(|state| state == Some(UnitState::Failed))
    }

    fn not_running(&self) -> Vec<String> {
        self.connectors_with(|state| state != Some(UnitState::Running))
    }

    fn kill_worker_of(&mut self, unit: &UnitId) {
        let worker = self.cluster.owner(unit).expect("it runs").to_owned();
        self.crash(&worker);
    }
}

const NONE: [&str; 0] = [];

#[test]
fn only_the_connector_that_crashes_workers_fails() {
    let clusters = [
        (1, Detection::Restart),
        (1, Detection::Removal(40)),
        (2, Detection::Restart),
        (2, Detection::Removal(1)),
        (3, Detection::Restart),
        (3, Detection::Removal(1)),
        (3, Detection::Removal(40)),
    ];
    for (workers, detection) in clusters {
        for (connectors, culprit) in [(1, "c0"), (2, "c0"), (2, "c1"), (8, "c0"), (8, "c5"), (8, "c7")] {
            for seconds in [0, 3, 20] {
                let mut world = World::new(workers, connectors, 2, detection);
                world.culprits.insert(culprit.to_owned(), seconds);
                world.run_until_failed();

                // Nine crashes confirm the culprit, and each halving of the suspects takes at most two more.
                let most = 9 + 2 * connectors.ilog2() as usize;
                let case = format!("{workers} {detection:?} {connectors} {culprit} {seconds}");
                assert!(world.crashes <= most, "{} crashes: {case}", world.crashes);
            }
        }
    }
}

#[test]
fn two_culprits_both_fail() {
    for (workers, detection) in [(1, Detection::Restart), (3, Detection::Removal(5))] {
        for seconds in [0, 3, 10] {
            let mut world = World::new(workers, 4, 1, detection);
            world.culprits.insert("c0".to_owned(), 3);
            world.culprits.insert("c3".to_owned(), seconds);
            world.run_until_failed();
        }
    }
}

#[test]
fn failed_status_names_the_workers_and_survives_a_snapshot() {
    let world = World::with_failed_culprit();

    let state = ClusterState::decode(&world.cluster.state.encode()).unwrap();
    assert!(state == world.cluster.state);
    let trace = state.status("c0").unwrap().tasks[0].1.trace.clone().unwrap();
    assert!(trace.contains("most recently w0:8083, w0:8083"), "{trace}");

    let events = state.events_of(&name("c0"));
    assert_eq!(events.last().unwrap().kind, EventKind::Failed);
}

#[test]
fn failed_connector_is_retried_ever_less_often_and_runs_once_the_cause_is_gone() {
    let mut world = World::with_failed_culprit();
    let before = world.crashes;
    world.run(3_600);
    assert_eq!(world.crashes - before, 3, "after 1, 4 and 15 minutes");
    assert_eq!(world.not_running(), ["c0"]);

    world.culprits.clear();
    world.run(3_600);
    assert_eq!(world.not_running(), NONE);

    world.kill_worker_of(&task("c0", 0));
    assert_eq!(world.not_running(), NONE, "the crashes are forgotten");
}

#[test]
fn restart_retries_at_once_and_costs_one_worker() {
    let mut world = World::with_failed_culprit();
    let before = world.crashes;
    world.cluster.must(Change::RestartUnits {
        name: name("c0"),
        scope: RestartScope::ConnectorAndTasks,
        filter: RestartFilter::OnlyFailed,
    });
    world.cluster.settle();
    assert_eq!(world.not_running(), NONE);

    world.run(30);
    assert_eq!(world.crashes - before, 1);
    assert_eq!(world.failed(), ["c0"]);
}

#[test]
fn changed_configuration_retries_the_tasks_only_with_their_new_configurations() {
    let mut world = World::with_failed_culprit();
    let cluster = &mut world.cluster;
    cluster.put("c0", &[("tasks.max", "1")]).unwrap();
    assert_eq!(cluster.plan(), [], "the configuration is the same");

    cluster
        .put("c0", &[("tasks.max", "1"), ("fixed", "yes")])
        .unwrap();
    cluster.reconcile();
    assert_eq!(cluster.owner(&instance("c0")), Some("w0"));
    assert_eq!(cluster.owner(&task("c0", 0)), None);

    cluster.settle();
    assert_eq!(world.not_running(), NONE);
}

#[test]
fn failed_connector_can_be_stopped_to_change_its_offsets() {
    let mut world = World::with_failed_culprit();
    let cluster = &mut world.cluster;
    cluster.target("c0", TargetState::Stopped);
    cluster.settle();
    assert_eq!(cluster.unit_state(&instance("c0")), Some(UnitState::Stopped));
    assert_eq!(cluster.state.check_offsets_can_change(&name("c0")), Ok(()));
}

#[test]
fn stale_plan_does_not_start_a_withheld_unit() {
    let mut world = World::with_failed_culprit();
    world.cluster.assign(task("c0", 0), "w0");
    assert_eq!(world.cluster.owner(&task("c0", 0)), None);
}

#[test]
fn two_crashes_in_a_row_and_any_number_of_rare_ones_delay_nothing() {
    let mut world = World::new(3, 2, 3, Detection::Removal(1));
    for _ in 0..10 {
        for _ in 0..2 {
            world.kill_worker_of(&task("c0", 0));
            assert_eq!(world.not_running(), NONE);
            world.run(1);
        }
        world.run(31);
    }
}

#[test]
fn kills_at_any_steady_rate_fail_nothing_and_all_runs_soon_after_the_last() {
    for (workers, connectors) in [(1, 1), (1, 8), (3, 8)] {
        for interval in [2, 5, 12, 25] {
            let mut world = World::new(workers, connectors, 2, Detection::Removal(1));
            for kill in 0..20 {
                world.run(interval);
                world.crash(&format!("w{}", kill % workers));
                assert_eq!(world.failed(), NONE, "{workers} {connectors} {interval} {kill}");
            }

            world.run(35);
            assert_eq!(world.not_running(), NONE, "{workers} {connectors} {interval}");
        }
    }
}

#[test]
fn silent_workers_count_against_no_connector() {
    let mut world = World::new(8, 1, 1, Detection::Restart);
    for _ in 0..7 {
        let worker = world.cluster.owner(&task("c0", 0)).unwrap().to_owned();
        world.cluster.remove(&worker);
        world.cluster.settle();
        assert_eq!(world.not_running(), NONE);
    }
}

#[test]
fn workers_that_die_together_count_once() {
    let mut world = World::new(6, 1, 6, Detection::Restart);
    for number in 0..5 {
        let from = world.cluster.reporter(&format!("w{number}"));
        let reason = RemovalReason::Crashed;
        world.cluster.must(Change::RemoveWorker { from, reason });
    }
    world.cluster.settle();
    assert_eq!(world.cluster.state.units_of(&WorkerId::new("w5")).len(), 7);
}

#[test]
fn worker_that_dies_under_any_unit_delays_no_connector() {
    for detection in [Detection::Restart, Detection::Removal(2)] {
        for (workers, connectors, tasks) in [(2, 1, 4), (2, 8, 1), (3, 2, 6)] {
            let mut world = World::new(workers, connectors, tasks, detection);
            world.faulty_worker = Some(WorkerId::new("w1"));
            for _ in 0..300 {
                world.tick();
                assert_eq!(world.not_running(), NONE, "{detection:?} {workers} {connectors}");
            }
            assert!(world.crashes >= 3);
        }
    }
}

#[test]
fn faulty_worker_and_one_unrelated_crash_fail_no_connector() {
    for detection in [Detection::Restart, Detection::Removal(2)] {
        for seconds in 0..12 {
            let mut world = World::new(2, 1, 4, detection);
            world.faulty_worker = Some(WorkerId::new("w1"));
            world.run(seconds);
            world.crash("w0");
            for _ in 0..200 {
                world.tick();
                assert_eq!(world.failed(), NONE, "{detection:?} {seconds}");
            }
        }
    }
}

#[test]
fn worker_that_keeps_crashing_is_avoided_and_gets_its_share_later() {
    for detection in [Detection::Restart, Detection::Removal(1)] {
        let mut world = World::new(2, 1, 4, detection);
        let worker = WorkerId::new("w1");
        for _ in 0..3 {
            world.crash("w1");
            world.run(2);
        }
        assert_eq!(world.cluster.state.units_of(&worker).len(), 0, "{detection:?}");

        world.run(31);
        assert_eq!(world.cluster.state.units_of(&worker).len(), 2, "{detection:?}");
    }
}

#[test]
fn paused_connector_that_crashes_workers_fails() {
    let mut world = World::new(1, 1, 1, Detection::Restart);
    world.cluster.target("c0", TargetState::Paused);
    world.culprits.insert("c0".to_owned(), 1);
    world.run_until_failed();
}

#[test]
fn failed_connector_is_retried_by_a_resume_but_not_by_a_pause() {
    let mut world = World::with_failed_culprit();
    let before = world.crashes;
    world.cluster.target("c0", TargetState::Paused);
    world.run(30);
    assert_eq!(world.crashes, before);
    assert_eq!(world.failed(), ["c0"]);

    world.cluster.target("c0", TargetState::Running);
    world.cluster.settle();
    assert_eq!(world.not_running(), NONE);
}

#[test]
fn one_long_gap_between_kills_fails_nothing() {
    let mut world = World::new(1, 1, 1, Detection::Restart);
    for gap in [1, 1, 1, 10, 10, 10, 40] {
        world.run(gap);
        world.crash("w0");
        assert_eq!(world.failed(), NONE);
    }
}

#[test]
fn source_that_commits_between_kills_is_not_delayed() {
    let mut world = World::new(1, 1, 1, Detection::Restart);
    let unit = task("c0", 0);
    for position in 0..10 {
        let offset = OffsetChange {
            partition: SourcePartition::parse("{}").unwrap(),
            offset: Some(SourceOffset::parse(format!(r#"{{"position":{position}}}"#)).unwrap()),
        };
        let commits = vec![OffsetCommit {
            unit: unit.clone(),
            epoch: world.cluster.epoch(&unit),
            offsets: vec![offset],
            in_kafka: Vec::new(),
            without_transactions: false,
        }];
        let from = world.cluster.reporter("w0");
        world.cluster.must(Change::CommitOffsets { from, commits });

        world.crash("w0");
        assert_eq!(world.not_running(), NONE);
    }
}

#[test]
fn cluster_with_nodes_of_the_previous_release_records_no_crashes() {
    let mut world = World::new(0, 0, 0, Detection::Restart);
    world.cluster = Cluster::default();
    world.start("w0");
    world.cluster.running("c0", 1);

    for _ in 0..10 {
        world.crash("w0");
        assert_eq!(world.not_running(), NONE);
    }
    let snapshot = String::from_utf8(world.cluster.state.encode()).unwrap();
    assert!(!snapshot.contains("crashes"), "{snapshot}");
}
