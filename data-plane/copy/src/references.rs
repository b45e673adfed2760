//! Foreign keys (*references*) whose actions the source's log omits: how they trigger each other, and how they compare text.
//! In a chain of three tables, `upper` is the parent's foreign key to the grandparent,
//! and `lower` is the child's to the parent.

use std::collections::BTreeSet;

use foldhash::HashMap;

use crate::messages::{Folding, Reaction, Reference, Table};

/// What a cascade does to the rows that it reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Effect {
    Delete,
    SetNull,
    Update,
}

/// Normalizes text with a [`Folding`], the character mapping that imitates a source collation.
#[derive(Debug)]
pub struct Folder {
    folding: Folding,
    /// The index of each character's replacement.
    indexes: HashMap<char, usize>,
}

impl Reference {
    /// Whether `columns[index]` has a collation under which different texts can be equal, such as a case-insensitive one.
    pub fn is_folded(&self, index: usize) -> bool {
        self.foldings.get(index).is_some_and(|name| !name.is_empty())
    }

    /// What this foreign key does to child rows when `cause` happens to their parent row.
    pub(crate) fn effect(&self, cause: Effect) -> Option<Effect> {
        let (reaction, cascaded) = match cause {
            Effect::Delete => (self.on_delete(), Effect::Delete),
            Effect::SetNull | Effect::Update => (self.on_update(), Effect::Update),
        };
        match reaction {
            Reaction::Unspecified => None,
            Reaction::Cascade => Some(cascaded),
            Reaction::SetNull => Some(Effect::SetNull),
        }
    }

    /// What this foreign key does to child rows after the parent's foreign key `upper` has applied `cause` to the parent row.
    pub(crate) fn effect_after(&self, upper: &Self, cause: Effect) -> Option<Effect> {
        let is_affected = cause == Effect::Delete || overlap(&upper.columns, &self.parent_columns);
        self.effect(cause).filter(|_| is_affected)
    }

    /// Whether a cascade through the parent's foreign key `upper` can continue through this foreign key.
    pub(crate) fn follows(&self, upper: &Self) -> bool {
        let causes = [Effect::Delete, Effect::Update].map(|cause| upper.effect(cause));
        causes
            .into_iter()
            .flatten()
            .any(|cause| self.effect_after(upper, cause).is_some())
    }
}

impl Folder {
    pub fn new(folding: &Folding) -> Self {
        Self {
            indexes: folding
                .characters
                .chars()
                .zip(0..folding.replacements.len())
                .collect(),
            folding: folding.clone(),
        }
    }

    /// Returns the same bytes for all texts that the collation treats as equal.
    pub fn fold(&self, text: &[u8]) -> Vec<u8> {
        let Folding {
            replacements,
            supplementary,
            pads,
            ..
        } = &self.folding;

        let mut folded = Vec::with_capacity(text.len());
        for chunk in text.utf8_chunks() {
            for character in chunk.valid().chars() {
                match self.indexes.get(&character) {
                    Some(index) => folded.extend(replacements[*index].bytes()),
                    None if character > '\u{ffff}' && !supplementary.is_empty() => {
                        folded.extend(supplementary.bytes());
                    }
                    None => folded.extend(character.encode_utf8(&mut [0; 4]).bytes()),
                }
            }
            folded.extend(chunk.invalid());
        }

        while *pads && folded.ends_with(b" ") {
            folded.pop();
        }
        folded
    }

    pub(crate) fn folding(&self) -> &Folding {
        &self.folding
    }
}

/// Whether a cascade into `parent` can continue through a child's `reference`. The child then depends on the parent's
/// rows.
pub fn relays(parent: &Table, reference: &Reference) -> bool {
    parent.references.iter().any(|upper| reference.follows(upper))
}

/// Returns `id` and the IDs of all ancestors that can pass a cascade on to that table. See [`relays`].
pub(crate) fn with_relays<'a>(id: u64, table: impl Fn(u64) -> Option<&'a Table>) -> BTreeSet<u64> {
    reachable(id, |id| {
        let references = table(id).into_iter().flat_map(|child| &child.references);
        let parents = references
            .filter_map(|reference| table(reference.parent?).filter(|parent| relays(parent, reference)));
        parents.map(|parent| parent.id).collect()
    })
}

/// The nodes that can be reached from `start`, including itself.
pub(crate) fn reachable<T: Copy + Ord>(start: T, mut neighbors: impl FnMut(T) -> Vec<T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::from([start]);
    let mut unvisited = vec![start];
    while let Some(node) = unvisited.pop() {
        unvisited.extend(neighbors(node).into_iter().filter(|next| seen.insert(*next)));
    }
    seen
}

pub(crate) fn overlap(columns: &[u32], others: &[u32]) -> bool {
    columns.iter().any(|id| others.contains(id))
}
