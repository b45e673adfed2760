//! Tests for topics that get more partitions or are recreated. A model of Kafka and the runtime drives the tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use serde_json::json;
use tokio::time::Instant;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{
    ConnectorError, Result, SinkRecord, TimestampType, TopicPartition, TopicPartitionOffsets, Value,
};

use crate::events::update;
use crate::harness::{DEADLINE, Search, Sink, object, on_both_engines, record};

on_both_engines!(keys_that_move_to_added_partitions_keep_their_latest_values,);

const DELETES: [(&str, &str); 1] = [("behavior.on.null.values", "delete")];

#[derive(Debug, Default)]
struct State {
    id: &'static str,
    logs: Vec<Vec<SinkRecord>>,
    committed: TopicPartitionOffsets,
    notes: BTreeMap<TopicPartition, String>,
}

/// One topic and the connector that reads it.
#[derive(Debug)]
struct Kafka {
    topic: String,
    state: Mutex<State>,
}

#[async_trait]
impl ConsumerGroup for Kafka {
    async fn metadata(&self) -> Result<GroupMetadata> {
        Err(ConnectorError::bug("the sink has no Kafka transactions"))
    }

    async fn committed(&self, _: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        Ok(self.state().committed.clone())
    }

    async fn end_offsets(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        let end = |partition: &TopicPartition| Some((partition.clone(), self.log_end_offset(partition)?));
        Ok(partitions.iter().filter_map(end).collect())
    }

    fn log_end_offset(&self, partition: &TopicPartition) -> Option<i64> {
        Some(self.read(partition, 0).last()?.original_offset() + 1)
    }

    fn topic_id(&self, _: &str) -> Option<String> {
        Some(self.state().id.to_owned())
    }

    async fn partition_count(&self, _: &str) -> Result<Option<usize>> {
        Ok(Some(self.state().logs.len()))
    }
}

impl Kafka {
    fn new(search: &Search, partitions: usize) -> Arc<Self> {
        let kafka = Self {
            topic: search.index.clone(),
            state: Mutex::default(),
        };
        kafka.recreate("a/east", partitions);
        Arc::new(kafka)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn partition(&self, partition: i32) -> TopicPartition {
        let topic = self.topic.as_str().into();
        TopicPartition { topic, partition }
    }

    fn recreate(&self, id: &'static str, partitions: usize) {
        let mut state = self.state();
        state.id = id;
        state.logs = vec![Vec::new(); partitions];
        state.committed.clear();
    }

    fn add_partition(&self) {
        self.state().logs.push(Vec::new());
    }

    /// Appends a record whose timestamp and value are `time`, or a tombstone if `time` is negative.
    fn produce(&self, partition: u8, key: &str, time: i64) {
        let value = if time < 0 {
            Value::Null
        } else {
            object(&[("at", Value::Int64(time))])
        };
        self.append(partition, record(&self.topic, time.abs(), key.into(), value));
    }

    fn append(&self, partition: u8, record: SinkRecord) {
        let log = &mut self.state().logs[usize::from(partition)];
        let record = record.record;
        let offset = i64::try_from(log.len()).unwrap();
        log.push(SinkRecord::new(
            record,
            partition.into(),
            offset,
            TimestampType::CreateTime,
        ));
    }

    /// Raises a partition's end offset.
    fn fill(&self, partition: u8) {
        for _ in 0..10 {
            self.produce(partition, &format!("filler-{partition}"), 1);
        }
    }

    fn read(&self, partition: &TopicPartition, offset: i64) -> Vec<SinkRecord> {
        let log = &self.state().logs[usize::try_from(partition.partition).unwrap()];
        log[usize::try_from(offset).unwrap()..].to_vec()
    }
}

struct Task {
    kafka: Arc<Kafka>,
    sink: Sink,
    paused: BTreeSet<TopicPartition>,
}

impl Task {
    async fn start(search: &Search, keys: &[(&str, &str)], kafka: &Arc<Kafka>, numbers: &[i32]) -> Self {
        let mut sink = Sink::start(&search.config(keys)).await;
        sink.context.set_consumer_group(kafka.clone());
        for number in numbers.iter().chain(&[0]) {
            let partition = kafka.partition(*number);
            sink.context
                .restore_target_note(&partition, kafka.state().notes.get(&partition).cloned());
        }

        let partitions: Vec<_> = numbers.iter().map(|number| kafka.partition(*number)).collect();
        sink.task.open(&partitions).await.unwrap();
        for partition in partitions {
            let offset = kafka.state().committed.get(&partition).copied();
            sink.delivered.insert(partition, offset.unwrap_or_default());
        }
        Self {
            kafka: Arc::clone(kafka),
            sink,
            paused: BTreeSet::new(),
        }
    }

    fn apply_requests(&mut self) {
        let requests = self.sink.context.take_requests();
        self.sink.delivered.extend(requests.seek);
        self.paused.extend(requests.pause);
        self.paused
            .retain(|partition| !requests.resume.contains(partition));
        self.kafka
            .state()
            .notes
            .extend(self.sink.context.take_target_notes());
    }

