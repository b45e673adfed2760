//! The host and the readers of a simulated ordered copy. Each call that would go to a server first writes rows.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use tokio::runtime::{Builder, Handle, Runtime};
use towpath_config::secrets::SecretScope;
use towpath_connect::verify::{self, Repair, RowReader};
use towpath_connect::{ConfigMap, OffsetMap, Result, TimestampType, TopicPartition, TopicPartitionOffsets};
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::translation::{Dialect, Limits, Rules, Translator, Verbatim};
use towpath_copy::verify::{
    RowConsumer, SinkState, SnapshotReader, SourceReader, SourceSnapshot, SourceTable, TargetReader,
    TargetTable, Uncertainty,
};
use towpath_kafka_api::{
    ClientError, ConsumedRecord, Mark, OffsetRanges, RawHeaders, Subscription, TopicReader,
};
use towpath_verify::{CopyReaders, Decoder, Encoder, Host, Origin, Side};

use super::world::{Engine, KEYED, KEYLESS, Tables, World, definition, texts};
use crate::{NAME, offsets};

#[derive(Clone)]
pub(super) struct Client {
    world: Arc<Mutex<World>>,
    runtime: Arc<Runtime>,
    /// The unread rows of the open snapshot.
    snapshot: Option<Tables>,
    table: Table,
    engine: Engine,
    side: Side,
}

#[derive(Debug)]
struct Foreign;

impl Dialect for Foreign {
    fn is_native(&self, _: &str) -> bool {
        false
    }
    fn limits(&self) -> Limits {
        Limits::NONE
    }
    fn table_name(&self, _: Option<&str>, name: &str) -> Result<Name, String> {
        Ok(Name::new("copy", name))
    }
    fn column_identity(&self, name: &str) -> Result<String, String> {
        Ok(name.to_owned())
    }
    fn adapt(&self, _: &mut Table, _: &str) -> Result<Vec<String>, Problem> {
        Ok(Vec::new())
    }
}

impl Client {
    pub(super) fn new(world: World) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .build();
        Self {
            engine: world.engine,
            side: Side::Source,
            world: Arc::new(Mutex::new(world)),
            runtime: Arc::new(runtime.unwrap()),
            snapshot: None,
            table: Table::default(),
        }
    }

    pub(super) fn step(&self) -> MutexGuard<'_, World> {
        let mut world = self.world.lock().unwrap();
        world.step();
        world
    }
}

impl Host for Client {
    fn runtime(&self) -> &Handle {
        self.runtime.handle()
    }
    fn scope(&self, _: Side) -> SecretScope {
        SecretScope::connector(NAME)
    }
    fn config(&self, _: Side) -> ConfigMap {
        ConfigMap::new()
    }
    fn spill_directory(&self) -> std::path::PathBuf {
        std::env::temp_dir()
    }
    fn is_under_memory_pressure(&self) -> bool {
        false
    }
    fn copy_readers(&self) -> Result<Option<CopyReaders>> {
        Ok(Some(CopyReaders {
            source: Box::new(self.clone()),
            target: Box::new(Self {
                side: Side::Sink,
                ..self.clone()
            }),
        }))
    }
    fn topic_reader(&self) -> Result<Box<dyn TopicReader>> {
        Ok(Box::new(self.clone()))
    }
    fn request_commit(&self, _: Side) {
        self.step().catch_up();
    }
    fn repair(&self, repair: Repair) -> Result<()> {
        let (mut world, table) = (
            self.step(),
            if repair.table == "s.keyed" { KEYED } else { KEYLESS },
        );
        world.catch_up();
        world.sink_table(table).definition.refresh += 1;
        if world.has_failing_reloads {
            world.sink_table(table).problem = Some(Problem::new("a trigger fails", "drop it"));
        } else {
            world.target[table] = world.source[table].clone();
            world.target_catalog.insert(table as u64, TargetTable::default());
        }
        Ok(())
    }
    // An ordered copy has neither pipelines nor a use for committed offsets.
    fn row_reader(&self) -> Result<Box<dyn RowReader>> {
        unreachable!()
    }
    fn target_reader(&self) -> Result<Option<Box<dyn verify::TargetReader>>> {
        unreachable!()
    }
    fn encoder(&self) -> Result<Box<dyn Encoder>> {
        unreachable!()
    }
    fn decoder(&self, _: Side, _: Origin) -> Result<Box<dyn Decoder>> {
        unreachable!()
    }
    fn sink_reads(&self, _: &str) -> Result<bool> {
        unreachable!()
    }
    fn source_offset(&self, _: &OffsetMap) -> Result<Option<OffsetMap>> {
        unreachable!()
    }
    fn sink_offsets(&self) -> Result<TopicPartitionOffsets> {
        unreachable!()
    }
}

