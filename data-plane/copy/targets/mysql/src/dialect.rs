//! Adapts a table's types, collations and indexes to this server. Only the key's index stays unique, because merging
//! and reordering changes can temporarily violate other unique indexes.

use std::collections::HashSet;

use towpath_copy::messages::{Column, Index, IndexPart, Name, Problem, Table, Type, TypeKind};
use towpath_copy::translation::{Dialect, Limits};
use towpath_sql_target::columns::{BTREE, base_type, index_on, is_unique_on, kind, length, starts_with};
use towpath_sql_target::names::{PREFIX, digest, present};

use crate::lookup::has_source_collations;
use crate::sql::{Form, ROW_ID, form, has_primary_key};

const MAX_NAME_CHARS: usize = 64;
const MAX_COLUMNS: usize = 1017;
const MAX_INDEX_PARTS: usize = 16;
const MAX_INDEX_BYTES: u32 = 3072;
const MAX_PRECISION: u32 = 65;
const MAX_SCALE: u32 = 30;

#[derive(Debug, Default)]
pub(super) struct MySqlDialect {
    pub(super) is_mariadb: bool,
    pub(super) folds_table_names: bool,
    pub(super) collations: HashSet<String>,
}

impl Dialect for MySqlDialect {
    fn is_native(&self, engine: &str) -> bool {
        matches!(engine, "mysql" | "mariadb")
    }

    fn limits(&self) -> Limits {
        Limits {
            respells_native: true,
            ..Limits::NONE
        }
    }

    fn trims_padding(&self) -> bool {
        true
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        let name = schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}_{name}"));
        let folded = self.column_identity(&name)?;
        // MariaDB treats the text after `#mysql50#` as a file name.
        if folded.starts_with(PREFIX) || folded.starts_with("#mysql50#") {
            return Err("has a reserved prefix".to_owned());
        }
        Ok(Name::new("", if self.folds_table_names { folded } else { name }))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        let folded = name.to_lowercase();
        let problem = if name.chars().count() > MAX_NAME_CHARS {
            "is longer than MySQL's limit of 64 characters"
        } else if name.trim_ascii_end() != name || name.contains(|c| !('\u{1}'..='\u{ffff}').contains(&c)) {
            "ends with a space, or has a character that MySQL does not allow in names"
        } else if ["db_row_id", "db_trx_id", "db_roll_ptr"].contains(&folded.as_str()) {
            "is reserved by InnoDB"
        } else {
            return Ok(folded);
        };
        Err(problem.to_owned())
    }

    fn adapt(&self, table: &mut Table, engine: &str) -> Result<Vec<String>, Problem> {
        let mut notes = Vec::new();
        let mut is_key_distinct = true;
        for column in &mut table.columns {
            let is_in_key = table.key.contains(&column.id);
            // A PostgreSQL source can send `NOT NULL` ahead of older rows with nulls, and MySQL cannot drop the
            // constraint within a transaction. So non-key columns from other engines are always nullable.
            column.is_nullable = !is_in_key && (column.is_nullable || !self.is_native(engine));

            if base_type(column).is_empty() {
                self.choose_type(column, is_in_key);
            } else {
                notes.extend(self.replace_type(column, engine));
            }

            if let Some(collation) = column
                .collation
                .as_mut()
                .filter(|name| !self.collations.contains(&name.name))
            {
                let other = self.similar_collation(&collation.name);
                is_key_distinct &=
                    !is_in_key || other.ends_with("_bin") || other == counterpart(&collation.name);
                let note = format!(
                    "the collation {} becomes {other}, because the target lacks it",
                    collation.name
                );
                notes.extend(Some(note).filter(|note| !notes.contains(note)));
                collation.name = other;
            }
        }

        table.indexes = self.indexes(table, is_key_distinct);

        let slow = table
            .references
            .iter()
            .filter(|reference| !has_source_collations(table, reference));
        notes.extend(slow.map(|reference| {
            format!(
                "cascades of foreign key \"{}\" scan the table, because its collation has changed",
                reference.name
            )
        }));

        let has_row_id = !has_primary_key(table);
        if has_row_id
            && table
                .columns
                .iter()
                .any(|column| column.name.eq_ignore_ascii_case(ROW_ID))
        {
            let reason = format!("its column \"{ROW_ID}\" has a reserved name");
            return Err(Problem::new(reason, "exclude that column"));
        }
        if table.columns.len() + usize::from(has_row_id) > MAX_COLUMNS {
            let reason = format!("it needs more than InnoDB's limit of {MAX_COLUMNS} columns");
            return Err(Problem::new(reason, "exclude some of its columns"));
        }

        Ok(notes)
    }
}

