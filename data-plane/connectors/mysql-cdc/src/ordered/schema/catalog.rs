//! Derives the stream's catalog from the state: which tables are copied, and which of them are withheld.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_copy::messages::{Catalog, ForeignKey, Name, Problem, Reference, Table};

use super::cascades::{Cascades, Children, ancestors};
use super::definition::Definitions;
use super::foldings::Foldings;
use super::shadows::shadowed;
use super::state::{Entry, Flaw};
use super::tables::Tables;
use super::{Definition, Reload};
use crate::hash::stable_hash;
use crate::server::sql::quoted;

/// IDs have at most this many bits, so that they are exact in JSON.
const ID_BITS: u32 = 48;

/// What the catalogs so far have told the sink.
///
/// Invariants:
/// - `sent` and `children` describe the tables at the last catalog. Only [`Self::take`] changes them.
/// - A run sends one complete catalog, as soon as the server's tables are listed. Later catalogs contain only changes.
pub(super) struct Catalogs {
    /// The tables that the include list names without a pattern. They are never treated as shadow tables of an online
    /// schema change.
    named: BTreeSet<TableId>,
    sent: Definitions,
    children: Children,
    has_sent_all: bool,
}

/// The parts of a table's definition that its entry does not have.
struct Draft<'a> {
    references: Vec<Reference>,
    /// Set if the definition of one of the table's ancestors is unknown. See [`Catalogs::blocked`].
    block: Option<&'a Option<Problem>>,
    /// The number of a new generation or refresh.
    token: u64,
}

impl Catalogs {
    pub(super) fn new(named: BTreeSet<TableId>) -> Self {
        Self {
            named,
            sent: Definitions::new(),
            children: Children::default(),
            has_sent_all: false,
        }
    }

    pub(super) fn sent(&self) -> &Definitions {
        &self.sent
    }

    pub(super) fn children(&self) -> &Children {
        &self.children
    }

    /// Returns the changes since the last catalog, without their position.
    pub(super) fn take(&mut self, tables: &mut Tables, foldings: &Foldings) -> Option<Catalog> {
        if !tables.is_catalog_due() {
            return None;
        }

        let token = tables.begin_catalog();
        let copied = self.select_tables(tables);
        assign_ids(tables, &copied);

        let mut catalog = Catalog {
            is_complete: tables.is_complete() && !self.has_sent_all,
            ..Catalog::default()
        };
        self.has_sent_all = tables.is_complete();

        let mut previous = std::mem::take(&mut self.sent);
        let blocked = self.blocked(tables);
        for key in &copied {
            let entry = &tables.entries()[key];
            let old = previous.remove(&entry.id);
            let references = Cascades::new(tables, &self.children, foldings).references(entry);
            let draft = Draft {
                references,
                block: blocked.get(key),
                token,
            };
            let Some(new) = define(tables, key, draft, old.as_ref()) else {
                continue;
            };

            if catalog.is_complete || old.is_none_or(|old| !Arc::ptr_eq(&old, &new) && old.table != new.table)
            {
                catalog.tables.push(new.table.clone());
            }
            self.sent.insert(new.table.id, new);
        }

        (catalog.dropped, catalog.released) = previous.into_keys().partition(|id| tables.was_dropped(*id));
        tables.end_catalog(&copied);

        let references = catalog.tables.iter().flat_map(|table| &table.references);
        let names: BTreeSet<_> = references.flat_map(|reference| &reference.foldings).collect();
        catalog.foldings = names
            .into_iter()
            .filter_map(|name| foldings.get(name).cloned())
            .collect();
        (catalog != Catalog::default()).then_some(catalog)
    }

    /// If `name` is the shadow table of an online schema change, returns the selected or excluded table that it will
    /// replace.
    fn original_of(&self, tables: &Tables, name: &TableId) -> Option<TableId> {
        let exists = |entry: &Entry| entry.has_columns() && tables.scope().admits(&entry.name);
        let original = shadowed(name)
            .find(|original| tables.entry(original).is_some_and(exists) || tables.scope().excludes(original));
        original.filter(|_| !self.named.contains(name))
    }

    /// Returns the copied tables. Also adds the entries that these tables need, and removes all other entries.
    fn select_tables(&mut self, tables: &mut Tables) -> BTreeSet<TableId> {
        let scope = Arc::clone(tables.scope());
        let originals: Vec<_> = tables
            .entries()
            .values()
            .map(|entry| self.original_of(tables, &entry.name))
            .collect();

        let mut copied = BTreeSet::new();
        let mut kept = BTreeSet::new();
        for ((key, entry), original) in tables.entries_mut().iter_mut().zip(originals) {
            let cached = entry
                .view
                .take()
                .filter(|view| view.is_shadow == original.is_some());
            let view = cached.unwrap_or_else(|| {
                let is_admitted = scope.admits(&entry.name);
                let mut view = entry.build_view(&scope.settings.common, is_admitted, original.as_ref());
                entry.add_filter(&mut view, &scope.settings.conditions, original.as_ref());
                Arc::new(view)
            });

            let exists = entry.has_columns() || entry.flaw.is_some();
            // Keep the entry of a table with hidden columns or rows, because a rename can bring the table back into the
            // filter.
            let has_hidden = entry.has_secrets();
            if exists && view.is_admitted && !view.is_shadow {
                copied.insert(key.clone());
            } else if (exists || entry.is_unknown || entry.is_other_object)
                && (has_hidden || scope.tracks(&entry.name))
            {
                kept.insert(key.clone());
            }
            entry.view = Some(view);
        }

        let ancestors = ancestors(tables, copied.iter());
        tables
            .entries_mut()
            .retain(|key, _| [&copied, &kept, &ancestors].iter().any(|keys| keys.contains(key)));

        self.children = Children::default();
        for key in copied.union(&ancestors) {
            let entry = tables
                .entries_mut()
                .entry(key.clone())
                .or_insert_with(|| Entry::unknown(key.clone()));
            for foreign_key in scope.unlogged_keys(&entry.shape) {
                self.children.add(foreign_key.parent.clone(), key.clone());
            }
        }
        copied
    }

