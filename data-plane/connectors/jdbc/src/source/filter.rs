//! Selects the tables to copy. A list entry may be a bare or qualified name, with or without quotes, or a regular
//! expression that matches the whole of either name.

use towpath_connect::Pattern;
use towpath_sql_client::database::Database;
use towpath_sql_client::table::TableId;

/// The spellings of a table name that an entry can match.
struct Names {
    bare: String,
    qualified: String,
    quoted: [String; 2],
}

impl Names {
    fn new(table: &TableId, database: Database) -> Self {
        Self {
            bare: table.name.clone(),
            qualified: table.to_string(),
            quoted: [table.quoted(database), database.quoted(&table.name)],
        }
    }
}

/// A regular expression that matches a whole table name, qualified or not.
#[derive(Clone, Debug)]
pub(crate) struct TablePattern {
    text: String,
    /// The compiled pattern, or `None` if `text` is a literal name. Literals skip regex matching, which would be slow
    /// for thousands of names and tables.
    pattern: Option<Pattern>,
    /// Whether the pattern starts with a schema or database name.
    is_qualified: bool,
}

impl TablePattern {
    /// Compiles a pattern. A dot after a plain word separates the schema from the table name and is not a wildcard, so
    /// `sales.order.*` does not match `sales_orders`.
    pub(crate) fn compile(text: &str) -> Result<Self, String> {
        let parts = text.split_once('.').filter(|(container, name)| {
            let is_repeated = name.is_empty() || name.starts_with(['*', '+', '?', '{']);
            is_plain(container) && !is_repeated
        });
        let pattern = match parts {
            _ if text.split('.').all(is_plain) => None,
            Some((container, name)) => Some(Pattern::compile(&format!("{container}\\.{name}"))),
            None => Some(Pattern::compile(text)),
        };
        Ok(Self {
            text: text.to_owned(),
            pattern: pattern.transpose().map_err(|problem| problem.to_string())?,
            is_qualified: parts.is_some(),
        })
    }

    pub(crate) fn fits(&self, table: &TableId) -> bool {
        self.is_for(&table.to_string(), &table.name)
    }

    fn is_for(&self, qualified: &str, bare: &str) -> bool {
        let fits = |name: &str| match &self.pattern {
            Some(pattern) => pattern.is_full_match(name),
            None => self.text == name,
        };
        fits(qualified) || (!self.is_qualified && fits(bare))
    }
}

#[derive(Clone, Debug)]
struct Entry {
    text: String,
    /// The compiled entry, or `None` if `text` is not a valid regular expression.
    pattern: Option<TablePattern>,
}

impl Entry {
    fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            pattern: TablePattern::compile(text).ok(),
        }
    }

    fn is_for(&self, names: &Names) -> bool {
        let is_name = [&names.bare, &names.qualified].into_iter().chain(&names.quoted);
        is_name.into_iter().any(|name| *name == self.text)
            || self
                .pattern
                .as_ref()
                .is_some_and(|pattern| pattern.is_for(&names.qualified, &names.bare))
    }
}

/// The configured include and exclude lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct TableFilter {
    /// The include list. An empty list includes all tables.
    include: Vec<Entry>,
    exclude: Vec<Entry>,
}

impl TableFilter {
    pub(crate) fn new<'a>(
        include: impl IntoIterator<Item = &'a str>,
        exclude: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let entries = |texts: Vec<&str>| {
            let texts = texts.into_iter().filter(|text| !text.is_empty());
            texts.map(Entry::new).collect()
        };
        Self {
            include: entries(include.into_iter().collect()),
            exclude: entries(exclude.into_iter().collect()),
        }
    }

    pub(crate) fn accepts(&self, table: &TableId, database: Database) -> bool {
        let names = Names::new(table, database);
        let any = |entries: &[Entry]| entries.iter().any(|entry| entry.is_for(&names));
        (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }

    /// Returns the include list entries that match none of these tables.
    pub(crate) fn without_table(&self, tables: &[TableId], database: Database) -> Vec<&str> {
        let tables: Vec<Names> = tables.iter().map(|table| Names::new(table, database)).collect();
        let fits_none = |entry: &&Entry| !tables.iter().any(|names| entry.is_for(names));
        self.include
            .iter()
            .filter(fits_none)
            .map(|entry| entry.text.as_str())
            .collect()
    }

    /// Returns the schemas or databases that the include list names literally, as in `news.articles`.
    pub(crate) fn containers(&self, database: Database) -> Vec<String> {
        let quote = database.quote();
        let mut found: Vec<String> = self
            .include
            .iter()
            .filter_map(|entry| entry.text.split_once('.'))
            .map(|(container, name)| (container.trim_matches(quote), name.trim_matches(quote)))
            .filter(|(container, name)| [container, name].iter().all(|part| is_plain(part)))
            .map(|(container, _)| container.to_owned())
            .collect();
        found.sort();
        found.dedup();
        found
    }
}