#[async_trait]
impl SnapshotReader for Client {
    async fn open(&mut self, table: &Table) -> Result<()> {
        if self.side == Side::Source {
            let is_due = async {
                while self.world.lock().unwrap().is_source_late {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            let deadline = tokio::time::timeout(Duration::from_secs(60), is_due);
            deadline
                .await
                .expect("the target is read during the source's scan");
            (0..10).for_each(|_| drop(self.step()));
        }

        self.table = table.clone();
        let mut rows = self.snapshot.take().unwrap();
        match (self.side, self.engine) {
            (Side::Source, Engine::WithoutSnapshots) => rows[KEYED].clone_from(&self.step().source[KEYED]),
            (Side::Source, _) | (_, Engine::Native) => {}
            (Side::Sink, _) => rows.clone_from(&self.step().target),
        }
        self.snapshot = Some(rows);
        Ok(())
    }
    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        (0..10).for_each(|_| drop(self.step()));
        let rows = &mut self.snapshot.as_mut().unwrap()[usize::try_from(self.table.id).unwrap()];
        let count = limit.min(rows.len());
        for mut row in rows.drain(..count).map(texts) {
            if self.side == Side::Sink && self.engine != Engine::Native {
                row.iter_mut().flatten().for_each(|text| text.extend(b".00"));
            }
            let cells = self
                .table
                .columns
                .iter()
                .map(|column| row[column.id as usize].as_deref());
            consumer.take(&Vec::from_iter(cells));
        }
        if self.side == Side::Sink && count < limit {
            self.step().is_source_late = false;
        }
        Ok(count)
    }
    async fn is_blocking(&mut self) -> Result<bool> {
        Ok(false)
    }
    async fn end(&mut self) -> Result<()> {
        self.snapshot.take().unwrap();
        if self.side == Side::Source {
            self.step().has_source_snapshot = false;
        }
        Ok(())
    }
    async fn close(&mut self) {}
}

#[async_trait]
impl SourceReader for Client {
    fn topic(&self) -> String {
        NAME.to_owned()
    }
    async fn tables(&mut self) -> Result<Vec<SourceTable>> {
        let rewrites = [self.step().rewrites, 0];
        let table = |(id, rewrites): (u64, u32)| SourceTable {
            definition: Table {
                id: if self.has_stream_ids() { id } else { 7 },
                ..definition(id)
            },
            storage: rewrites.to_string(),
        };
        Ok((0..).zip(rewrites).map(table).collect())
    }
    fn has_stream_ids(&self) -> bool {
        self.engine == Engine::Native
    }
    async fn uncertainty(&mut self) -> Result<Option<Uncertainty>> {
        let position = self.step().log.len() as u64;
        Ok((self.engine == Engine::WithoutSnapshots).then(|| Uncertainty {
            position,
            may_see: Box::new(move |table, transaction| table == KEYED as u64 && transaction.id <= position),
        }))
    }
    async fn begin(&mut self) -> Result<SourceSnapshot> {
        let mut world = self.step();
        let (mut rows, position) = (world.source.clone(), world.log.len() as u64);
        world.has_source_snapshot = true;
        if world.rewrites > 0 {
            world.rewrites -= 1;
            rows[KEYED].clear();
        }
        drop(world);
        assert!(self.snapshot.replace(rows).is_none());
        Ok(SourceSnapshot {
            // Transactions can commit before the position is read.
            position: self.step().log.len() as u64,
            sees: Box::new(move |transaction| transaction.id <= position),
            doubts: BTreeMap::new(),
        })
    }
}

#[async_trait]
impl TargetReader for Client {
    async fn begin(&mut self) -> Result<Option<SinkState>> {
        let mut world = self.step();
        let mut rows = world.target.clone();
        let mut state = world.sink.clone();
        if world.holds.pop_front() == Some(true) {
            rows[KEYED].clear();
            state.tables.get_mut(&(KEYED as u64)).unwrap().is_loading = true;
        }
        drop(world);
        assert!(self.snapshot.replace(rows).is_none());
        Ok(Some(state))
    }
    fn translator(&self) -> Translator {
        let dialect: Arc<dyn Dialect> = if self.engine == Engine::Native {
            Arc::new(Verbatim)
        } else {
            Arc::new(Foreign)
        };
        Translator::new(dialect, Rules::default(), None)
    }
    fn has_snapshots(&self) -> bool {
        self.engine == Engine::Native
    }
    async fn inspect(&mut self, _: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        Ok(self.step().target_catalog.clone())
    }
}

impl TopicReader for Client {
    fn partitions(&self, _: &Subscription) -> Result<Vec<TopicPartition>, ClientError> {
        Ok(offsets(0).into_keys().collect())
    }
    fn offsets(&self, _: &[TopicPartition], _: Mark) -> Result<TopicPartitionOffsets, ClientError> {
        Ok(offsets(self.step().topic.len()))
    }
    fn have_records(&self, _: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        Ok(BTreeMap::new())
    }
    fn read(
        &self,
        ranges: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError> {
        let mut world = self.step();
        let lost = world.lossy_reads.min(1) as usize * 30;
        world.lossy_reads = world.lossy_reads.saturating_sub(1);
        for offset in ranges.into_values().flatten().skip(lost) {
            let record = ConsumedRecord {
                topic: NAME.into(),
                partition: 0,
                offset,
                key: None,
                value: Some(world.topic[usize::try_from(offset).unwrap()].clone()),
                timestamp: None,
                timestamp_type: TimestampType::NoTimestampType,
                headers: RawHeaders::default(),
            };
            assert!(take(record).is_continue());
        }
        Ok(OffsetRanges::new())
    }
}