impl MySqlDialect {
    /// Returns a binary collation in which trailing spaces are significant.
    fn exact_collation(&self) -> &'static str {
        if self.is_mariadb {
            "utf8mb4_nopad_bin"
        } else {
            "utf8mb4_0900_bin"
        }
    }

    fn similar_collation(&self, name: &str) -> String {
        let set = name.split('_').next().unwrap_or_default();
        let mut candidates = vec![counterpart(name), name.replace("_uca1400_", "_0900_")];
        if name.ends_with("_ci") {
            candidates.push(name.replace("_nopad", ""));
            candidates.extend(["unicode_520_ci", "general_ci"].map(|rules| format!("{set}_{rules}")));
        }
        let found = candidates.into_iter().find(|name| self.collations.contains(name));
        found.unwrap_or_else(|| self.exact_collation().to_owned())
    }

    fn set_type(&self, column: &mut Column, kind: TypeKind, name: &str, modifiers: &[u32]) {
        column.r#type = Some(Type {
            kind: kind.into(),
            name: Some(Name::new("", name)),
            modifiers: modifiers.iter().map(u32::to_string).collect(),
            ..Type::default()
        });
        if form(column) == Some(Form::Text) {
            column
                .collation
                .get_or_insert_with(|| Name::new("", self.exact_collation()));
        }
    }

    /// Chooses a MySQL type for a column from another engine. Text in a key becomes `varchar` so that it can be
    /// indexed. Other text becomes `longtext`, to stay within the row size limit.
    fn choose_type(&self, column: &mut Column, is_in_key: bool) {
        let bound = length(column).filter(|length| is_in_key && length * 4 <= MAX_INDEX_BYTES);
        let (kind, name, modifiers) = match (kind(column), bound) {
            (TypeKind::Boolean, _) => (TypeKind::Int16, "tinyint", vec![1]),
            (kind @ TypeKind::Int16, _) => (kind, "smallint", vec![]),
            (kind @ TypeKind::Int32, _) => (kind, "int", vec![]),
            (kind @ TypeKind::Int64, _) => (kind, "bigint", vec![]),
            (kind @ TypeKind::Float32, _) => (kind, "float", vec![]),
            (kind @ TypeKind::Float64, _) => (kind, "double", vec![]),
            (kind @ TypeKind::Decimal, _) => (kind, "decimal", decimal_size(column)),
            (kind @ TypeKind::Date, _) => (kind, "date", vec![]),
            (kind @ (TypeKind::Time | TypeKind::Duration), _) => (kind, "time", vec![6]),
            // Use `DATETIME`, because the range of `TIMESTAMP` ends in 2038.
            (TypeKind::Timestamp | TypeKind::Instant, _) => (TypeKind::Timestamp, "datetime", vec![6]),
            (kind @ TypeKind::Uuid, _) => (kind, "varchar", vec![36]),
            (kind @ TypeKind::Binary, Some(bound)) => (kind, "varbinary", vec![bound]),
            (kind @ TypeKind::Binary, None) => (kind, "longblob", vec![]),
            (kind @ TypeKind::Text, Some(bound)) => (kind, "varchar", vec![bound]),
            // The `JSON` type limits depth and precision, so JSON is stored as text.
            (TypeKind::Text | TypeKind::Json | TypeKind::Unspecified, _) => {
                (TypeKind::Text, "longtext", vec![])
            }
        };
        self.set_type(column, kind, name, &modifiers);
    }

    /// Between MySQL and MariaDB, replaces an incompatible type with a text or binary type. Returns a note for the
    /// user.
    fn replace_type(&self, column: &mut Column, engine: &str) -> Option<String> {
        let (name, modifiers): (_, &[u32]) = match base_type(column) {
            _ if self.is_mariadb == (engine == "mariadb") => return None,
            "json" => ("longtext", &[]),
            "uuid" | "inet4" | "inet6" => ("varchar", &[45]),
            "vector" => ("longblob", &[]),
            _ => return None,
        };
        let note = format!(
            "column \"{}\" has the type {name} instead of {}",
            column.name,
            base_type(column)
        );
        self.set_type(column, kind(column), name, modifiers);
        Some(note)
    }

    /// Returns the key's index, the source's other indexes, and the indexes needed for foreign key cascades.
    fn indexes(&self, table: &Table, is_key_distinct: bool) -> Vec<Index> {
        let mut indexes = Vec::new();
        let candidates = table
            .indexes
            .iter()
            .filter(|index| is_unique_on(index, &table.key));
        let own = candidates.min_by_key(|index| !index.is_primary);

        if !table.key.is_empty() {
            let whole = own.cloned().unwrap_or_else(|| index_on("", &table.key));
            let mut key = fitted(table, &whole);
            key.is_primary = is_key_distinct && key.parts == whole.parts;
            key.is_unique = key.is_primary;
            key.name = if key.is_primary {
                "PRIMARY".to_owned()
            } else {
                format!("{PREFIX}key")
            };
            indexes.push(key);
        }

        let mut names = HashSet::from(["primary", "gen_clust_index", "_towpath_key"].map(str::to_owned));
        for index in table
            .indexes
            .iter()
            .filter(|index| !index.is_primary || Some(*index) != own)
        {
            let mut index = fitted(table, index);
            if !self
                .column_identity(&index.name)
                .is_ok_and(|name| names.insert(name))
            {
                index.name = format!("index_{}", digest(&index.name));
            }
            indexes.push(index);
        }

        for reference in &table.references {
            if !indexes.iter().any(|index| starts_with(index, &reference.columns)) {
                let name = format!("{PREFIX}cascade{}", reference.id);
                indexes.push(fitted(table, &index_on(name, &reference.columns)));
            }
        }
        indexes
    }
}

