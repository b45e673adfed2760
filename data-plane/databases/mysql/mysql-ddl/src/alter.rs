//! Applies an alteration to a table.
//!
//! The order and the names of columns follow the server: every clause names a column of the old definition, while
//! `AFTER` and new indexes name columns of the new one. Attributes and the first choice of a key follow Debezium,
//! which applies one clause after another.

use std::collections::{HashMap, HashSet};

use crate::clause::{Action, Alteration, Clause, ColumnPosition};
use crate::column::Column;
use crate::default_value::DefaultValue;
use crate::dialect::Dialect;
use crate::element::KeyParts;
use crate::keys::Keys;
use crate::{ColumnDef, TableDef, data_type};

/// The servers' limit on the number of columns. It bounds the cost of moving a column.
const MAX_COLUMNS: usize = 4096;

/// Indexes of slots, by column name in lower case.
type Names = HashMap<String, usize>;

/// A column of the old or the new table.
#[derive(Default)]
struct Slot {
    /// The name after the statement.
    name: String,
    /// The definition after the clauses that were applied so far. `None` until the column is added.
    definition: Option<ColumnDef>,
    /// Whether a clause drops, replaces or renames the column. At most one clause may do so.
    is_claimed: bool,
    is_dropped: bool,
    /// Whether a clause declares the column's type.
    is_declared: bool,
    /// Whether the column is invisible. Among the old columns, this is known only for a generated invisible primary key.
    is_invisible: bool,
}

struct Editor {
    slots: Vec<Slot>,
    old_names: Names,
    added_names: Names,
    /// The names that clauses have declared, even skipped ones. MariaDB's `IF NOT EXISTS` treats them as existing.
    declared_names: HashSet<String>,
    new_names: Names,
    order: Vec<usize>,
    keys: Keys,
}

impl Editor {
    fn new(table: &TableDef) -> Self {
        let slot = |(index, column): (usize, &ColumnDef)| Slot {
            name: column.name.clone(),
            definition: Some(column.clone()),
            is_invisible: index == 0 && table.has_invisible_key,
            ..Slot::default()
        };
        let old_names: Names = table
            .columns
            .iter()
            .map(|column| column.name.to_lowercase())
            .zip(0..)
            .collect();
        Self {
            slots: table.columns.iter().enumerate().map(slot).collect(),
            keys: Keys::new(table, |name| find(&old_names, name)),
            order: (0..table.columns.len()).collect(),
            old_names,
            added_names: Names::new(),
            declared_names: HashSet::new(),
            new_names: Names::new(),
        }
    }

    /// Finds or creates the slot that a clause is about. The inner `None` means that the server skips the clause.
    fn bind(&mut self, name: &str, action: &Action, is_conditional: bool) -> Option<Option<usize>> {
        let old = find(&self.old_names, name);
        let added = find(&self.added_names, name);
        let is_redeclared = match action {
            Action::Add(column, _) | Action::Replace { column, .. } => {
                !self.declared_names.insert(column.definition.name.to_lowercase())
            }
            _ => false,
        };

        if let Action::Add(..) = action {
            if is_conditional && (old.is_some() || is_redeclared) {
                return Some(None);
            }
            let index = self.slots.len();
            (index < 2 * MAX_COLUMNS).then_some(())?;
            self.slots.push(Slot {
                name: name.to_owned(),
                ..Slot::default()
            });
            self.added_names.insert(name.to_lowercase(), index);
            return Some(Some(index));
        }

        if is_conditional && old.is_none() {
            return Some(None);
        }
        let is_dropped = |index: &usize| self.slots.get(*index).is_some_and(|slot| slot.is_dropped);
        let index = match action {
            Action::Drop if is_conditional && old.as_ref().is_some_and(is_dropped) => return Some(None),
            Action::Drop | Action::Rename(_) => old?,
            // MariaDB lets these clauses name a column that the statement adds.
            _ => old.filter(|index| !is_dropped(index)).or(added)?,
        };

        let slot = self.slots.get_mut(index)?;
        match action {
            Action::Add(..) | Action::SetDefault(_) | Action::SetInvisible(_) => return Some(Some(index)),
            _ if slot.is_claimed => return None,
            Action::Drop => slot.is_dropped = true,
            Action::Rename(name) => slot.name.clone_from(name),
            Action::Replace { column, .. } => slot.name.clone_from(&column.definition.name),
        }
        slot.is_claimed = true;
        Some(Some(index))
    }

