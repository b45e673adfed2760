//! The offset file of `connect-standalone`, `offset.storage.file.filename`. The format is byte-compatible with Kafka
//! Connect's, so either can resume from the other's file. Unlike Kafka Connect, Towpath replaces the file atomically.

mod java_map;
mod lock;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value;
use serde_json::value::RawValue;
use towpath_state::{SourceOffset, SourceOffsets, SourcePartition};
use towpath_types::ConnectorName;

use java_map::JavaMapError;
pub(crate) use store::OffsetFileStore;

/// Why an offset file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OffsetFileError {
    #[error(
        "the offset file {} cannot be used: another process uses it, and each would overwrite the offsets of the other; \
         stop that process, or name another file in `offset.storage.file.filename`",
        file.display()
    )]
    InUse { file: PathBuf },
    #[error("the offset file {} cannot be read", file.display())]
    Read { file: PathBuf, source: std::io::Error },
    #[error("the offset file {} is damaged; restore it, or remove it to start over from the beginning", file.display())]
    Damaged { file: PathBuf, source: JavaMapError },
    #[error(
        "the offset file {} holds an offset of connector \"{connector}\" that cannot be read; restore it, or remove it \
         to start over from the beginning",
        file.display()
    )]
    Offset {
        file: PathBuf,
        connector: ConnectorName,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("the offset file {} cannot be written", file.display())]
    Write { file: PathBuf, source: std::io::Error },
}

/// One entry of the file.
struct Entry {
    /// The key exactly as first written, because Kafka Connect compares keys byte by byte.
    key: Vec<u8>,
    /// The parsed key, or `None` if it cannot be parsed. Such an entry is preserved unchanged.
    parsed_key: Option<(ConnectorName, SourcePartition)>,
    /// The serialized offset, or `None` once it is deleted.
    value: Option<Vec<u8>>,
}

/// The content of the file, including changes that are not written yet. All of it is in memory.
pub(crate) struct OffsetFile {
    file: PathBuf,
    entries: Vec<Entry>,
    /// Whether the entries have changed since the file was last read or written.
    is_dirty: bool,
    /// The file lock that excludes other processes while the file is open. `None` if locking is not possible.
    lock: Option<File>,
}

impl std::fmt::Debug for OffsetFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OffsetFile")
            .field("file", &self.file)
            .field("entries", &self.entries.len())
            .field("is_dirty", &self.is_dirty)
            .field("lock", &self.lock)
            .finish()
    }
}

impl OffsetFile {
    /// Opens the file exclusively. A missing or empty file holds no offsets.
    ///
    /// # Errors
    /// When another process has it open, it cannot be read, or it is not an offset file.
    pub(crate) fn open(file: &Path) -> Result<Self, OffsetFileError> {
        // Lock before reading: the previous owner may have written the file a moment ago.
        let lock = lock::take(file)?;
        Ok(Self {
            lock,
            ..Self::read(file)?
        })
    }

    fn read(file: &Path) -> Result<Self, OffsetFileError> {
        let bytes = match std::fs::read(file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(source) => {
                return Err(OffsetFileError::Read {
                    file: file.to_owned(),
                    source,
                });
            }
        };

        let entries = if bytes.is_empty() {
            Vec::new()
        } else {
            java_map::read(&bytes).map_err(|source| OffsetFileError::Damaged {
                file: file.to_owned(),
                source,
            })?
        };
        let entries = entries.into_iter().map(|(key, value)| Entry {
            parsed_key: parse_key(&key),
            key,
            value,
        });
        let entries: Vec<Entry> = entries.collect();

        let unknown = entries.iter().filter(|entry| entry.parsed_key.is_none()).count();
        if unknown > 0 {
            tracing::warn!(file = %file.display(), unknown, "ignoring keys in the offset file that do not name a connector and partition");
        }

        Ok(Self {
            file: file.to_owned(),
            entries,
            is_dirty: false,
            lock: None,
        })
    }

    /// Returns all offsets in the file.
    ///
    /// # Errors
    /// When an offset cannot be parsed. A corrupt offset must never be treated as absent.
    fn offsets(&self) -> Result<Vec<(ConnectorName, SourcePartition, SourceOffset)>, OffsetFileError> {
        let mut offsets = Vec::new();
        for entry in &self.entries {
            let (Some((connector, partition)), Some(value)) = (&entry.parsed_key, &entry.value) else {
                continue;
            };
            let offset = offset_of(value).map_err(|source| OffsetFileError::Offset {
                file: self.file.clone(),
                connector: connector.clone(),
                source,
            })?;
            offsets.push((connector.clone(), partition.clone(), offset));
        }
        Ok(offsets)
    }

    /// Replaces all offsets of the connector. [`save`](Self::save) writes them.
    fn put(&mut self, connector: &ConnectorName, offsets: Option<&SourceOffsets>) {
        let mut new: BTreeMap<_, _> = offsets.into_iter().flatten().collect();
        for entry in &mut self.entries {
            let Some((_, partition)) = entry.parsed_key.as_ref().filter(|(name, _)| name == connector) else {
                continue;
            };

            // Keys with different bytes can denote the same partition. Update all of them, so that Kafka Connect finds
            // the newest offset under either.
            let offset = offsets.and_then(|offsets| offsets.get(partition));
            let value = offset.map(|offset| offset.as_str().as_bytes());
            new.remove(partition);
            if entry.value.as_deref() != value {
                entry.value = value.map(<[u8]>::to_vec);
                self.is_dirty = true;
            }
        }

        for (partition, offset) in new {
            self.entries.push(Entry {
                key: key_of(connector, partition),
                parsed_key: Some((connector.clone(), partition.clone())),
                value: Some(offset.as_str().into()),
            });
            self.is_dirty = true;
        }
    }

    /// Writes all unsaved changes, including those from an earlier failed write.
    ///
    /// # Errors
    /// When the file cannot be written. It is then left unchanged.
    fn save(&mut self) -> Result<(), OffsetFileError> {
        if !self.is_dirty {
            return Ok(());
        }
        self.write().map_err(|source| OffsetFileError::Write {
            file: self.file.clone(),
            source,
        })?;
        self.is_dirty = false;
        Ok(())
    }

    fn write(&self) -> std::io::Result<()> {
        let mut name = self.file.clone().into_os_string();
        name.push(".new");
        let new = PathBuf::from(name);
        let entries = self.entries.iter();
        let bytes = java_map::write(entries.map(|entry| (&*entry.key, entry.value.as_deref())));
        let mut file = File::create(&new)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        std::fs::rename(&new, &self.file)?;
        // The rename is durable only after the directory is synced.
        let folder = self.file.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

/// Parses a key of the form `["connector",{partition}]`. The partition may be null.
fn parse_key(key: &[u8]) -> Option<(ConnectorName, SourcePartition)> {
    let (connector, partition) = serde_json::from_slice::<(ConnectorName, &RawValue)>(key).ok()?;
    Some((connector, SourcePartition::parse(partition.get()).ok()?))
}

/// Serializes a key without whitespace, as Kafka Connect does.
fn key_of(connector: &ConnectorName, partition: &SourcePartition) -> Vec<u8> {
    let partition: Value = serde_json::from_str(partition.as_str()).expect("a source partition is JSON");
    serde_json::to_vec(&(connector, partition)).expect("texts and JSON have a JSON form")
}

fn offset_of(value: &[u8]) -> Result<SourceOffset, Box<dyn std::error::Error + Send + Sync>> {
    Ok(SourceOffset::parse(std::str::from_utf8(value)?)?)
}
