//! FileStreamSource: emits each line of a file as a record, with its byte position as the offset.

use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::config_def::{ConfigWarning, KeyResult, Validator};
use towpath_connect::source::Shadowing;
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectorContext, ConnectorError, ExactlyOnceSupport, Finding,
    OffsetMap, OffsetValue, Result, SourceConnector, SourceRecord, SourceTask, SourceTaskContext,
};
use towpath_connector_kit::key::{DefineAll, int, optional};

use crate::reader::{FILENAME_FIELD, FINGERPRINT_FIELD, Job, POSITION_FIELD, Reader};
use crate::text_file::Checkpoint;
use crate::{FILE, validation};

const TOPIC: &str = "topic";
const BATCH_SIZE: &str = "batch.size";
pub(crate) const MAX_LINE_BYTES: &str = "line.max.bytes";

pub(crate) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        optional(FILE)
            .high()
            .doc("The file to read. Without it standard input is read, and no offsets are stored."),
        ConfigKey::string(TOPIC)
            .valid(Validator::NonEmptyString)
            .high()
            .doc("The topic that gets a record for each line."),
        int(BATCH_SIZE, 2000)
            .low()
            .doc("The maximum number of records per batch."),
        // 256 MB, far more than Kafka accepts. The limit keeps a file without line breaks from exhausting memory.
        int(MAX_LINE_BYTES, 268_435_456)
            .low()
            .doc("The maximum line length in bytes. A longer line fails the task.")
            // Hide this key, because clients expect exactly the three keys that Kafka Connect lists for this connector.
            .internal(),
    ])
}

/// The source connector. It always runs one task.
#[derive(Debug, Default)]
pub struct FileStreamSourceConnector {
    config: ConfigMap,
}

#[async_trait]
impl SourceConnector for FileStreamSourceConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        config_def().parse(config)?;
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        // A file must be read sequentially, so there is only one task.
        Ok(vec![self.config.clone()])
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        _results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        validation::warnings(config).await
    }

    fn exactly_once_support(&self, config: &ConfigMap) -> Result<Option<ExactlyOnceSupport>> {
        // Exactly-once requires a file, because no offsets are stored for standard input.
        let has_file = config.get(FILE).is_some_and(|file| !file.trim().is_empty());
        Ok(Some(if has_file {
            ExactlyOnceSupport::Supported
        } else {
            ExactlyOnceSupport::Unsupported
        }))
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(Option<OffsetMap>, Option<OffsetMap>)],
    ) -> Result<bool> {
        if file_of(config)?.is_none() {
            return Err(ConnectorError::external(
                "Offsets cannot be modified if the 'file' configuration is unspecified. This is because stdin is used for input and offsets are not tracked.",
            ));
        }
        for (partition, offset) in offsets {
            // Allow resetting any source partition: earlier configurations may have left offsets for other files.
            if let Some(offset) = offset {
                check_altered(partition.as_ref(), offset).map_err(ConnectorError::external)?;
            }
        }
        Ok(true)
    }

    fn shadowing(&self, config: &ConfigMap) -> Result<Option<Shadowing>> {
        let Some(file) = file_of(config)? else {
            return Err(ConnectorError::config("the standard input can be read only once"));
        };
        // Refuse a pipe, because its lines would be missing in the running connector.
        if !std::fs::metadata(&file).is_ok_and(|found| found.is_file()) {
            return Err(ConnectorError::config(format!(
                "`{file}` is not a regular file on this worker; choose a worker that has it with `worker.selector`"
            )));
        }
        Ok(Some(Shadowing {
            config: config.clone(),
            resumes: true,
        }))
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(FileStreamSourceTask::default())
    }

    fn task_class(&self) -> &'static str {
        "org.apache.kafka.connect.file.FileStreamSourceTask"
    }
}

fn file_of(config: &ConfigMap) -> Result<Option<String>> {
    let parsed = config_def().parse(config)?;
    Ok(parsed
        .optional_string(FILE)
        .filter(|file| !file.is_empty())
        .map(str::to_owned))
}

fn check_altered(partition: Option<&OffsetMap>, offset: &OffsetMap) -> Result<(), &'static str> {
    match offset.get(POSITION_FIELD) {
        None => return Err("Offset objects should either be null or contain the key 'position'"),
        Some(OffsetValue::Long(position)) if *position < 0 => {
            return Err("The value for the 'position' key in the offset should be a non-negative value");
        }
        Some(OffsetValue::Long(_)) => {}
        Some(
            OffsetValue::Null | OffsetValue::Boolean(_) | OffsetValue::Double(_) | OffsetValue::String(_),
        ) => {
            return Err("The value for the 'position' key in the offset is expected to be a Long value");
        }
    }
    let partition = partition.ok_or("Partition objects cannot be null")?;
    match partition.get(FILENAME_FIELD) {
        None => Err("Partition objects should contain the key 'filename'"),
        Some(_) => Ok(()),
    }
}

/// The source task. While running, it holds the open file and buffers at most one block of it.
#[derive(Debug, Default)]
pub struct FileStreamSourceTask {
    reader: Option<Reader>,
    /// Whether the input is a regular file. Lines from the standard input or a pipe cannot be read again.
    can_reread: bool,
}

#[async_trait]
impl SourceTask for FileStreamSourceTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let parsed = config_def().parse(config)?;
        let file = file_of(config)?;
        let name = match &file {
            Some(file) => OffsetValue::from(file.as_str()),
            None => OffsetValue::Null,
        };
        let partition = OffsetMap::single(FILENAME_FIELD.into(), name);

        let start = match file {
            Some(_) => stored_checkpoint(&context, &partition).await?,
            None => Checkpoint::default(),
        };
        if let Some(file) = &file {
            self.can_reread = tokio::fs::metadata(file).await.is_ok_and(|found| found.is_file());
        }

        self.reader = Some(Reader::new(Job {
            file,
            start,
            topic: parsed.string(TOPIC).into(),
            partition,
            batch_size: parsed.count(BATCH_SIZE),
            max_line: parsed.count(MAX_LINE_BYTES),
        }));
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let reader = self
            .reader
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("a file source was polled before it was started"))?;
        reader.poll(max_wait).await
    }

    fn findings(&self) -> Vec<Finding> {
        Vec::from_iter(self.reader.as_ref().and_then(Reader::missing_file))
    }

    fn can_poll_ahead(&self) -> bool {
        self.can_reread
    }

    fn stamps_with_now(&self) -> bool {
        true
    }

    async fn stop(&mut self) {
        self.reader = None;
    }
}

async fn stored_checkpoint(context: &SourceTaskContext, partition: &OffsetMap) -> Result<Checkpoint> {
    let Some(offset) = context.offset(partition).await? else {
        return Ok(Checkpoint::default());
    };
    let position = match offset.get(POSITION_FIELD) {
        None | Some(OffsetValue::Null) => 0,
        Some(OffsetValue::Long(position)) => (*position).max(0),
        Some(OffsetValue::Boolean(_) | OffsetValue::Double(_) | OffsetValue::String(_)) => {
            return Err(ConnectorError::external("Offset position is the incorrect type"));
        }
    };
    Ok(Checkpoint {
        position,
        fingerprint: offset.get_long(FINGERPRINT_FIELD),
    })
}
