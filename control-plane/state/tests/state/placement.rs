//! Placement of units on workers.

use std::collections::BTreeMap;

use towpath_state::{Change, LiveWorkers, MAX_MOVES_IN_FLIGHT, plan};
use towpath_types::{UnitId, UnitState};

use crate::cluster::{Cluster, SOURCE, instance, name, task};

const OTHER: &str = "org.example.Other";

fn tasks_by_worker(cluster: &Cluster) -> BTreeMap<String, usize> {
    cluster
        .state
        .workers()
        .keys()
        .map(|worker| {
            let units = cluster.state.desired_units(worker);
            let tasks = units
                .iter()
                .filter(|desired| desired.task_config.is_some())
                .count();
            (worker.to_string(), tasks)
        })
        .collect()
}

fn owners(cluster: &Cluster, connector: &str, tasks: u32) -> Vec<String> {
    (0..tasks)
        .map(|number| cluster.owner(&task(connector, number)).unwrap().to_owned())
        .collect()
}

#[test]
fn three_tasks_over_two_workers_are_spread() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 3);
    let mut counts: Vec<usize> = tasks_by_worker(&cluster).into_values().collect();
    counts.sort_unstable();
    assert_eq!(counts, [1, 2]);
}

#[test]
fn tasks_of_one_connector_go_to_different_workers() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("one", 1);
    cluster.running("two", 2);
    let owners = owners(&cluster, "two", 2);
    assert_ne!(owners[0], owners[1]);
}

#[test]
fn unit_stays_unassigned_until_a_worker_with_its_plugin_joins() {
    let mut cluster = Cluster::with_workers(2);
    cluster.put("orders", &[("connector.class", OTHER)]).unwrap();
    cluster.settle();
    assert_eq!(cluster.owner(&instance("orders")), None);
    cluster.join_with("w3", &[SOURCE, OTHER]);
    cluster.settle();
    assert_eq!(cluster.owner(&instance("orders")), Some("w3"));
    assert_eq!(cluster.owner(&task("orders", 0)), Some("w3"));
}

#[test]
fn plugin_is_found_by_alias_ignoring_surrounding_whitespace() {
    let mut cluster = Cluster::with_workers(1);
    cluster
        .put("orders", &[("connector.class", " FileSource ")])
        .unwrap();
    cluster.settle();
    assert_eq!(cluster.owner(&instance("orders")), Some("w1"));
}

#[test]
fn class_change_moves_the_connector_to_a_worker_with_the_plugin() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    cluster.join_with("w2", &[OTHER]);
    cluster.put("orders", &[("connector.class", OTHER)]).unwrap();
    cluster.settle();
    assert_eq!(cluster.owner(&instance("orders")), Some("w2"));
    assert_eq!(cluster.owner(&task("orders", 0)), Some("w2"));
}

#[test]
fn failover_moves_only_the_units_of_the_dead_worker() {
    let mut cluster = Cluster::with_workers(3);
    for number in 0..6 {
        cluster.running(&format!("c{number}"), 3);
    }
    let units = |cluster: &Cluster| -> BTreeMap<UnitId, String> {
        let all = cluster
            .state
            .workers()
            .keys()
            .flat_map(|worker| cluster.state.desired_units(worker));
        all.map(|desired| {
            (
                desired.unit.clone(),
                cluster.owner(&desired.unit).unwrap().to_owned(),
            )
        })
        .collect()
    };
    let before = units(&cluster);
    cluster.remove("w2");
    cluster.settle();
    let after = units(&cluster);
    assert_eq!(after.len(), before.len());
    for (unit, worker) in &before {
        assert!(
            worker == "w2" || after[unit] == *worker,
            "{unit} had no reason to move"
        );
    }
    assert_eq!(
        tasks_by_worker(&cluster).into_values().collect::<Vec<_>>(),
        [9, 9]
    );
}

#[test]
fn rebalance_to_a_new_worker_limits_the_moves_in_flight() {
    let mut cluster = Cluster::with_workers(1);
    for number in 0..40 {
        cluster.put(&format!("c{number}"), &[("tasks.max", "4")]).unwrap();
    }
    cluster.settle();
    cluster.join("w2");
    let mut most = 0;
    for _ in 0..100 {
        cluster.reconcile();
        most = most.max(cluster.state.leaving().len());
        assert!(
            cluster.plan().is_empty(),
            "what has been asked for is not asked for again"
        );
        cluster.obey(&"w1".into());
        cluster.obey(&"w2".into());
    }
    assert_eq!(most, MAX_MOVES_IN_FLIGHT);
    assert_eq!(
        tasks_by_worker(&cluster).into_values().collect::<Vec<_>>(),
        [80, 80]
    );
    for number in 0..40 {
        let connector = format!("c{number}");
        let owners = owners(&cluster, &connector, 4);
        assert_eq!(
            owners.iter().filter(|owner| *owner == "w1").count(),
            2,
            "{connector} is spread"
        );
    }
}

