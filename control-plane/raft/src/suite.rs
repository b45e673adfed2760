//! Runs openraft's storage test suite.

use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::disk::Disk;
use crate::log_store::LogStore;
use crate::machine::Machine;
use crate::types::{StorageError, TypeConfig};

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError> {
        let dir = TempDir::new().unwrap();
        let disk = std::sync::Arc::new(Disk::open(dir.path()).unwrap());
        let machine = Machine::load(&disk).unwrap();
        // Pretend that a snapshot covers the whole log, because the suite purges entries that no snapshot includes.
        let (_, snapshot) = tokio::sync::watch::channel(Ok(Some(u64::MAX)));
        Ok((dir, LogStore::new(disk, snapshot), machine))
    }
}

#[test]
fn the_store_passes_the_suite_of_openraft() {
    Suite::test_all(OnDisk).unwrap();
}