/// Maps a MySQL collation to its closest MariaDB equivalent, or the reverse.
fn counterpart(name: &str) -> String {
    match name.split_once("_0900_") {
        Some((set, rules)) => format!("{set}_uca1400_nopad_{rules}"),
        None => name.replace("_uca1400_nopad_", "_0900_"),
    }
}

/// Returns the precision and scale, capped at MySQL's limits. The translation checks that each value still fits.
fn decimal_size(column: &Column) -> Vec<u32> {
    let scale = column
        .r#type
        .as_ref()
        .and_then(|kind| kind.modifiers.get(1)?.parse().ok());
    let precision = length(column).unwrap_or(MAX_PRECISION);
    vec![
        precision.min(MAX_PRECISION),
        scale.unwrap_or(MAX_SCALE).min(MAX_SCALE),
    ]
}

/// Returns two sizes of an index part, in bytes:
/// - its maximum size, or `None` if it is unbounded;
/// - the size of one character, or `None` if the type does not support prefix indexes.
fn part_size(column: &Column, part: &IndexPart) -> (Option<u32>, Option<u32>) {
    let unit = match (form(column), present(&column.collation).name.split('_').next()) {
        (Some(Form::Binary), _) | (Some(Form::Text), Some("ascii" | "latin1")) => 1,
        (Some(Form::Text), Some("utf8mb3")) => 3,
        (Some(Form::Text), _) => 4,
        _ if base_type(column) == "decimal" => return (Some(30), None),
        _ if matches!(base_type(column), "uuid" | "inet6") => return (Some(16), None),
        _ => return (Some(8), None),
    };
    let units = Some(part.prefix_length)
        .filter(|length| *length > 0)
        .or(length(column));
    (units.map(|units| units.saturating_mul(unit)), Some(unit))
}

/// Returns a non-unique copy of `index` that fits InnoDB's size limit. Long columns are indexed by a prefix, and share
/// the space that the short columns leave.
fn fitted(table: &Table, index: &Index) -> Index {
    let mut index = Index {
        is_unique: false,
        is_primary: false,
        ..index.clone()
    };
    if index.method != BTREE {
        return index;
    }

    index.parts.truncate(MAX_INDEX_PARTS);
    let mut parts: Vec<_> = index
        .parts
        .iter_mut()
        .filter_map(|part| {
            let column = table.column(part.column)?;
            let (bytes, unit) = part_size(column, part);
            let most = if base_type(column).starts_with("tiny") {
                255
            } else {
                u32::MAX
            };
            Some((bytes.unwrap_or(u32::MAX), unit, most, part))
        })
        .collect();
    parts.sort_by_key(|(bytes, ..)| *bytes);

    let mut space = MAX_INDEX_BYTES;
    let count = u32::try_from(parts.len()).unwrap_or_default();
    for ((bytes, unit, most, part), remaining) in parts.into_iter().zip((1..=count).rev()) {
        let share = (space / remaining).min(most);
        if let Some(unit) = unit.filter(|_| bytes > share) {
            part.prefix_length = share / unit;
        }
        space -= bytes.min(share);
    }
    index
}
