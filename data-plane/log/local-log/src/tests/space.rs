//! The size limit, retention and full disks.

use std::sync::Arc;
use std::time::Instant;

use super::*;
use crate::database::Database;
use crate::folder::{Disk, LockedDirectory, RESERVE};
use crate::producer::Producer;
use crate::retention::{self, Backpressure, Budget, MAX_BACKPRESSURE, POLL_TIMEOUT, TAIL_BYTES};
use crate::state::{State, Topic};
use crate::storage::Storage;

/// A disk of 32 MiB that has only this folder.
fn small_disk(folder: &Path) -> Disk {
    let used = file_bytes(folder, &[DATABASE, WAL, RESERVE, "filler"]);
    Disk {
        total_bytes: 32 * MIB,
        free_bytes: (32 * MIB).saturating_sub(used),
    }
}

fn open_on_small_disk(path: &Path) -> LocalLog {
    let mut folder = LockedDirectory::lock(path).unwrap();
    folder.measure = small_disk;
    LocalLog::start(Storage::open(folder, Some(100 * MIB)).unwrap()).unwrap()
}

fn fill(folder: &Path, bytes: u64) {
    fs::File::create(folder.join("filler"))
        .unwrap()
        .set_len(bytes)
        .unwrap();
}

#[tokio::test]
async fn sink_that_is_down_stops_neither_the_source_nor_another_sink() {
    for size in [2_800, 4_200, 65_000] {
        let folder = tempdir().unwrap();
        let log = LocalLog::open(folder.path(), Some(MIB)).unwrap();
        write(&log, TOPIC, 0..1, size).await;
        let mut down = join(&log, "down", 0).await;
        let mut up = join(&log, "up", 1).await;
        let step = i64::try_from(130_000 / size).unwrap();
        for round in 0..16 {
            let numbers = round * step + 1..(round + 1) * step + 1;
            write(&log, TOPIC, numbers.clone(), size).await;
            assert!(log_bytes(folder.path()) <= MIB);
            assert_eq!(
                read(&mut *up, numbers.end - 1).await.unwrap(),
                Vec::from_iter(numbers)
            );
        }
        wait_until("the sink is degraded", || down.missing_input().is_some()).await;
        wait_until("the other sink is healthy", || up.missing_input().is_none()).await;

        assert!(read(&mut *down, 16 * step).await.unwrap()[0] > 0);
        down.next(Duration::ZERO, &mut Vec::new()).await.unwrap();
        wait_until("the sink is healthy", || down.missing_input().is_none()).await;
    }
}

#[tokio::test]
async fn reading_sink_gets_a_burst_and_records_larger_than_the_limit() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), Some(MIB)).unwrap();
    write(&log, TOPIC, 0..1, 10).await;
    let mut sink = join(&log, "sink", 0).await;
    read(&mut *sink, 0).await.unwrap();
    sink.limit_memory(1);

    let writing = async {
        write(&log, TOPIC, 1..400, 5_000).await;
        write(&log, TOPIC, 400..403, 1_500_000).await;
    };
    let ((), found) = tokio::join!(writing, read(&mut *sink, 402));
    assert_eq!(found.unwrap(), (1..403).collect::<Vec<_>>());
}

#[test]
fn backpressure_ends_when_a_sink_is_down_or_stays_slow() {
    let mut backpressure = Backpressure::default();
    let mut topic = Topic::default();
    topic.end.offset = 10;
    let mut must_wait = |polled_at, now| {
        topic.groups.entry("sink".into()).or_default().polled_at = polled_at;
        backpressure.deletable_end(&topic, now) == 0
    };
    let start = Instant::now();
    assert!(!must_wait(None, start));
    assert!(!must_wait(Some(start), start + POLL_TIMEOUT));
    for (halves, expected) in [(0, true), (1, true), (2, false), (3, false), (5, true)] {
        let now = start + MAX_BACKPRESSURE / 2 * halves;
        assert_eq!(must_wait(Some(now), now), expected, "{halves}");
    }
}

#[tokio::test]
async fn full_topic_does_not_evict_a_small_one() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), Some(MIB)).unwrap();
    write(&log, TOPIC, 0..5, 10_000).await;
    write(&log, "other", 0..200, 10_000).await;
    assert_eq!(start_offset(&log), 0);
}

#[tokio::test]
async fn consumed_records_and_deleted_topics_return_their_space() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), None).unwrap();
    write(&log, TOPIC, 0..60, 500_000).await;
    join(&log, "sink", 5).await.commit(&at(5)).await.unwrap();
    let verifier = log.reader(&owner("source"), ReadAs::Verifier).unwrap();
    join(&log, "sink", 60).await.commit(&at(60)).await.unwrap();
    wait_until("deletion reaches the verification", || start_offset(&log) == 5).await;
    assert_eq!(log.shared.lock().topics[TOPIC].first_needed(), 5);

    drop(verifier);
    wait_until("the file shrinks", || {
        log_bytes(folder.path()) < 2 * TAIL_BYTES + 3 * MIB
    })
    .await;
    log.delete_topics(&owner("source"), &[TOPIC.to_owned()])
        .await
        .unwrap();
    wait_until("the file is almost empty", || log_bytes(folder.path()) < 3 * MIB).await;
    drop(log);
    assert_eq!(topic_id(&LocalLog::open(folder.path(), None).unwrap()), None);
}

