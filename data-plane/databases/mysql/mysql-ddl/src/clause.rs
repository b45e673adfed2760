//! The clauses of `ALTER TABLE`.

use towpath_cdc::TableId;

use crate::column::{self, Column};
use crate::cursor::Cursor;
use crate::default_value::{self, DefaultValue};
use crate::element::{self, Charset, Element, KeyParts, TableOptions};
use crate::shape::{ForeignKey, IndexKind};

/// A `FIRST` or `AFTER` clause.
#[derive(Clone, Debug)]
pub(crate) enum ColumnPosition {
    First,
    After(String),
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Add(Box<Column>, Option<ColumnPosition>),
    /// Replaces a column. As in Debezium, `CHANGE` keeps some of the old attributes, and `MODIFY` keeps none.
    Replace {
        column: Box<Column>,
        position: Option<ColumnPosition>,
        keeps_attributes: bool,
    },
    Drop,
    Rename(String),
    /// `None` drops the default.
    SetDefault(Option<DefaultValue>),
    SetInvisible(bool),
}

#[derive(Clone, Debug)]
pub(crate) enum Clause {
    /// An action on a column. `is_conditional` stands for `IF EXISTS` or `IF NOT EXISTS`.
    Column {
        name: String,
        action: Action,
        is_conditional: bool,
    },
    PrimaryKey {
        parts: KeyParts,
        if_not_exists: bool,
    },
    Unique {
        name: Option<String>,
        parts: KeyParts,
    },
    Index {
        name: Option<String>,
        parts: KeyParts,
        kind: IndexKind,
    },
    ForeignKey(ForeignKey),
    DropPrimaryKey,
    DropIndex(String),
    DropForeignKey(String),
    /// Drops a foreign key, a unique index or a check.
    DropConstraint(String),
    RenameIndex {
        name: String,
        new: String,
    },
    Other,
}

impl Clause {
    fn add(element: Element, position: Option<ColumnPosition>, is_conditional: bool) -> Self {
        match element {
            Element::Column(column) => {
                let name = column.definition.name.clone();
                Self::Column {
                    name,
                    action: Action::Add(column, position),
                    is_conditional,
                }
            }
            Element::PrimaryKey { parts, if_not_exists } => Self::PrimaryKey { parts, if_not_exists },
            Element::Unique { name, parts } => Self::Unique { name, parts },
            Element::Index { name, parts, kind } => Self::Index { name, parts, kind },
            Element::ForeignKey(key) => Self::ForeignKey(key),
            Element::Other => Self::Other,
        }
    }
}

impl From<Element> for Clause {
    fn from(element: Element) -> Self {
        Self::add(element, None, false)
    }
}

/// Everything that one statement changes in a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Alteration {
    pub(crate) clauses: Vec<Clause>,
    pub(crate) options: TableOptions,
    /// `CONVERT TO CHARACTER SET`.
    pub(crate) conversion: Option<Charset>,
    pub(crate) converted_collation: Option<String>,
}

/// The other tables that an `ALTER TABLE` creates or removes.
#[derive(Debug, Default)]
pub(crate) struct OtherTables {
    pub(crate) new_name: Option<TableId>,
    /// MariaDB's `CONVERT PARTITION p TO TABLE t`.
    pub(crate) detached: Option<TableId>,
    /// MariaDB's `CONVERT TABLE t TO PARTITION p`.
    pub(crate) attached: Option<TableId>,
}

impl OtherTables {
    /// Searches the clauses without parsing them, so that the names are known even if a clause is not understood.
    pub(crate) fn find(mut cursor: Cursor<'_>) -> Self {
        let mut found = Self::default();
        while !cursor.is_at_end() {
            if cursor.eat_any(&["RENAME COLUMN", "RENAME INDEX", "RENAME KEY"]) {
                continue;
            }
            if cursor.eat("RENAME") {
                cursor.eat_any(&["TO", "AS", "="]);
                found.new_name = cursor.table();
            } else if cursor.eat("TO TABLE") {
                found.detached = cursor.table();
            } else if cursor.eat("CONVERT TABLE") {
                found.attached = cursor.table();
            } else if cursor.eat(".") {
                // After a dot, a reserved word is a name.
                cursor.name();
            } else {
                cursor.advance();
            }
        }
        found
    }
}

fn position(cursor: &mut Cursor<'_>) -> Option<Option<ColumnPosition>> {
    Some(if cursor.eat("AFTER") {
        Some(ColumnPosition::After(cursor.name()?))
    } else {
        cursor.eat("FIRST").then_some(ColumnPosition::First)
    })
}

