//! Splits large changes across several Raft log entries. A single entry of several megabytes would delay all later
//! entries and the leader's heartbeats.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ClusterState;

/// One part of a split change. Ordinary changes may be interleaved with the parts, but the first part of another
/// split change aborts this one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// The unique id of the change that this part belongs to.
    of: Arc<str>,
    /// The index of this part, starting at 0.
    number: u32,
    is_last: bool,
    /// A slice of the change's JSON.
    text: Arc<str>,
}

/// The parts of a split change that have been received so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    of: Arc<str>,
    texts: Vec<Arc<str>>,
}

/// The result of adding a part.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Collected {
    /// More parts are to come.
    Unfinished,
    /// The change is complete and must be applied now. This is its JSON.
    Whole(String),
    /// The parts of an abandoned change were discarded.
    Dropped,
    /// An earlier part is missing because another split change has started since. All parts must be proposed again.
    Missing,
}

impl Part {
    /// Splits `text` into parts of at most `bytes` bytes each. `bytes` must be at least 4.
    pub(crate) fn cut(text: &str, id: &str, bytes: usize) -> Vec<Self> {
        let of: Arc<str> = id.into();
        let mut rest = text;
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

    /// Returns an empty part, which discards the parts of an abandoned change.
    pub(crate) fn none() -> Self {
        Self {
            of: "".into(),
            number: 0,
            is_last: true,
            text: "".into(),
        }
    }
}

impl ClusterState {
    /// Buffers a part until the last one arrives.
    pub(crate) fn collect(&mut self, part: &Part) -> Collected {
        if part.text.is_empty() {
            self.tables.unfinished = None;
            return Collected::Dropped;
        }

        if part.number == 0 {
            self.tables.unfinished = Some(Unfinished {
                of: part.of.clone(),
                texts: Vec::new(),
            });
        }

        let Some(mut unfinished) = self.tables.unfinished.take() else {
            return Collected::Missing;
        };
        let is_next = unfinished.of == part.of && unfinished.texts.len() == part.number as usize;
        if is_next {
            unfinished.texts.push(part.text.clone());
        }

        if is_next && part.is_last {
            return Collected::Whole(unfinished.texts.concat());
        }

        self.tables.unfinished = Some(unfinished);
        if is_next {
            Collected::Unfinished
        } else {
            Collected::Missing
        }
    }
}
