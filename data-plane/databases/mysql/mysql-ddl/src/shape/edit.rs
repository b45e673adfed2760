//! Applies the clauses of one statement to a shape.

use towpath_cdc::TableId;

use super::{
    Column, ColumnType, ForeignKey, Index, IndexKind, Part, Server, Shape, is_same_name, key_prefix,
};
use crate::alter::{Placed, place};
use crate::clause::{Action, Alteration, Clause};
use crate::column::Column as Declared;
use crate::element::{Charset, KeyParts};
use crate::unlogged::replaces_nulls;

const PRIMARY: &str = "PRIMARY";

/// The clauses of a statement. Those of `CREATE TABLE` apply to an empty shape.
#[derive(Debug)]
pub struct Edit {
    pub(super) table: TableId,
    pub(super) alteration: Box<Alteration>,
    /// Whether the server would have rejected a null in a column that becomes `NOT NULL`.
    pub(super) is_strict: bool,
}

#[derive(Debug)]
pub struct Edited {
    pub shape: Shape,
    /// The IDs of the columns whose new values follow neither from the old rows nor from the column's `fill`.
    pub rewritten: Vec<u32>,
}

impl Edit {
    /// Returns `None` if the server could not have applied the clauses to `old`.
    pub fn apply(&self, old: &Shape, server: &Server, database_collation: &str) -> Option<Edited> {
        let Alteration {
            clauses,
            options,
            conversion,
            converted_collation,
        } = &*self.alteration;
        let resolve = |charset: Option<&Charset>, collation: Option<&str>, inherited: &str| match charset {
            Some(Charset::Named(name)) => server.resolve(Some(name), collation, inherited),
            Some(Charset::Inherited) => server.resolve(None, collation, database_collation),
            None => server.resolve(None, collation, inherited),
        };

        let (collation, engine) = if old.columns.is_empty() {
            (database_collation, &server.engine)
        } else {
            (old.collation.as_str(), &old.engine)
        };
        let converted = resolve(conversion.as_ref(), converted_collation.as_deref(), collation);
        let mut new = Shape {
            columns: Vec::new(),
            collation: resolve(options.charset.as_ref(), options.collation.as_deref(), &converted),
            engine: options.engine.as_ref().unwrap_or(engine).to_ascii_lowercase(),
            ..old.clone()
        };

        let has_generated_key = old.columns.first().is_some_and(|first| {
            first.is_invisible && first.is_auto_incremented && is_same_name(&first.name, "my_row_id")
        });
        let names = old.columns.iter().map(|column| column.name.clone()).collect();
        let placed = place(names, clauses, has_generated_key && !server.is_mariadb)?;

        let mut rewritten = Vec::new();
        let mut retyped = Vec::new();
        for slot in &placed {
            let before = old.columns.get(slot.origin);
            let mut column = before.cloned().unwrap_or_else(|| Column {
                id: new.next_id(),
                ..Column::default()
            });
            column.inputs.retain_mut(|name| follow(name, old, &placed));
            let mut is_kept = self.change(&mut column, slot, &new.collation, server);
            if conversion.is_some() {
                column.r#type.convert(&converted);
                is_kept &= before.is_some();
            }
            if let Some(before) = before.filter(|before| before.r#type != column.r#type) {
                is_kept &= before.r#type.widens_to(&column.r#type);
                retyped.push(column.name.clone());
            }
            // Treat every column of a new table as rewritten, with no `fill`, because the table has no rows to fill.
            if !is_kept || old.columns.is_empty() {
                retyped.push(column.name.clone());
                rewritten.push(column.id);
                column.fill = None;
            }
            new.columns.push(column);
        }

        new.drop_keys(clauses)?;
        new.follow_columns(old, &placed);
        rewritten.extend(new.recomputed_columns(retyped));
        self.add_keys(&mut new, old, server);
        new.settle()?;
        Some(Edited {
            shape: new,
            rewritten,
        })
    }

