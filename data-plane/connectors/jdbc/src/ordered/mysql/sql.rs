//! Turns definitions from the stream into SQL. Whoever can write to the topic must not be able to run statements, so every
//! such text is quoted or checked here.

use towpath_copy::messages::{Column, Index, Table};

use crate::database::Database;
use crate::ordered::columns::base_type;
use crate::ordered::faults::{Result, malformed};
use crate::ordered::names::{digest, joined, present};

/// The invisible primary key of a table that cannot have the source's.
pub(super) const ROW_ID: &str = "_towpath_row";
/// Begins the comments of the sink's columns and indexes.
pub(super) const TAG_START: &str = " COMMENT 'Towpath ";

/// The groups of types whose values are written, compared and read alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Number,
    Float,
    Double,
    Text,
    Enum,
    Json,
    Binary,
    /// Bytes that only their own functions can search.
    Opaque,
    Instant,
    /// Written as a string, but compared by value.
    Parsed,
}

pub(super) fn form(column: &Column) -> Option<Form> {
    Some(match base_type(column) {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "bit" | "year" => Form::Number,
        "float" => Form::Float,
        "double" => Form::Double,
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => Form::Text,
        "enum" => Form::Enum,
        // MariaDB's JSON is a text.
        "json" if column.collation.is_some() => Form::Text,
        "json" => Form::Json,
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Form::Binary,
        "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
        | "multipolygon" | "geometrycollection" | "vector" => Form::Opaque,
        "timestamp" => Form::Instant,
        "date" | "datetime" | "time" | "set" | "uuid" | "inet4" | "inet6" => Form::Parsed,
        _ => return None,
    })
}

pub(super) fn quoted(name: &str) -> String {
    Database::MySql.quoted(name)
}

/// Quotes are doubled, so no `sql_mode` lets the text leave its literal.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

pub(super) fn has_primary_key(table: &Table) -> bool {
    table.indexes.iter().any(|index| index.is_primary)
}

/// A comment that changes with the structure, because the server's own spelling of that is hard to predict.
pub(super) fn tag(structure: &str) -> String {
    format!("{TAG_START}{}'", digest(structure))
}

/// The type, without its collation.
pub(super) fn column_type(column: &Column) -> Result<String> {
    let kind = column.r#type.as_ref().filter(|_| form(column).is_some());
    let kind = kind.filter(|kind| kind.modifiers.iter().all(|text| text.parse::<u32>().is_ok()));
    let kind = kind.ok_or_else(|| malformed("a type that MySQL does not have"))?;
    let mut text = base_type(column).to_owned();
    let labels = kind.labels.iter().map(|label| literal(label));
    let arguments = joined(kind.modifiers.iter().cloned().chain(labels), ",");
    if !arguments.is_empty() {
        text += &format!("({arguments})");
    }
    let is_unsigned = present(&kind.name).name.ends_with(" unsigned");
    Ok(if is_unsigned { text + " unsigned" } else { text })
}

pub(super) fn declaration(column: &Column) -> Result<String> {
    let mut text = column_type(column)?;
    if let Some(collation) = &column.collation {
        text += &format!(" COLLATE {}", quoted(&collation.name));
    }
    text += if column.is_nullable { " NULL" } else { " NOT NULL" };
    let tag = tag(&format!("{} {text}", column.id));
    Ok(format!("{} {text}{tag}", quoted(&column.name)))
}

/// It stays the same when a column is renamed.
pub(super) fn index_tag(index: &Index) -> String {
    tag(&index_structure(index, |id| id.to_string()))
}

pub(super) fn index_declaration(table: &Table, index: &Index) -> String {
    let name = |id| quoted(table.column(id).map_or("", |column| &column.name));
    index_structure(index, name) + &index_tag(index)
}

fn index_structure(index: &Index, column: impl Fn(u32) -> String) -> String {
    let parts = index.parts.iter().map(|part| {
        let order = if part.is_descending { " DESC" } else { "" };
        match part.prefix_length {
            0 => column(part.column) + order,
            length => format!("{}({length}){order}", column(part.column)),
        }
    });
    let (name, parts) = (quoted(&index.name), joined(parts, ", "));
    match index.method.as_str() {
        _ if index.is_primary => format!("PRIMARY KEY ({parts})"),
        "fulltext" => format!("FULLTEXT KEY {name} ({parts})"),
        "spatial" => format!("SPATIAL KEY {name} ({parts})"),
        _ => format!("KEY {name} ({parts})"),
    }
}

/// Splits SQL or JSON that the server has printed into quoted texts, words and single other characters.
pub(super) fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let is_in_word = |c: char| c.is_alphanumeric() || "_.+-".contains(c);
        let mut characters = text.char_indices().peekable();
        let (_, first) = characters.next()?;
        if "'\"`".contains(first) {
            while let Some((_, character)) = characters.next() {
                if character == '\\' && first != '`' {
                    characters.next();
                } else if character == first && characters.next_if(|(_, next)| *next == first).is_none() {
                    break;
                }
            }
        } else if is_in_word(first) {
            while characters.next_if(|(_, next)| is_in_word(*next)).is_some() {}
        }
        let (token, rest) = text.split_at(characters.next().map_or(text.len(), |(at, _)| at));
        text = rest;
        Some(token)
    })
}
