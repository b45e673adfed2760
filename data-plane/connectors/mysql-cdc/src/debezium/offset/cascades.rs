//! Detects changes that a foreign key may have cascaded to child rows, which the binlog does not record.
//!
//! The catalog has no foreign keys, so this module tracks them. They are added from statements and from the server. A
//! key is removed only when the stream has reached a point at which the server no longer had it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use towpath_cdc::TableId;
use towpath_connect::{Finding, OffsetMap, OffsetValue, Result};
use towpath_mysql_ddl::{
    CascadingKey, Catalog, Propagation, Session, cascading_keys, dropped_database, mentioned_tables,
    rename_targets,
};
use towpath_mysql_wire::{Cell, Connection, Error, Rows, RowsKind};

use crate::catalog::stale::StaleTables;
use crate::debezium::captured::definition;
use crate::server::codes::{is_denied, is_table_missing};
use crate::server::sql::quoted;
use crate::settings::Settings;
use crate::stored;

const FIELD: &str = "towpath_cascades";
const STALE: &str = "towpath_cascaded_tables";
/// The kinds of propagation. An offset stores a propagation as its index in this list.
const PROPAGATIONS: [Propagation; 3] = [
    Propagation::DeleteDeletes,
    Propagation::DeleteUpdates,
    Propagation::UpdateUpdates,
];

/// One action of a foreign key. The names of columns are in lower case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Action {
    child: String,
    columns: Vec<String>,
    referenced: Vec<String>,
    propagation: Propagation,
    /// Whether the child is captured. Other tables only pass changes on.
    is_captured: bool,
}

/// The parent, the fields of an [`Action`], and whether it has been triggered.
type StoredAction = (String, String, Vec<String>, Vec<String>, usize, bool, bool);

#[derive(Default)]
pub(crate) struct Cascades {
    /// The actions by parent, each with whether it has been triggered.
    actions: BTreeMap<String, BTreeMap<Action, bool>>,
    /// Whether no statement has affected the keys since they were read from the server.
    pub(crate) is_current: bool,
    field: Option<OffsetValue>,
    /// The captured children of the triggered actions, each with the time of its latest trigger in milliseconds.
    stale: StaleTables,
    /// The actions that this poll has triggered, by parent. Recording each once per poll is enough, because findings
    /// are read between polls.
    recent: BTreeMap<String, BTreeSet<Action>>,
}

/// Reads the foreign keys of those `tables` that exist and that the user may read.
pub(crate) async fn read_keys(
    connection: &mut Connection,
    tables: &BTreeSet<TableId>,
) -> Result<Vec<CascadingKey>, Error> {
    // Use `SHOW CREATE TABLE`, because some servers hide `information_schema.referential_constraints` from a user who
    // has only `SELECT`.
    let statements = tables
        .iter()
        .map(|id| format!("SHOW CREATE TABLE {}", quoted(id)));
    let statements: Vec<_> = statements.collect();
    let mut keys = Vec::new();
    for (id, rows) in tables.iter().zip(connection.query_all(&statements).await?) {
        let rows = match rows {
            Err(error) if is_table_missing(&error) || is_denied(&error) => continue,
            rows => rows?,
        };

        let session = Session {
            database: &id.namespace,
            ..Session::default()
        };
        for sql in rows.iter().filter_map(|row| row.cells().nth(1).flatten()) {
            keys.extend(cascading_keys(&String::from_utf8_lossy(sql), session));
        }
    }
    Ok(keys)
}

/// Like [`read_keys`], but includes the keys of all ancestors.
pub(crate) async fn read_key_chains(
    connection: &mut Connection,
    mut tables: BTreeSet<TableId>,
) -> Result<Vec<CascadingKey>, Error> {
    let mut keys = Vec::new();
    let mut seen = tables.clone();
    while !tables.is_empty() {
        let found = read_keys(connection, &tables).await?;
        let parents = found.iter().map(|key| key.parent.clone());
        tables = parents.filter(|id| seen.insert(id.clone())).collect();
        keys.extend(found);
    }
    Ok(keys)
}

