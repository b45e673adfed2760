//! Tests the source with rotated logs.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use towpath_connect::{ErrorKind, OffsetMap, OffsetValue, SourceTask};

use crate::source::{WAIT, read, source, source_config, texts, try_source};

struct Log {
    folder: tempfile::TempDir,
}

impl Log {
    fn new(lines: &str) -> Self {
        let log = Self {
            folder: tempfile::tempdir().unwrap(),
        };
        std::fs::write(log.path(), lines).unwrap();
        log
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("app.log")
    }

    fn rotated(&self, number: u32) -> PathBuf {
        self.folder.path().join(format!("app.log.{number}"))
    }

    fn append(&self, lines: &str) {
        append(&self.path(), lines);
    }

    /// Rotates the file as logrotate's `copytruncate` does.
    fn copy_and_truncate(&self) {
        std::fs::copy(self.path(), self.rotated(1)).unwrap();
        File::create(self.path()).unwrap();
    }

    async fn source(&self) -> Box<dyn SourceTask> {
        source(&source_config(&self.path()), None).await
    }

    async fn source_after(&self, offset: &OffsetMap) -> Box<dyn SourceTask> {
        try_source(&source_config(&self.path()), Some(offset.clone()))
            .await
            .unwrap()
    }
}

fn append(path: &Path, lines: &str) {
    let mut file = OpenOptions::new().append(true).create(true).open(path).unwrap();
    file.write_all(lines.as_bytes()).unwrap();
}

/// The content after rotation. It is longer than the content before.
const TUESDAY: &str = "tuesday 1\ntuesday 2\ntuesday 3\ntuesday 4\n";

/// Asserts that the next lines are `before`, followed by all of `TUESDAY`.
async fn assert_then_tuesday(task: &mut Box<dyn SourceTask>, before: &[&str]) {
    let expected: Vec<&str> = before.iter().copied().chain(TUESDAY.lines()).collect();
    assert_eq!(texts(&read(task, expected.len()).await), expected);
}

#[tokio::test]
async fn truncated_file_is_reread_from_the_start_regardless_of_its_new_size() {
    for written in [TUESDAY, "t\n"] {
        let log = Log::new("monday 1\nmonday 2\n");
        let mut task = log.source().await;
        assert_eq!(texts(&read(&mut task, 2).await), ["monday 1", "monday 2"]);
        File::create(log.path()).unwrap();
        log.append(written);
        let expected: Vec<&str> = written.lines().collect();
        assert_eq!(texts(&read(&mut task, expected.len()).await), expected);
    }
}

#[tokio::test]
async fn copytruncate_rotation_reads_remaining_lines_from_the_copy() {
    let log = Log::new("monday 1\n");
    let mut task = log.source().await;
    assert_eq!(texts(&read(&mut task, 1).await), ["monday 1"]);
    log.append("monday 2\nmonday 3\n");
    log.copy_and_truncate();
    log.append(TUESDAY);
    assert_then_tuesday(&mut task, &["monday 2", "monday 3"]).await;
}

#[tokio::test]
async fn a_renamed_file_is_read_to_its_end_and_the_new_one_from_its_beginning() {
    let log = Log::new("monday 1\n");
    let mut task = log.source().await;
    assert_eq!(texts(&read(&mut task, 1).await), ["monday 1"]);
    std::fs::rename(log.path(), log.rotated(1)).unwrap();
    append(&log.rotated(1), "monday 2\n");
    assert_eq!(texts(&read(&mut task, 1).await), ["monday 2"]);
    log.append(TUESDAY);
    assert_then_tuesday(&mut task, &[]).await;
    // A server's processes reopen the log one at a time, so the old file can still grow.
    append(&log.rotated(1), "monday 3\n");
    assert_eq!(texts(&read(&mut task, 1).await), ["monday 3"]);
    log.append("tuesday 5\n");
    assert_eq!(texts(&read(&mut task, 1).await), ["tuesday 5"]);
}

