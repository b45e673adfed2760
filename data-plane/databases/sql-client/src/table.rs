//! Qualified table names.

use std::fmt;

use towpath_connector_kit::change_events::SOURCE_PLACEHOLDERS;

use crate::database::Database;

/// SQLite's built-in database names.
const SQLITE_DATABASES: [&str; 2] = ["main", "temp"];

/// A table name and its container: the schema in PostgreSQL, the database in MySQL, and none in SQLite.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId {
    pub container: Option<String>,
    pub name: String,
}

/// Formats the unquoted qualified name, as used in offsets and messages.
impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(container) = &self.container {
            write!(f, "{container}.")?;
        }
        f.write_str(&self.name)
    }
}

impl TableId {
    pub fn quoted(&self, database: Database) -> String {
        let name = database.quoted(&self.name);
        match &self.container {
            Some(container) => format!("{}.{name}", database.quoted(container)),
            None => name,
        }
    }
}

/// Splits at the first dot that is not part of a placeholder.
fn split_at_dot(text: &str) -> Option<(&str, &str)> {
    text.match_indices('.').find_map(|(index, _)| {
        let before = text.get(..index)?;
        let after = text.get(index + 1..)?;
        let mut placeholders = SOURCE_PLACEHOLDERS.iter().filter_map(|name| name.split_once('.'));
        let is_inside = placeholders.any(|(start, end)| before.ends_with(start) && after.starts_with(end));
        (!is_inside).then_some((before, after))
    })
}

/// Splits a name at the dots that are not between quotes, and removes the quotes.
fn split(name: &str, database: Database) -> Vec<&str> {
    // SQLite accepts double quotes as well as backticks, and its Java driver uses double quotes.
    let is_quote = |c: &char| *c == database.quote() || (database == Database::Sqlite && *c == '"');
    let mut parts = Vec::new();
    let mut rest = Some(name);
    while let Some(text) = rest {
        let quoted = text.chars().next().filter(is_quote).and_then(|quote| {
            let (inner, after) = text.strip_prefix(quote)?.split_once(quote)?;
            let next = after.strip_prefix('.');
            (after.is_empty() || next.is_some()).then_some((inner, next))
        });
        let plain = || split_at_dot(text).map_or((text, None), |(part, next)| (part, Some(next)));
        let (part, next) = quoted.unwrap_or_else(plain);
        parts.push(part);
        rest = next;
    }
    parts
}

/// Like [`parse`], but ignores the database in PostgreSQL's `DATABASE.SCHEMA.TABLE`, as Debezium does.
pub fn parse_in_any_database(name: &str, database: Database) -> Result<TableId, String> {
    parse(name, database, split(name, database).first().copied())
}

/// The table that a qualified name refers to. `current` is the database of the connection.
pub fn parse(name: &str, database: Database, current: Option<&str>) -> Result<TableId, String> {
    let table = |container: Option<&str>, name: &str| TableId {
        container: container.map(str::to_owned),
        name: name.to_owned(),
    };

    let parts = split(name, database);
    if parts.iter().any(|part| part.is_empty()) {
        return Err(format!(
            "\"{name}\" is not a valid table name: it has an empty part; set `table.name.format`, or rename the topic \
             with a `RegexRouter`"
        ));
    }

    match (database, &parts[..]) {
        (_, [name]) => Ok(table(None, name)),
        (Database::Sqlite, [container, name]) if SQLITE_DATABASES.contains(container) => {
            Ok(table(Some(container), name))
        }
        // SQLite has no other schemas, so the dots are part of the table name.
        (Database::Sqlite, _) => Ok(table(None, &parts.join("."))),
        (_, [container, name]) => Ok(table(Some(container), name)),
        (Database::Postgres, [catalog, container, name]) if current == Some(*catalog) => {
            Ok(table(Some(container), name))
        }
        _ => Err(format!(
            "\"{name}\" has too many parts for a table of {database}; set `table.name.format` (quotes around `${{topic}}` keep \
             its dots), or shorten the name of the topic with a `RegexRouter`"
        )),
    }
}