/// Returns the parent's name and the action.
fn entry(key: &CascadingKey, settings: &Settings) -> (String, Action) {
    let lower = |names: &[String]| names.iter().map(|name| name.to_lowercase()).collect();
    let action = Action {
        child: settings.state_name(&key.child),
        columns: lower(&key.columns),
        referenced: lower(&key.referenced),
        propagation: key.propagation,
        is_captured: settings.captures_data(&key.child),
    };
    (settings.state_name(&key.parent), action)
}

/// Whether an update changes one of the columns. Returns true if that cannot be determined.
fn changes_columns(rows: &Rows, id: &TableId, columns: &[String], catalog: &Catalog) -> bool {
    let table = definition(catalog, id).filter(|_| !columns.is_empty());
    let indexes: Option<Vec<_>> = table.and_then(|table| {
        let index = |name: &String| {
            table
                .columns
                .iter()
                .position(|column| column.name.to_lowercase() == *name)
        };
        columns.iter().map(index).collect()
    });
    let (Some(indexes), mut rows) = (indexes, rows.clone()) else {
        return true;
    };

    rows.assume_whole_seconds();
    loop {
        let (old, new) = match (rows.next_image(), rows.next_image()) {
            (Ok(Some(old)), Ok(Some(new))) => (old, new),
            (old, _) => return !matches!(old, Ok(None)),
        };
        let differs = |&index: &usize| {
            let cell = new.cells().nth(index);
            cell != Some(Cell::Absent) && cell != old.cells().nth(index)
        };
        if indexes.iter().any(differs) {
            return true;
        }
    }
}

impl Action {
    /// Whether the change that this action makes to its child table triggers `next`, an action whose parent is that
    /// table.
    fn triggers(&self, next: &Self) -> bool {
        if self.propagation == Propagation::DeleteDeletes {
            return next.propagation != Propagation::UpdateUpdates;
        }
        let is_unknown = self.columns.is_empty() || next.referenced.is_empty();
        next.propagation == Propagation::UpdateUpdates
            && (is_unknown || self.columns.iter().any(|name| next.referenced.contains(name)))
    }
}

impl Cascades {
    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let parse = |text: &str| {
            let entries = serde_json::from_str::<Vec<StoredAction>>(text).ok()?;
            let mut cascades = Self::default();
            for (parent, child, columns, referenced, index, is_captured, is_triggered) in entries {
                let action = Action {
                    child,
                    columns,
                    referenced,
                    propagation: *PROPAGATIONS.get(index)?,
                    is_captured,
                };
                cascades
                    .actions
                    .entry(parent)
                    .or_default()
                    .insert(action, is_triggered);
            }
            Some(cascades)
        };

