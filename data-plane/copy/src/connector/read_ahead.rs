//! Keeps a scan's rows in a temporary file while the stream lags behind the scan's snapshot. The scan can then use its
//! whole time and still close its snapshot punctually.

use std::collections::VecDeque;

use bytes::Bytes;

use super::readers::Event;
use crate::spill::{self, Spill};

/// The most rows that one scan reads ahead. The scan then waits, and pauses when its time is up.
const MAX_BYTES: usize = 1 << 30;

/// A queue of a scan's events.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    events: VecDeque<Queued>,
    spill: Spill,
    bytes: usize,
    /// Whether the scan has ended, or the file has failed.
    is_closed: bool,
}

#[derive(Debug)]
enum Queued {
    /// An [`Event::Rows`] whose rows are the file's next page.
    Spilled {
        count: u32,
        cursor: Bytes,
    },
    InMemory(Event),
}

impl ReadAhead {
    pub(super) fn has_room(&self) -> bool {
        !self.is_closed && self.bytes < MAX_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(super) fn push(&mut self, event: Event) {
        if let Event::Rows { count, rows, cursor } = &event {
            match self.spill.push(rows) {
                Ok(()) => {
                    self.bytes += rows.len() + cursor.len();
                    return self.events.push_back(Queued::Spilled {
                        count: *count,
                        cursor: cursor.clone(),
                    });
                }
                Err(error) => tracing::warn!(%error, "a scan cannot read ahead of the log; check `TMPDIR`"),
            }
        }

        self.is_closed = true;
        self.events.push_back(Queued::InMemory(event));
    }

    pub(super) fn pop(&mut self) -> Option<Event> {
        Some(match self.events.pop_front()? {
            Queued::InMemory(event) => event,
            Queued::Spilled { count, cursor } => match self.spill.pop() {
                Ok(rows) => Event::Rows {
                    count,
                    rows: rows.unwrap_or_default(),
                    cursor,
                },
                Err(error) => Event::Failed(spill::problem("its rows", "source", &error)),
            },
        })
    }
}
