//! Maps other engines' types to PostgreSQL's, and adapts their indexes so that no value is too long to index.

use towpath_copy::messages::{Column, Index, IndexPart, Name, Problem, Reference, Table, TypeKind};
use towpath_copy::sink::BUCKET_CHARS;
use towpath_copy::translation::{Dialect, Limits};
use towpath_sql_target::columns::{index_on, is_unique_on, kind, length};
use towpath_sql_target::names::{MAX_NAME_BYTES, digest, present, suffixed};

use crate::sql::quoted;

const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];
/// The size limit for an index entry's values. PostgreSQL allows 2,704 bytes, including the header and padding.
const MAX_ENTRY_BYTES: usize = 2400;
/// The size assumed for a fixed-size value. It is enough for a decimal of 65 digits, which is MySQL's largest.
const FIXED_VALUE_BYTES: usize = 48;

#[derive(Debug)]
pub(super) struct PostgresDialect;

impl Dialect for PostgresDialect {
    fn is_native(&self, engine: &str) -> bool {
        engine == "postgresql"
    }

    fn limits(&self) -> Limits {
        Limits {
            holds_nul: false,
            ..Limits::NONE
        }
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        let schema = checked_length(schema.unwrap_or("public"))
            .map_err(|defect| format!("has a schema that {defect}"))?;
        Ok(Name::new(schema, checked_length(name)?))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        if SYSTEM_COLUMNS.contains(&name) {
            return Err("is reserved for a system column in PostgreSQL".to_owned());
        }
        checked_length(name)
    }

    fn adapt(&self, table: &mut Table, engine: &str) -> Result<Vec<String>, Problem> {
        if !self.is_native(engine) {
            table.indexes = indexes(table);
        }
        let types = table
            .columns
            .iter_mut()
            .filter_map(|column| column.r#type.as_mut());
        for neutral in types.filter(|kind| kind.name.is_none()) {
            neutral.name = Some(Name::new("pg_catalog", type_name(neutral.kind())));
            if neutral.kind() != TypeKind::Decimal {
                neutral.modifiers.clear();
            }
        }
        Ok(Vec::new())
    }
}

fn checked_length(name: &str) -> Result<String, String> {
    if name.len() > MAX_NAME_BYTES {
        return Err(format!(
            "is longer than PostgreSQL's limit of {MAX_NAME_BYTES} bytes"
        ));
    }
    Ok(name.to_owned())
}

fn type_name(kind: TypeKind) -> &'static str {
    match kind {
        TypeKind::Boolean => "bool",
        TypeKind::Int16 => "int2",
        TypeKind::Int32 => "int4",
        TypeKind::Int64 => "int8",
        TypeKind::Float32 => "float4",
        TypeKind::Float64 => "float8",
        TypeKind::Decimal => "numeric",
        TypeKind::Text | TypeKind::Unspecified => "text",
        TypeKind::Binary => "bytea",
        TypeKind::Date => "date",
        TypeKind::Time => "time",
        TypeKind::Timestamp => "timestamp",
        TypeKind::Instant => "timestamptz",
        TypeKind::Json => "jsonb",
        TypeKind::Uuid => "uuid",
        TypeKind::Duration => "interval",
    }
}

/// Returns the source's indexes, plus those needed for the key and for foreign key cascades.
fn indexes(table: &Table) -> Vec<Index> {
    let mut indexes: Vec<_> = table
        .indexes
        .iter()
        .filter_map(|index| fitted(table, index.clone()))
        .collect();

    if !table.key.is_empty() && !indexes.iter().any(|index| is_unique_on(index, &table.key)) {
        let mut key = index_on("key", &table.key);
        key.is_unique = true;
        if fitting_parts(table, &key) < key.parts.len() {
            for part in &mut key.parts {
                let digest = |column: &Column| digest_of(&quoted(&column.name), type_name(kind(column)));
                part.expression = table.column(part.column).and_then(digest).unwrap_or_default();
            }
        }
        indexes.push(key);
    }

    for reference in &table.references {
        let mut index = index_on(format!("cascade{}", reference.id), &reference.columns);
        for (at, part) in index.parts.iter_mut().enumerate() {
            part.expression = bucket_of(table, reference, at).unwrap_or_default();
        }
        let is_new = |index: &Index| !indexes.iter().any(|other| other.parts.starts_with(&index.parts));
        let index = fitted(table, index).filter(is_new);
        indexes.extend(index);
    }

    // In PostgreSQL, the names of indexes must be unique within the schema.
    let owner = &present(&table.name).name;
    for index in &mut indexes {
        let suffix = digest(&format!("{owner}\0{}\0{}", index.name, index.is_unique));
        index.name = suffixed(
            &format!("{owner}_{}", index.name.to_lowercase()),
            &format!("_{suffix}"),
        );
    }
    indexes
}

/// How many leading parts fit into a B-tree entry, whatever their values.
fn fitting_parts(table: &Table, index: &Index) -> usize {
    let totals = index.parts.iter().scan(0, |total, part| {
        let column = table.column(part.column)?;
        *total += match kind(column) {
            _ if !part.expression.is_empty() => BUCKET_CHARS,
            TypeKind::Text | TypeKind::Json => length(column)? as usize * 4,
            TypeKind::Binary => length(column)? as usize,
            _ => FIXED_VALUE_BYTES,
        };
        Some(*total)
    });
    totals.take_while(|total| *total <= MAX_ENTRY_BYTES).count()
}

/// Removes trailing parts that could overflow a B-tree entry. If even the first part could, uses SP-GiST or hash
/// instead.
fn fitted(table: &Table, mut index: Index) -> Option<Index> {
    let count = fitting_parts(table, &index);
    if count == 0 {
        let column = table.column(index.parts.first()?.column)?;
        index = index_on(index.name, &[column.id]);
        let method = if kind(column) == TypeKind::Text {
            "spgist"
        } else {
            "hash"
        };
        method.clone_into(&mut index.method);
    } else if count < index.parts.len() {
        index.parts.truncate(count);
        index.is_unique = false;
        index.is_primary = false;
    }
    Some(index)
}

/// Returns a SHA-256 expression to index in place of a long key value, or `None` for a type that needs no hashing.
pub(super) fn digest_of(value: &str, type_name: &str) -> Option<String> {
    match type_name {
        "bytea" => Some(format!("sha256({value})")),
        // Convert to bytes with `decode`, because `convert_to` is not immutable, and so cannot be indexed.
        "text" | "jsonb" => Some(format!(
            r"sha256(decode(replace({value}::text, '\', '\\'), 'escape'))"
        )),
        _ => None,
    }
}

/// Whether the part comes from [`digest_of`]. A source's own index expressions have the column ID 0.
pub(super) fn is_digest(part: &IndexPart) -> bool {
    part.column != 0 && part.expression.starts_with("sha256(")
}

pub(super) fn has_digest_key(table: &Table) -> bool {
    table.indexes.iter().flat_map(|index| &index.parts).any(is_digest)
}

/// Returns SQL that computes the [`bucket`](towpath_copy::sink::bucket) of a foreign key's column. Returns `None` if
/// the source compares the column's values exactly.
pub(super) fn bucket_of(table: &Table, reference: &Reference, at: usize) -> Option<String> {
    let column = table.column(*reference.columns.get(at)?)?;
    let value = format!("{} COLLATE \"C\"", quoted(&column.name));
    (reference.is_folded(at) && kind(column) == TypeKind::Text).then(|| {
        format!("CASE WHEN {value} ~ '[^ -~]' THEN '' ELSE left(lower(rtrim({value})), {BUCKET_CHARS}) END")
    })
}
