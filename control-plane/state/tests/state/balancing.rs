//! Placement by measured load and by zone, and pins.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use towpath_state::{
    Change, ClusterState, EventKind, Loads, MAX_MOVES_IN_FLIGHT, Pace, Pin, Policy, Usage, plan_with,
};
use towpath_types::{UnitId, WorkerId};

use crate::cluster::{Cluster, SOURCE, registration, task};

/// A cluster with what its leader keeps in memory.
#[derive(Default)]
struct Led {
    cluster: Cluster,
    /// The true load of each task, in cores. Empty if tasks are balanced by count.
    cores: BTreeMap<UnitId, f64>,
    zone_label: Option<&'static str>,
    loads: Loads,
    pace: Pace,
    random: u64,
}

impl Led {
    /// Runs one single-task connector for each load on three workers, placed by count.
    fn with_loads(cores: &[f64], seed: u64) -> Self {
        let mut led = Self {
            cluster: Cluster::with_workers(3),
            random: seed,
            ..Self::default()
        };
        let mut cores = cores.to_vec();
        cores.sort_by_cached_key(|_| led.random().to_bits());
        for (number, cores) in cores.into_iter().enumerate() {
            let name = format!("c{number:02}");
            led.cluster.put(&name, &[]).unwrap();
            led.cores.insert(task(&name, 0), cores);
        }
        led.cluster.settle();
        led
    }

    fn with_zones(zones: &[&str]) -> Self {
        let mut led = Self {
            zone_label: Some("zone"),
            ..Self::default()
        };
        for (number, zone) in (1..).zip(zones) {
            led.join(&format!("w{number}"), zone);
        }
        led
    }

    fn join(&mut self, worker: &str, zone: &str) {
        let mut registration = registration(worker, worker, &[SOURCE]);
        registration.labels.insert("zone".to_owned(), zone.to_owned());
        self.cluster.must(Change::RegisterWorker(registration));
    }

    /// Returns a number from 0 to 1.
    fn random(&mut self) -> f64 {
        self.random =
            (self.random.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 40) as f64 / f64::from(1 << 24)
    }

    /// Measures with an error of up to 15% and rebalances when that is due. Returns the number of moves.
    fn run(&mut self, rounds: usize) -> usize {
        let mut total = 0;
        for _ in 0..rounds {
            let mut samples = Vec::new();
            for (unit, cores) in self.cores.clone() {
                let usage = Usage {
                    cpu_cores: cores * (0.85 + 0.3 * self.random()),
                    ..Usage::default()
                };
                samples.push((unit, usage));
            }
            self.loads.record(&self.cluster.state, samples);
            if let Some(tolerance) = self.pace.next_round(self.cluster.state.workers().len()) {
                let moves = self.settle(Some(tolerance));
                assert!(moves <= MAX_MOVES_IN_FLIGHT);
                self.pace.checked(moves);
                total += moves;
            }
        }
        total
    }

    /// Plans and obeys until nothing is left to do. Returns the number of moves.
    fn settle(&mut self, mut tolerance: Option<towpath_state::Tolerance>) -> usize {
        let mut moves = 0;
        for _ in 0..100 {
            let policy = Policy {
                zone_label: self.zone_label,
                loads: (!self.cores.is_empty()).then_some(&self.loads),
                tolerance: tolerance.take(),
            };
            let changes = plan_with(&self.cluster.state, &self.cluster.live(), policy);
            if changes.is_empty() {
                return moves;
            }
            for change in changes {
                if let Change::UnassignUnits { revocations, .. } = &change {
                    moves += revocations.len();
                }
                self.cluster.must(change);
            }
            for worker in self.cluster.state.workers().keys().cloned().collect::<Vec<_>>() {
                self.cluster.obey(&worker);
            }
        }
        panic!("placement does not come to rest");
    }

    fn change_leader(&mut self) {
        self.cluster.state = ClusterState::decode(&self.cluster.state.encode()).unwrap();
        (self.loads, self.pace) = Default::default();
    }

