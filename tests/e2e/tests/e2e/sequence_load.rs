//! Writes ascending numbers, one per line, in the background of a test, and checks that they arrive.

use std::collections::HashSet;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use towpath_testkit::wait_until;

/// How long numbers may take to arrive after a disruption, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between numbers, which is slow enough for a busy machine to keep up with.
const PAUSE: Duration = Duration::from_millis(2);
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

/// A background writer of ascending numbers. Dropping it stops the writing.
pub(crate) struct Numbers {
    written: Arc<AtomicU64>,
    writer: JoinSet<()>,
}

impl Numbers {
    /// Starts appending numbers to `file`, beginning with 0.
    pub(crate) fn write_to(file: &Path) -> Self {
        let mut file = OpenOptions::new().create(true).append(true).open(file).unwrap();
        let written = Arc::new(AtomicU64::new(0));
        let mut writer = JoinSet::new();
        let count = Arc::clone(&written);
        writer.spawn(async move {
            let mut pace = tokio::time::interval(PAUSE);
            loop {
                pace.tick().await;
                let number = count.load(Ordering::Relaxed);
                file.write_all(format!("{number}\n").as_bytes()).unwrap();
                count.store(number + 1, Ordering::Relaxed);
            }
        });
        Self { written, writer }
    }

    /// Stops writing and returns the number of lines written.
    pub(crate) async fn stop(mut self) -> u64 {
        self.writer.shutdown().await;
        self.written.load(Ordering::Relaxed)
    }
}

/// The output file of a sink that receives the numbers.
pub(crate) struct Arrivals {
    file: PathBuf,
}

impl Arrivals {
    pub(crate) fn at(file: &Path) -> Self {
        Self {
            file: file.to_owned(),
        }
    }

    fn lines(&self) -> Vec<String> {
        let content = std::fs::read_to_string(&self.file).unwrap_or_default();
        content.lines().map(str::to_owned).collect()
    }

    /// Waits until `more` additional numbers have arrived, which shows that records are flowing.
    pub(crate) async fn wait_for_more(&self, more: usize) {
        let wanted = self.lines().len() + more;
        let what = format!("{more} more numbers");
        let have_grown = || async { self.lines().len() >= wanted };
        wait_until(&what, TIMEOUT, have_grown).await.unwrap();
    }

    /// Waits until all `count` numbers have arrived. Duplicates are allowed.
    pub(crate) async fn expect_at_least_once(&self, count: u64) {
        let missing = || async {
            let arrived: HashSet<String> = self.lines().into_iter().collect();
            let missing = (0..count).find(|number| !arrived.contains(&number.to_string()));
            missing.map_or(Ok(()), |number| Err(format!("{number} of {count} is missing")))
        };
        wait_until("all numbers", TIMEOUT, missing).await.unwrap();
    }

    /// Waits until all `count` numbers have arrived, and asserts that each arrived exactly once and in order.
    pub(crate) async fn expect_exactly_once(&self, count: u64) {
        let last = count.checked_sub(1).expect("there are some").to_string();
        let last_arrived = || async { self.lines().last() == Some(&last) };
        wait_until("the last number", TIMEOUT, last_arrived)
            .await
            .unwrap();
        let lines = self.lines();
        let wrong = lines
            .iter()
            .zip(0..)
            .find(|(line, number)| **line != number.to_string());
        if let Some((line, number)) = wrong {
            panic!("`{line}` arrived where {number} was expected, of {count}");
        }
        assert_eq!(lines.len() as u64, count);
    }
}

/// Makes a name unique to this test run, because the topics and groups of earlier runs remain in the shared Kafka.
pub(crate) fn unique_name(name: &str) -> String {
    format!("{name}-{}", towpath_testkit::process_tag())
}

/// The configuration of a file connector with one task.
pub(crate) fn connector(class: &str, file: &Path, topic: (&str, &str)) -> Value {
    let (key, topic) = topic;
    json!({
        "connector.class": class, "file": file, key: topic, "tasks.max": "1",
        "key.converter": STRING, "value.converter": STRING,
    })
}
