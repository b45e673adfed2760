//! Source offsets and active topics.

use towpath_state::{
    ApplyError, Change, ClusterState, Detail, OffsetChange, OffsetCommit, SourceOffset, SourcePartition,
    TaskTopics,
};
use towpath_types::{Epoch, Revision, TargetState, UnitId, UnitState};

use crate::cluster::{Cluster, instance, name, report, task};

fn change(partition: &str, offset: Option<&str>) -> OffsetChange {
    OffsetChange {
        partition: SourcePartition::parse(partition).unwrap(),
        offset: offset.map(|offset| SourceOffset::parse(offset).unwrap()),
    }
}

fn commit(cluster: &mut Cluster, unit: &UnitId, epoch: Epoch, changes: Vec<OffsetChange>) -> Detail {
    commit_from("w1", cluster, unit, epoch, changes)
}

fn commit_from(
    worker: &str,
    cluster: &mut Cluster,
    unit: &UnitId,
    epoch: Epoch,
    changes: Vec<OffsetChange>,
) -> Detail {
    let commits = vec![OffsetCommit {
        unit: unit.clone(),
        epoch,
        offsets: changes,
        in_kafka: Vec::new(),
        without_transactions: false,
    }];
    let from = cluster.reporter(worker);
    cluster.must(Change::CommitOffsets { from, commits })
}

fn listed(cluster: &Cluster, connector: &str) -> Vec<(String, String)> {
    let offsets = cluster.state.offsets(connector);
    offsets
        .map(|(partition, offset)| (partition.as_str().to_owned(), offset.as_str().to_owned()))
        .collect()
}

