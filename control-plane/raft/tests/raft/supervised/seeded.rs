//! Runs real nodes through seeded kills, lost volumes, partitions, rollouts and changes of size, while a client writes.
//! A seed fixes the faults, but not the order in which tasks run.
//!
//! `TOWPATH_MEMBERS_SEED` is the first seed, and `TOWPATH_MEMBERS_CASES` is the number of seeds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use towpath_raft::{ClusterStore as _, RaftStore, Reads as _};

use super::supervisor::{Stores, Supervisor};
use crate::support::{put, setting, show_logs};

const FAULTS_PER_SEED: usize = 14;
const MAX_SIZE: u64 = 5;
/// Short pauses put a fault inside a membership change, and long ones let the change finish.
const PAUSES_MS: [u64; 4] = [30, 400, 2_500, 7_000];

/// Checks that a node that answers a linearizable read has the last acknowledged write.
async fn check_read(store: &RaftStore, acknowledged: &AtomicU64) {
    let before = acknowledged.load(Ordering::Relaxed);
    let read = store.read(|state| {
        Some(
            state
                .connector("counter")?
                .config
                .get("value")?
                .parse::<u64>()
                .unwrap(),
        )
    });
    if let Ok(Ok(counter)) = tokio::time::timeout(Duration::from_millis(50), read).await {
        assert!(
            counter.unwrap_or(0) >= before,
            "{store:?} has {counter:?}, after {before} was acknowledged"
        );
    }
}

/// Counts up through every node that considers itself the leader.
async fn client(stores: Stores, acknowledged: Arc<AtomicU64>) {
    for counter in 1..=u64::MAX {
        tokio::time::sleep(Duration::from_millis(300)).await;
        for store in stores
            .all()
            .into_iter()
            .filter(|store| store.metrics().borrow().is_leader())
        {
            check_read(&store, &acknowledged).await;

            let write = store.propose(put("counter", &counter.to_string()));
            if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(200), write).await {
                acknowledged.store(counter, Ordering::Relaxed);
            }
        }
    }
}

struct Run {
    random: StdRng,
    group: Supervisor,
    /// Whether volumes may be lost although that costs the majority for good. Only safety is checked then.
    is_reckless: bool,
    /// The volumes that were lost since the group was last settled.
    lost: BTreeSet<u64>,
    /// Whether the size has changed since the group was last settled.
    is_resizing: bool,
}

impl Run {
    fn may_lose(&self, id: u64) -> bool {
        if self.is_reckless {
            // Node 1 is on every list. If all listed nodes are empty, they rightly form a new group.
            return id != 1;
        }
        let lost = u64::try_from(self.lost.len()).unwrap() + 1;
        !self.is_resizing && (id > self.group.size || lost * 2 < self.group.size)
    }

    async fn inject_fault(&mut self) {
        if self.group.is_settled() {
            self.lost.clear();
            self.is_resizing = false;
        }

        let leader = self
            .group
            .stores
            .leader()
            .map(|store| store.metrics().borrow().node.get());
        let any = self.random.random_range(1..=MAX_SIZE);
        let id = leader.filter(|_| self.random.random_bool(0.3)).unwrap_or(any);
        let kind = self.random.random_range(0..100);
        tracing::info!(id, kind, "fault");

        match kind {
            0..30 if self.may_lose(id) => {
                self.lost.insert(id);
                self.group.detach_volume(id).await;
                self.group.start(id).await;
            }
            30..42 => self.group.kill(id).await,
            42..52 => self.group.cut_off(id),
            52..62 => self.group.terminate(id),
            62..76 if self.is_reckless || self.lost.is_empty() => {
                self.is_resizing = true;
                self.group
                    .scale(*[1, 3, 5].choose(&mut self.random).unwrap())
                    .await;
            }
            _ => self.repair().await,
        }

        let refreshed = self.random.random_range(1..=MAX_SIZE);
        self.group.refresh_list(refreshed);
        let longest = *PAUSES_MS.choose(&mut self.random).unwrap();
        self.group
            .wait(Duration::from_millis(self.random.random_range(1..=longest)))
            .await;
    }

    async fn repair(&mut self) {
        for id in 1..=MAX_SIZE {
            self.group.reconnect(id);
            self.group.refresh_list(id);
        }
        self.group.start_missing().await;
    }
}

async fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let group = Supervisor::of(*[3, 5].choose(&mut random).unwrap(), true).await;
    let group_id = group.stores.leader().unwrap().group_id();
    let acknowledged = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    clients.spawn(client(group.stores.clone(), acknowledged.clone()));

    let mut run = Run {
        is_reckless: random.random_bool(0.3),
        random,
        group,
        lost: BTreeSet::new(),
        is_resizing: false,
    };
    for _ in 0..FAULTS_PER_SEED {
        run.inject_fault().await;
    }

    // A node that was killed while the group shrank may be needed, so bring every node back.
    if run.is_resizing {
        run.group.scale(MAX_SIZE).await;
    }
    run.repair().await;
    if run.is_reckless {
        run.group.wait(Duration::from_secs(15)).await;
    } else {
        run.group.settle().await;
        run.group.put("last", "1").await;
    }

    assert!(clients.try_join_next().map(Result::unwrap).is_none());
    clients.shutdown().await;
    for store in run.group.stores.all() {
        check_read(&store, &acknowledged).await;
        assert!(
            store.group_id().is_none() || store.group_id() == group_id,
            "{store:?} is in a second group"
        );
    }
    run.group.stop().await;
}

#[test]
fn group_loses_no_write_and_heals_under_seeded_faults() {
    show_logs();
    let first = setting("TOWPATH_MEMBERS_SEED", 1);
    for seed in first..first + setting("TOWPATH_MEMBERS_CASES", 3) {
        tracing::warn!(seed, "starting a seed");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
            .block_on(run(seed));
    }
}