    /// Applies a column's clauses, and returns whether its values are known, apart from a change of its type.
    fn change(&self, column: &mut Column, placed: &Placed<'_>, collation: &str, server: &Server) -> bool {
        let is_added = column.name.is_empty();
        let mut is_kept = true;
        column.name.clone_from(&placed.name);
        for action in &placed.actions {
            match action {
                Action::Add(declared, _) | Action::Replace { column: declared, .. } => {
                    let r#type = ColumnType::from_declaration(declared, collation, server);
                    // Exclude time columns, because `ON UPDATE` also sets `is_auto_incremented` for them.
                    let is_numbered =
                        declared.definition.is_auto_incremented && !r#type.name.contains("time");
                    let is_nullable = declared.definition.can_be_null();
                    is_kept &= !declared.is_computed && (column.is_auto_incremented || !is_numbered);
                    if is_added && (declared.fills_rows || !is_nullable) {
                        column.fill = r#type.fill(declared.constant.as_ref());
                        is_kept &=
                            column.fill.is_some() && declared.fills_rows == declared.constant.is_some();
                    } else if is_added || column.is_nullable {
                        is_kept &= !replaces_nulls(declared) && (is_nullable || self.is_strict);
                    }
                    column.r#type = r#type;
                    column.is_nullable = is_nullable;
                    column.is_auto_incremented = is_numbered;
                    column.is_invisible = declared.is_invisible;
                    column.inputs.clone_from(&declared.inputs);
                }
                Action::SetInvisible(is_invisible) => column.is_invisible = *is_invisible,
                Action::SetDefault(_) | Action::Drop | Action::Rename(_) => {}
            }
        }
        is_kept && !(is_added && placed.actions.len() > 1)
    }

    fn add_keys(&self, new: &mut Shape, old: &Shape, server: &Server) {
        // Servers before MariaDB 10.5 and MySQL 9.0 ignore a foreign key in a column's definition.
        let has_inline_keys = server.version >= if server.is_mariadb { 100_500 } else { 90_000 };
        let mut foreign_keys = Vec::new();
        for clause in &self.alteration.clauses {
            match clause {
                Clause::Column {
                    action: Action::Add(column, _) | Action::Replace { column, .. },
                    ..
                } => {
                    new.add_column_indexes(column);
                    foreign_keys.extend(column.foreign_key.iter().filter(|_| has_inline_keys));
                }
                Clause::PrimaryKey { parts, .. } => new.add_index(Some(PRIMARY), IndexKind::Primary, parts),
                Clause::Unique { name, parts } => new.add_index(name.as_deref(), IndexKind::Unique, parts),
                Clause::Index { name, parts, kind } => new.add_index(name.as_deref(), *kind, parts),
                Clause::ForeignKey(key) => foreign_keys.push(key),
                _ => {}
            }
        }

        let prefix = key_prefix(&self.table.name);
        let numbers = old
            .foreign_keys
            .iter()
            .filter_map(|key| key.name.strip_prefix(&prefix)?.parse::<u32>().ok());
        let mut number = u64::from(numbers.max().unwrap_or(0));
        for key in foreign_keys {
            let mut key = ForeignKey {
                id: new.next_id(),
                ..key.clone()
            };
            if key.name.is_empty() {
                number += 1;
                key.name = format!("{prefix}{number}");
            }
            if key.parent.namespace.is_empty() {
                key.parent.namespace.clone_from(&self.table.namespace);
            }

            // Keep foreign keys only for InnoDB, because other engines accept them but ignore them.
            if new.engine == "innodb"
                && !new
                    .foreign_keys
                    .iter()
                    .any(|other| is_same_name(&other.name, &key.name))
            {
                new.foreign_keys.push(key);
            }
        }
    }
}