    /// Returns the descendants of the tables whose definition is unknown. A descendant has a problem attached if a
    /// survey has failed to read its unknown ancestor.
    fn blocked(&self, tables: &Tables) -> BTreeMap<TableId, Option<Problem>> {
        let mut blocked: BTreeMap<TableId, Option<Problem>> = BTreeMap::new();
        for (key, entry) in tables.entries().iter().filter(|(_, entry)| entry.is_unknown) {
            let problem = problem(
                tables,
                entry,
                &format!("changes cascade into it from \"{}\", which", entry.name),
            );
            for descendant in self.children.descendants(key) {
                let found = blocked.entry(descendant).or_default();
                *found = found.take().or_else(|| problem.clone());
            }
        }
        blocked
    }
}

/// Assigns an ID to each copied table that has none. The ID is derived from the table's name at that time, so the table
/// usually gets the same ID after an offset reset or in a replay.
fn assign_ids(tables: &mut Tables, copied: &BTreeSet<TableId>) {
    let salt = tables.drop_count().to_string();
    let mut used: BTreeSet<_> = tables.entries().values().map(|entry| entry.id).collect();

    for (key, entry) in tables.entries_mut() {
        if !copied.contains(key) {
            entry.id = 0;
        } else if entry.id == 0 {
            entry.id = stable_hash([&salt, &key.namespace, &key.name].map(String::as_str)) % (1 << ID_BITS);
            while !used.insert(entry.id) {
                entry.id += 1;
            }
            entry.generation = 0;
            entry.is_stale = false;
        }
    }
}

fn problem(tables: &Tables, entry: &Entry, subject: &str) -> Option<Problem> {
    let (reason, fix) = match entry.flaw.as_ref()? {
        Flaw::Denied => (
            "is not readable for the connector's user",
            format!(
                "run `GRANT SELECT ON {} TO {};`",
                quoted(&entry.name),
                tables.scope().account
            ),
        ),
        Flaw::Vanished => (
            "has vanished without a statement in the binlog",
            "restore it in the source, or drop its copy with `kcctl resync`".to_owned(),
        ),
        Flaw::Unsupported(reason) => (reason.as_str(), "exclude the table".to_owned()),
    };
    Some(Problem::new(format!("{subject} {reason}"), fix))
}

/// The foreign keys between copied tables that have a copied column.
fn foreign_keys(tables: &Tables, entry: &Entry, copied: &Table) -> Vec<ForeignKey> {
    let keys = entry.shape.foreign_keys.iter().filter_map(|key| {
        let parent = tables
            .entries()
            .get(&key.parent)
            .filter(|parent| parent.id != 0)?;
        let pairs = key.columns.iter().zip(&key.parent_columns).map(|(own, other)| {
            Some((
                entry.shape.column(own)?.id,
                parent.shape.column(other)?.name.clone(),
            ))
        });
        let name = Name::new(&parent.name.namespace, &parent.name.name);
        Some(ForeignKey::new(Some(name), pairs.collect::<Option<_>>()?))
    });
    keys.filter(|key| key.pairs().any(|(id, _)| copied.column(id).is_some()))
        .collect()
}

/// Builds a table's definition, or returns `old` if that is still valid.
fn define(
    tables: &mut Tables,
    key: &TableId,
    Draft {
        references,
        block,
        token,
    }: Draft<'_>,
    old: Option<&Arc<Definition>>,
) -> Option<Arc<Definition>> {
    let entry = tables.entries().get(key)?;
    let view = entry.view.clone()?;
    let foreign_keys = foreign_keys(tables, entry, &view.table);
    let problems = [
        problem(tables, entry, "it"),
        view.table.withheld.clone(),
        block.cloned().flatten(),
    ];
    let withheld = problems.into_iter().flatten().next();

    let entry = tables.edit(key)?;
    if std::mem::replace(&mut entry.is_withheld, withheld.is_some()) != withheld.is_some() {
        entry.reload(Reload::Generation, "its changes are not sent while it is parked");
    }
    if std::mem::replace(&mut entry.is_blocked, block.is_some()) != block.is_some() {
        entry.reload(
            Reload::Refresh,
            "cascades are missed while an ancestor's definition is unknown",
        );
    }

    for number in [&mut entry.generation, &mut entry.refresh]
        .into_iter()
        .filter(|number| **number == 0)
    {
        *number = token;
    }

    let Entry {
        id,
        generation,
        refresh,
        ..
    } = *entry;
    if let Some(old) = old.filter(|old| Arc::ptr_eq(&old.view, &view))
        && (old.table.generation, old.table.refresh) == (generation, refresh)
        && (&old.table.withheld, &old.table.references) == (&withheld, &references)
        && old.table.foreign_keys == foreign_keys
    {
        return Some(Arc::clone(old));
    }

    let name = Some(Name::new(&entry.name.namespace, &entry.name.name));
    Some(Arc::new(Definition {
        table: Table {
            id,
            name,
            generation,
            refresh,
            withheld,
            references,
            foreign_keys,
            ..view.table.clone()
        },
        name: entry.name.clone(),
        is_transactional: entry.shape.engine == "innodb",
        view,
    }))
}