    /// Puts the column of a clause in its place.
    fn arrange(&mut self, index: usize, action: &Action) -> Option<()> {
        let requested = match action {
            Action::Replace { position: None, .. } if index < self.old_names.len() => return Some(()),
            Action::Add(_, position) | Action::Replace { position, .. } => position,
            _ => return Some(()),
        };
        if !matches!(action, Action::Add(..)) {
            self.order.retain(|other| *other != index);
        }
        let position = match requested {
            None => self.order.len(),
            Some(ColumnPosition::First) => 0,
            Some(ColumnPosition::After(name)) => {
                let previous = find(&self.new_names, name)?;
                self.order.iter().position(|other| *other == previous)? + 1
            }
        };
        self.order.insert(position, index);
        Some(())
    }

    /// Decides the names and the order of the new columns. Returns the slot of each clause.
    fn lay_out(&mut self, clauses: &[Clause]) -> Option<Vec<Option<usize>>> {
        let mut bound = Vec::with_capacity(clauses.len());
        for clause in clauses {
            bound.push(match clause {
                Clause::Column {
                    name,
                    action,
                    is_conditional,
                } => self.bind(name, action, *is_conditional)?,
                _ => None,
            });
        }

        for (index, slot) in self.slots.iter().enumerate() {
            if !slot.is_dropped && self.new_names.insert(slot.name.to_lowercase(), index).is_some() {
                return None;
            }
        }
        (1..=MAX_COLUMNS).contains(&self.new_names.len()).then_some(())?;

        let is_kept = |index: &usize| self.slots.get(*index).is_some_and(|slot| !slot.is_dropped);
        self.order.retain(is_kept);
        for (clause, index) in clauses.iter().zip(&bound) {
            if let (Clause::Column { action, .. }, Some(index)) = (clause, index) {
                self.arrange(*index, action)?;
            }
        }
        Some(bound)
    }

    /// Moves a generated invisible primary key back to the first position, because the server keeps it there even
    /// before a column that is declared `FIRST`.
    fn restore_first_column(&mut self) {
        if let Some(position) = self.order.iter().position(|index| *index == 0) {
            self.order.remove(position);
            self.order.insert(0, 0);
        }
    }

    fn define(&mut self, index: usize, column: Column, keeps_attributes: bool) -> Option<()> {
        let slot = self.slots.get_mut(index)?;
        let mut new = column.definition;
        if let Some(old) = slot.definition.take().filter(|_| keeps_attributes) {
            new.is_auto_incremented |= old.is_auto_incremented;
            new.is_generated |= old.is_generated;
            new.comment = new.comment.or(old.comment);
            if new.enum_values.is_empty() {
                new.enum_values = old.enum_values;
            }
        }
        slot.definition = Some(new);
        slot.is_declared = true;
        slot.is_invisible = column.is_invisible;
        if column.is_primary_key {
            self.keys.set_primary(vec![index]);
        } else if column.is_unique {
            let name = self.keys.default_name(&slot.name);
            self.keys.add_unique(name, vec![index], true);
        }
        Some(())
    }

