//! The three places where a history can be stored. A file has one record on each line.

use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, AsyncWriteExt, BufReader};
use towpath_connect::topic_log::{TopicLog, TopicLogs};
use towpath_connect::{ConnectorError, Result};

use crate::settings::Location;

const READ_BUFFER: usize = 256 << 10;

pub(crate) enum Store {
    Kafka {
        log: Box<dyn TopicLog>,
        /// Whether the last append failed, perhaps because the topic was deleted.
        has_failed: bool,
        /// Whether opening the store created the topic.
        is_new: bool,
    },
    File(PathBuf),
    Memory(Vec<Bytes>),
}

impl Store {
    /// Creates the topic or the file now, so that an unusable store is found before a snapshot takes its lock.
    pub(crate) async fn open(location: &Location, logs: Option<&Arc<dyn TopicLogs>>) -> Result<Self> {
        match location {
            Location::Kafka(settings) => {
                let logs = logs.ok_or_else(|| {
                    ConnectorError::config(
                        "the task runs without Kafka; set `schema.history.internal` to another store",
                    )
                })?;
                let mut log = logs.open(settings).await.map_err(in_history)?;
                let is_new = log.create().await.map_err(in_history)?;
                Ok(Self::Kafka {
                    log,
                    is_new,
                    has_failed: false,
                })
            }
            Location::File(path) => {
                append_lines(path, &[])
                    .await
                    .map_err(|error| file_error("create", path, &error))?;
                Ok(Self::File(path.clone()))
            }
            Location::Memory => Ok(Self::Memory(Vec::new())),
        }
    }

    pub(crate) async fn read(&mut self, take: &mut (dyn FnMut(&[u8]) + Send)) -> Result<()> {
        match self {
            Self::Kafka { log, .. } => {
                let mut take = |value: Bytes| {
                    take(&value);
                    Ok(())
                };
                log.read(&mut take).await.map_err(in_history)
            }
            Self::File(path) => read_lines(path, take)
                .await
                .map_err(|error| file_error("read", path, &error)),
            Self::Memory(records) => {
                for record in records.iter() {
                    take(record);
                }
                Ok(())
            }
        }
    }

    /// Appends the records, and returns once they are durable.
    pub(crate) async fn append(&mut self, values: Vec<Bytes>) -> Result<()> {
        match self {
            Self::Kafka { log, has_failed, .. } => {
                if std::mem::replace(has_failed, true) {
                    log.create().await.map_err(in_history)?;
                }
                log.append(values).await.map_err(in_history)?;
                *has_failed = false;
                Ok(())
            }
            Self::File(path) => append_lines(path, &values)
                .await
                .map_err(|error| file_error("write", path, &error)),
            Self::Memory(records) => {
                records.extend(values);
                Ok(())
            }
        }
    }
}

fn in_history(error: ConnectorError) -> ConnectorError {
    let message = format!(
        "schema history (`schema.history.internal.*`): {}",
        error.message()
    );
    ConnectorError::new(error.kind(), message)
}

fn file_error(action: &str, path: &Path, error: &io::Error) -> ConnectorError {
    ConnectorError::external(format!(
        "cannot {action} the schema history {}: {error}; check `schema.history.internal.file.filename`",
        path.display()
    ))
}

async fn read_lines(path: &Path, take: &mut (dyn FnMut(&[u8]) + Send)) -> io::Result<()> {
    let mut file = BufReader::with_capacity(READ_BUFFER, File::open(path).await?);
    let mut line = Vec::new();
    while file.read_until(b'\n', &mut line).await? > 0 {
        take(&line);
        line.clear();
    }
    Ok(())
}

async fn append_lines(path: &Path, values: &[Bytes]) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        tokio::fs::create_dir_all(directory).await?;
    }
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .open(path)
        .await?;

    let mut text = Vec::new();
    // Add a newline if the file does not end with one. An interrupted write may have left a partial line, which would
    // otherwise merge with the next record.
    if file.metadata().await?.len() > 0 {
        file.seek(SeekFrom::End(-1)).await?;
        if file.read_u8().await? != b'\n' {
            text.push(b'\n');
        }
    }
    for value in values {
        text.extend_from_slice(value);
        text.push(b'\n');
    }

    file.write_all(&text).await?;
    file.flush().await?;
    file.sync_data().await
}
