//! Tests of a source that cannot replay: a pause, a stop or the end of a transaction waits for its poll.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep, sleep_until};
use towpath_config::worker_config::ExactlyOnceSource;
use towpath_connect::*;
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

const CLASS: &str = "test.QueueSourceConnector";
const INTERVAL: [(&str, &str); 2] = [
    ("transaction.boundary", "interval"),
    ("transaction.boundary.interval.ms", "1000"),
];

/// A queue of the numbers from 0 on. A read removes ten of them at once, and returns them later.
#[derive(Default)]
struct Queue {
    read_duration: Duration,
    read: i64,
    /// The value of `read` at each call of `commit`, which acknowledges everything that has been read.
    acknowledged: Vec<i64>,
    stops: usize,
}

static QUEUES: LazyLock<Mutex<HashMap<String, Queue>>> = LazyLock::new(Mutex::default);

fn queue<R>(name: &str, with: impl FnOnce(&mut Queue) -> R) -> R {
    with(QUEUES.lock().unwrap().entry(name.to_owned()).or_default())
}

pub(crate) fn plugin() -> Plugin {
    Plugin {
        class: CLASS,
        aliases: &[],
        version: "1",
        config_def: ConfigDef::new,
        factory: PluginFactory::Source(|| Box::new(QueueSource::default())),
    }
}

#[derive(Default)]
struct QueueSource {
    name: String,
    /// The first number of the pending read, and when that ends.
    pending: Option<(i64, Instant)>,
}

#[async_trait]
impl SourceConnector for QueueSource {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Ok(())
    }
    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new()])
    }
    async fn stop(&mut self) {}
    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(Self::default())
    }
    fn task_class(&self) -> &'static str {
        "test.QueueTask"
    }
}

#[async_trait]
impl SourceTask for QueueSource {
    async fn start(&mut self, context: SourceTaskContext, _config: &ConfigMap) -> Result<()> {
        context.connector().clone_into(&mut self.name);
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let (first, ends_at) = *self.pending.get_or_insert_with(|| {
            queue(&self.name, |queue| {
                queue.read += 10;
                (queue.read - 10, Instant::now() + queue.read_duration)
            })
        });
        if ends_at > Instant::now() + max_wait {
            sleep(max_wait).await;
            return Ok(Vec::new());
        }

        sleep_until(ends_at).await;
        self.pending = None;
        let record = |number: i64| SourceRecord {
            record: ConnectRecord::of_value("numbers".into(), None, Value::string(number.to_string())),
            source_partition: Some(Arc::new(OffsetMap::new().with("source", "numbers"))),
            source_offset: Some(OffsetMap::new().with("n", number)),
        };
        Ok((first..first + 10).map(record).collect())
    }

    fn has_pending_read(&self) -> bool {
        self.pending.is_some()
    }

    async fn commit(&mut self, _durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        queue(&self.name, |queue| queue.acknowledged.push(queue.read));
        Ok(())
    }

    async fn stop(&mut self) {
        queue(&self.name, |queue| queue.stops += 1);
    }
}

/// Starts the task, and returns during its third read.
async fn start(harness: &mut Harness, read_ms: u64, settings: &[(&str, &str)]) {
    let name = harness.name();
    queue(name, |queue| queue.read_duration = Duration::from_millis(read_ms));
    harness.start_unit(harness.unit(), CLASS, settings);
    harness
        .until("the third read", |_| queue(name, |queue| queue.read >= 30))
        .await;
}

fn assert_all_written_and_acknowledged(harness: &Harness) {
    let name = harness.name();
    let (read, acknowledged) = queue(name, |queue| (queue.read, queue.acknowledged.last().copied()));
    assert_eq!(harness.produced(), Vec::from_iter(0..read), "{name}");
    assert_eq!(acknowledged, Some(read), "{name}");
}

