//! FileStreamSink: appends each record's value to a file as one line of text. Keys and headers are not written.

use async_trait::async_trait;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::data::java_text;
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectorContext, ConnectorError, Result, SinkConnector, SinkRecord,
    SinkTask, SinkTaskContext, TopicPartition, TopicPartitionOffsets, Value,
};

use crate::output::Output;
use crate::{FILE, validation};

/// The buffer is written once it reaches this size. A typical batch needs only one write.
const WRITE_BLOCK: usize = 4 * 1024 * 1024;

pub(crate) fn config_def() -> ConfigDef {
    ConfigDef::new().define(
        ConfigKey::string(FILE)
            .default_null()
            .high()
            .doc("The file to append to. Without it the lines go to standard output."),
    )
}

/// The sink connector. It starts `tasks.max` tasks, which all append to the same file.
#[derive(Debug, Default)]
pub struct FileStreamSinkConnector {
    config: ConfigMap,
}

#[async_trait]
impl SinkConnector for FileStreamSinkConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        config_def().parse(config)?;
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone(); max_tasks])
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        _results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        validation::warnings(config).await
    }

    async fn alter_offsets(
        &mut self,
        _config: &ConfigMap,
        _offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        // The sink keeps no offsets of its own, so any change is acceptable.
        Ok(true)
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(FileStreamSinkTask::default())
    }

    fn task_class(&self) -> &'static str {
        "org.apache.kafka.connect.file.FileStreamSinkTask"
    }
}

#[derive(Debug)]
struct Writer {
    context: SinkTaskContext,
    /// The name of the output, for error messages.
    target: String,
    output: Output,
    lines: String,
}

/// The sink task. Records have been written to the file when `put` returns.
#[derive(Debug, Default)]
pub struct FileStreamSinkTask {
    writer: Option<Writer>,
}

#[async_trait]
impl SinkTask for FileStreamSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        let parsed = config_def().parse(config)?;
        let (target, output) = match parsed.optional_string(FILE) {
            Some(file) if !file.is_empty() => {
                let output = Output::open(file).await.map_err(|cause| {
                    ConnectorError::external(format!(
                        "Couldn't find or create file '{file}' for FileStreamSinkTask"
                    ))
                    .with_source(cause)
                })?;
                (format!("file \"{file}\""), output)
            }
            _ => ("standard output".to_owned(), Output::Stdout),
        };
        self.writer = Some(Writer {
            context,
            target,
            output,
            lines: String::new(),
        });
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let writer = self
            .writer
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("a file sink was given records before it was started"))?;
        for record in records {
            append_line(&mut writer.lines, &record.record.value);
            if writer.lines.len() >= WRITE_BLOCK {
                writer.write().await?;
                // Yield explicitly, because file writes never do, and a large batch would otherwise starve other tasks.
                tokio::task::yield_now().await;
            }
        }
        writer.write().await?;
        writer.context.mark_written(records.iter().map(SinkRecord::place));
        Ok(())
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        // All delivered offsets are safe to commit, because `put` leaves nothing buffered and this connector does not
        // promise an fsync.
        Ok(delivered.clone())
    }

    async fn stop(&mut self) {
        self.writer = None;
    }
}

fn append_line(lines: &mut String, value: &Value) {
    match value {
        // Append strings directly. They are the common case, and generic formatting would double the cost.
        Value::String(text) => lines.push_str(text),
        other => java_text::append(lines, other),
    }
    lines.push('\n');
}

impl Writer {
    async fn write(&mut self) -> Result<()> {
        if self.lines.is_empty() {
            return Ok(());
        }
        // Not retriable: after a partial write, a retry would duplicate lines.
        self.output.write(&mut self.lines).await.map_err(|cause| {
            ConnectorError::external(format!(
                "{} could not be written by FileStreamSinkTask; free some space or check its permissions and restart the task",
                self.target
            ))
            .with_source(cause)
        })
    }
}