    /// Returns the load of the busiest worker relative to the mean, and its number of tasks.
    fn busiest(&self) -> (f64, usize) {
        let state = &self.cluster.state;
        let of_worker = |worker| {
            let loads = state
                .units_of(worker)
                .iter()
                .filter_map(|unit| self.cores.get(unit));
            (loads.clone().sum::<f64>(), loads.count())
        };
        let workers = state.workers().keys().map(of_worker);
        let (load, tasks) = workers.max_by(|one, other| one.0.total_cmp(&other.0)).unwrap();
        let mean = self.cores.values().sum::<f64>() / state.workers().len() as f64;
        (load / mean, tasks)
    }

    fn tasks_by_zone(&self, connector: &str) -> Vec<usize> {
        let state = &self.cluster.state;
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for (id, worker) in state.workers() {
            let is_its_task =
                |unit: &&UnitId| unit.task_number().is_some() && unit.connector_name().as_str() == connector;
            *zones.entry(&worker.labels["zone"]).or_default() +=
                state.units_of(id).iter().filter(is_its_task).count();
        }
        zones.into_values().collect()
    }

    fn move_reasons(&self) -> Vec<String> {
        let events = self.cluster.state.events();
        let moved = events.iter().filter(|event| event.kind == EventKind::Moved);
        moved
            .map(|event| event.reason.as_deref().unwrap_or_default().to_owned())
            .collect()
    }

    fn pin(&mut self, unit: &UnitId, worker: Option<&str>) {
        let pin = worker.map(|worker| Pin {
            worker: worker.into(),
            reason: "requested by alice".into(),
        });
        self.cluster.must(Change::SetPin {
            unit: unit.clone(),
            pin,
        });
    }
}

/// Thirty loads, of which `heavy` are a hundred times the others.
fn two_sizes(heavy: usize) -> Vec<f64> {
    (0..30)
        .map(|task| if task < heavy { 0.5 } else { 0.005 })
        .collect()
}

fn assert_balanced_for_good(cores: &[f64], seeds: RangeInclusive<u64>) {
    for seed in seeds {
        let mut led = Led::with_loads(cores, seed);
        led.run(90);
        let (busiest, tasks) = led.busiest();
        assert!(
            busiest <= 1.25 || tasks == 1,
            "seed {seed}: {busiest} with {tasks} tasks"
        );
        // A worker that begins just below the threshold may cross it late, but no rebalance is followed by another.
        let had_moved = !led.move_reasons().is_empty();
        let mut later = led.run(120);
        led.change_leader();
        later += led.settle(None) + led.run(120);
        assert!(later == 0 || !had_moved, "seed {seed}: {later} more moves");
        assert!(led.move_reasons().iter().all(|reason| reason.contains("load")));
    }
}

#[test]
fn tasks_of_mixed_sizes_reach_a_stable_balance() {
    let geometric: Vec<f64> = (0..30)
        .map(|task| 0.005 * 100_f64.powf(f64::from(task) / 29.0))
        .collect();
    assert_balanced_for_good(&geometric, 1..=10);
}

#[test]
fn few_heavy_tasks_among_light_ones_reach_a_stable_balance() {
    for heavy in [1, 2, 3, 6, 9] {
        assert_balanced_for_good(&two_sizes(heavy), 1..=3);
    }
}

#[test]
fn light_tasks_are_moved_to_make_room_for_a_heavy_task() {
    let mut led = Led::with_loads(&[0.05; 22], 1);
    let units: Vec<UnitId> = led.cores.keys().cloned().collect();
    for (number, unit) in units.iter().enumerate() {
        led.pin(
            unit,
            Some(if number < 2 {
                "w1"
            } else {
                ["w2", "w3"][number % 2]
            }),
        );
    }
    led.settle(None);
    for (number, unit) in units.iter().enumerate() {
        led.pin(unit, None);
        led.cores
            .insert(unit.clone(), if number < 2 { 0.5 } else { 0.05 });
    }
    assert!(led.busiest().0 > 1.49, "and no single move helps");
    led.run(30);
    assert!(led.busiest().0 < 1.25);
}

#[test]
fn a_lost_workers_tasks_go_to_the_workers_with_the_least_load() {
    let mut led = Led::with_loads(&two_sizes(1), 1);
    led.run(30);
    let heavy = led
        .cores
        .iter()
        .find(|(_, cores)| **cores > 0.1)
        .unwrap()
        .0
        .clone();
    let holder = led.cluster.owner(&heavy).unwrap().to_owned();
    led.cluster.remove(if holder == "w1" { "w2" } else { "w1" });
    led.settle(None);
    assert_eq!(led.busiest().1, 1);
}

