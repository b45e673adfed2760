//! Runs the engine against a simulated table, log, topic and sink. Each call that would go to a server first writes rows
//! and lets the connectors lag further. A seed fixes these choices, but not the interleaving of the three scans.
#![cfg(test)]

mod ordered;
mod repairs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::runtime::{Builder, Handle, Runtime};
use towpath_config::secrets::SecretScope;
use towpath_connect::verify::{
    Deletion, Doubt, Repair, RowKey, RowReader, SourceRow, SourceTable, TargetChange, TargetReader, TargetRow,
};
use towpath_connect::{ConfigMap, TopicPartition, TopicPartitionOffsets};
use towpath_connect::{ConnectRecord, ConnectorError, OffsetMap, Result, SinkRecord, TimestampType, Value};
use towpath_kafka_api::{ClientError, ConsumedRecord, Mark, OffsetRanges, OutgoingRecord, RawHeaders};
use towpath_kafka_api::{Subscription, TopicReader};
use towpath_verify::{CopyReaders, Decoder, Encoder, Host, Origin, Progress, Side};
use towpath_wire::v1;

/// The name of the table, the topic and the target.
const NAME: &str = "items";
/// A custom `unavailable.value.placeholder`.
const UNCHANGED: &str = "unchanged";

/// A count and a body. An update may omit the body, like a TOASTed value.
type Row = (i64, Option<i64>);
type Rows = BTreeMap<i64, Row>;
/// An ID and its new row. `None` deletes it.
type Change = (i64, Option<Row>);

/// The IDs 0 to 3 are hot, and those from 40 on are idle.
#[derive(Default)]
struct World {
    seed: u64,
    table: Rows,
    log: Vec<Change>,
    emitted: usize,
    source_offset: usize,
    topic: Vec<Change>,
    applied: usize,
    sink_offset: usize,
    target: Rows,
    is_idle: bool,
    /// The offsets at the end of the topic that have no record.
    compacted_tail: usize,
    /// Whether the source finds no row by its key.
    has_broken_lookup: bool,
    /// The length of the log beyond which the source's offset cannot be read.
    offset_outage: Option<usize>,
    /// Whether a delete of an ID also deletes the ID 100 below it from the target, as `a` deletes `A` in some collations.
    has_loose_keys: bool,
    /// Whether the body has another value in the example of a change than in that of a snapshot.
    has_varying_body: bool,
    /// Whether the target drops every write.
    rejects_writes: bool,
    /// Whether the source task accepts the next repair, and then restarts.
    loses_repair: bool,
    /// The number of records that the sink must apply before the target fits the table.
    fits_after: usize,
    doubts: Vec<Doubt>,
    /// A connector with a `Compute`, and the key and value of its setting. The simulated pipelines do not run it.
    compute: Option<(Side, &'static str, &'static str)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self::default();
        world.seed += seed << 32;
        (0..100).for_each(|id| world.write(id));
        world.copy(usize::MAX, usize::MAX);
        world
    }

    fn random(&mut self, end: u8) -> u8 {
        self.seed += 1;
        StdRng::seed_from_u64(self.seed).random_range(0..end)
    }

    fn write(&mut self, id: i64) {
        let row = match (self.table.contains_key(&id), self.random(5), long(self.log.len())) {
            (true, 0, _) => None,
            (true, 1 | 2, count) => Some((count, None)),
            (_, _, count) => Some((count, Some(count))),
        };
        apply(&mut self.table, (id, row));
        self.log.push((id, row));
    }

    fn copy(&mut self, to_topic: usize, to_target: usize) {
        for &change in self.log.iter().skip(self.emitted).take(to_topic) {
            self.topic.push(change);
            self.emitted += 1;
        }
        for &change in self.topic.iter().skip(self.applied).take(to_target) {
            if !self.rejects_writes || change.1.is_none() {
                apply(&mut self.target, change);
            }
            if self.has_loose_keys && change.1.is_none() {
                self.target.remove(&(change.0 - 100));
            }
            self.applied += 1;
        }
    }

    /// Damages an idle row, or adds one. Returns the difference that a verification must report.
    fn plant(&mut self, id: i64, kind: &str, stage: &str) -> String {
        let damaged = (kind != "MISSING").then_some((self.table[&id].0, Some(-1)));
        let id = if kind == "EXTRA" { id + 100 } else { id };
        match stage {
            "SOURCE" => self.topic.push((id, damaged)),
            _ => apply(&mut self.target, (id, damaged)),
        }
        format!(
            "{id} {kind} {stage} {}",
            if kind == "CHANGED" { "body" } else { "" }
        )
    }
}