        let mut cascades = stored::parse(offset, FIELD, parse)?.unwrap_or_default();
        cascades.stale = StaleTables::from_offset(offset, STALE)?;
        cascades.refresh();
        Ok(cascades)
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        if let Some(value) = &self.field {
            offset.insert_static(FIELD, value.clone());
        }
        self.stale.store(offset, STALE);
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        match &self.field {
            Some(OffsetValue::String(text)) => text.len(),
            _ => 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    pub(crate) fn finding(&self, has_auto_backfill: bool) -> Option<Finding> {
        let reason = "the server does not log what a foreign key's `CASCADE` or `SET NULL` changes";
        if has_auto_backfill {
            let advice = "each later delete or key update in a parent table needs another repair, unless the pipeline \
                          is created with `--ordered`";
            return self.stale.finding("cascade", reason, advice);
        }

        let advice = "`kcctl replicate --ordered` follows cascades; if the target has the same foreign keys, set \
                      `auto.backfill=false` in the source to end these reports";
        self.stale
            .finding("cascade", reason, advice)
            .map(Finding::for_mirrors)
    }

    pub(crate) fn begin_poll(&mut self) {
        self.recent.clear();
    }

    fn refresh(&mut self) {
        let mut entries = Vec::new();
        let mut stale = BTreeSet::new();
        for (parent, actions) in &self.actions {
            for (action, is_triggered) in actions {
                let Action {
                    child,
                    columns,
                    referenced,
                    propagation,
                    is_captured,
                } = action;
                let index = PROPAGATIONS.iter().position(|other| other == propagation);
                entries.push(json!([
                    parent,
                    child,
                    columns,
                    referenced,
                    index,
                    is_captured,
                    is_triggered
                ]));
                stale.extend((*is_triggered && *is_captured).then(|| child.clone()));
            }
        }

        self.field = (!entries.is_empty()).then(|| json!(entries).to_string().as_str().into());
        self.stale.retain(|name, _| stale.contains(name));
        // Use 0 as the trigger time, because an earlier release stored no times.
        self.stale.extend(stale.into_iter().map(|name| (name, 0)));
    }

    pub(crate) fn add(&mut self, keys: &[CascadingKey], settings: &Settings) {
        for (parent, action) in keys.iter().map(|key| entry(key, settings)) {
            self.actions.entry(parent).or_default().entry(action).or_default();
        }
        self.refresh();
    }

    /// Removes the actions that are not among `keys`. Returns the children of those that had been triggered.
    pub(crate) fn retain(&mut self, keys: &[CascadingKey], settings: &Settings) -> BTreeSet<String> {
        let kept: BTreeSet<_> = keys.iter().map(|key| entry(key, settings)).collect();
        let mut stale = BTreeSet::new();
        self.actions.retain(|parent, actions| {
            actions.retain(|action, is_triggered| {
                let is_kept = kept.contains(&(parent.clone(), action.clone()));
                stale.extend((*is_triggered && !is_kept).then(|| action.child.clone()));
                is_kept
            });
            !actions.is_empty()
        });
        self.refresh();
        stale
    }

    pub(crate) fn follow_statement(&mut self, sql: &str, session: Session<'_>, settings: &Settings) {
        let keys = cascading_keys(sql, session);
        let targets = rename_targets(sql, session);
        let names: Vec<_> = mentioned_tables(sql, session)
            .iter()
            .map(|id| settings.state_name(id))
            .collect();
        let inherited: Vec<_> = names
            .iter()
            .filter_map(|name| self.actions.get(name))
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect();
        let has_child = self
            .actions
            .values()
            .flat_map(BTreeMap::keys)
            .any(|action| names.contains(&action.child));
        let drops_database = dropped_database(sql, session).is_some();

        if keys.is_empty() && targets.is_empty() && inherited.is_empty() && !has_child && !drops_database {
            return;
        }

        // Copy the actions to the new table names, because a foreign key follows its parent when that is renamed.
        for target in &targets {
            for action in &inherited {
                let actions = self.actions.entry(settings.state_name(target)).or_default();
                actions.entry(action.clone()).or_default();
            }
        }

        self.is_current = false;
        self.add(&keys, settings);
    }

    /// Marks the actions that the rows of any table trigger, also through other actions.
    pub(crate) fn follow_rows(&mut self, rows: &Rows, id: &TableId, catalog: &Catalog) {
        if self.actions.is_empty() || rows.kind() == RowsKind::Write {
            return;
        }

        let parent = catalog.key(id).to_string();
        let is_triggered = |action: &Action| match action.propagation {
            Propagation::UpdateUpdates => {
                rows.kind() == RowsKind::Update && changes_columns(rows, id, &action.referenced, catalog)
            }
            _ => rows.kind() == RowsKind::Delete,
        };
        let mut triggered = self.trigger(&parent, is_triggered);
        if triggered.is_empty() {
            return;
        }

        let now = towpath_clock::now_ms().max(self.stale.latest().saturating_add(1));
        let mut children = Vec::new();
        while let Some(action) = triggered.pop() {
            triggered.extend(self.trigger(&action.child, |next| action.triggers(next)));
            children.extend(action.is_captured.then_some((action.child, now)));
        }
        self.stale.extend(children);
    }

    /// Marks the parent's actions that `is_triggered` selects, and returns those that are new in this poll.
    fn trigger(&mut self, parent: &str, is_triggered: impl Fn(&Action) -> bool) -> Vec<Action> {
        let mut triggered = Vec::new();
        let mut has_new_mark = false;
        for (action, is_marked) in self.actions.get_mut(parent).into_iter().flatten() {
            let is_recent = *is_marked
                && self
                    .recent
                    .get(parent)
                    .is_some_and(|recent| recent.contains(action));
            if !is_recent && is_triggered(action) {
                has_new_mark |= !std::mem::replace(is_marked, true);
                self.recent
                    .entry(parent.to_owned())
                    .or_default()
                    .insert(action.clone());
                triggered.push(action.clone());
            }
        }

        if has_new_mark {
            self.refresh();
        }
        triggered
    }
}
