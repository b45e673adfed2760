//! Splits large commands across several Raft log entries. A single entry of several megabytes would delay all later
//! entries and the leader's heartbeats.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::persisted::{self, DecodeError};
use crate::{ClusterState, Command};

/// One part of a split command. Ordinary commands may be interleaved with the parts, but the first part of another
/// split command aborts this one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandPart {
    /// The unique id of the command that this part belongs to.
    of: Arc<str>,
    /// The index of this part, starting at 0.
    number: u32,
    is_last: bool,
    /// A slice of the command's JSON.
    text: Arc<str>,
}

/// The parts of a split command that have been received so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    of: Arc<str>,
    texts: Vec<Arc<str>>,
}

/// The result of adding a part.
#[derive(Debug, Clone, PartialEq)]
pub enum Collected {
    /// More parts are to come.
    Unfinished,
    /// The command is complete and must be applied now.
    Whole(Box<Command>),
    /// The parts of an abandoned command were discarded.
    Dropped,
    /// An earlier part is missing because another split command has started since. All parts must be proposed again.
    Missing,
}

impl CommandPart {
    /// Splits `command` into parts of at most `bytes` bytes each. `bytes` must be at least 4.
    pub fn cut(command: &Command, id: &str, bytes: usize) -> Vec<Self> {
        let text = persisted::encode(command);
        let text = String::from_utf8(text).expect("JSON is UTF-8");
        let of: Arc<str> = id.into();
        let mut rest = text.as_str();
        let mut parts = Vec::with_capacity(text.len() / bytes + 1);
        for number in 0.. {
            let (text, more) = rest.split_at(rest.floor_char_boundary(bytes));
            parts.push(Self {
                of: of.clone(),
                number,
                is_last: more.is_empty(),
                text: text.into(),
            });
            if more.is_empty() {
                break;
            }
            rest = more;
        }
        parts
    }

    /// Returns an empty part, which discards the parts of an abandoned command.
    pub fn none() -> Self {
        Self {
            of: "".into(),
            number: 0,
            is_last: true,
            text: "".into(),
        }
    }
}

impl ClusterState {
    /// Buffers a part until the last one arrives. An error means that the command is corrupt or from another version.
    /// This node must then halt, because other nodes may have applied the command.
    pub fn collect(&mut self, part: &CommandPart) -> Result<Collected, DecodeError> {
        if part.text.is_empty() {
            self.tables.unfinished = None;
            return Ok(Collected::Dropped);
        }

        if part.number == 0 {
            self.tables.unfinished = Some(Unfinished {
                of: part.of.clone(),
                texts: Vec::new(),
            });
        }

        let Some(mut unfinished) = self.tables.unfinished.take() else {
            return Ok(Collected::Missing);
        };
        let is_next = unfinished.of == part.of && unfinished.texts.len() == part.number as usize;
        if is_next {
            unfinished.texts.push(part.text.clone());
        }

        if is_next && part.is_last {
            let text = unfinished.texts.concat();
            let command = persisted::decode(text.as_bytes(), "command in the log")?;
            return Ok(Collected::Whole(Box::new(command)));
        }

        self.tables.unfinished = Some(unfinished);
        Ok(if is_next {
            Collected::Unfinished
        } else {
            Collected::Missing
        })
    }
}
