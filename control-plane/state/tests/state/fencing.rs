//! Fencing: stale sessions and runs are rejected, and a unit never has two holders.

use towpath_state::{ApplyError, Change, Detail, FenceOrder, Reporter, Revocation, Stale};
use towpath_types::{Epoch, UnitState};

use crate::cluster::{Cluster, config, instance, name, report, task};

fn revoke(cluster: &mut Cluster, unit: towpath_types::UnitId) {
    let worker = cluster.owner(&unit).unwrap().into();
    cluster.must(Change::UnassignUnits {
        revocations: vec![Revocation {
            unit,
            worker,
            to: None,
            reason: None,
        }],
        settled: Vec::new(),
    });
}

#[test]
fn all_commands_from_a_stale_session_are_rejected() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let old = cluster.reporter("w1");
    cluster.join("w1");
    let reports = vec![report(
        task("orders", 0),
        cluster.epoch(&task("orders", 0)),
        UnitState::Failed,
    )];
    let over = ApplyError::SessionOver {
        worker: old.worker.clone(),
        session: old.session.clone(),
    };
    assert_eq!(
        cluster.refusal(Change::ReportUnitStates {
            from: old.clone(),
            reports
        }),
        over
    );
    assert_eq!(
        cluster.refusal(Change::CommitOffsets {
            from: old.clone(),
            commits: Vec::new()
        }),
        over
    );
    assert_eq!(
        cluster.refusal(Change::RecordTopics {
            from: old.clone(),
            topics: Vec::new()
        }),
        over
    );
    let reason = towpath_state::RemovalReason::LeaseExpired;
    assert_eq!(cluster.refusal(Change::RemoveWorker { from: old, reason }), over);
}

#[test]
fn stale_epoch_reports_are_listed_and_current_reports_are_applied() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 2);
    let (old, current) = (Epoch(1), cluster.epoch(&task("orders", 0)));
    let reports = vec![
        report(task("orders", 0), old, UnitState::Failed),
        report(
            task("orders", 1),
            cluster.epoch(&task("orders", 1)),
            UnitState::Failed,
        ),
        report(task("orders", 2), old, UnitState::Failed),
    ];
    let applied = cluster.report("w1", reports).unwrap();
    let stale = vec![
        Stale {
            unit: task("orders", 0),
            epoch: old,
            current: Some(current),
        },
        Stale {
            unit: task("orders", 2),
            epoch: old,
            current: None,
        },
    ];
    assert_eq!(applied.detail, Detail::PartlyStale(stale));
    assert_eq!(cluster.unit_state(&task("orders", 0)), Some(UnitState::Running));
    assert_eq!(cluster.unit_state(&task("orders", 1)), Some(UnitState::Failed));
}

#[test]
fn task_configs_from_a_stale_epoch_or_another_worker_are_rejected() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 1);
    let unit = instance("orders");
    let owner = cluster.owner(&unit).unwrap().to_owned();
    let old = cluster.epoch(&unit);
    cluster.put("orders", &[("x", "1")]).unwrap();
    let current = cluster.epoch(&unit);
    let put = |from: Reporter, epoch| Change::PutTaskConfigs {
        from,
        connector: name("orders"),
        epoch,
        configs: vec![config(&[])],
    };
    let over = ApplyError::EpochOver {
        unit: unit.clone(),
        epoch: old,
        current,
    };
    assert_eq!(cluster.refusal(put(cluster.reporter(&owner), old)), over);
    let other = if owner == "w1" { "w2" } else { "w1" };
    let over = ApplyError::EpochOver {
        unit,
        epoch: current,
        current,
    };
    assert_eq!(
        cluster.refusal(put(cluster.reporter(other), current)),
        over,
        "another worker holds it"
    );
    assert!(cluster.apply(put(cluster.reporter(&owner), current)).is_ok());
}

