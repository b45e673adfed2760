//! Tasks that work ahead under a backlog. The tests of sources use the real clock, because the runtime measures the
//! conversions to decide on helper threads.

use std::time::{Duration, Instant};

use towpath_connect::transform::RecordOrigin;
use towpath_connect::*;
use towpath_types::UnitState;

use crate::harness::Harness;
use crate::plugins::script;

const NUMBERS: i64 = 20_000;
const COST: Duration = Duration::from_micros(50);

/// Takes CPU time, drops the multiples of 7, and fails for the numbers that end in the setting `fails`.
#[derive(Debug)]
struct Slow {
    config: ConfigMap,
}

impl Transform for Slow {
    fn apply(&mut self, record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        script(self.config.get("script").unwrap()).with(|s| {
            s.transform_threads.insert(std::thread::current().id());
            s.transformed.push(record.value.as_str().unwrap().to_owned());
        });
        let began = Instant::now();
        while began.elapsed() < COST {
            std::hint::spin_loop();
        }
        let text = record.value.as_str().unwrap();
        if text.ends_with(self.config.get("fails").unwrap()) {
            return Err(ConnectorError::data(format!("bad number {text}")));
        }
        Ok((text.parse::<i64>().unwrap() % 7 != 0).then_some(record))
    }

    fn is_stateless(&self) -> bool {
        self.config.get("stateless") == Some("true")
    }
}

pub(crate) fn plugin() -> Plugin {
    Plugin {
        class: "test.Slow",
        aliases: &[],
        version: "1",
        config_def: ConfigDef::new,
        factory: PluginFactory::Transform(|config| {
            Ok(Box::new(Slow {
                config: config.clone(),
            }))
        }),
    }
}

fn settings<'s>(harness: &Harness, extra: &[(&'s str, &'s str)]) -> Vec<(&'s str, &'s str)> {
    let defaults = [
        ("transforms", "t"),
        ("transforms.t.type", "test.Slow"),
        ("transforms.t.script", harness.name()),
        ("transforms.t.stateless", "true"),
        ("transforms.t.fails", "333"),
        ("errors.tolerance", "all"),
    ];
    [&defaults, extra].concat()
}

fn start(harness: &mut Harness, extra: &[(&str, &str)]) {
    harness
        .script
        .with(|s| (s.numbers, s.backlog_batch) = (NUMBERS, Some(100)));
    harness.start_source(&settings(harness, extra));
}

fn kept() -> Vec<i64> {
    Vec::from_iter((0..NUMBERS).filter(|n| n % 7 != 0 && n % 1000 != 333))
}

/// The tests' runtime has one thread, so any other one is a helper.
fn had_helper(harness: &Harness) -> bool {
    harness.script.with(|s| s.transform_threads.len() > 1)
}

fn has_spare_core() -> bool {
    std::thread::available_parallelism().unwrap().get() > 1
}

async fn copies_everything_in_order(harness: &mut Harness) {
    let expected = kept();
    harness
        .until("all records", |h| {
            h.kafka.records("numbers").len() >= expected.len()
        })
        .await;
    harness.stop().await;
    assert_eq!(harness.produced(), expected);
    let durable = harness.script.with(|s| s.durable.clone());
    assert!(durable.is_sorted(), "{durable:?}");
    assert_eq!(durable.last(), expected.last());
}

#[tokio::test]
async fn helpers_keep_the_order_of_records_and_offsets() {
    let mut harness = Harness::new("backlog-order");
    start(&mut harness, &[]);
    copies_everything_in_order(&mut harness).await;
    assert_eq!(had_helper(&harness), has_spare_core());
}

#[tokio::test]
async fn stateful_transform_gets_no_helper() {
    let mut harness = Harness::new("backlog-stateful");
    start(&mut harness, &[("transforms.t.stateless", "false")]);
    copies_everything_in_order(&mut harness).await;
    assert!(!had_helper(&harness));
}