/// The host, and each object that it returns.
#[derive(Clone)]
struct Client {
    world: Arc<Mutex<World>>,
    runtime: Arc<Runtime>,
    /// The next ID of a scan.
    cursor: i64,
}

impl Client {
    fn new(world: World) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .build();
        let (world, runtime, cursor) = (Arc::new(Mutex::new(world)), Arc::new(runtime.unwrap()), 0);
        Self {
            world,
            runtime,
            cursor,
        }
    }

    fn step(&self) -> MutexGuard<'_, World> {
        let mut world = self.world.lock().unwrap();
        if world.is_idle {
            return world;
        }
        for _ in 0..world.random(6) {
            let ids = if world.random(10) < 6 { 4 } else { 40 };
            let id = world.random(ids);
            world.write(id.into());
        }
        let (to_topic, to_target) = (world.random(5), world.random(4));
        world.copy(to_topic.into(), to_target.into());
        world
    }

    fn page(&mut self, rows: fn(&World) -> &Rows) -> Vec<(i64, Row)> {
        let page = Vec::from_iter(
            rows(&self.step())
                .range(self.cursor..)
                .take(7)
                .map(|(id, row)| (*id, *row)),
        );
        self.cursor = page.last().map_or(i64::MAX, |(id, _)| id + 1);
        page
    }

    fn record(&self, offset: i64) -> Option<ConsumedRecord> {
        let change = *self
            .world
            .lock()
            .unwrap()
            .topic
            .get(usize::try_from(offset).ok()?)?;
        let (key, value) = serialize(change);
        Some(ConsumedRecord {
            topic: NAME.into(),
            partition: 0,
            offset,
            key,
            value,
            timestamp: None,
            timestamp_type: TimestampType::NoTimestampType,
            headers: RawHeaders::default(),
        })
    }

    fn verify(&self, repair: bool) -> v1::VerificationResult {
        self.verify_with_limit(repair, None)
    }

    fn verify_with_limit(&self, repair: bool, max_deletes: Option<u32>) -> v1::VerificationResult {
        let request = v1::StartVerificationRequest {
            sink: "sink".to_owned(),
            repair,
            delete_extra: repair,
            max_deletes,
            lag_timeout_ms: Some(20_000),
            ..Default::default()
        };
        towpath_verify::run(self, &request, &Progress::default())
    }
}

