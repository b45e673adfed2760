//! Decides what `copy.embed.only` leaves of each table. Roots and the tables of `copy.searchable.tables` are
//! *searchable*. A table that only joins or cascades read is *hidden*, and keeps only the columns that they read. Any
//! other table is *omitted*.

use std::collections::{BTreeMap, BTreeSet};

use super::{EmbedRules, Embeddings, TableList, is_named};
use crate::keys::{EMBED, SEARCHABLE};
use crate::messages::{Name, Table, Translation};
use crate::references::with_relays;

/// The most omitted tables that a warning names.
const MAX_NAMES: usize = 5;

#[derive(Debug)]
pub(super) struct Selection {
    roots: Vec<Name>,
    listed: Vec<Name>,
    /// The columns that each table needs if it is not searchable, apart from its key. Omitted tables have no entry.
    needed: BTreeMap<u64, BTreeSet<u32>>,
}

impl Selection {
    pub(super) fn new(
        rules: &EmbedRules,
        listed: &TableList,
        sources: &[&Table],
        read_columns: &BTreeMap<u64, BTreeSet<u32>>,
    ) -> Self {
        let mut selection = Self {
            roots: rules.0.iter().map(|rule| rule.root.clone()).collect(),
            listed: listed.0.clone(),
            needed: read_columns.clone(),
        };

        let by_id: BTreeMap<_, _> = sources.iter().map(|table| (table.id, *table)).collect();
        let used = sources
            .iter()
            .filter(|table| selection.is_searchable(table) || read_columns.contains_key(&table.id));
        let kept: BTreeSet<_> = used
            .flat_map(|table| with_relays(table.id, |id| by_id.get(&id).copied()))
            .collect();

        // Keep both ends of each foreign key, because cascades find their rows by those columns.
        for table in sources.iter().filter(|table| kept.contains(&table.id)) {
            for reference in &table.references {
                selection.need(table.id, &reference.columns);
                if let Some(parent) = reference.parent.filter(|parent| kept.contains(parent)) {
                    selection.need(parent, &reference.parent_columns);
                }
            }
        }
        selection
    }

    fn need(&mut self, table: u64, columns: &[u32]) {
        self.needed.entry(table).or_default().extend(columns);
    }

    fn is_searchable(&self, source: &Table) -> bool {
        let mut names = self.roots.iter().chain(&self.listed);
        names.any(|wanted| source.name.as_ref().is_some_and(|name| is_named(name, wanted)))
    }
}

impl Embeddings {
    /// Whether applications may search the table with this source definition.
    pub fn is_searchable(&self, source: &Table) -> bool {
        self.selection
            .as_ref()
            .is_none_or(|selection| selection.is_searchable(source))
    }

    /// Whether the target gets nothing of the table with this source definition.
    pub fn omits(&self, source: &Table) -> bool {
        self.selection.as_ref().is_some_and(|selection| {
            !selection.is_searchable(source) && !selection.needed.contains_key(&source.id)
        })
    }

    /// If a translated table is hidden, marks it, and removes the columns that it does not need. A different choice of
    /// columns reloads the table, because it changes the conversions.
    pub fn hide(&self, table: &mut Table, translation: &mut Translation) {
        let Some((selection, source)) = self.selection.as_ref().zip(translation.source.as_ref()) else {
            return;
        };
        let Some(needed) = selection
            .needed
            .get(&table.id)
            .filter(|_| !selection.is_searchable(source))
        else {
            return;
        };

        let is_kept = |id: &u32| needed.contains(id) || source.key.contains(id);
        table.is_hidden = true;
        table.columns.retain(|column| is_kept(&column.id));
        translation.conversions.retain(|id, _| is_kept(id));
        translation.changed_fills.retain(is_kept);
        translation.rejected_fills.retain(is_kept);
    }

    /// Returns warnings about the omitted tables, and about listed tables that are not copied.
    pub fn selection_warnings(&self, sources: &[Table]) -> Vec<String> {
        let is_copied = |wanted: &Name| {
            let mut names = sources.iter().flat_map(|table| &table.name);
            names.any(|name| is_named(name, wanted))
        };
        let listed = self.selection.iter().flat_map(|selection| &selection.listed);
        let mut warnings: Vec<_> = listed
            .filter(|name| !is_copied(name))
            .map(|name| {
                format!("no copied table is named \"{name}\"; copy it, or remove it from `{SEARCHABLE}`")
            })
            .collect();

        let omitted = sources.iter().filter(|table| self.omits(table));
        let names: Vec<_> = omitted
            .flat_map(|table| &table.name)
            .map(|name| format!("\"{name}\""))
            .collect();
        // An unusable rule omits its joined tables, but its own problem says more.
        if !names.is_empty() && self.problems.is_empty() {
            warnings.push(format!(
                "{} table(s) get no index, such as {}; to search one, name it in `{EMBED}` or \
                 `{SEARCHABLE}`",
                names.len(),
                names[..names.len().min(MAX_NAMES)].join(", ")
            ));
        }
        warnings
    }
}