/// Removes the attributes that Debezium's MySQL parser ignores in `ADD (a INT, b INT)`, where it reads only the type,
/// the nullability and the default.
fn strip_attributes(column: &mut Column) {
    let definition = &mut column.definition;
    definition.is_optional = column.declared_optional.unwrap_or(!column.is_serial);
    definition.is_auto_incremented = column.is_serial;
    definition.is_generated = column.is_serial;
    definition.comment = None;
    column.is_primary_key = false;
    column.is_unique = false;
}

/// Reads a column of an `ALTER TABLE`. In that statement, Debezium's MySQL parser does not use a `UNIQUE` column as the
/// key.
fn altered_column(cursor: &mut Cursor<'_>) -> Option<Box<Column>> {
    let mut column = column::parse(cursor)?;
    column.is_unique &= cursor.dialect.is_legacy;
    Some(Box::new(column))
}

fn add(cursor: &mut Cursor<'_>, clauses: &mut Vec<Clause>) -> Option<()> {
    if cursor.eat("SYSTEM VERSIONING") {
        return Some(());
    }
    if element::is_at_constraint(cursor) {
        clauses.push(element::parse(cursor)?.into());
        return Some(());
    }

    cursor.eat("COLUMN");
    let is_conditional = cursor.eat("IF NOT EXISTS");
    if !cursor.is_at("(") {
        let column = Element::Column(altered_column(cursor)?);
        clauses.push(Clause::add(column, position(cursor)?, is_conditional));
        return Some(());
    }

    let mut elements = element::parse_list(cursor)?;
    if !cursor.dialect.is_legacy {
        // Sort the list's indexes before its columns, because Debezium's MySQL parser processes them in that order.
        elements.sort_by_key(|element| matches!(element, Element::Column(_)));
    }
    for mut element in elements {
        if let (Element::Column(column), false) = (&mut element, cursor.dialect.is_legacy) {
            strip_attributes(column);
        }
        clauses.push(Clause::add(element, None, is_conditional));
    }
    Some(())
}

fn replace(cursor: &mut Cursor<'_>, is_change: bool) -> Option<Clause> {
    cursor.eat("COLUMN");
    let is_conditional = cursor.eat("IF EXISTS");
    let old_name = if is_change {
        Some(cursor.column_name()?)
    } else {
        None
    };
    let column = altered_column(cursor)?;
    let name = old_name.unwrap_or_else(|| column.definition.name.clone());
    let action = Action::Replace {
        column,
        position: position(cursor)?,
        keeps_attributes: is_change,
    };
    Some(Clause::Column {
        name,
        action,
        is_conditional,
    })
}

fn drop(cursor: &mut Cursor<'_>) -> Option<Clause> {
    if cursor.eat_any(&["PRIMARY KEY", "CONSTRAINT PRIMARY KEY"]) {
        return Some(Clause::DropPrimaryKey);
    } else if cursor.eat("SYSTEM VERSIONING") {
        return Some(Clause::Other);
    } else if cursor.eat("FOREIGN KEY") {
        cursor.eat("IF EXISTS");
        return cursor.column_name().map(Clause::DropForeignKey);
    } else if cursor.eat_any(&["PERIOD FOR", "PERIOD IF EXISTS FOR", "CHECK"]) {
        cursor.eat("IF EXISTS");
        return cursor.column_name().map(|_| Clause::Other);
    } else if cursor.is_at_any(&["KEY", "INDEX", "CONSTRAINT"]) {
        let is_constraint = cursor.advance()?.is("CONSTRAINT");
        cursor.eat("IF EXISTS");
        let name = cursor.name()?;
        return Some(if name.eq_ignore_ascii_case("PRIMARY") {
            Clause::DropPrimaryKey
        } else if is_constraint {
            Clause::DropConstraint(name)
        } else {
            Clause::DropIndex(name)
        });
    }

    cursor.eat("COLUMN");
    let is_conditional = cursor.eat("IF EXISTS");
    let name = cursor.column_name()?;
    cursor.eat_any(&["RESTRICT", "CASCADE"]);
    Some(Clause::Column {
        name,
        action: Action::Drop,
        is_conditional,
    })
}

fn alter(cursor: &mut Cursor<'_>) -> Option<Clause> {
    if cursor.eat_any(&["KEY", "INDEX", "CHECK", "CONSTRAINT"]) {
        cursor.eat("IF EXISTS");
        cursor.name()?;
        cursor.eat("NOT");
        return cursor
            .eat_any(&["VISIBLE", "INVISIBLE", "IGNORED", "ENFORCED"])
            .then_some(Clause::Other);
    }

    cursor.eat("COLUMN");
    let is_conditional = cursor.eat("IF EXISTS");
    let name = cursor.column_name()?;
    let action = if cursor.eat("SET DEFAULT") {
        Action::SetDefault(Some(default_value::parse(cursor)?))
    } else if cursor.eat("DROP DEFAULT") {
        Action::SetDefault(None)
    } else if cursor.eat("SET INVISIBLE") {
        Action::SetInvisible(true)
    } else {
        cursor.expect("SET VISIBLE")?;
        Action::SetInvisible(false)
    };
    Some(Clause::Column {
        name,
        action,
        is_conditional,
    })
}