impl Host for Client {
    fn runtime(&self) -> &Handle {
        self.runtime.handle()
    }
    fn scope(&self, _: Side) -> SecretScope {
        SecretScope::connector(NAME)
    }
    fn config(&self, side: Side) -> ConfigMap {
        let mut config = ConfigMap::new();
        let compute = self.world.lock().unwrap().compute;
        if let Some((_, key, value)) = compute.filter(|(owner, ..)| *owner == side) {
            config.insert("transforms", "c");
            config.insert(format!("transforms.c.{key}"), value);
        }
        config
    }
    fn spill_directory(&self) -> std::path::PathBuf {
        std::env::temp_dir()
    }
    fn is_under_memory_pressure(&self) -> bool {
        false
    }
    fn copy_readers(&self) -> Result<Option<CopyReaders>> {
        Ok(None)
    }
    fn row_reader(&self) -> Result<Box<dyn RowReader>> {
        Ok(Box::new(self.clone()))
    }
    fn target_reader(&self) -> Result<Option<Box<dyn TargetReader>>> {
        Ok(Some(Box::new(self.clone())))
    }
    fn topic_reader(&self) -> Result<Box<dyn TopicReader>> {
        Ok(Box::new(self.clone()))
    }
    fn encoder(&self) -> Result<Box<dyn Encoder>> {
        Ok(Box::new(self.clone()))
    }
    fn decoder(&self, _: Side, _: Origin) -> Result<Box<dyn Decoder>> {
        Ok(Box::new(self.clone()))
    }
    fn sink_reads(&self, _: &str) -> Result<bool> {
        Ok(true)
    }
    fn source_offset(&self, _: &OffsetMap) -> Result<Option<OffsetMap>> {
        let world = self.step();
        if world.offset_outage.is_some_and(|length| world.log.len() > length) {
            return Err(ConnectorError::external("the control plane is unavailable"));
        }
        Ok(Some(OffsetMap::new().with("lsn", long(world.source_offset))))
    }
    fn sink_offsets(&self) -> Result<TopicPartitionOffsets> {
        Ok(offsets(self.step().sink_offset))
    }
    fn request_commit(&self, side: Side) {
        let world = &mut *self.step();
        match side {
            Side::Source => world.copy(usize::MAX, 0),
            Side::Sink => world.copy(0, usize::MAX),
        }
        (world.source_offset, world.sink_offset) = (world.emitted, world.applied);
    }
    fn repair(&self, repair: Repair) -> Result<()> {
        let world = &mut *self.step();
        if std::mem::take(&mut world.loses_repair) {
            return Ok(());
        }
        let changes = repair
            .keys
            .iter()
            .map(|key| id_in(key))
            .map(|id| (id, world.table.get(&id).copied()));
        world
            .log
            .extend(changes.filter(|(_, row)| row.is_some() || repair.deletes));
        Ok(())
    }
}

#[async_trait]
impl RowReader for Client {
    async fn tables(&mut self) -> Result<Vec<String>> {
        Ok(vec![NAME.to_owned()])
    }
    fn placeholders(&self) -> Vec<Value> {
        vec![UNCHANGED.into()]
    }
    fn doubts(&self, _: &str) -> Vec<Doubt> {
        self.step().doubts.clone()
    }
    async fn open(&mut self, _: &str) -> Result<SourceTable> {
        let bodies = [0, i64::from(self.step().has_varying_body)];
        Ok(SourceTable {
            writes: Vec::from(bodies.map(|body| event((0, Some((0, Some(body))))))),
            deletion: vec![event((0, None))],
            has_masked_key: false,
        })
    }
    async fn scan(&mut self, _: &str) -> Result<Vec<SourceRow>> {
        Ok(self
            .page(|world| &world.table)
            .into_iter()
            .map(source_row)
            .collect())
    }
    async fn fetch(&mut self, _: &str, keys: &[RowKey]) -> Result<Vec<SourceRow>> {
        let world = self.step();
        let rows = look_up(&world.table, keys).filter(|_| !world.has_broken_lookup);
        Ok(rows.map(source_row).collect())
    }
    async fn deletion(&mut self, _: &str, values: &[Value]) -> Result<Option<Deletion>> {
        let id = values[0]
            .as_integer()
            .or_else(|| values[0].as_str()?.parse().ok());
        let parts = id.map(|id| (vec![id.to_string()], vec![event((id, None))]));
        Ok(parts.map(|(key, events)| Deletion { key, events }))
    }
    async fn await_visibility(&mut self) -> Result<()> {
        Ok(())
    }
    fn partition(&self) -> OffsetMap {
        OffsetMap::new()
    }
    async fn position(&mut self) -> Result<OffsetMap> {
        Ok(OffsetMap::new().with("lsn", long(self.step().log.len())))
    }
    fn lag(&self, committed: &OffsetMap, position: &OffsetMap) -> Result<Option<String>> {
        Ok((committed.get_long("lsn") < position.get_long("lsn")).then(|| "is behind".to_owned()))
    }
    async fn close(&mut self) {}
}