/// Whether the text is non-empty and has no regex metacharacters.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| r"\^$.|?*+()[]{}".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> TableId {
        match text.split_once('.') {
            Some((container, name)) => TableId {
                container: Some(container.to_owned()),
                name: name.to_owned(),
            },
            None => TableId {
                container: None,
                name: text.to_owned(),
            },
        }
    }

    fn filter(include: &[&str], exclude: &[&str]) -> TableFilter {
        TableFilter::new(include.iter().copied(), exclude.iter().copied())
    }

    #[test]
    fn table_filter_matches_bare_qualified_and_quoted_names_and_patterns() {
        for entry in [
            "articles",
            "news.articles",
            "`news`.`articles`",
            "`articles`",
            "art.*",
            "news\\.art.+",
            "(news|shop)\\.articles",
            ".*",
        ] {
            let database = Database::MySql;
            assert!(
                filter(&[entry], &[]).accepts(&table("news.articles"), database),
                "{entry}"
            );
            assert!(
                !filter(&[], &[entry]).accepts(&table("news.articles"), database),
                "{entry}"
            );
        }

        for entry in [
            "article",
            "Articles",
            "news",
            "shop.articles",
            "rticles",
            "news.art",
            "articles|x[",
        ] {
            assert!(
                !filter(&[entry], &[]).accepts(&table("news.articles"), Database::MySql),
                "{entry}"
            );
        }

        assert!(filter(&["\"a\".\"t\""], &[]).accepts(&table("a.t"), Database::Postgres));
        assert!(filter(&["t[1"], &[]).accepts(&table("t[1"), Database::Sqlite));
    }

    #[test]
    fn dot_after_a_schema_name_is_not_a_wildcard() {
        for entry in ["sales.orders", "sales.order.*", "sales.(orders|items)"] {
            let filter = filter(&[], &[entry]);
            assert!(
                !filter.accepts(&table("sales.orders"), Database::Postgres),
                "{entry}"
            );
            for other in ["public.sales_orders", "sales_orders.x", "salesXorders"] {
                assert!(
                    filter.accepts(&table(other), Database::Postgres),
                    "{entry} {other}"
                );
            }
        }
    }

    #[test]
    fn empty_include_list_matches_all_tables_and_excludes_take_precedence() {
        assert!(filter(&[], &[]).accepts(&table("a.t"), Database::Postgres));
        assert!(filter(&[""], &[]).accepts(&table("a.t"), Database::Postgres));
        let filter = filter(&["a\\..*"], &["secret.*"]);
        assert!(filter.accepts(&table("a.t"), Database::Postgres));
        assert!(!filter.accepts(&table("a.secrets"), Database::Postgres));
        assert!(!filter.accepts(&table("b.t"), Database::Postgres));
    }

    #[test]
    fn filter_entries_that_match_no_table_are_listed() {
        let filter = filter(&["articles", "orders", "x.*"], &[]);
        let tables = [table("news.articles"), table("news.xyz")];
        assert_eq!(filter.without_table(&tables, Database::MySql), ["orders"]);
    }

    #[test]
    fn database_names_are_extracted_from_literal_filter_entries() {
        let filter = filter(
            &[
                "articles",
                "shop.orders",
                "`crm`.`people`",
                "x.*",
                "a\\.b",
                "shop.items",
            ],
            &[],
        );
        assert_eq!(filter.containers(Database::MySql), ["crm", "shop"]);
    }
}