#[test]
fn equivalent_partitions_share_an_offset_and_keep_their_first_text() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let (unit, epoch) = (task("orders", 0), cluster.epoch(&task("orders", 0)));
    commit(
        &mut cluster,
        &unit,
        epoch,
        vec![change(r#"{"b":1,"a":2}"#, Some(r#"{"p":1}"#))],
    );
    commit(
        &mut cluster,
        &unit,
        epoch,
        vec![change(r#"{"a": 2, "b": 1}"#, Some(r#"{"p":2}"#))],
    );
    assert_eq!(
        listed(&cluster, "orders"),
        [(r#"{"b":1,"a":2}"#.to_owned(), r#"{"p":2}"#.to_owned())]
    );
    let before = cluster.state.revision();
    commit(
        &mut cluster,
        &unit,
        epoch,
        vec![change(r#"{"b":1,"a":2}"#, Some(r#"{"p":2}"#))],
    );
    assert_eq!(
        cluster.state.revision(),
        before,
        "the same offset again is no change"
    );
    commit(&mut cluster, &unit, epoch, vec![change(r#"{"b":1,"a":2}"#, None)]);
    assert_eq!(listed(&cluster, "orders"), []);
}

#[test]
fn state_can_be_initialized_with_imported_offsets() {
    let one = |connector: &str, partition: &str, offset: &str| {
        let partition = SourcePartition::parse(partition).unwrap();
        (name(connector), partition, SourceOffset::parse(offset).unwrap())
    };
    let state = ClusterState::with_source_offsets([
        one("orders", r#"{"a":1,"b":2}"#, r#"{"p":1}"#),
        one("other", "null", r#"{"p":7}"#),
        one("orders", r#"{"b":2,"a":1}"#, r#"{"p":2}"#),
    ]);
    assert_eq!(state.revision(), Revision(0), "nothing was changed yet");
    let mut cluster = Cluster::beginning_with(state, 1);
    cluster.running("orders", 1);
    assert_eq!(
        listed(&cluster, "orders"),
        [(r#"{"a":1,"b":2}"#.to_owned(), r#"{"p":2}"#.to_owned())]
    );
    assert!(
        cluster.state.source_offsets("other").is_some(),
        "the null partition"
    );
    let (unit, epoch) = (task("orders", 0), cluster.epoch(&task("orders", 0)));
    commit(&mut cluster, &unit, epoch, vec![change(r#"{"a":1,"b":2}"#, None)]);
    assert!(listed(&cluster, "orders").is_empty());
}

#[test]
fn command_lists_the_connectors_whose_offsets_it_may_change() {
    let commits = ["orders", "orders", "other"].map(|connector| OffsetCommit {
        unit: task(connector, 0),
        epoch: Epoch(1),
        offsets: Vec::new(),
        in_kafka: Vec::new(),
        without_transactions: false,
    });
    let commit = Change::CommitOffsets {
        from: Cluster::with_workers(1).reporter("w1"),
        commits: commits.into(),
    };
    let (orders, other) = (name("orders"), name("other"));
    assert_eq!(commit.changes_offsets_of(), [&orders, &other].into());
    let reset = Change::ResetOffsets {
        connector: orders.clone(),
        in_kafka: Vec::new(),
    };
    assert_eq!(reset.changes_offsets_of(), [&orders].into());
    let delete = Change::delete(orders);
    assert!(delete.changes_offsets_of().is_empty(), "they outlive it");
}

#[test]
fn the_null_partition_can_be_read_but_is_not_listed() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let (unit, epoch) = (task("orders", 0), cluster.epoch(&task("orders", 0)));
    commit(
        &mut cluster,
        &unit,
        epoch,
        vec![change("null", Some(r#"{"p":1}"#))],
    );
    assert_eq!(listed(&cluster, "orders"), []);
    assert_eq!(cluster.state.source_offsets("orders").unwrap().len(), 1);
}

#[test]
fn restarting_task_can_commit_offsets_until_its_new_epoch_reports() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let unit = task("orders", 0);
    let old = cluster.epoch(&unit);
    cluster.must(Change::RestartUnits {
        name: name("orders"),
        scope: towpath_state::RestartScope::Task(0.into()),
        filter: towpath_state::RestartFilter::All,
    });
    let last = commit(&mut cluster, &unit, old, vec![change("{}", Some(r#"{"p":1}"#))]);
    assert_eq!(last, Detail::Done);
    let new = cluster.epoch(&unit);
    cluster
        .report("w1", vec![report(unit.clone(), new, UnitState::Running)])
        .unwrap();
    let late = commit(&mut cluster, &unit, old, vec![change("{}", Some(r#"{"p":0}"#))]);
    assert!(matches!(late, Detail::PartlyStale(_)));
    assert_eq!(listed(&cluster, "orders")[0].1, r#"{"p":1}"#);
}

#[test]
fn stopping_task_can_commit_offsets_until_it_confirms_the_stop() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let (unit, epoch) = (task("orders", 0), cluster.epoch(&task("orders", 0)));
    cluster.target("orders", TargetState::Stopped);
    assert_eq!(
        commit(&mut cluster, &unit, epoch, vec![change("{}", Some(r#"{"p":1}"#))]),
        Detail::Done
    );
    cluster.settle();
    let late = commit(&mut cluster, &unit, epoch, vec![change("{}", Some(r#"{"p":0}"#))]);
    assert!(matches!(late, Detail::PartlyStale(_)));
    assert_eq!(listed(&cluster, "orders")[0].1, r#"{"p":1}"#);
}

#[test]
fn expired_worker_cannot_overwrite_offsets_of_the_new_owner() {
    for is_still_wanted in [true, false] {
        let mut cluster = Cluster::with_workers(2);
        cluster.running("orders", 1);
        let unit = task("orders", 0);
        let first = cluster.owner(&unit).unwrap().to_owned();
        let second = if first == "w1" { "w2" } else { "w1" };
        let old = cluster.epoch(&unit);
        cluster.remove(&first);
        cluster.settle();
        let new = cluster.epoch(&unit);
        let nine = vec![change("{}", Some(r#"{"p":9}"#))];
        assert_eq!(commit_from(second, &mut cluster, &unit, new, nine), Detail::Done);
        if is_still_wanted {
            cluster.remove(second);
        } else {
            cluster.running("orders", 0);
        }
        cluster.reconnect(&first, &[(unit.clone(), old)]);
        assert_eq!(
            cluster.state.leaving().next(),
            Some((&unit, &first.as_str().into()))
        );
        let two = vec![change("{}", Some(r#"{"p":2}"#))];
        let late = commit_from(&first, &mut cluster, &unit, old, two);
        assert!(matches!(late, Detail::PartlyStale(_)), "{late:?}");
        assert_eq!(
            listed(&cluster, "orders"),
            [("{}".to_owned(), r#"{"p":9}"#.to_owned())]
        );
        cluster.settle();
        assert_eq!(cluster.state.leaving().len(), 0, "it can still let go");
    }
}

#[test]
fn offsets_outlive_their_connector() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let (unit, epoch) = (task("orders", 0), cluster.epoch(&task("orders", 0)));
    commit(&mut cluster, &unit, epoch, vec![change("{}", Some(r#"{"p":1}"#))]);
    cluster.must(Change::delete(name("orders")));
    assert_eq!(
        commit(&mut cluster, &unit, epoch, vec![change("{}", Some(r#"{"p":2}"#))]),
        Detail::Done
    );
    cluster.running("orders", 1);
    assert_eq!(listed(&cluster, "orders")[0].1, r#"{"p":2}"#);
}

#[test]
fn offsets_can_be_altered_or_reset_only_when_no_task_can_commit() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let alter = || Change::AlterOffsets {
        connector: name("orders"),
        changes: vec![change("{}", Some(r#"{"p":9}"#))],
        in_kafka: Vec::new(),
    };
    let reset = || Change::ResetOffsets {
        connector: name("orders"),
        in_kafka: Vec::new(),
    };
    let unknown = Change::ResetOffsets {
        connector: name("unknown"),
        in_kafka: Vec::new(),
    };
    assert_eq!(
        cluster.refusal(unknown),
        ApplyError::ConnectorNotFound {
            connector: name("unknown")
        }
    );
    assert_eq!(
        cluster.refusal(alter()),
        ApplyError::NotStopped {
            connector: name("orders")
        }
    );
    cluster.target("orders", TargetState::Paused);
    assert_eq!(
        cluster.refusal(reset()),
        ApplyError::NotStopped {
            connector: name("orders")
        }
    );
    cluster.target("orders", TargetState::Stopped);
    assert_eq!(
        cluster.refusal(alter()),
        ApplyError::StillStopping {
            unit: task("orders", 0)
        }
    );
    cluster.settle();
    cluster.must(alter());
    assert_eq!(
        listed(&cluster, "orders"),
        [("{}".to_owned(), r#"{"p":9}"#.to_owned())]
    );
    cluster.must(reset());
    assert_eq!(listed(&cluster, "orders"), []);
    cluster.must(reset());
}

#[test]
fn active_topics_accumulate_until_reset_or_connector_deletion() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let used = |cluster: &Cluster, topics: &[&str]| Change::RecordTopics {
        from: cluster.reporter("w1"),
        topics: vec![TaskTopics {
            unit: task("orders", 0),
            epoch: cluster.epoch(&task("orders", 0)),
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
        }],
    };
    cluster.must(used(&cluster, &["b", "a"]));
    cluster.must(used(&cluster, &["b"]));
    assert_eq!(
        cluster.state.topics("orders").unwrap().iter().collect::<Vec<_>>(),
        ["a", "b"]
    );
    cluster.must(Change::ResetTopics {
        connector: name("orders"),
    });
    assert!(cluster.state.topics("orders").unwrap().is_empty());
    cluster.must(used(&cluster, &["c"]));
    cluster.must(Change::delete(name("orders")));
    assert!(cluster.state.topics("orders").is_none());
    cluster.running("orders", 1);
    assert!(cluster.state.topics("orders").unwrap().is_empty());
    assert_eq!(cluster.unit_state(&instance("orders")), Some(UnitState::Running));
}

/// Simulates a late commit: worker `w1` loses its lease with offset 9 uncommitted, `meanwhile` runs, and `w1` registers
/// again and commits that offset under its old epoch. Returns the offset that is stored afterwards.
fn after_late_commit(meanwhile: impl FnOnce(&mut Cluster, &UnitId)) -> Option<String> {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let unit = task("orders", 0);
    let epoch = cluster.epoch(&unit);
    commit(&mut cluster, &unit, epoch, at(5));
    meanwhile(&mut cluster, &unit);
    cluster.reconnect("w1", &[(unit.clone(), epoch)]);
    commit(&mut cluster, &unit, epoch, at(9));
    listed(&cluster, "orders").pop().map(|(_, offset)| offset)
}

fn at(position: u32) -> Vec<OffsetChange> {
    vec![change("{}", Some(&format!(r#"{{"p":{position}}}"#)))]
}

#[test]
fn late_commit_is_accepted_if_the_task_ran_nowhere_else() {
    let committed = Some(r#"{"p":9}"#.to_owned());
    assert_eq!(after_late_commit(|_, _| {}), committed);
    assert_eq!(after_late_commit(|cluster, _| cluster.remove("w1")), committed);
}

#[test]
fn a_late_commit_does_not_overwrite_the_progress_of_another_worker() {
    let stored = after_late_commit(|cluster, unit| {
        cluster.remove("w1");
        cluster.join("w2");
        cluster.settle();
        let epoch = cluster.epoch(unit);
        commit_from("w2", cluster, unit, epoch, at(20));
        cluster.remove("w2");
    });
    assert_eq!(stored.as_deref(), Some(r#"{"p":20}"#));
}

#[test]
fn a_late_commit_does_not_undo_a_reset_or_an_alteration() {
    let changed_by = |command: Change| {
        after_late_commit(|cluster, _| {
            cluster.target("orders", TargetState::Stopped);
            let early = cluster.refusal(command.clone());
            assert!(matches!(early, ApplyError::StillStopping { .. }), "{early}");
            cluster.remove("w1");
            cluster.must(command);
            cluster.target("orders", TargetState::Running);
        })
    };
    let reset = Change::ResetOffsets {
        connector: name("orders"),
        in_kafka: Vec::new(),
    };
    assert_eq!(changed_by(reset), None);
    let alteration = Change::AlterOffsets {
        connector: name("orders"),
        changes: at(1),
        in_kafka: Vec::new(),
    };
    assert_eq!(changed_by(alteration).as_deref(), Some(r#"{"p":1}"#));
}

#[test]
fn late_commit_is_ignored_after_the_connector_is_recreated() {
    let stored = after_late_commit(|cluster, _| {
        cluster.remove("w1");
        cluster.must(Change::delete(name("orders")));
        cluster.join("w2");
        cluster.running("orders", 1);
        cluster.remove("w2");
    });
    assert_eq!(stored.as_deref(), Some(r#"{"p":5}"#));
}
