//! Tracking whether Kafka or the control plane has a connector's newest offsets.

use towpath_state::{Change, KafkaOffsets, OffsetChange, OffsetCommit, SourceOffset, SourcePartition};
use towpath_types::{Epoch, TargetState, UnitId};

use crate::cluster::{Cluster, name, task};

fn partition(text: &str) -> SourcePartition {
    SourcePartition::parse(text).unwrap()
}

fn change(text: &str, n: u32) -> OffsetChange {
    OffsetChange {
        partition: partition(text),
        offset: Some(SourceOffset::parse(format!(r#"{{"n":{n}}}"#)).unwrap()),
    }
}

/// Commits as the task's current run. `in_kafka` lists the offset topics, if the task stores offsets in Kafka.
fn commit(cluster: &mut Cluster, unit: &UnitId, changes: Vec<OffsetChange>, in_kafka: &[&str]) -> Epoch {
    let epoch = cluster.epoch(unit);
    let commits = vec![OffsetCommit {
        unit: unit.clone(),
        epoch,
        offsets: changes,
        in_kafka: in_kafka.iter().map(|topic| (*topic).to_owned()).collect(),
        without_transactions: false,
    }];
    let from = cluster.reporter("w1");
    cluster.must(Change::CommitOffsets { from, commits });
    epoch
}

fn marks(cluster: &Cluster) -> KafkaOffsets {
    cluster.state.kafka_offsets("c").unwrap().clone()
}

fn newer_here(entries: &[(&str, Epoch)]) -> std::collections::BTreeMap<SourcePartition, Epoch> {
    entries
        .iter()
        .map(|(text, epoch)| (partition(text), *epoch))
        .collect()
}

#[test]
fn kafka_offsets_are_not_tracked_for_a_connector_that_has_none() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("c", 1);
    commit(&mut cluster, &task("c", 0), vec![change("{}", 1)], &[]);
    assert_eq!(cluster.state.kafka_offsets("c"), None);
}

#[test]
fn offsets_from_before_the_first_eos_run_are_marked_newer_than_kafka() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("c", 2);
    commit(
        &mut cluster,
        &task("c", 0),
        vec![change(r#"{"p":1}"#, 1), change(r#"{"p":2}"#, 1)],
        &[],
    );
    let revision = cluster.state.revision();
    commit(&mut cluster, &task("c", 1), Vec::new(), &["own", "offsets"]);
    assert!(
        cluster.state.revision() > revision,
        "it is a change that is written"
    );
    assert_eq!(
        marks(&cluster),
        KafkaOffsets {
            topics: vec!["own".to_owned(), "offsets".to_owned()],
            tasks: 2,
            newer_here: newer_here(&[(r#"{"p":1}"#, Epoch(0)), (r#"{"p":2}"#, Epoch(0))]),
        }
    );
    // Committing a copy of an offset in Kafka clears the partition's `newer_here` mark.
    commit(
        &mut cluster,
        &task("c", 0),
        vec![change(r#"{"p":2}"#, 5)],
        &["offsets"],
    );
    assert_eq!(
        marks(&cluster).newer_here,
        newer_here(&[(r#"{"p":1}"#, Epoch(0))])
    );
    assert_eq!(marks(&cluster).topics, ["offsets"]);
    let revision = cluster.state.revision();
    commit(&mut cluster, &task("c", 0), Vec::new(), &["offsets"]);
    assert_eq!(cluster.state.revision(), revision, "the same again is no change");
}

#[test]
fn later_at_least_once_commit_is_marked_newer_than_kafka() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("c", 1);
    commit(&mut cluster, &task("c", 0), vec![change("{}", 1)], &["offsets"]);
    assert!(marks(&cluster).newer_here.is_empty());
    let epoch = commit(&mut cluster, &task("c", 0), vec![change("{}", 2)], &[]);
    assert_eq!(marks(&cluster).newer_here, newer_here(&[("{}", epoch)]));
}

#[test]
fn non_transactional_kafka_commit_records_no_tasks_to_fence() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("c", 1);
    commit(&mut cluster, &task("c", 0), vec![change(r#"{"p":1}"#, 1)], &[]);
    let commits = vec![OffsetCommit {
        unit: task("c", 0),
        epoch: cluster.epoch(&task("c", 0)),
        offsets: vec![change(r#"{"p":2}"#, 1)],
        in_kafka: vec!["offsets".to_owned()],
        without_transactions: true,
    }];
    let from = cluster.reporter("w1");
    cluster.must(Change::CommitOffsets { from, commits });
    assert_eq!(
        marks(&cluster),
        KafkaOffsets {
            topics: vec!["offsets".to_owned()],
            tasks: 0,
            newer_here: newer_here(&[(r#"{"p":1}"#, Epoch(0))]),
        }
    );
}

#[test]
fn user_offset_change_is_marked_newer_unless_also_written_to_kafka() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("c", 1);
    commit(&mut cluster, &task("c", 0), vec![change("{}", 1)], &["offsets"]);
    cluster.target("c", TargetState::Stopped);
    cluster.settle();
    let alter = |in_kafka: &[&str]| Change::AlterOffsets {
        connector: name("c"),
        changes: vec![change("{}", 7)],
        in_kafka: in_kafka.iter().map(|topic| (*topic).to_owned()).collect(),
    };
    let reset = |in_kafka: &[&str]| Change::ResetOffsets {
        connector: name("c"),
        in_kafka: in_kafka.iter().map(|topic| (*topic).to_owned()).collect(),
    };
    let before = cluster.state.revision();
    cluster.must(alter(&[]));
    let newer = marks(&cluster).newer_here[&partition("{}")];
    assert!(newer.get() > before.get());
    cluster.must(alter(&["offsets"]));
    assert!(marks(&cluster).newer_here.is_empty());
    cluster.must(reset(&[]));
    assert!(
        marks(&cluster).newer_here.contains_key(&partition("{}")),
        "the removal is newer"
    );
    cluster.must(reset(&["offsets"]));
    assert!(marks(&cluster).newer_here.is_empty());
    assert_eq!(marks(&cluster).topics, ["offsets"]);
}

#[test]
fn recreated_connector_fences_the_tasks_of_the_deleted_one() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("c", 3);
    commit(&mut cluster, &task("c", 2), Vec::new(), &["offsets"]);
    cluster.must(Change::delete(name("c")));
    cluster.settle();
    assert_eq!(cluster.state.task_numbers_in_use("c"), 3);
    cluster.running("c", 1);
    assert_eq!(cluster.state.task_numbers_in_use("c"), 3);
}