fn rename(cursor: &mut Cursor<'_>) -> Option<Clause> {
    let is_column = cursor.eat("COLUMN");
    if !is_column && !cursor.eat_any(&["KEY", "INDEX"]) {
        cursor.eat_any(&["TO", "AS", "="]);
        return cursor.table().map(|_| Clause::Other);
    }
    let is_conditional = cursor.eat("IF EXISTS");
    let name = cursor.name()?;
    cursor.expect("TO")?;
    let new = cursor.name()?;
    Some(if is_column {
        Clause::Column {
            name,
            action: Action::Rename(new),
            is_conditional,
        }
    } else {
        Clause::RenameIndex { name, new }
    })
}

/// Skips the rest of the statement if it is about partitions. Returns whether it is.
fn skip_partition_clause(cursor: &mut Cursor<'_>) -> Option<bool> {
    const VERBS: [&str; 12] = [
        "ADD",
        "DROP",
        "DISCARD",
        "IMPORT",
        "TRUNCATE",
        "COALESCE",
        "REORGANIZE",
        "ANALYZE",
        "CHECK",
        "OPTIMIZE",
        "REBUILD",
        "REPAIR",
    ];

    if cursor.eat_any(&["EXCHANGE PARTITION", "CONVERT PARTITION"]) {
        cursor.name()?;
        cursor.eat_any(&["WITH TABLE", "TO TABLE"]).then_some(())?;
        cursor.table()?;
    } else if cursor.eat("CONVERT TABLE") {
        cursor.table()?;
        cursor.expect("TO PARTITION")?;
        cursor.name()?;
        cursor.eat("VALUES");
    } else if matches!(cursor.rest(), [verb, noun, ..] if noun.is("PARTITION") && verb.is_any(&VERBS)) {
        cursor.advance();
    } else if !cursor.eat_any(&["PARTITION BY", "REMOVE PARTITIONING", "UPGRADE PARTITIONING"]) {
        return Some(false);
    }
    element::skip_partitioning(cursor)?;
    Some(true)
}

impl Alteration {
    fn read_conversion(&mut self, cursor: &mut Cursor<'_>) -> Option<()> {
        cursor.eat_charset_keyword().then_some(())?;
        self.conversion = Some(Charset::parse(cursor)?);
        if cursor.eat("COLLATE") {
            self.converted_collation = Some(cursor.name_or_string()?);
        }
        Some(())
    }

    fn read_clause(&mut self, cursor: &mut Cursor<'_>) -> Option<()> {
        const FLAGS: [&str; 9] = [
            "FORCE",
            "ENABLE KEYS",
            "DISABLE KEYS",
            "DISCARD TABLESPACE",
            "IMPORT TABLESPACE",
            "WITH VALIDATION",
            "WITHOUT VALIDATION",
            "SECONDARY_LOAD",
            "SECONDARY_UNLOAD",
        ];

        let clause = if cursor.eat("ADD") {
            return add(cursor, &mut self.clauses);
        } else if cursor.eat("CHANGE") {
            replace(cursor, true)?
        } else if cursor.eat("MODIFY") {
            replace(cursor, false)?
        } else if cursor.eat("DROP") {
            drop(cursor)?
        } else if cursor.eat("ALTER") {
            alter(cursor)?
        } else if cursor.eat("RENAME") {
            rename(cursor)?
        } else if cursor.eat("CONVERT TO") {
            return self.read_conversion(cursor);
        } else if cursor.eat_any(&["ALGORITHM", "LOCK"]) {
            return cursor.skip_value();
        } else if cursor.eat("ORDER BY") {
            // Skip the column list. Every comma after `ORDER BY` belongs to this list and starts no new clause.
            while cursor.column_name().is_some() {
                cursor.eat_any(&["ASC", "DESC"]);
                if !cursor.eat(",") {
                    break;
                }
            }
            return cursor.is_at_end().then_some(());
        } else if cursor.eat_any(&FLAGS) {
            return Some(());
        } else {
            self.options.read(cursor)?.then_some(())?;
            while self.options.read(cursor)? {}
            return Some(());
        };
        self.clauses.push(clause);
        Some(())
    }

    /// Reads what follows the table's name.
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<Self> {
        let mut alteration = Self::default();
        cursor.skip_wait();
        let mut expects_clause = !cursor.is_at_end();
        while !skip_partition_clause(cursor)? && expects_clause {
            alteration.read_clause(cursor)?;
            expects_clause = cursor.eat(",");
        }
        cursor.is_at_end().then_some(alteration)
    }
}