    fn edit(&mut self, index: usize, action: Action) -> Option<()> {
        match action {
            Action::Add(column, _) => self.define(index, *column, false)?,
            Action::Replace {
                column,
                keeps_attributes,
                ..
            } => self.define(index, *column, keeps_attributes)?,
            // The server matches indexes by name, so a column that is added under the dropped name inherits them.
            Action::Drop => match find(&self.added_names, &self.slots.get(index)?.name) {
                Some(successor) => self.keys.move_column(index, successor),
                None => self.keys.drop_column(index),
            },
            Action::SetInvisible(is_invisible) => self.slots.get_mut(index)?.is_invisible = is_invisible,
            Action::Rename(_) => {}
            Action::SetDefault(value) => {
                let column = self.slots.get_mut(index)?.definition.as_mut()?;
                column.has_default = !matches!(value, None | Some(DefaultValue::Ignored));
                column.default_expression = value.and_then(DefaultValue::into_expression);
            }
        }
        Some(())
    }

    /// The slots of an index's columns, without its expressions.
    fn key_slots(&self, parts: &KeyParts) -> Option<Vec<usize>> {
        parts
            .iter()
            .flatten()
            .map(|part| find(&self.new_names, &part.column))
            .collect()
    }

    fn set_primary_key(&mut self, parts: &KeyParts) -> Option<()> {
        let mut key = self.key_slots(parts)?;
        for index in &key {
            if let Some(column) = self
                .slots
                .get_mut(*index)?
                .definition
                .as_mut()
                .filter(|column| column.is_optional)
            {
                column.is_optional = false;
                column.has_default = column.default_expression.is_some();
            }
        }
        // Discard a key that has a part other than a column, such as a period, because the remaining columns would not
        // identify a row.
        if key.len() < parts.len() {
            key.clear();
        }
        self.keys.set_primary(key);
        Some(())
    }

    fn add_unique(&mut self, name: Option<String>, parts: &KeyParts) {
        let is_required = |index: &usize| {
            let definition = self.slots.get(*index).and_then(|slot| slot.definition.as_ref());
            definition.is_some_and(|column| !column.is_optional)
        };
        let key = self.key_slots(parts).unwrap_or_default();
        if let Some(Some(first)) = parts.first().filter(|_| key.len() == parts.len()) {
            let can_be_key = key.iter().all(is_required);
            let name = name.unwrap_or_else(|| self.keys.default_name(&first.column));
            self.keys.add_unique(name, key, can_be_key);
        }
    }

    fn apply(&mut self, clauses: Vec<Clause>) -> Option<()> {
        let bound = self.lay_out(&clauses)?;
        // Apply the clauses that drop indexes first, because they name indexes of the old definition, wherever they
        // appear in the statement.
        for clause in &clauses {
            if let Clause::DropIndex(name) | Clause::DropConstraint(name) = clause {
                self.keys.rename(name, None)?;
            }
        }
        for clause in &clauses {
            if let Clause::RenameIndex { name, new } = clause {
                self.keys.rename(name, Some(new))?;
            }
        }

        for (clause, index) in clauses.into_iter().zip(bound) {
            match (clause, index) {
                (Clause::Column { action, .. }, Some(index)) => self.edit(index, action)?,
                (Clause::PrimaryKey { parts, if_not_exists }, _) => {
                    if !if_not_exists {
                        self.set_primary_key(&parts)?;
                    } else if !self.keys.has_key() {
                        self.keys.set_primary(self.key_slots(&parts)?);
                    }
                }
                (Clause::Unique { name, parts }, _) => self.add_unique(name, &parts),
                (Clause::DropPrimaryKey, _) => self.keys.drop_primary(),
                _ => {}
            }
        }

        for index in self
            .added_names
            .values()
            .filter(|index| self.keys.is_in_primary_key(**index))
        {
            let slot = self.slots.get_mut(*index)?;
            if find(&self.old_names, &slot.name).is_some() {
                slot.definition.as_mut()?.is_optional = false;
            }
        }

        let definition = |index: usize| self.slots.get(index)?.definition.as_ref();
        self.keys
            .settle(|index| definition(index).is_some_and(|column| !column.can_be_null()));
        Some(())
    }
}

