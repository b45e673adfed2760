//! Deletes purged log entries in the background. openraft awaits a purge in the loop that sends heartbeats, so the purge
//! itself only writes a marker.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use towpath_types::Chain;

use crate::disk::{Disk, DiskError};

/// Runs until the store stops. Starts with the entries that an earlier process did not delete.
pub(crate) async fn run(disk: Arc<Disk>, stop: CancellationToken) {
    let mut purged = disk.watch_purged();
    let purging = async {
        loop {
            // Only log the error: a disk that cannot be written also fails the next append, which stops the node.
            if let Err(error) = delete_purged(&disk).await {
                tracing::warn!(error = %Chain(&error), "could not delete purged log entries; retrying after the next purge");
            }
            if purged.changed().await.is_err() {
                return;
            }
        }
    };
    stop.run_until_cancelled(purging).await;
}

async fn delete_purged(disk: &Arc<Disk>) -> Result<(), DiskError> {
    while disk.run(Disk::delete_some_purged).await? {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::disk::fixtures::entry;

    async fn wait_for_first_stored(disk: &Disk, index: u64) {
        let deleted = async {
            while disk.first_stored() != Some(index) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), deleted)
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn purged_entries_are_deleted_after_a_restart_and_after_each_purge() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Disk::with_log(dir.path(), 299);
        disk.purge(&entry(149).log_id).unwrap();
        let disk = Arc::new(disk.reopen().unwrap());
        let stop = CancellationToken::new();
        let steps = async {
            wait_for_first_stored(&disk, 150).await;
            disk.purge(&entry(289).log_id).unwrap();
            wait_for_first_stored(&disk, 290).await;
            stop.cancel();
        };
        tokio::join!(run(disk.clone(), stop.clone()), steps);
        assert_eq!(disk.entries(0, u64::MAX).unwrap().len(), 10);
    }
}