#[test]
fn revoked_unit_is_not_reassigned_until_its_owner_confirms() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 1);
    let unit = task("orders", 0);
    let owner = cluster.owner(&unit).unwrap().to_owned();
    let other = if owner == "w1" { "w2" } else { "w1" };
    revoke(&mut cluster, unit.clone());
    cluster.assign(unit.clone(), other);
    assert_eq!(cluster.owner(&unit), None);
    let release = cluster.state.releases(&owner.as_str().into()).remove(0);
    let confirmation = report(unit.clone(), release.epoch, UnitState::Unassigned);
    let stale = cluster.report(other, vec![confirmation.clone()]).unwrap().detail;
    assert!(
        matches!(stale, Detail::PartlyStale(_)),
        "only the one that was told can confirm"
    );
    assert_eq!(
        cluster.unit_state(&unit),
        Some(UnitState::Running),
        "it may still run"
    );
    cluster.report(&owner, vec![confirmation]).unwrap();
    assert_eq!(cluster.unit_state(&unit), Some(UnitState::Unassigned));
    cluster.assign(unit.clone(), other);
    assert_eq!(cluster.owner(&unit), Some(other));
}

#[test]
fn end_of_a_replaced_run_does_not_confirm_a_revocation() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let unit = task("orders", 0);
    let first = cluster.epoch(&unit);
    // Request a restart that the worker may be about to perform, and revoke the unit right after.
    cluster.must(Change::RestartUnits {
        name: name("orders"),
        scope: towpath_state::RestartScope::Task(0.into()),
        filter: towpath_state::RestartFilter::All,
    });
    revoke(&mut cluster, unit.clone());
    cluster
        .report("w1", vec![report(unit.clone(), first, UnitState::Unassigned)])
        .unwrap();
    assert_eq!(
        cluster.state.leaving().len(),
        1,
        "the worker could still start the second run"
    );
    let release = cluster.state.releases(&"w1".into()).remove(0);
    cluster
        .report("w1", vec![report(unit, release.epoch, UnitState::Unassigned)])
        .unwrap();
    assert_eq!(cluster.state.leaving().len(), 0);
}

#[test]
fn assignment_is_ignored_for_an_owned_unit_or_an_unknown_worker() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 1);
    let before = cluster.state.clone();
    cluster.assign(task("orders", 0), "w1");
    cluster.assign(task("orders", 0), "w2");
    cluster.assign(task("orders", 7), "w2");
    cluster.assign(task("unknown", 0), "w2");
    assert!(cluster.state == before);
    cluster.put("other", &[]).unwrap();
    cluster.assign(instance("other"), "w3");
    assert_eq!(cluster.owner(&instance("other")), None);
}

#[test]
fn unit_released_by_its_worker_is_reassigned_with_a_new_epoch() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let unit = task("orders", 0);
    let epoch = cluster.epoch(&unit);
    cluster
        .report("w1", vec![report(unit.clone(), epoch, UnitState::Unassigned)])
        .unwrap();
    assert_eq!(
        (cluster.owner(&unit), cluster.unit_state(&unit)),
        (None, Some(UnitState::Unassigned))
    );
    cluster.settle();
    assert!(cluster.epoch(&unit) > epoch);
    assert_eq!(cluster.unit_state(&unit), Some(UnitState::Running));
}

#[test]
fn new_task_set_fences_earlier_tasks_until_one_of_its_tasks_runs() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 3);
    let fences = |cluster: &Cluster| -> Vec<Option<FenceOrder>> {
        let desired = cluster.state.desired_units(&"w1".into());
        desired.into_iter().map(|unit| unit.fence).collect()
    };
    assert_eq!(fences(&cluster), [None; 4], "tasks of the set have run");

    cluster
        .put_tasks("orders", vec![config(&[("task", "all")])])
        .unwrap();
    let first = fences(&cluster);
    let order = first[1].unwrap();
    assert_eq!(
        (first[0], order.below),
        (None, 3),
        "the task, of which there were three"
    );

    let unit = task("orders", 0);
    let began = |cluster: &Cluster, state| vec![report(task("orders", 0), cluster.epoch(&unit), state)];
    let failed = began(&cluster, UnitState::Failed);
    cluster.report("w1", failed).unwrap();
    assert_eq!(fences(&cluster)[1], Some(order), "who failed may not have fenced");
    let running = began(&cluster, UnitState::Running);
    cluster.report("w1", running).unwrap();
    assert_eq!(fences(&cluster), [None; 2]);

    cluster
        .put_tasks("orders", vec![config(&[("task", "one")])])
        .unwrap();
    let again = fences(&cluster)[1].unwrap();
    assert_eq!(again.below, 3);
    assert_ne!(again.task_set, order.task_set);
}