/// A column of an altered table.
pub(crate) struct Placed<'a> {
    pub(crate) name: String,
    /// Its index among the old columns, or a higher number if it is added.
    pub(crate) origin: usize,
    pub(crate) actions: Vec<&'a Action>,
}

/// The columns after an alteration, in order.
pub(crate) fn place(names: Vec<String>, clauses: &[Clause], keeps_first: bool) -> Option<Vec<Placed<'_>>> {
    let columns = names.into_iter().map(|name| ColumnDef {
        name,
        ..ColumnDef::default()
    });
    let mut editor = Editor::new(&TableDef {
        columns: columns.collect(),
        ..TableDef::default()
    });
    let bound = editor.lay_out(clauses)?;
    if keeps_first {
        editor.restore_first_column();
    }

    let placed = |&origin: &usize| {
        let actions = clauses
            .iter()
            .zip(&bound)
            .filter_map(|(clause, slot)| match clause {
                Clause::Column { action, .. } if *slot == Some(origin) => Some(action),
                _ => None,
            });
        Some(Placed {
            name: editor.slots.get(origin)?.name.clone(),
            origin,
            actions: actions.collect(),
        })
    };
    editor.order.iter().map(placed).collect()
}

fn find(names: &Names, name: &str) -> Option<usize> {
    names.get(&name.to_lowercase()).copied()
}

/// Applies `CONVERT TO CHARACTER SET`, which leaves binary strings alone. MariaDB stores `JSON` as text.
fn convert(column: &mut ColumnDef, charset: Option<&str>, dialect: Dialect) {
    let is_utf8 = charset.is_some_and(|name| name.to_ascii_lowercase().starts_with("utf8"));
    let is_recoded_json = dialect.is_mariadb && column.type_name == "JSON" && !is_utf8;
    if (column.is_text() || column.charset.is_some() || is_recoded_json) && !column.has_binary_charset() {
        column.charset = charset.map(str::to_owned);
    }
}

/// Returns the altered table, or `None` if the server could not have applied the alteration to this definition.
pub(crate) fn apply(
    table: &TableDef,
    alteration: Alteration,
    database_charset: Option<&str>,
    dialect: Dialect,
) -> Option<TableDef> {
    let Alteration {
        clauses,
        options,
        conversion,
        ..
    } = alteration;

    let mut editor = Editor::new(table);
    editor.apply(clauses)?;
    if table.has_invisible_key && !dialect.is_mariadb {
        editor.restore_first_column();
    }

    let conversion = conversion.map(|charset| charset.resolve(database_charset));
    let declared = options.charset.map(|charset| charset.resolve(database_charset));
    let charset = declared
        .or_else(|| conversion.clone())
        .unwrap_or_else(|| table.charset.clone());

    let mut columns = Vec::with_capacity(editor.order.len());
    for index in &editor.order {
        let slot = editor.slots.get_mut(*index)?;
        let mut column = slot.definition.take()?;
        column.name.clone_from(&slot.name);
        column.has_default |= column.is_optional;
        if let Some(charset) = &conversion {
            convert(&mut column, charset.as_deref(), dialect);
        } else if column.is_text() && column.charset.is_none() {
            column.charset.clone_from(&charset);
        }
        // Turn text with the character set `binary` into a binary type only if this statement declares or converts the
        // column. A stored definition that has it as text thus keeps its schema until then.
        if slot.is_declared || conversion.is_some() {
            data_type::resolve_binary_text(&mut column);
        }
        columns.push(column);
    }

    let Editor {
        slots, order, keys, ..
    } = editor;
    let (primary_key, unique_indexes) = keys.into_names(|index| Some(slots.get(index)?.name.clone()));
    let mut altered = TableDef {
        id: table.id.clone(),
        charset,
        columns,
        primary_key,
        comment: options.comment.or_else(|| table.comment.clone()),
        unique_indexes,
        has_invisible_key: false,
    };
    altered.has_invisible_key = altered.starts_with_row_id() && slots.get(*order.first()?)?.is_invisible;
    Some(altered)
}
