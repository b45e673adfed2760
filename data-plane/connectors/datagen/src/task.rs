//! The source task. It paces records, and stores the count and seed in each offset so that a restart resumes the
//! sequence.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, sleep_until};
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, OffsetMap, Result, Schema, SourceRecord, SourceTask,
    SourceTaskContext, Type, Value,
};
use tracing::info;

use crate::generator::MAX_RECORD_BYTES;
use crate::settings::Settings;

pub(crate) const TASK_ID: &str = "task.id";
const GENERATION: &str = "task.generation";
const ITERATION: &str = "current.iteration";
const SEED: &str = "random.seed";

/// The maximum records per poll: enough to amortize the cost of a poll, but too few to delay other tasks.
const MAX_BATCH_RECORDS: usize = 500;

/// The source offset, with the same fields as the Java connector's.
#[derive(Debug)]
pub(crate) struct Position {
    /// How often the task has been restarted.
    generation: i64,
    /// How many records the task has generated.
    iteration: i64,
    /// The seed of the next record.
    seed: i64,
}

#[derive(Debug, Default)]
pub(crate) struct DatagenTask {
    sequence: Option<Sequence>,
}

#[derive(Debug)]
struct Sequence {
    settings: Settings,
    task_id: i64,
    partition: Arc<OffsetMap>,
    position: Position,
    next_at: Instant,
}

impl Position {
    pub(crate) fn read(offset: &OffsetMap) -> Result<Self> {
        match [GENERATION, ITERATION, SEED].map(|key| offset.get_long(key)) {
            [Some(generation @ 0..), Some(iteration @ 0..), Some(seed)] => Ok(Self {
                generation,
                iteration,
                seed,
            }),
            _ => Err(ConnectorError::config(format!(
                "an offset must have the integers `{GENERATION}` and `{ITERATION}` (0 or more) and `{SEED}`"
            ))),
        }
    }
}

#[async_trait]
impl SourceTask for DatagenTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let mut settings = Settings::parse(config)?;
        let task_id = i64::from(context.task());
        let partition = Arc::new(OffsetMap::new().with(TASK_ID, task_id));
        let position = match context.offset(&partition).await? {
            Some(offset) => Position::read(&offset)?,
            None => Position {
                generation: 0,
                iteration: 0,
                // The task ID goes in the high bits, so that connectors with seeds 1, 2 and 3 share no sequence.
                seed: settings.seed.unwrap_or_else(rand::random) ^ task_id.reverse_bits(),
            },
        };
        settings.generator.skip(position.iteration);
        self.sequence = Some(Sequence {
            settings,
            task_id,
            partition,
            position,
            next_at: Instant::now(),
        });
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let sequence = self
            .sequence
            .as_mut()
            .expect("a task is started before it is polled");
        let now = Instant::now();
        if sequence.is_finished() || sequence.next_at > now + max_wait {
            sleep(max_wait).await;
            return Ok(Vec::new());
        }
        if sequence.next_at > now {
            sleep_until(sequence.next_at).await;
        }
        sequence.batch()
    }

    fn can_replay(&self) -> bool {
        true
    }

    async fn stop(&mut self) {}
}

impl Sequence {
    fn is_finished(&self) -> bool {
        self.position.iteration >= self.settings.iterations
    }

    /// Generates records until the next pause.
    fn batch(&mut self) -> Result<Vec<SourceRecord>> {
        let limit = MAX_BATCH_RECORDS.min(MAX_RECORD_BYTES / self.settings.generator.max_bytes());
        let mut records = Vec::new();
        let mut pause_ms = 0;
        while pause_ms == 0 && records.len() < limit && !self.is_finished() {
            records.push(self.record()?);
            pause_ms = rand::random_range(0..self.settings.max_interval_ms.max(1));
        }

        self.next_at = Instant::now() + Duration::from_millis(pause_ms);
        if self.is_finished() {
            info!(
                records = self.position.iteration,
                "all iterations are done; the task is now idle"
            );
        }
        Ok(records)
    }

    fn record(&mut self) -> Result<SourceRecord> {
        let Self {
            settings, position, ..
        } = self;
        let mut random = SmallRng::seed_from_u64(position.seed.cast_unsigned());
        let value = settings.generator.generate(&mut random)?;

        let (key_schema, key) = match (&settings.key_field, value.as_struct()) {
            (Some(field), Some(fields)) => (Arc::clone(&field.schema), fields.values()[field.index].clone()),
            _ => (Schema::optional(Type::String), Value::Null),
        };
        let schema = Arc::clone(&settings.generator.schema);
        let mut record = ConnectRecord::of_value(Arc::clone(&settings.topic), Some(schema), value);
        record.key_schema = Some(key_schema);
        record.key = key;

        for (name, number) in [
            (GENERATION, position.generation),
            (TASK_ID, self.task_id),
            (ITERATION, position.iteration),
        ] {
            record
                .headers
                .add(name, Some(Schema::required(Type::Int64)), Value::Int64(number));
        }

        position.iteration += 1;
        position.seed = random.random();
        let offset = OffsetMap::new()
            .with(GENERATION, position.generation.saturating_add(1))
            .with(ITERATION, position.iteration)
            .with(SEED, position.seed);
        Ok(SourceRecord {
            record,
            source_partition: Some(Arc::clone(&self.partition)),
            source_offset: Some(offset),
        })
    }
}
