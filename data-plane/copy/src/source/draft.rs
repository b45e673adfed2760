//! A batch that is being filled, with an upper bound of its encoded size.

use foldhash::HashMap;
use prost::Message as _;

use crate::messages::entry::Kind;
use crate::messages::{Batch, Change, Entry, Layout, LoadChanges, Transaction};

/// The maximum size of a Protobuf field's tag and length.
pub(crate) const FIELD_BYTES: usize = 6;
/// The maximum encoded size of a change, excluding its rows.
const CHANGE_BYTES: usize = 4 * FIELD_BYTES;
/// The maximum encoded size of an entry, excluding its changes.
const OWNER_BYTES: usize = 6 * FIELD_BYTES;
/// The maximum encoded size of one skipped table.
const SKIPPED_BYTES: usize = 3 * FIELD_BYTES;
/// An upper bound of the bytes that [`Draft::push_skipped`] adds.
pub(crate) const MAX_SKIPPED_BYTES: usize = OWNER_BYTES + SKIPPED_BYTES;

/// The entry to which a change belongs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Owner {
    Transaction { position: u64, id: u64 },
    Load { table: u64, family: u64 },
}

impl Owner {
    pub(crate) fn entry(self, changes: Vec<Change>) -> Kind {
        match self {
            Self::Transaction { position, id } => Kind::Transaction(Transaction {
                position,
                id,
                changes,
                skipped_tables: Vec::new(),
            }),
            Self::Load { table, family } => Kind::LoadChanges(LoadChanges {
                table,
                changes,
                family,
            }),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Draft {
    layouts: Vec<Layout>,
    /// The index of each table's latest layout.
    layout_indexes: HashMap<u64, u32>,
    entries: Vec<Kind>,
    bytes: usize,
}

impl Draft {
    pub(crate) fn entry_count(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, entry: Kind) {
        self.bytes += entry_bytes(&entry);
        self.entries.push(entry);
    }

    pub(crate) fn push_change(&mut self, owner: Owner, layout: &Layout, mut change: Change) {
        change.layout = self.layout_index(layout);
        self.bytes += change_bytes(&change);
        match (self.entries.last_mut(), owner) {
            (Some(Kind::Transaction(last)), Owner::Transaction { position, .. })
                if last.position == position =>
            {
                last.changes.push(change);
            }
            (Some(Kind::LoadChanges(last)), Owner::Load { table, family })
                if (last.table, last.family) == (table, family) =>
            {
                last.changes.push(change);
            }
            _ => {
                self.bytes += OWNER_BYTES;
                self.entries.push(owner.entry(vec![change]));
            }
        }
    }

    /// Notes that the transaction at `position` has changed `table` without a change in the stream.
    pub(crate) fn push_skipped(&mut self, position: u64, id: u64, table: u64) {
        match self.entries.last_mut() {
            Some(Kind::Transaction(last)) if last.position == position => {
                if !last.skipped_tables.contains(&table) {
                    self.bytes += SKIPPED_BYTES;
                    last.skipped_tables.push(table);
                }
            }
            _ => {
                self.bytes += OWNER_BYTES + SKIPPED_BYTES;
                self.entries.push(Kind::Transaction(Transaction {
                    position,
                    id,
                    changes: Vec::new(),
                    skipped_tables: vec![table],
                }));
            }
        }
    }

    pub(crate) fn take_all(&mut self) -> Batch {
        self.take_first(self.entries.len())
    }

    /// Removes the first `count` entries as a batch. The remaining entries belong to the open transaction.
    pub(crate) fn take_first(&mut self, count: usize) -> Batch {
        let Self {
            layouts, mut entries, ..
        } = std::mem::take(self);
        for entry in entries.drain(count..) {
            let Kind::Transaction(Transaction {
                position,
                id,
                changes,
                skipped_tables,
            }) = entry
            else {
                self.push(entry);
                continue;
            };

            for table in skipped_tables {
                self.push_skipped(position, id, table);
            }
            for change in changes {
                self.push_change(
                    Owner::Transaction { position, id },
                    &layouts[change.layout as usize],
                    change,
                );
            }
        }

        Batch {
            layouts: if count == 0 { Vec::new() } else { layouts },
            entries: entries.into_iter().map(Entry::from).collect(),
            ..Batch::default()
        }
    }

    fn layout_index(&mut self, layout: &Layout) -> u32 {
        if let Some(&index) = self.layout_indexes.get(&layout.table)
            && self.layouts[index as usize] == *layout
        {
            return index;
        }
        let index = u32::try_from(self.layouts.len()).expect("a draft is about as large as one record");
        self.bytes += FIELD_BYTES + layout.encoded_len();
        self.layouts.push(layout.clone());
        self.layout_indexes.insert(layout.table, index);
        index
    }
}

/// An upper bound of the bytes that [`Draft::push`] adds.
pub(crate) fn entry_bytes(entry: &Kind) -> usize {
    FIELD_BYTES + entry.encoded_len()
}

/// An upper bound of the bytes that [`Draft::push_change`] adds. Assumes that the change needs a new entry and layout.
pub(crate) fn max_change_bytes(layout: &Layout, change: &Change) -> usize {
    2 * OWNER_BYTES + FIELD_BYTES * layout.columns.len() + change_bytes(change)
}

fn change_bytes(change: &Change) -> usize {
    CHANGE_BYTES + change.old.as_deref().map_or(0, <[u8]>::len) + change.new.len()
}