#[tokio::test]
async fn exactly_once_task_that_works_ahead_commits_one_transaction_per_poll() {
    let mut harness = Harness::exactly_once("backlog-transactions");
    start(&mut harness, &[]);
    copies_everything_in_order(&mut harness).await;
    assert_eq!(had_helper(&harness), has_spare_core());
    assert_eq!(harness.kafka.records("offsets").len(), 200);
}

#[tokio::test]
async fn record_that_fails_on_a_helper_stops_the_task_at_that_record() {
    let mut harness = Harness::new("backlog-failure");
    start(
        &mut harness,
        &[("errors.tolerance", "none"), ("transforms.t.fails", "15555")],
    );
    harness
        .until("failure", |h| h.last_state() == Some(UnitState::Failed))
        .await;
    assert!(
        harness.trace().contains("bad number 15555"),
        "{}",
        harness.trace()
    );
    assert_eq!(
        harness.produced(),
        Vec::from_iter((0..15_555).filter(|n| n % 7 != 0))
    );
    assert_eq!(harness.stored(), Some(15_553));
}

#[tokio::test]
async fn poll_that_fails_ahead_does_not_lose_the_earlier_batches() {
    for mut harness in [
        Harness::new("backlog-poll"),
        Harness::exactly_once("backlog-poll-once"),
    ] {
        harness.script.with(|s| s.fails_when_drained = true);
        start(&mut harness, &[]);
        harness
            .until("failure", |h| h.last_state() == Some(UnitState::Failed))
            .await;
        assert_eq!(harness.produced(), kept());
    }
}

#[tokio::test]
async fn task_that_stops_while_it_works_ahead_resumes_without_a_gap_or_a_duplicate() {
    for mut harness in [
        Harness::new("backlog-stop"),
        Harness::exactly_once("backlog-stop-once"),
    ] {
        start(&mut harness, &[]);
        harness
            .until("half", |h| h.kafka.records("numbers").len() > 8000)
            .await;
        harness.stop().await;
        assert!(harness.produced().len() < kept().len());
        start(&mut harness, &[]);
        copies_everything_in_order(&mut harness).await;
    }
}

/// Starts a sink for 40 numbers in batches of ten, and returns how many it has transformed during its first `put`.
async fn start_sink(harness: &mut Harness, extra: &[(&str, &str)]) -> usize {
    (0..40).for_each(|n| harness.kafka.append("in", n.to_string()));
    harness.kafka.limit_batches(10);
    harness
        .script
        .with(|s| s.put_duration = Duration::from_millis(600));
    harness.start_sink_with(&settings(harness, extra));
    harness
        .until("a put", |h| h.script.with(|s| !s.transformed.is_empty()))
        .await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    harness.script.with(|s| s.transformed.len())
}

fn taken(numbers: std::ops::Range<i32>) -> String {
    Vec::from_iter(numbers.filter(|n| n % 7 != 0 && *n != 15).map(|n| n.to_string())).join(" ")
}

#[tokio::test(start_paused = true)]
async fn sink_converts_its_next_batch_during_put_up_to_a_bad_record() {
    for (name, stateless, early) in [("ahead-sink", "true", 16), ("ahead-sink-stateful", "false", 10)] {
        let mut harness = Harness::new(name);
        let extra = [
            ("transforms.t.fails", "15"),
            ("transforms.t.stateless", stateless),
        ];
        assert_eq!(start_sink(&mut harness, &extra).await, early);
        harness.until("all records", |h| h.taken() == taken(0..40)).await;
        assert_eq!(harness.diagnostics().record_error_count, 1);
        let repeated = usize::from(early > 10);
        assert_eq!(harness.script.with(|s| s.transformed.len()), 40 + repeated);
    }
}

#[tokio::test(start_paused = true)]
async fn sink_that_rewinds_discards_what_it_has_converted_ahead() {
    let mut harness = Harness::new("ahead-sink-rewind");
    harness
        .script
        .with(|s| s.pre_commit_errors.push(ConnectorError::external("not flushed")));
    start_sink(&mut harness, &[("transforms.t.fails", "15")]).await;
    let expected = format!("{} {}", taken(0..20), taken(0..40));
    harness
        .until("the records again", |h| h.taken() == expected)
        .await;
}