#[tokio::test]
async fn files_rotated_while_the_task_was_stopped_are_read_in_order() {
    let log = Log::new("monday 1\nmonday 2\n");
    let first = read(&mut log.source().await, 1).await;
    let offset = first[0].source_offset.as_ref().unwrap();
    let rotate = || {
        if log.rotated(1).exists() {
            std::fs::rename(log.rotated(1), log.rotated(2)).unwrap();
        }
        std::fs::rename(log.path(), log.rotated(1)).unwrap();
    };
    rotate();
    // File timestamps have a resolution of several milliseconds.
    let before = std::fs::metadata(log.rotated(1)).unwrap().modified().unwrap();
    log.append("sunday\n");
    let later = before + std::time::Duration::from_secs(1);
    File::options()
        .append(true)
        .open(log.path())
        .unwrap()
        .set_modified(later)
        .unwrap();
    rotate();
    log.append(TUESDAY);
    let mut task = log.source_after(offset).await;
    assert_then_tuesday(&mut task, &["monday 2", "sunday"]).await;
}

#[tokio::test]
async fn offset_is_kafka_connect_compatible_and_detects_a_replaced_file() {
    let log = Log::new("monday 1\nmonday 2\n");
    let records = read(&mut log.source().await, 2).await;
    let offset = records[0].source_offset.as_ref().unwrap();
    assert_eq!(
        offset.get("position"),
        Some(&OffsetValue::Long(9)),
        "Java wants a Long"
    );
    assert_eq!(
        texts(&read(&mut log.source_after(offset).await, 1).await),
        ["monday 2"]
    );

    std::fs::write(log.path(), TUESDAY).unwrap();
    assert_then_tuesday(&mut log.source_after(offset).await, &[]).await;
    // Offsets from Kafka Connect have no fingerprint.
    let mut task = source(&source_config(&log.path()), Some(20)).await;
    assert_eq!(texts(&read(&mut task, 2).await), ["tuesday 3", "tuesday 4"]);
}

#[tokio::test]
async fn file_replaced_by_an_editor_save_is_not_reread() {
    let log = Log::new("one\ntwo");
    let mut task = log.source().await;
    assert_eq!(texts(&read(&mut task, 1).await), ["one"]);
    let new = log.folder.path().join("app.log.swp");
    std::fs::write(&new, "one\ntwo\nthree\n").unwrap();
    std::fs::rename(&new, log.path()).unwrap();
    assert_eq!(texts(&read(&mut task, 2).await), ["two", "three"]);
}

#[tokio::test(start_paused = true)]
async fn rotated_file_delivers_late_writes_and_its_unterminated_last_line() {
    let log = Log::new("one\ntwo");
    let mut task = log.source().await;
    assert_eq!(texts(&read(&mut task, 1).await), ["one"]);
    std::fs::rename(log.path(), log.rotated(1)).unwrap();
    log.append("three\n");
    assert!(task.poll(WAIT).await.unwrap().is_empty(), "the line may go on");
    append(&log.rotated(1), " and a half\nrest");
    assert_eq!(
        texts(&read(&mut task, 3).await),
        ["two and a half", "rest", "three"]
    );
}

#[tokio::test]
async fn oversized_line_fails_the_task_and_names_line_max_bytes() {
    let log = Log::new(&"x".repeat(2_000_000));
    let mut config = source_config(&log.path());
    config.insert("line.max.bytes", "1000000");
    let mut task = source(&config, None).await;
    let error = loop {
        match task.poll(WAIT).await {
            Ok(records) => assert!(records.is_empty()),
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind(), ErrorKind::External);
    let text = towpath_connect::error::Chain(&error).to_string();
    assert!(
        text.contains("`line.max.bytes`") && text.contains("1000000"),
        "{text}"
    );
}

/// On a single-threaded runtime, other tasks run only if the reader yields.
#[tokio::test]
async fn long_line_yields_to_other_tasks() {
    let log = Log::new(&"x".repeat(4_000_000));
    let mut task = log.source().await;
    let mut turns = 0;
    tokio::select! {
        biased;
        records = task.poll(WAIT) => assert!(records.unwrap().is_empty()),
        () = async { loop { turns += 1; tokio::task::yield_now().await } } => {}
    }
    assert!(turns > 10, "{turns} turns beside 16 blocks");
}