#[test]
fn deleting_connectors_does_not_move_other_units() {
    let mut cluster = Cluster::with_workers(2);
    for number in 0..52 {
        cluster.put(&format!("c{number}"), &[("tasks.max", "1")]).unwrap();
    }
    cluster.settle();
    // Keep two connectors whose tasks are on the same worker.
    let owner =
        |cluster: &Cluster, number| cluster.owner(&task(&format!("c{number}"), 0)).unwrap().to_owned();
    let first = owner(&cluster, 0);
    let stay: Vec<usize> = (0..52)
        .filter(|number| owner(&cluster, *number) == first)
        .take(2)
        .collect();
    let units: Vec<UnitId> = stay
        .iter()
        .flat_map(|number| [instance(&format!("c{number}")), task(&format!("c{number}"), 0)])
        .collect();
    let epochs: Vec<_> = units.iter().map(|unit| cluster.epoch(unit)).collect();
    for number in (0..52).filter(|number| !stay.contains(number)) {
        let name = name(&format!("c{number}"));
        cluster.must(Change::delete(name));
        cluster.settle();
    }
    for (unit, epoch) in units.iter().zip(epochs) {
        assert_eq!(cluster.epoch(unit), epoch, "{unit} was stopped");
    }
    // New tasks fill the gap.
    cluster.running("next", 2);
    assert_eq!(
        tasks_by_worker(&cluster).into_values().collect::<Vec<_>>(),
        [2, 2]
    );
}

#[test]
fn large_task_count_imbalance_is_reduced() {
    let mut cluster = Cluster::with_workers(2);
    for number in 0..60 {
        cluster.put(&format!("c{number}"), &[("tasks.max", "1")]).unwrap();
    }
    cluster.settle();
    for number in 0..60 {
        let connector = format!("c{number}");
        if cluster.owner(&task(&connector, 0)) == Some("w2") {
            cluster.must(Change::delete(name(&connector)));
        }
    }
    assert_eq!(tasks_by_worker(&cluster)["w2"], 0);
    cluster.settle();
    assert_eq!(
        tasks_by_worker(&cluster).into_values().collect::<Vec<_>>(),
        [22, 8],
        "and no further: each move is a pause"
    );
    cluster.join("w3");
    cluster.settle();
    let joined = tasks_by_worker(&cluster)["w3"];
    assert!(
        (9..=10).contains(&joined),
        "one that joins gets its share: {joined}"
    );
}

#[test]
fn moved_unit_starts_only_after_the_old_worker_confirms_the_stop() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("a", 2);
    cluster.join("w2");
    cluster.reconcile();
    let moving = cluster
        .state
        .leaving()
        .next()
        .map(|(unit, _)| unit.clone())
        .unwrap();
    assert_eq!(cluster.owner(&moving), None);
    cluster.reconcile();
    assert_eq!(cluster.owner(&moving), None, "w1 has not confirmed");
    cluster.obey(&"w1".into());
    cluster.reconcile();
    assert_eq!(cluster.owner(&moving), Some("w2"));
    cluster.settle();
    assert_eq!(cluster.unit_state(&moving), Some(UnitState::Running));
}

#[test]
fn unresponsive_worker_keeps_its_units_but_gets_no_new_ones() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 4);
    let live: LiveWorkers = std::iter::once("w2".into()).collect();
    assert_eq!(plan(&cluster.state, &live), []);
    cluster.put("more", &[]).unwrap();
    for change in plan(&cluster.state, &live) {
        cluster.must(change);
    }
    assert_eq!(cluster.owner(&instance("more")), Some("w2"));
}

#[test]
fn draining_worker_is_emptied_once_another_worker_is_available() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 3);
    cluster.must(Change::SetDraining {
        worker: "w1".into(),
        draining: true,
        process: None,
    });
    cluster.settle();
    assert_eq!(tasks_by_worker(&cluster)["w1"], 3, "there is nobody else");
    cluster.join("w2");
    cluster.settle();
    assert_eq!(cluster.state.desired_units(&"w1".into()), []);
    assert_eq!(tasks_by_worker(&cluster)["w2"], 3);
    cluster.must(Change::SetDraining {
        worker: "w1".into(),
        draining: false,
        process: None,
    });
    cluster.settle();
    assert_eq!(tasks_by_worker(&cluster)["w1"], 1);
}

#[test]
fn draining_worker_releases_one_unit_at_a_time() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 6);
    let held = cluster.state.desired_units(&"w1".into()).len();
    cluster.must(Change::SetDraining {
        worker: "w1".into(),
        draining: true,
        process: None,
    });
    for left in (0..held).rev() {
        cluster.reconcile();
        assert_eq!(cluster.state.leaving().len(), 1);
        assert_eq!(cluster.state.desired_units(&"w1".into()).len(), left);
        assert_eq!(
            cluster.plan(),
            [],
            "the next one waits until this one is let go of"
        );
        cluster.obey(&"w1".into());
        cluster.reconcile();
        cluster.obey(&"w2".into());
    }
    cluster.settle();
    assert_eq!(tasks_by_worker(&cluster)["w2"], 6);
}

#[test]
fn moving_unit_is_reassigned_if_its_destination_worker_dies() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 2);
    cluster.join("w2");
    cluster.reconcile();
    assert_eq!(cluster.state.leaving().len(), 1);
    cluster.remove("w2");
    cluster.settle();
    assert_eq!(tasks_by_worker(&cluster)["w1"], 2);
}
