//! Maps topics to table names.

use super::settings::TableNames;
use crate::database::Database;
use crate::table::TableId;

const TOPIC: &str = "${topic}";

/// SQLite's built-in database names.
const SQLITE_DATABASES: [&str; 2] = ["main", "temp"];

impl TableNames {
    /// Whether topics with different names always have different tables.
    pub(crate) fn has_table_per_topic(&self) -> bool {
        self.by_topic.is_empty() && self.format.contains(TOPIC)
    }

    /// Returns the table for a topic.
    ///
    /// # Errors
    /// Explains why the table name is invalid, and how to fix it.
    pub(crate) fn table(
        &self,
        topic: &str,
        database: Database,
        current: Option<&str>,
    ) -> Result<TableId, String> {
        let normal = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
        let name = match self.by_topic.get(topic) {
            Some(name) => name.clone(),
            None if !self.by_topic.is_empty() => {
                return Err(format!(
                    "topic \"{topic}\" has no table in `topics.to.tables.mapping`; add it there"
                ));
            }
            None if self.are_normalized => self.format.replace(TOPIC, topic).chars().map(normal).collect(),
            None => self.format.replace(TOPIC, topic),
        };
        let mut table = parse(&name, database, current)?;
        if self.are_folded {
            table.name = table.name.to_lowercase();
            table.container = table.container.map(|container| container.to_lowercase());
        }
        Ok(table)
    }
}

/// Splits a name at the dots that are not between quotes, and removes the quotes.
fn split(name: &str, database: Database) -> Vec<&str> {
    // SQLite accepts double quotes as well as backticks, and its Java driver uses double quotes.
    let is_quote = |c: &char| *c == database.quote() || (database == Database::Sqlite && *c == '"');
    let (mut parts, mut rest) = (Vec::new(), Some(name));
    while let Some(text) = rest {
        let quoted = text.chars().next().filter(is_quote).and_then(|quote| {
            let (inner, after) = text.strip_prefix(quote)?.split_once(quote)?;
            let next = after.strip_prefix('.');
            (after.is_empty() || next.is_some()).then_some((inner, next))
        });
        let plain = || {
            text.split_once('.')
                .map_or((text, None), |(part, next)| (part, Some(next)))
        };
        let (part, next) = quoted.unwrap_or_else(plain);
        parts.push(part);
        rest = next;
    }
    parts
}

/// The table that a qualified name refers to. `current` is the database of the connection.
pub(crate) fn parse(name: &str, database: Database, current: Option<&str>) -> Result<TableId, String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn names(format: &str) -> TableNames {
        TableNames {
            format: format.to_owned(),
            are_normalized: false,
            by_topic: [].into(),
            are_folded: false,
        }
    }

    #[test]
    fn table_name_is_derived_from_the_topic() {
        for (format, topic, database, expected) in [
            ("${topic}", "orders-v1", Database::Postgres, Ok("orders-v1")),
            ("kafka_${topic}", "a", Database::MySql, Ok("kafka_a")),
            ("${topic}", "shop.orders", Database::Postgres, Ok("shop.orders")),
            (
                "${topic}",
                "db.shop.orders",
                Database::Postgres,
                Ok("shop.orders"),
            ),
            (
                "${topic}",
                "x.shop.orders",
                Database::Postgres,
                Err("too many parts"),
            ),
            ("${topic}", "a.b.c", Database::MySql, Err("too many parts")),
            ("${topic}", "a.b.c", Database::Sqlite, Ok("a.b.c")),
            ("${topic}", "a.", Database::MySql, Err("not a valid table name")),
        ] {
            let found = names(format).table(topic, database, Some("db"));
            match (found, expected) {
                (Ok(table), Ok(name)) => assert_eq!(table.to_string(), name, "{topic}"),
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, expected) => panic!("{topic}: {found:?}, not {expected:?}"),
            }
        }
    }

    #[test]
    fn quoted_table_name_is_not_split_at_dots() {
        for (format, database, container) in [
            ("\"${topic}\"", Database::Postgres, None),
            ("shop.\"${topic}\"", Database::Postgres, Some("shop")),
            ("`x.y`.`${topic}`", Database::MySql, Some("x.y")),
            ("\"${topic}\"", Database::Sqlite, None),
            ("main.`${topic}`", Database::Sqlite, Some("main")),
        ] {
            let table = names(format).table("a.b.c", database, None).unwrap();
            assert_eq!(
                (table.container.as_deref(), table.name.as_str()),
                (container, "a.b.c"),
                "{format}"
            );
        }
    }

    #[test]
    fn topics_to_tables_mapping_rejects_unmapped_topics() {
        let mut names = names("${topic}");
        names.by_topic = [("a".to_owned(), "Shop.T-1".to_owned())].into();
        names.are_normalized = true;
        names.are_folded = true;
        let table = names.table("a", Database::Postgres, None).unwrap();
        assert_eq!(table.to_string(), "shop.t-1", "a mapped name is not normalized");
        let error = names.table("b", Database::Postgres, None).unwrap_err();
        assert!(error.contains("topics.to.tables.mapping"), "{error}");
    }
}