    /// Delivers the unread records, those of the highest partition first, and commits.
    async fn step(&mut self) -> Result<()> {
        self.apply_requests();
        let mut unpaused = self.sink.delivered.clone();
        unpaused.retain(|partition, _| !self.paused.contains(partition));
        let unread = unpaused
            .iter()
            .rev()
            .flat_map(|(partition, offset)| self.kafka.read(partition, *offset));
        self.sink.put(&unread.collect::<Vec<_>>()).await?;

        self.apply_requests();
        let committed = self.sink.commit().await;
        self.kafka.state().committed.extend(committed);
        self.apply_requests();
        Ok(())
    }

    async fn catch_up(&mut self) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            self.step().await?;
            let partitions: Vec<_> = self.sink.delivered.keys().cloned().collect();
            let ends = self.kafka.end_offsets(&partitions).await?;
            if ends
                .iter()
                .all(|(partition, end)| self.kafka.state().committed[partition] == *end)
            {
                return Ok(());
            }
            assert!(Instant::now() < deadline, "the task did not catch up");
        }
    }
}

/// Runs a new task until it has committed the partitions' ends.
async fn run(search: &Search, keys: &[(&str, &str)], kafka: &Arc<Kafka>, numbers: &[i32]) {
    let mut task = Task::start(search, keys, kafka, numbers).await;
    task.catch_up().await.unwrap();
    assert_eq!(task.sink.reported(), []);
}

async fn times(search: &Search, keys: &[&str]) -> Vec<Option<i64>> {
    let mut times = Vec::new();
    for key in keys {
        times.push(search.document(key).await["at"].as_i64());
    }
    times
}

async fn keys_that_move_to_added_partitions_keep_their_latest_values(search: Search) {
    let keys = ["updated", "deleted", "lagging"];
    let expected = [Some(20), None, Some(22)];
    let kafka = Kafka::new(&search, 1);
    kafka.fill(0);
    kafka.produce(0, "updated", 10);
    kafka.produce(0, "deleted", 11);
    run(&search, &DELETES, &kafka, &[0]).await;

    kafka.produce(0, "lagging", 12);
    kafka.add_partition();
    kafka.produce(1, "updated", 20);
    kafka.produce(1, "deleted", -21);
    kafka.produce(1, "lagging", 22);
    let mut added = Task::start(&search, &DELETES, &kafka, &[1]).await;
    added.step().await.unwrap();
    assert_eq!(
        added.paused,
        [kafka.partition(1)].into(),
        "the old partition has a backlog"
    );

    run(&search, &DELETES, &kafka, &[0]).await;
    added.catch_up().await.unwrap();
    assert_eq!(times(&search, &keys).await, expected);

    kafka.state().committed.remove(&kafka.partition(0));
    run(&search, &DELETES, &kafka, &[0]).await;
    assert_eq!(
        times(&search, &keys).await,
        expected,
        "after a replay of the old partition"
    );

    kafka.state().notes.clear();
    kafka.produce(1, "updated", 30);
    run(&search, &DELETES, &kafka, &[0, 1]).await;
    assert_eq!(
        times(&search, &["updated"]).await,
        [Some(30)],
        "after the connector was recreated"
    );
}

#[tokio::test]
async fn keys_that_move_between_old_partitions_before_the_task_notices_are_repaired() {
    let search = Search::shared("unnoticed").await;
    let kafka = Kafka::new(&search, 2);
    kafka.fill(0);
    kafka.produce(0, "rejected", 10);
    let mut task = Task::start(&search, &DELETES, &kafka, &[0, 1]).await;
    task.catch_up().await.unwrap();

    kafka.produce(0, "overwritten", 11);
    kafka.add_partition();
    kafka.produce(1, "rejected", 20);
    kafka.produce(1, "overwritten", 21);
    task.catch_up().await.unwrap();

    assert_eq!(
        times(&search, &["rejected", "overwritten"]).await,
        [Some(20), Some(21)]
    );
}

#[tokio::test]
async fn recreated_topic_replaces_documents_even_if_its_timestamps_go_back() {
    let search = Search::shared("recreated").await;
    let kafka = Kafka::new(&search, 1);
    kafka.fill(0);
    kafka.produce(0, "k", 10);
    run(&search, &DELETES, &kafka, &[0]).await;

    kafka.recreate("b/east", 1);
    for time in [50, 40] {
        kafka.produce(0, "k", time);
        run(&search, &DELETES, &kafka, &[0]).await;
        assert_eq!(times(&search, &["k"]).await, [Some(time)]);
    }
}

