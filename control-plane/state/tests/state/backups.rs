//! Backups, and restoring a new cluster from one.

use towpath_state::{
    ApplyError, BackupError, Change, ClusterState, OffsetChange, OffsetCommit, RestartFilter, RestartScope,
    SourceOffset, SourcePartition,
};
use towpath_types::{UnitState, WorkerId};

use crate::cluster::{Cluster, instance, name, report, task};

const GOLDEN: &[u8] = include_bytes!("../golden/backup-v1.towpath");
const SNAPSHOT: &str = include_str!("../golden/snapshot-v1.json");

fn with(find: &str, replacement: &str) -> Vec<u8> {
    let text = std::str::from_utf8(GOLDEN).unwrap();
    assert!(text.contains(find), "{find}");
    text.replacen(find, replacement, 1).into_bytes()
}

#[test]
fn version_1_backup_round_trips_unchanged() {
    let state = ClusterState::from_backup(GOLDEN).unwrap();
    assert!(state == ClusterState::decode(SNAPSHOT.as_bytes()).unwrap());
    assert!(state.to_backup() == GOLDEN);
}

#[test]
fn invalid_backup_is_rejected_with_the_reason_and_a_hint() {
    let refusal = |file: &[u8]| ClusterState::from_backup(file).unwrap_err().to_string();
    for (file, expected) in [
        (&b""[..], "it is not a backup"),
        (b"{}\n", "it is not a backup"),
        (b"not json\nat all", "it is not a backup"),
        (SNAPSHOT.as_bytes(), "it is not a backup"),
        (&GOLDEN[..40], "it is not a backup"),
        (&GOLDEN[..GOLDEN.len() - 1], "it is cut off: "),
        (
            &GOLDEN[..GOLDEN.len() / 2],
            "copy it again, or take another backup",
        ),
        (&[GOLDEN, b"x"].concat(), "it is damaged: more follows"),
        (&with("FileSource", "FileSourcE"), "it is damaged: its checksum"),
        (
            &with(r#"{"towpath_backup":1,"#, r#"{"towpath_backup":3,"else":0,"#),
            "written by a newer version (format 3, this build reads up to 2): restore it with that version",
        ),
    ] {
        let refusal = refusal(file);
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn backup_truncated_at_any_byte_is_rejected() {
    for length in 0..GOLDEN.len() {
        assert!(ClusterState::from_backup(&GOLDEN[..length]).is_err(), "{length}");
    }
}

#[test]
fn backup_with_a_newer_state_version_is_rejected() {
    let state = SNAPSHOT
        .trim_end()
        .replacen(r#"{"version":1"#, r#"{"version":2"#, 1);
    let file = with_content(&state);
    let error = ClusterState::from_backup(&file).unwrap_err();
    assert!(matches!(error, BackupError::State(_)), "{error}");
}

/// Builds a backup with a valid header around arbitrary content.
fn with_content(content: &str) -> Vec<u8> {
    use sha2::Digest as _;
    let digest = sha2::Sha256::digest(content.as_bytes());
    let header = serde_json::json!({
        "towpath_backup": 1,
        "revision": 1,
        "bytes": content.len(),
        "sha256": hex::encode(digest),
    });
    format!("{header}\n{content}").into_bytes()
}

/// A connector with a task and an offset, on one worker.
fn running() -> Cluster {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let commit = OffsetCommit {
        unit: task("orders", 0),
        epoch: cluster.epoch(&task("orders", 0)),
        offsets: vec![OffsetChange {
            partition: SourcePartition::parse(r#"{"file":"a"}"#).unwrap(),
            offset: Some(SourceOffset::parse(r#"{"position":7}"#).unwrap()),
        }],
        in_kafka: Vec::new(),
        without_transactions: false,
    };
    let from = cluster.reporter("w1");
    cluster.must(Change::CommitOffsets {
        from,
        commits: vec![commit],
    });
    cluster
}

#[test]
fn restore_keeps_user_data_and_drops_old_workers() {
    let old = running();
    let saved = ClusterState::from_backup(&old.state.to_backup()).unwrap();
    assert!(saved == old.state);
    let restored = saved.into_restored();
    let config = |state: &ClusterState| state.connector("orders").unwrap().config.clone();
    assert_eq!(config(&restored), config(&old.state));
    assert_eq!(
        restored.source_offsets("orders"),
        old.state.source_offsets("orders")
    );
    assert!(restored.workers().is_empty() && restored.leaving().len() == 0);
    for unit in [instance("orders"), task("orders", 0)] {
        let unit = restored.unit(&unit).unwrap();
        assert!(unit.holder.is_none());
        assert_eq!(unit.status.as_ref().unwrap().state, UnitState::Unassigned);
    }
    assert!(
        restored.units_of(&WorkerId::new("w1")).is_empty(),
        "the index agrees"
    );
    assert!(ClusterState::decode(&restored.encode()).unwrap() == restored);

    // Once a worker joins, everything runs.
    let mut new = Cluster::beginning_with(restored, 1);
    new.settle();
    for unit in [instance("orders"), task("orders", 0)] {
        assert_eq!(new.unit_state(&unit), Some(UnitState::Running));
    }
}

#[test]
fn restored_cluster_fences_sessions_and_epochs_of_the_old_cluster() {
    let mut old = running();
    let saved = ClusterState::from_backup(&old.state.to_backup()).unwrap();
    // The old cluster keeps running for a while after the backup.
    for _ in 0..50 {
        old.must(Change::RestartUnits {
            name: name("orders"),
            scope: RestartScope::ConnectorAndTasks,
            filter: RestartFilter::All,
        });
        old.settle();
    }
    let (unit, last) = (task("orders", 0), old.epoch(&task("orders", 0)));
    let mut new = Cluster::beginning_with(saved.into_restored(), 0);
    assert!(new.epoch(&unit).get() > old.state.revision().get());

    // Sessions of the old cluster are rejected, and their units must stop before they are reassigned.
    let running = report(unit.clone(), last, UnitState::Running);
    let change = Change::ReportUnitStates {
        from: old.reporter("w1"),
        reports: vec![running],
    };
    let refused = new.refusal(change);
    assert!(matches!(refused, ApplyError::SessionOver { .. }), "{refused}");
    new.reconnect("w1", &[(unit.clone(), last)]);
    new.reconcile();
    assert_eq!(new.owner(&unit), None);
    let released = new.state.releases(&WorkerId::new("w1"));
    assert_eq!(released.len(), 1);
    assert_eq!(released[0].unit, unit);
    new.settle();
    assert_eq!(new.unit_state(&unit), Some(UnitState::Running));
}