#[test]
fn bytes_and_memory_count_as_load() {
    for usage in [(5e7, 0.0), (0.0, 2e9)] {
        let usage = Usage {
            cpu_cores: 0.0,
            bytes_per_second: usage.0,
            memory_bytes: usage.1,
        };
        let mut led = Led::with_loads(&[0.0; 6], 1);
        let heavy = led.cluster.state.units_of(&WorkerId::new("w1")).clone();
        for _ in 0..3 {
            let sample = |unit: &UnitId| {
                (
                    unit.clone(),
                    if heavy.contains(unit) {
                        usage
                    } else {
                        Usage::default()
                    },
                )
            };
            led.loads.record(&led.cluster.state, led.cores.keys().map(sample));
        }
        assert_eq!(led.settle(Some(towpath_state::Tolerance::Wide)), 1);
    }
}

#[test]
fn tasks_are_spread_across_zones_of_different_sizes() {
    let mut led = Led::with_zones(&["a", "a", "a", "a", "a", "b"]);
    for connector in 0..12 {
        led.cluster
            .put(&format!("c{connector}"), &[("tasks.max", "4")])
            .unwrap();
    }
    assert_eq!(led.settle(None), 0);
    assert_eq!(led.tasks_by_zone("c7"), [2, 2]);
    led.join("w7", "c");
    led.settle(None);
    for connector in 0..12 {
        let mut counts = led.tasks_by_zone(&format!("c{connector}"));
        counts.sort_unstable();
        assert_eq!(counts, [1, 1, 2]);
    }
    assert!(
        led.move_reasons()
            .iter()
            .any(|reason| reason.ends_with("zone \"c\" had 0"))
    );
}

#[test]
fn disconnected_worker_tasks_still_count_towards_zone_balance() {
    let mut led = Led::with_zones(&["a", "b"]);
    led.cluster.put("c", &[("tasks.max", "4")]).unwrap();
    led.settle(None);
    led.join("w3", "a");
    led.cluster.must(Change::UnassignUnits {
        revocations: Vec::new(),
        settled: vec!["w3".into()],
    });
    let live = ["w2", "w3"].map(WorkerId::new).into_iter().collect();
    let policy = Policy {
        zone_label: Some("zone"),
        ..Policy::default()
    };
    assert_eq!(plan_with(&led.cluster.state, &live, policy), []);
}

#[test]
fn load_balancing_keeps_tasks_spread_across_zones() {
    let mut led = Led::with_zones(&["a", "a", "b"]);
    led.cluster.put("c", &[("tasks.max", "8")]).unwrap();
    led.cores = (0..8).map(|number| (task("c", number), 0.1)).collect();
    led.settle(None);
    assert_eq!(led.run(30), 0);
    assert_eq!(led.tasks_by_zone("c"), [4, 4]);
}

#[test]
fn rebalance_does_not_move_pinned_tasks() {
    let mut led = Led::with_loads(&[0.1; 30], 1);
    let units: Vec<UnitId> = led.cores.keys().cloned().collect();
    let revision = led.cluster.state.revision();
    units.iter().for_each(|unit| led.pin(unit, Some("w1")));
    assert_eq!(led.cluster.state.revision(), revision, "a pin raises no revision");
    assert_eq!(led.settle(None), 20);
    assert_eq!(led.move_reasons(), ["requested by alice"; 20]);
    led.change_leader();
    assert_eq!(led.cluster.plan(), []);
    assert_eq!(led.run(30), 0);
    units.iter().for_each(|unit| led.pin(unit, None));
    assert!(led.run(30) > 0);
}

#[test]
fn a_pinned_task_fails_over_and_returns() {
    let mut led = Led::with_zones(&["a", "a"]);
    let unit = task("c", 0);
    led.cluster.running("c", 1);
    led.pin(&unit, Some("w2"));
    led.settle(None);
    led.cluster.remove("w2");
    led.settle(None);
    assert_eq!(led.cluster.owner(&unit), Some("w1"));
    assert!(led.move_reasons().contains(&"that worker is gone".to_owned()));
    led.join("w2", "a");
    led.settle(None);
    assert_eq!(led.cluster.owner(&unit), Some("w2"));
}
