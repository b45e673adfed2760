//! The types that openraft is instantiated with.

use std::io::Cursor;

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};
use towpath_state::{Command, CommandPart, FormatVersion, Origin, Outcome};

/// A log entry: a batch of concurrent proposals that share one `fdatasync`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Batch(pub(crate) Vec<Item>);

/// One element of a batch: `{"version":1,"body":…}` for a whole command, or `{"version":1,"part":…}` for a part of a
/// large command. Either may have an `origin`, and a multi-part command uses the origin of its last part. Older
/// versions that have no event log ignore the origin.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "ReadItem")]
pub(crate) struct Item {
    pub(crate) work: ItemWork,
    pub(crate) origin: Option<Box<Origin>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ItemWork {
    Command(Box<Command>),
    Part(CommandPart),
}

#[derive(Deserialize)]
struct ReadItem {
    #[expect(dead_code, reason = "reading it checks it, and it comes first")]
    version: FormatVersion,
    body: Option<Box<Command>>,
    part: Option<CommandPart>,
    origin: Option<Box<Origin>>,
}

impl TryFrom<ReadItem> for Item {
    type Error = &'static str;

    fn try_from(read: ReadItem) -> Result<Self, Self::Error> {
        let work = match (read.body, read.part) {
            (Some(command), None) => ItemWork::Command(command),
            (None, Some(part)) => ItemWork::Part(part),
            (Some(_), Some(_)) | (None, None) => return Err("neither a command nor a part of one"),
        };
        let origin = read.origin;
        Ok(Self { work, origin })
    }
}

impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut item = serializer.serialize_struct("Item", 3)?;
        item.serialize_field("version", &FormatVersion)?;
        match &self.work {
            ItemWork::Command(command) => item.serialize_field("body", command)?,
            ItemWork::Part(part) => item.serialize_field("part", part)?,
        }
        match &self.origin {
            Some(origin) => item.serialize_field("origin", origin)?,
            None => item.skip_field("origin")?,
        }
        item.end()
    }
}

/// The result of applying an item.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum ItemOutcome {
    /// The outcome of a whole command, or of a multi-part command after its last part.
    Applied(Outcome),
    PartKept,
    /// The command must be written again, starting from its first part.
    PartsMissing,
    /// The parts of an abandoned command were discarded.
    PartsDropped,
}

/// A node's addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `host:port` for the other nodes.
    pub peer_address: String,
    /// `host:port` for clients, workers and forwarded requests.
    pub api_address: String,
}

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = Batch,
        R = Vec<ItemOutcome>,
        NodeId = u64,
        Node = Member,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = openraft::TokioRuntime,
);

pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type StorageIoError = openraft::StorageIOError<u64>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, Member>;
