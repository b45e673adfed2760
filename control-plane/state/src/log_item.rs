//! A change as the Raft log stores it. An item keeps the encoding in which it was written, because a leader may have to
//! send it to a node that reads no other.

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};
use towpath_types::Protocol;

use crate::parts::{Collected, Part};
use crate::persisted::{self, DecodeError, FormatVersion};
use crate::protocol_1::{Command, StoredOrigin};
use crate::{Change, ClusterState, Origin, Outcome, previous_release};

/// `{"version":1,"change":…,"origin":…}`, or the same with a `part` of a large change. A split change has its origin in
/// its last part. Protocol 1 has a `body` in place of the `change`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "Fields")]
pub struct LogItem {
    pub(crate) content: Content,
    pub(crate) origin: Option<Box<StoredOrigin>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Content {
    Change(Box<Change>),
    Command(Box<Command>),
    Part(Part),
}

/// The result of applying an item.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ItemOutcome {
    /// The outcome of a whole change, or of a split change after its last part.
    Applied(Outcome),
    PartKept,
    /// The change must be written again, starting from its first part.
    PartsMissing,
    /// The parts of an abandoned change were discarded.
    PartsDropped,
}

impl LogItem {
    /// Encodes a change so that every node of a cluster with this `protocol` can read it.
    pub fn new(change: Change, origin: Option<Origin>, protocol: Protocol) -> Self {
        if previous_release::must_read(&change, protocol) {
            return previous_release::log_item(change, origin);
        }
        Self {
            content: Content::Change(Box::new(change)),
            origin: origin.map(|origin| Box::new(origin.into())),
        }
    }

    /// Splits the item into parts with at most `bytes` bytes of its JSON each. `id` must be unique, and `bytes` at
    /// least 4.
    pub fn split(mut self, id: &str, bytes: usize) -> Vec<Self> {
        let origin = self.origin.take();
        let text = String::from_utf8(persisted::encode(&self)).expect("JSON is UTF-8");

        let mut parts: Vec<Self> = Part::cut(&text, id, bytes)
            .into_iter()
            .map(Self::from_part)
            .collect();
        parts.last_mut().expect("JSON is never empty").origin = origin;
        parts
    }

    /// Returns the item that discards the parts of an abandoned change.
    pub fn discard_parts() -> Self {
        Self::from_part(Part::none())
    }

    fn from_part(part: Part) -> Self {
        Self {
            content: Content::Part(part),
            origin: None,
        }
    }
}

impl ClusterState {
    /// Applies an item of the log. An error means that a split change is corrupt or from another version. This node
    /// must then halt, because other nodes may have applied the change.
    pub fn apply_item(&mut self, item: LogItem) -> Result<ItemOutcome, DecodeError> {
        let LogItem { content, origin } = item;
        Ok(match content {
            Content::Change(change) => {
                let origin = origin.map(|stored| stored.origin());
                ItemOutcome::Applied(self.apply_from(&change, origin.as_ref()))
            }
            Content::Command(command) => {
                ItemOutcome::Applied(self.apply_command(*command, origin.map(|stored| *stored)))
            }
            Content::Part(part) => match self.collect(&part) {
                Collected::Whole(text) => {
                    let whole: LogItem = persisted::decode(text.as_bytes(), "change in the log")?;
                    self.apply_item(LogItem { origin, ..whole })?
                }
                Collected::Unfinished => ItemOutcome::PartKept,
                Collected::Missing => ItemOutcome::PartsMissing,
                Collected::Dropped => ItemOutcome::PartsDropped,
            },
        })
    }
}

#[derive(Deserialize)]
struct Fields {
    #[expect(dead_code, reason = "reading it checks it, and it comes first")]
    version: FormatVersion,
    change: Option<Box<Change>>,
    body: Option<Box<Command>>,
    part: Option<Part>,
    origin: Option<Box<StoredOrigin>>,
}

impl TryFrom<Fields> for LogItem {
    type Error = &'static str;

    fn try_from(fields: Fields) -> Result<Self, Self::Error> {
        let content = match (fields.change, fields.body, fields.part) {
            (Some(change), None, None) => Content::Change(change),
            (None, Some(command), None) => Content::Command(command),
            (None, None, Some(part)) => Content::Part(part),
            _ => return Err("neither a change nor a part of one"),
        };
        let origin = fields.origin;
        Ok(Self { content, origin })
    }
}

impl Serialize for LogItem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut item = serializer.serialize_struct("LogItem", 3)?;
        item.serialize_field("version", &FormatVersion)?;
        match &self.content {
            Content::Change(change) => item.serialize_field("change", change)?,
            Content::Command(command) => item.serialize_field("body", command)?,
            Content::Part(part) => item.serialize_field("part", part)?,
        }
        match &self.origin {
            Some(origin) => item.serialize_field("origin", origin)?,
            None => item.skip_field("origin")?,
        }
        item.end()
    }
}
