//! Bootstraps a new group from a saved state.

use std::collections::BTreeMap;

use openraft::{CommittedLeaderId, Membership};
use towpath_state::ClusterState;

use super::{Disk, DiskError, Head, StoredSnapshot};
use crate::peer_disks::KnownDisks;
use crate::types::{LogId, Member, SnapshotMeta, StoredMembership, Vote};

/// A node ID that no real node has.
const NO_NODE: u64 = u64::MAX;

impl Disk {
    /// Writes a snapshot in place of the first log entry, which holds the membership. Returns false and writes nothing
    /// if the disk has been used before.
    pub(crate) fn bootstrap(
        &self,
        members: BTreeMap<u64, Member>,
        state: &ClusterState,
    ) -> Result<bool, DiskError> {
        let is_used = self.get::<Vote>(Head::Vote)?.is_some()
            || self.last_entry()?.is_some()
            || self.snapshot_index()?.is_some()
            || self.get::<LogId>(Head::Purged)?.is_some();
        if is_used {
            return Ok(false);
        }

        // Use term 0, because no leader wrote this entry. `NO_NODE` makes the log ID differ from an empty group's first
        // log ID; otherwise a node of such a group would appear to have the restored state.
        let first = LogId::new(CommittedLeaderId::new(0, NO_NODE), 0);
        let voters = members.keys().copied().collect();
        let membership = Membership::new(vec![voters], members);
        let snapshot = StoredSnapshot {
            meta: SnapshotMeta {
                last_log_id: Some(first),
                last_membership: StoredMembership::new(Some(first), membership),
                snapshot_id: first.to_string(),
            },
            bytes: state.encode(),
        };

        let known = KnownDisks {
            group: Some(self.identity()?),
            disks: BTreeMap::new(),
            ..KnownDisks::default()
        };

        // This write becomes durable with the snapshot. If the snapshot is lost, the next attempt writes both again.
        self.put(Head::Known, &known)?;
        self.write_snapshot(&snapshot)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_snapshot_log_id_differs_from_that_of_an_empty_group() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let members = BTreeMap::from([(1, Member::default())]);
        assert!(disk.bootstrap(members, &ClusterState::new()).unwrap());
        let begun = disk.read_snapshot().unwrap().unwrap().meta.last_log_id.unwrap();
        assert_ne!(begun, LogId::default());
        assert_eq!(begun.leader_id.term, 0, "no leader has written it");
        let known: KnownDisks = disk.get(Head::Known).unwrap().unwrap();
        assert_eq!(known.group, Some(disk.identity().unwrap()));
    }
}
