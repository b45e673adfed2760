//! Crashes and damaged files: the log always opens, never returns a wrong record, and accepts new ones.

use rand::RngExt as _;

use super::*;

/// Returns the files as a crash would leave them, with 30 records in the database and 10 in the WAL.
async fn crashed_files() -> [Vec<u8>; 2] {
    let folder = tempdir().unwrap();
    write(&LocalLog::open(folder.path(), None).unwrap(), TOPIC, 0..30, 3000).await;
    let log = LocalLog::open(folder.path(), None).unwrap();
    for number in 30..40 {
        write(&log, TOPIC, number..number + 1, 9000).await;
    }
    [DATABASE, WAL].map(|name| fs::read(folder.path().join(name)).unwrap())
}

fn open_with(folder: &Path, files: &[Vec<u8>; 2]) -> LocalLog {
    fs::write(folder.join(DATABASE), &files[0]).unwrap();
    fs::write(folder.join(WAL), &files[1]).unwrap();
    LocalLog::open(folder, None).unwrap()
}

/// Appends marker records, reads up to the first marker, and returns the numbers of the earlier records that survived.
/// Tries twice, because the sink may have to restart once.
async fn survivors(log: &LocalLog) -> Vec<i64> {
    for _ in 0..2 {
        write(log, TOPIC, 1000..1001, 10).await;
        let mut sink = join(log, "sink", 0).await;
        write(log, TOPIC, 1001..1002, 10).await;
        if let Ok(mut numbers) = read(&mut *sink, 1000).await {
            numbers.retain(|number| *number < 1000);
            return numbers;
        }
    }
    panic!("the new log is damaged too");
}

#[tokio::test]
async fn crash_keeps_every_acknowledged_record() {
    let folder = tempdir().unwrap();
    let mut files = crashed_files().await;
    // Simulate a partial write after the acknowledged records.
    files[1].extend(value(0, 10_000));
    assert_eq!(
        survivors(&open_with(folder.path(), &files)).await,
        (0..40).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn seeded_damage_leaves_a_prefix_of_the_records() {
    let intact = crashed_files().await;
    for seed in 0..60 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut files = intact.clone();
        let file = &mut files[usize::from(seed % 4 == 0)];
        let index = random.random_range(0..file.len() - 8192);
        let page = index / 8192 * 8192;
        match random.random_range(0..6) {
            0 => file.truncate(index),
            1 => file.clear(),
            2 => file[page..page + 8192].fill(0),
            3 => file.copy_within(page..page + 8192, page / 16384 * 8192),
            4 => file[page + index % 16] ^= 1 << random.random_range(0..8),
            _ => file[index] ^= 1,
        }

        let folder = tempdir().unwrap();
        let found = survivors(&open_with(folder.path(), &files)).await;
        assert_eq!(
            found,
            (0..40).take(found.len()).collect::<Vec<_>>(),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn missing_moved_or_changed_rows_replace_the_topic() {
    for damage in [
        "DELETE FROM records WHERE offset = 1",
        "DELETE FROM records WHERE offset = 2",
        "UPDATE records SET frame = x'00' WHERE offset = 2",
        "UPDATE records SET (checksum, frame) = (SELECT checksum, frame FROM records WHERE offset = 0)",
        "UPDATE topics SET checksum = 0",
        "DELETE FROM topics",
    ] {
        let folder = tempdir().unwrap();
        let log = LocalLog::open(folder.path(), None).unwrap();
        write(&log, TOPIC, 0..3, 100).await;
        let id = topic_id(&log).unwrap();
        drop(log);
        let sql = damage.replace("records", &format!("records_{id}"));
        rusqlite::Connection::open(folder.path().join(DATABASE))
            .unwrap()
            .execute_batch(&sql)
            .unwrap();

        let log = LocalLog::open(folder.path(), None).unwrap();
        assert!(survivors(&log).await.is_empty(), "{damage}");
        assert_ne!(topic_id(&log).unwrap(), id, "{damage}");
    }
}

#[tokio::test]
async fn deleted_file_or_folder_restarts_the_sink_but_not_the_source() {
    for name in [Some(DATABASE), Some(WAL), None] {
        let parent = tempdir().unwrap();
        let folder = parent.path().join("log");
        let log = LocalLog::open(&folder, None).unwrap();
        let mut source = log.producer(&owner("source")).await.unwrap();
        send(&mut *source, &[record(TOPIC, 0, 10)]).await;
        let mut sink = join(&log, "sink", 1).await;

        let removed = name.map_or(folder.clone(), |name| folder.join(name));
        fs::rename(removed, parent.path().join("trash")).unwrap();
        assert!(matches!(
            read(&mut *sink, 1).await,
            Err(ClientError::RestartTask(_))
        ));
        assert_eq!(send(&mut *source, &[record(TOPIC, 1, 10)]).await, [0]);
        assert!(LocalLog::open(&folder, None).is_err(), "the folder is locked");
        drop(log);
        assert_eq!(survivors(&LocalLog::open(&folder, None).unwrap()).await, [1]);
    }
}

#[tokio::test]
async fn inaccessible_log_is_reported_and_kept() {
    let folder = tempdir().unwrap();
    let open = || LocalLog::open(folder.path(), None);
    write(&open().unwrap(), TOPIC, 0..3, 100).await;

    let other = rusqlite::Connection::open(folder.path().join(DATABASE)).unwrap();
    other.execute_batch("BEGIN EXCLUSIVE").unwrap();
    assert!(format!("{:?}", open().unwrap_err()).contains("database is locked"));
    drop(other);

    // Put a directory in place of the WAL file. Unlike missing permissions, that makes opening fail even for root.
    fs::create_dir(folder.path().join(WAL)).unwrap();
    assert!(open().is_err());
    fs::remove_dir(folder.path().join(WAL)).unwrap();

    assert_eq!(survivors(&open().unwrap()).await, [0, 1, 2]);
}