/// Gives an old column's name its new spelling, and returns whether the column still exists. The server matches by name,
/// so a column that is added under a dropped name takes its place.
fn follow(name: &mut String, old: &Shape, placed: &[Placed<'_>]) -> bool {
    let origin = old.position(name);
    let is_successor =
        |column: &&Placed<'_>| column.origin >= old.columns.len() && is_same_name(&column.name, name);
    let kept = placed.iter().find(|column| Some(column.origin) == origin);
    let found = kept.or_else(|| placed.iter().find(is_successor));
    found.inspect(|column| name.clone_from(&column.name)).is_some()
}

impl Shape {
    /// The IDs of the generated columns that depend on these columns, also indirectly.
    pub fn computed_from(&self, mut names: Vec<String>) -> Vec<u32> {
        let mut found = Vec::new();
        // One pass is enough, because an expression can use only earlier generated columns.
        for column in &self.columns {
            if column
                .inputs
                .iter()
                .any(|input| names.iter().any(|name| is_same_name(name, input)))
            {
                names.push(column.name.clone());
                found.push(column.id);
            }
        }
        found
    }

    /// Returns the generated columns whose values may change when the `retyped` columns change type. Any type change
    /// also recomputes the generated columns that use a `TIMESTAMP`, in the session's time zone.
    fn recomputed_columns(&self, mut retyped: Vec<String>) -> Vec<u32> {
        if !retyped.is_empty() {
            let instants = self
                .columns
                .iter()
                .filter(|column| column.r#type.name == "timestamp");
            retyped.extend(instants.map(|column| column.name.clone()));
        }
        self.computed_from(retyped)
    }

    fn follow_columns(&mut self, old: &Self, placed: &[Placed<'_>]) {
        for column in &mut self.columns {
            column
                .inputs
                .retain(|name| placed.iter().any(|slot| is_same_name(&slot.name, name)));
        }
        self.indexes.retain_mut(|index| {
            index
                .parts
                .retain_mut(|part| follow(&mut part.column, old, placed));
            !index.parts.is_empty()
        });
        self.foreign_keys
            .retain_mut(|key| key.columns.iter_mut().all(|name| follow(name, old, placed)));
    }

    fn index_named(&self, name: &str) -> Option<usize> {
        self.indexes
            .iter()
            .position(|index| is_same_name(&index.name, name))
    }

    /// Applies the clauses that name old indexes and constraints. An unknown index is ignored, because the server also
    /// creates them implicitly.
    fn drop_keys(&mut self, clauses: &[Clause]) -> Option<()> {
        for clause in clauses {
            let key_named = |name: &str| {
                self.foreign_keys
                    .iter()
                    .position(|key| is_same_name(&key.name, name))
            };
            match clause {
                Clause::DropPrimaryKey => self.indexes.retain(|index| index.kind != IndexKind::Primary),
                Clause::DropForeignKey(name) | Clause::DropConstraint(name) if key_named(name).is_some() => {
                    self.foreign_keys.retain(|key| !is_same_name(&key.name, name));
                }
                // Give up if the name is unknown and the table has cascading keys, because the clause may mean one of
                // them whose name was predicted wrongly.
                Clause::DropForeignKey(_) if self.cascading_keys().next().is_some() => return None,
                Clause::DropIndex(name) | Clause::DropConstraint(name) => {
                    self.indexes.retain(|index| !is_same_name(&index.name, name));
                }
                _ => {}
            }
        }

        for index in &mut self.indexes {
            let renamed = clauses.iter().find_map(|clause| match clause {
                Clause::RenameIndex { name, new } if is_same_name(name, &index.name) => Some(new),
                _ => None,
            });
            index.name = renamed.unwrap_or(&index.name).clone();
        }
        Some(())
    }

    fn add_column_indexes(&mut self, column: &Declared) {
        let parts = vec![Some(Part {
            column: column.definition.name.clone(),
            ..Part::default()
        })];
        if column.is_primary_key {
            self.add_index(Some(PRIMARY), IndexKind::Primary, &parts);
        }
        if column.is_unique {
            self.add_index(None, IndexKind::Unique, &parts);
        }
    }

    /// Adds an index, unless its name is taken, as with `IF NOT EXISTS`.
    fn add_index(&mut self, name: Option<&str>, kind: IndexKind, parts: &KeyParts) {
        let parts: Vec<Part> = parts.iter().cloned().collect::<Option<_>>().unwrap_or_default();
        let Some(first) = parts.first() else { return };
        let mut free = name.unwrap_or(&first.column).to_owned();
        let mut number = 1;
        while self.index_named(&free).is_some() {
            if name.is_some() {
                return;
            }
            number += 1;
            free = format!("{}_{number}", first.column);
        }
        self.indexes.push(Index {
            name: free,
            kind,
            parts,
        });
    }

    /// Applies what the server derives from the finished definition. Returns `None` if an index lacks its column.
    fn settle(&mut self) -> Option<()> {
        for index in &mut self.indexes {
            for part in &mut index.parts {
                let column = self
                    .columns
                    .iter_mut()
                    .find(|column| is_same_name(&column.name, &part.column))?;
                column.is_nullable &= index.kind != IndexKind::Primary;
                let is_short_string =
                    column.r#type.name.ends_with("char") || column.r#type.name.ends_with("binary");
                if is_short_string && part.prefix >= column.r#type.modifier(0) {
                    part.prefix = 0;
                }
            }
        }
        self.indexes
            .sort_by_key(|index| (index.kind, index.name.to_lowercase()));
        self.foreign_keys.sort_by_key(|key| key.name.clone());
        Some(())
    }
}