#[tokio::test]
async fn conflict_fails_the_task_if_the_topic_is_unchanged_or_the_user_asks_for_it() {
    for (keys, grows) in [
        (&[][..], false),
        (&[("behavior.on.version.conflict", "fail")], true),
    ] {
        let search = Search::shared("unchanged").await;
        let kafka = Kafka::new(&search, 2);
        kafka.fill(0);
        kafka.produce(0, "k", 10);
        run(&search, keys, &kafka, &[0, 1]).await;

        if grows {
            kafka.add_partition();
        }
        kafka.produce(1, "k", 20);
        let outcome = Task::start(&search, keys, &kafka, &[0, 1]).await.catch_up().await;

        let error = towpath_connect::error::Chain(&outcome.unwrap_err()).to_string();
        assert!(error.contains("version 10 of the document exists"), "{error}");
    }
}

#[tokio::test]
async fn ids_of_a_recreated_topic_keep_their_suffix_without_notes() {
    let search = Search::shared("suffix").await;
    let keys = [("key.ignore", "true")];
    let kafka = Kafka::new(&search, 1);
    kafka.produce(0, "k", 1);
    run(&search, &keys, &kafka, &[0]).await;
    kafka.recreate("b/east", 1);
    kafka.produce(0, "k", 2);
    run(&search, &keys, &kafka, &[0]).await;
    assert_eq!(search.count().await, 2);

    kafka.state().notes.clear();
    kafka.state().committed.clear();
    run(&search, &keys, &kafka, &[0]).await;

    let id = format!("{}+0+0", search.index);
    let expected = [
        (id.clone(), json!({ "at": 1 })),
        (id + "-beast", json!({ "at": 2 })),
    ];
    assert_eq!(search.hits(json!({ "match_all": {} })).await, expected);
}

#[tokio::test]
async fn change_event_is_applied_after_its_key_has_moved_to_a_task_with_an_earlier_epoch() {
    let search = Search::shared("epochs").await;
    let keys = [("schema.ignore", "false"), ("change.events.unwrap", "true")];
    let kafka = Kafka::new(&search, 1);
    kafka.append(0, update(&search, 1));
    run(&search, &keys, &kafka, &[0]).await;

    kafka.append(0, update(&search, 2));
    kafka.add_partition();
    kafka.append(1, update(&search, 3));
    let mut added = Task::start(&search, &keys, &kafka, &[1]).await;
    added.step().await.unwrap();
    run(&search, &keys, &kafka, &[0]).await;
    added.catch_up().await.unwrap();
    assert_eq!(
        times(&search, &["1"]).await,
        [Some(3)],
        "the old partition goes first"
    );

    // A producer that has not noticed the new partition yet.
    kafka.append(0, update(&search, 4));
    run(&search, &keys, &kafka, &[0]).await;
    kafka.append(1, update(&search, 5));
    added.catch_up().await.unwrap();
    assert_eq!(times(&search, &["1"]).await, [Some(5)]);
}

#[tokio::test]
async fn long_backlog_of_several_old_partitions_is_a_known_loss_if_deletes_are_applied() {
    for (old_count, keys, is_loss) in [(2, &DELETES[..], true), (1, &DELETES, false), (2, &[], false)] {
        let search = Search::shared("slow-growth").await;
        let kafka = Kafka::new(&search, old_count.into());
        let old: Vec<i32> = (0..old_count.into()).collect();
        (0..old_count).for_each(|partition| kafka.fill(partition));
        run(&search, keys, &kafka, &old).await;

        kafka.produce(0, "lagging", 12);
        kafka.add_partition();
        kafka.produce(old_count, "added", 20);
        let mut added = Task::start(&search, keys, &kafka, &[old_count.into()]).await;
        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(61)).await;
        tokio::time::resume();

        run(&search, keys, &kafka, &old).await;
        added.catch_up().await.unwrap();
        let findings = added.sink.task.findings();
        assert_eq!(
            findings.iter().any(|finding| finding.gaps.is_some()),
            is_loss,
            "{findings:?}"
        );
    }
}

#[tokio::test]
async fn change_event_that_overtakes_an_older_one_in_another_old_partition_is_a_known_loss() {
    // A step reads the higher partition first.
    for ([older, newer], is_loss) in [([0, 1], true), ([1, 0], false)] {
        let search = Search::shared("overtaken").await;
        let keys = [("schema.ignore", "false"), ("change.events.unwrap", "true")];
        let kafka = Kafka::new(&search, 2);
        kafka.append(0, update(&search, 1));
        kafka.append(1, update(&search, 1));
        run(&search, &keys, &kafka, &[0, 1]).await;

        let timed = |time: i32| {
            let mut event = update(&search, time);
            event.record.timestamp = Some(time.into());
            event
        };
        kafka.append(older, timed(2));
        kafka.add_partition();
        kafka.append(newer, timed(3));
        let mut task = Task::start(&search, &keys, &kafka, &[0, 1, 2]).await;
        while task.step().await.map(|()| !task.paused.is_empty()).unwrap() {}

        let findings = task.sink.task.findings();
        assert_eq!(
            findings.iter().any(|finding| finding.gaps.is_some()),
            is_loss,
            "{findings:?}"
        );
    }
}