#[tokio::test(start_paused = true)]
async fn stop_sends_and_acknowledges_the_running_poll() {
    for (mut harness, read_ms, settings) in [
        (Harness::new("last-short"), 300, &[][..]),
        (Harness::new("last-long"), 4900, &[]),
        (Harness::exactly_once("last-eos-short"), 300, &[]),
        (Harness::exactly_once("last-eos-long"), 4900, &[]),
        (Harness::exactly_once("last-eos-interval"), 2300, &INTERVAL),
    ] {
        start(&mut harness, read_ms, settings).await;
        harness.stop().await;
        assert_all_written_and_acknowledged(&harness);
        assert_eq!(harness.produced().len(), 30, "no poll begins after the request");
    }
}

#[tokio::test(start_paused = true)]
async fn stop_sends_what_a_rate_limit_has_held_back() {
    for mut harness in [
        Harness::new("last-limited"),
        Harness::exactly_once("last-eos-limited"),
    ] {
        crate::limits::limit(&harness, Some(1), None);
        start(&mut harness, 300, &[]).await;
        sleep(Duration::from_secs(2)).await;
        assert!(harness.produced().len() < 30);

        harness.stop().await;
        assert_all_written_and_acknowledged(&harness);
    }
}

#[tokio::test(start_paused = true)]
async fn stop_waits_for_room_in_the_producer() {
    let mut harness = Harness::new("last-full");
    start(&mut harness, 300, &[]).await;
    harness.kafka.hold_sends(true);
    harness.units.stop(&harness.unit());
    sleep(Duration::from_secs(3)).await;

    harness.kafka.hold_sends(false);
    harness.stop().await;
    assert_all_written_and_acknowledged(&harness);
}

#[tokio::test(start_paused = true)]
async fn task_is_paused_only_after_the_running_poll() {
    for mut harness in [
        Harness::new("last-paused"),
        Harness::exactly_once("last-eos-paused"),
    ] {
        start(&mut harness, 3500, &[]).await;
        harness.units.set_target(&harness.unit(), TargetState::Paused);
        harness
            .until("it is paused", |h| h.last_state() == Some(UnitState::Paused))
            .await;
        assert_eq!(harness.produced().len(), 30);

        sleep(Duration::from_secs(10)).await;
        assert_all_written_and_acknowledged(&harness);
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn exactly_once_commit_acknowledges_nothing_that_a_running_poll_holds() {
    // The longer read outlasts the wait for it, so the transaction ends during the read.
    for (name, read_ms) in [("last-interval-short", 700), ("last-interval-long", 20_000)] {
        let mut harness = Harness::exactly_once(name);
        start(&mut harness, 700, &INTERVAL).await;
        queue(name, |queue| queue.read_duration = Duration::from_millis(read_ms));

        for _ in 0..600 {
            sleep(Duration::from_millis(100)).await;
            let acknowledged = queue(name, |queue| queue.acknowledged.last().copied());
            let written = i64::try_from(harness.produced().len()).unwrap();
            assert!(acknowledged.unwrap_or(0) <= written, "{name}");
        }
        assert!(queue(name, |queue| queue.acknowledged.last() >= Some(&50)));
        harness.crash().await;
    }
}

#[tokio::test(start_paused = true)]
async fn poll_that_misses_the_deadline_is_not_acknowledged() {
    let mut harness = Harness::new("last-hung");
    start(&mut harness, 300, &[]).await;
    queue("last-hung", |queue| {
        queue.read_duration = Duration::from_secs(3600);
    });
    harness
        .until("the fourth read", |h| queue(h.name(), |queue| queue.read == 40))
        .await;

    queue("last-hung", |queue| queue.acknowledged.clear());
    harness.stop().await;
    assert_eq!(harness.stored(), Some(29));
    assert_eq!(
        queue("last-hung", |queue| (queue.acknowledged.len(), queue.stops)),
        (0, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn offsets_topic_is_opened_before_the_final_commit() {
    let mut harness = Harness::exactly_once("last-first-commit");
    harness.support(ExactlyOnceSource::Disabled);
    harness.environment.settings.offset_flush_interval = Duration::from_secs(3600);
    start(&mut harness, 300, &[]).await;

    assert_eq!(harness.kafka.values("offsets").len(), 1);
    harness.stop().await;
}