#[async_trait]
impl TargetReader for Client {
    async fn changes(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>> {
        let world = self.world.lock().unwrap();
        let changes = records.iter().map(|read| match change_in(&read.record) {
            _ if world.applied < world.fits_after => TargetChange::Reject("it has another key".to_owned()),
            (id, Some(row)) => TargetChange::Write(NAME.into(), target_row((id, row))),
            (id, None) => TargetChange::Delete(NAME.into(), vec![format!("[{id}]")]),
        });
        Ok(changes.collect())
    }
    fn omitted_columns(&self, _: &str) -> Vec<(String, String)> {
        Vec::new()
    }
    async fn scan(&mut self, _: &str) -> Result<Vec<TargetRow>> {
        Ok(self
            .page(|world| &world.target)
            .into_iter()
            .map(target_row)
            .collect())
    }
    async fn fetch(&mut self, _: &str, keys: &[RowKey]) -> Result<Vec<TargetRow>> {
        let (world, mut all) = (self.step(), keys.to_vec());
        if world.has_loose_keys {
            all.extend(keys.iter().map(|key| vec![(id_in(key) - 100).to_string()]));
        }
        Ok(look_up(&world.target, &all).map(target_row).collect())
    }
    async fn close(&mut self) {}
}

impl TopicReader for Client {
    fn partitions(&self, _: &Subscription) -> Result<Vec<TopicPartition>, ClientError> {
        Ok(offsets(0).into_keys().collect())
    }
    fn offsets(&self, _: &[TopicPartition], mark: Mark) -> Result<TopicPartitionOffsets, ClientError> {
        let world = self.step();
        let end = world.topic.len() + world.compacted_tail;
        Ok(offsets(if matches!(mark, Mark::End) { end } else { 0 }))
    }
    fn have_records(&self, ranges: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        let found = ranges.values().map(|range| self.record(range.start).is_some());
        Ok(ranges.keys().cloned().zip(found).collect())
    }
    fn read(
        &self,
        mut unread: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError> {
        unread.retain(|_, range| {
            for record in range.clone().map_while(|offset| self.record(offset)) {
                range.start += 1;
                assert!(take(record).is_continue());
            }
            range.start < range.end
        });
        Ok(unread)
    }
}

impl Encoder for Client {
    fn encode(&mut self, record: ConnectRecord) -> Result<Option<OutgoingRecord>> {
        let (key, value) = serialize(change_in(&record));
        Ok(Some(OutgoingRecord {
            topic: record.topic,
            partition: None,
            key,
            value,
            owns_value: true,
            timestamp: None,
            headers: RawHeaders::default(),
            token: 0,
        }))
    }
}

impl Decoder for Client {
    fn decode(&mut self, read: &ConsumedRecord) -> Result<Option<SinkRecord>> {
        let id: i64 = serde_json::from_slice(read.key.as_deref().unwrap()).unwrap();
        let row: Option<Row> = serde_json::from_slice(read.value.as_deref().unwrap_or(b"null")).unwrap();
        let record = event((id, row));
        Ok(Some(SinkRecord::new(record, 0, read.offset, read.timestamp_type)))
    }
}

fn apply(rows: &mut Rows, (id, row): Change) {
    let earlier = rows.remove(&id).and_then(|(_, body)| body);
    rows.extend(row.map(|(count, body)| (id, (count, body.or(earlier)))));
}

fn long(count: usize) -> i64 {
    count.try_into().unwrap()
}

fn offsets(count: usize) -> TopicPartitionOffsets {
    let (topic, partition) = (NAME.into(), 0);
    BTreeMap::from([(TopicPartition { topic, partition }, long(count))])
}

fn id_in(key: &[String]) -> i64 {
    key[0].trim_matches(['[', ']']).parse().unwrap()
}

fn look_up(rows: &Rows, keys: &[RowKey]) -> impl Iterator<Item = (i64, Row)> {
    keys.iter()
        .map(|key| id_in(key))
        .filter_map(|id| Some((id, *rows.get(&id)?)))
}

fn serialize((id, row): Change) -> (Option<Bytes>, Option<Bytes>) {
    let value = row.map(|row| Bytes::from(serde_json::to_vec(&row).unwrap()));
    (Some(Bytes::from(id.to_string())), value)
}

fn event((id, row): Change) -> ConnectRecord {
    let value = row.map_or(Value::Null, |(count, body)| {
        let body = body.map_or(Value::from(UNCHANGED), Value::Int64);
        let cells = [("count", Value::Int64(count)), ("body", body)].into_iter();
        Value::Map(cells.map(|(name, cell)| (Value::from(name), cell)).collect())
    });
    let mut event = ConnectRecord::of_value(NAME.into(), None, value);
    event.key = Value::Int64(id);
    event
}

fn change_in(event: &ConnectRecord) -> Change {
    let cell = |name: &str| event.value.as_map()?.get(name)?.as_integer();
    let row = cell("count").map(|count| (count, cell("body")));
    (event.key.as_integer().unwrap(), row)
}

fn source_row((id, row): (i64, Row)) -> SourceRow {
    let (key, event) = (vec![id.to_string()], event((id, Some(row))));
    SourceRow { key, event }
}

/// The key is a JSON array, like the ID of a search document with a composite key.
fn target_row((id, (count, body)): (i64, Row)) -> TargetRow {
    let (count, body) = (Some(Value::Int64(count)), body.map(Value::Int64));
    let cells = vec![("count".into(), count), ("body".into(), body)];
    let key = vec![format!("[{id}]")];
    TargetRow { key, cells }
}

/// Runs the seeds concurrently, because a verification spends most of its time in pauses.
fn for_each_seed(test: impl Fn(u64) + Copy + Send) {
    std::thread::scope(|threads| {
        for seed in 0..16 {
            threads.spawn(move || test(seed));
        }
    });
}

#[test]
fn an_intact_copy_is_equal_although_it_lags_behind_hot_keys() {
    for_each_seed(|seed| {
        let result = Client::new(World::new(seed)).verify(false);
        assert_eq!(result.state, "EQUAL", "seed {seed}: {result:#?}");
        assert!(result.counts.unwrap().target_rows >= 60);
    });
}

#[test]
fn planted_faults_are_reported_with_their_stage_and_repaired_under_load() {
    let describe = |row: &v1::RowDifference| {
        let (id, columns) = (row.key.trim_matches(['[', ']']), row.columns.join(","));
        format!("{id} {} {} {columns}", row.kind, row.stage)
    };
    for_each_seed(|seed| {
        let (mut world, mut id, mut faults) = (World::new(seed), 40, BTreeSet::new());
        for stage in ["SOURCE", "SINK"] {
            for kind in ["MISSING", "CHANGED", "EXTRA"] {
                id += 1 + i64::from(world.random(9));
                faults.insert(world.plant(id, kind, stage));
            }
        }
        let client = Client::new(world);
        for (repair, state) in [(false, "DIFFERENT"), (true, "EQUAL")] {
            let result = client.verify(repair);
            let found = BTreeSet::from_iter(result.differences.iter().map(describe));
            assert_eq!((&*result.state, &found), (state, &faults), "{seed}: {result:#?}");
            assert_eq!(result.differences.len(), faults.len());
        }
        let (mut world, mut in_topic) = (client.step(), Rows::new());
        world.copy(usize::MAX, usize::MAX);
        world
            .topic
            .iter()
            .for_each(|change| apply(&mut in_topic, *change));
        assert_eq!((&in_topic, &world.target), (&world.table, &world.table));
    });
}

#[test]
fn a_topic_whose_last_records_were_compacted_is_read_to_its_end() {
    let mut world = World::new(1);
    (world.is_idle, world.compacted_tail) = (true, 1);
    assert_eq!(Client::new(world).verify(false).state, "EQUAL");
}

#[test]
fn a_missing_row_that_the_lookup_by_key_misses_is_inconclusive() {
    let mut world = World::new(1);
    world.plant(50, "MISSING", "SINK");
    (world.is_idle, world.has_broken_lookup) = (true, true);
    assert_eq!(Client::new(world).verify(false).state, "INCONCLUSIVE");
}

#[test]
fn a_repair_that_cannot_be_confirmed_still_reports_the_difference() {
    let mut world = World::new(1);
    world.plant(50, "MISSING", "SINK");
    (world.is_idle, world.offset_outage) = (true, Some(world.log.len()));
    let result = Client::new(world).verify(true);
    assert_eq!((&*result.state, result.differences.len()), ("DIFFERENT", 1));
    let notes = result.tables[0].notes.join("\n");
    assert!(notes.contains("the control plane is unavailable"), "{notes}");
}

#[test]
fn a_delete_of_an_extra_key_does_not_undo_the_repair_of_its_namesake() {
    let mut world = World::new(1);
    world.plant(50, "EXTRA", "SINK");
    world.plant(50, "MISSING", "SINK");
    (world.is_idle, world.has_loose_keys) = (true, true);
    let client = Client::new(world);
    assert_eq!(client.verify(true).state, "EQUAL");
    let world = client.step();
    assert_eq!(world.target, world.table);
}

#[test]
fn a_source_column_that_cannot_be_compared_prevents_an_equal_result() {
    let mut world = World::new(1);
    world.plant(50, "CHANGED", "SINK");
    (world.is_idle, world.has_varying_body) = (true, true);
    let result = Client::new(world).verify(false);
    assert_eq!(result.state, "INCONCLUSIVE");
    assert!(result.tables[0].gaps[0].contains("column body"), "{result:#?}");
}

#[test]
fn a_difference_that_the_source_doubts_is_inconclusive() {
    for (kind, column, state) in [
        ("MISSING", None, "INCONCLUSIVE"),
        ("MISSING", Some("body"), "DIFFERENT"),
        ("CHANGED", Some("body"), "INCONCLUSIVE"),
        ("CHANGED", Some("count"), "DIFFERENT"),
    ] {
        let mut world = World::new(1);
        world.plant(50, kind, "SOURCE");
        let (column, reason) = (column.map(str::to_owned), "it varies".to_owned());
        (world.is_idle, world.doubts) = (true, vec![Doubt { column, reason }]);
        assert_eq!(Client::new(world).verify(false).state, state, "{kind}");
    }
}

#[test]
fn a_repair_leaves_the_results_of_unpredictable_expressions_alone() {
    let day = "formatTime(now(), 'yyyy-MM-dd')";
    let recent = "value.op == 'd' || value.after.at > now() - duration('720h')";
    let large = "value.op == 'd' || value.after.count > 100";
    for (side, key, value, kind, state, is_repaired) in [
        (
            Side::Source,
            "set.value.after.body",
            day,
            "CHANGED",
            "EQUAL",
            false,
        ),
        (Side::Sink, "set.value.body", day, "CHANGED", "EQUAL", false),
        (Side::Sink, "set.value.body", day, "MISSING", "EQUAL", true),
        (
            Side::Sink,
            "set.value.renamed",
            day,
            "CHANGED",
            "INCONCLUSIVE",
            false,
        ),
        (Side::Source, "keep.if", recent, "EXTRA", "INCONCLUSIVE", false),
        (
            Side::Sink,
            "keep.if",
            "value.count > 100",
            "EXTRA",
            "INCONCLUSIVE",
            false,
        ),
        (Side::Sink, "keep.if", large, "EXTRA", "EQUAL", true),
    ] {
        let mut world = World::new(1);
        world.plant(50, kind, "SINK");
        world.is_idle = true;
        world.compute = Some((side, key, value));
        let target = world.target.clone();

        let client = Client::new(world);
        let result = client.verify(true);
        assert_eq!(result.state, state, "{key}={value}: {result:#?}");
        assert_eq!(client.step().target != target, is_repaired, "{key}={value}");
        let gaps = result.tables[0].gaps.concat();
        assert_eq!(gaps.contains(key), state == "INCONCLUSIVE", "{gaps}");
    }
}