#[tokio::test]
async fn consumed_records_expire_after_a_day_and_abandoned_groups_after_a_week() {
    let folder = tempdir().unwrap();
    write(&LocalLog::open(folder.path(), None).unwrap(), TOPIC, 0..10, 10).await;
    let (mut database, topics) = Database::open(&LockedDirectory::lock(folder.path()).unwrap()).unwrap();
    let mut state = State::default();
    state.topics = topics;
    state.consumers.entry("running".into()).or_default();

    for (connector, offset) in [("deleted", 3), ("running", 8)] {
        let group = state
            .topics
            .get_mut(TOPIC)
            .unwrap()
            .groups
            .entry(connector.into())
            .or_default();
        group.committed = Some(offset);
        group.position = offset;
    }

    let budget = Budget::new(MIB, 0, small_disk(folder.path()));
    for (days, start) in [(0, 0), (2, 3), (8, 8)] {
        let now_ms = towpath_clock::now_ms() + days * 86_400_000;
        retention::expire_readers(&mut state, now_ms);
        database
            .commit(&mut state.topics, |database, topics| {
                retention::clean(database, topics, budget, now_ms)
            })
            .unwrap();
        assert_eq!(state.topics[TOPIC].start.offset, start);
    }
}

#[tokio::test]
async fn log_yields_to_other_files_and_grows_again() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let log = open_on_small_disk(path);
    write(&log, TOPIC, 0..160, 200_000).await;
    assert!(small_disk(path).free_bytes >= 4 * MIB);

    let id = topic_id(&log);
    fill(path, 3 * MIB);
    wait_until("the log shrinks", || small_disk(path).free_bytes >= 4 * MIB).await;
    assert_eq!(topic_id(&log), id);
    let sink = join(&log, "sink", 0).await;
    let has_advice = || {
        sink.missing_input()
            .is_some_and(|found| found.fix.contains("free space"))
    };
    wait_until("the sink names the disk", has_advice).await;

    fill(path, 32 * MIB);
    let source = log.producer(&owner("source")).await.unwrap();
    wait_until("the log is discarded", || topic_id(&log) != id).await;
    assert_eq!(log_bytes(path), 0);
    assert!(source.stall().unwrap().contains("disk is full"));

    fill(path, 0);
    write(&log, TOPIC, 160..220, 200_000).await;
    assert_eq!(start_offset(&log), 0);
    assert!(path.join(RESERVE).exists());
}

#[tokio::test]
async fn disk_counts_as_full_from_the_release_of_the_reserve_until_space_returns() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let log = open_on_small_disk(path);
    let usage = || log.local_usage().unwrap();
    write(&log, TOPIC, 0..2, 1_000).await;
    assert!(!usage().is_disk_full);

    fill(path, small_disk(path).free_bytes);
    wait_until("the full disk", || usage().is_disk_full).await;
    write(&log, TOPIC, 2..4, 1_000).await;
    assert!(usage().is_disk_full && !usage().is_stalled);

    fill(path, 32 * MIB);
    wait_until("the stall", || usage().is_stalled).await;
    fill(path, 0);
    wait_until("free space", || !usage().is_disk_full && !usage().is_stalled).await;
}

#[tokio::test]
async fn gap_in_a_shrunken_log_restarts_the_source_once() {
    let folder = tempdir().unwrap();
    let log = open_on_small_disk(folder.path());
    let records: Vec<_> = (0..30).map(|number| record(TOPIC, number, 100_000)).collect();
    for must_restart in [true, false] {
        let mut source = log.producer(&owner("source")).await.unwrap();
        fill(folder.path(), 22 * MIB);
        send(&mut *source, &records).await;
        assert!(log.capacity_bytes().unwrap() < 3 * MIB);
        let mut sink = join(&log, "sink", 0).await;
        read(&mut *sink, 0).await.unwrap();
        sink.pause(&at(0).into_keys().collect::<Vec<_>>()).unwrap();
        assert_eq!(source.send(&[]).await.is_err(), must_restart);
    }
}

#[tokio::test]
async fn opening_on_a_full_disk_frees_the_reserve_and_then_the_log() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    write(&open_on_small_disk(path), TOPIC, 0..20, 200_000).await;
    for keeps_topic in [true, false] {
        fill(
            path,
            file_bytes(path, &["filler"]) + small_disk(path).free_bytes - 2 * MIB,
        );
        let mut locked = LockedDirectory::lock(path).unwrap();
        locked.measure = small_disk;
        let storage = Storage::open(locked, None).unwrap();
        assert!(small_disk(path).free_bytes > 3 * MIB);
        assert_eq!(storage.shared.lock().topics.contains_key(TOPIC), keeps_topic);
    }
}

#[tokio::test]
async fn failed_write_is_neither_visible_nor_acknowledged_until_space_returns() {
    let folder = tempdir().unwrap();
    let mut storage = Storage::open(LockedDirectory::lock(folder.path()).unwrap(), None).unwrap();
    let limit_pages = |storage: &Storage, pages: u32| {
        let connection = &storage.database.as_ref().unwrap().connection;
        connection.pragma_update(None, "max_page_count", pages).unwrap();
    };
    let mut source = Producer::new(Arc::clone(&storage.shared), &"source".into());
    let records: Vec<_> = (0..6).map(|number| record(TOPIC, number, 1 << 20)).collect();
    assert_eq!(source.send(&records).await.unwrap(), 4, "the queue is bounded");

    limit_pages(&storage, 200);
    storage.write();
    storage.write();
    let mut reports = Vec::new();
    source.drain_deliveries(&mut reports);
    assert!(reports.is_empty());
    assert!(source.stall().unwrap().contains("disk is full"));
    assert_eq!(storage.shared.lock().topics[TOPIC].end.offset, 0);

    limit_pages(&storage, 100_000);
    let log = LocalLog::start(storage).unwrap();
    assert_eq!(
        read(&mut *join(&log, "sink", 0).await, 3).await.unwrap(),
        [0, 1, 2, 3]
    );
    assert_eq!(source.stall(), None);
}
