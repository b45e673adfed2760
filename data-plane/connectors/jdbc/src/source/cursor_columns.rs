//! The configured cursor columns: either the same for all tables, or mapped by table name pattern.

use towpath_sql_client::table::TableId;

use super::filter::TablePattern;

/// One entry of `timestamp.columns.mapping` or `incrementing.column.mapping`.
#[derive(Clone, Debug)]
pub(crate) struct MappingEntry {
    /// The table pattern as configured.
    text: String,
    tables: TablePattern,
    columns: Vec<String>,
}

/// The configured incrementing or timestamp columns.
#[derive(Clone, Debug)]
pub(crate) enum ColumnChoice {
    /// The same for all tables; may be empty.
    Same(Vec<String>),
    ByTable {
        key: &'static str,
        entries: Vec<MappingEntry>,
    },
}

impl ColumnChoice {
    /// Returns the columns for a table, or the default columns for a custom query (`None`).
    pub(crate) fn columns(&self, table: Option<&TableId>) -> Result<Vec<String>, String> {
        match (self, table) {
            (Self::Same(columns), _) => Ok(columns.clone()),
            (Self::ByTable { .. }, None) => Ok(Vec::new()),
            (Self::ByTable { key, entries }, Some(table)) => {
                let qualified = table.to_string();
                let fitting: Vec<_> = entries.iter().filter(|entry| entry.tables.fits(table)).collect();
                match fitting[..] {
                    [entry] => Ok(entry.columns.clone()),
                    [] => Err(format!(
                        "no entry of `{key}` matches the name of table \"{qualified}\"; exactly one must"
                    )),
                    [first, second, ..] => Err(format!(
                        "table \"{qualified}\" matches the entries `{}` and `{}` of `{key}`; exactly one must match",
                        first.text, second.text
                    )),
                }
            }
        }
    }

    /// Returns the mapping entries that these tables need, formatted as a configuration value.
    pub(crate) fn mapping_for(&self, tables: &[TableId]) -> Option<String> {
        let Self::ByTable { entries, .. } = self else {
            return None;
        };
        let needed = entries
            .iter()
            .filter(|entry| tables.iter().any(|table| entry.tables.fits(table)))
            .map(|entry| format!("{}:[{}]", entry.text, entry.columns.join("|")));
        Some(needed.collect::<Vec<_>>().join(","))
    }
}

/// Parses `regex:[a|b]` or `regex:a`.
pub(crate) fn parse_entry(entry: &str) -> Result<MappingEntry, String> {
    let shape = || format!("`{entry}` is not of the form `REGEX:[COLUMN|COLUMN]`");
    let (tables, columns) = entry.rsplit_once(':').ok_or_else(shape)?;
    let columns = columns.trim();
    let columns = columns
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(columns);
    let columns: Vec<String> = columns
        .split('|')
        .map(|column| column.trim().to_owned())
        .collect();
    if tables.trim().is_empty() || columns.iter().any(String::is_empty) {
        return Err(shape());
    }
    let text = tables.trim().to_owned();
    let tables = TablePattern::compile(&text).map_err(|problem| format!("Invalid regex: {problem}"))?;
    Ok(MappingEntry {
        text,
        tables,
        columns,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(entries: &[&str]) -> ColumnChoice {
        ColumnChoice::ByTable {
            key: "timestamp.columns.mapping",
            entries: entries.iter().map(|entry| parse_entry(entry).unwrap()).collect(),
        }
    }

    fn columns(choice: &ColumnChoice, name: &str) -> Result<Vec<String>, String> {
        choice.columns(Some(&TableId {
            container: Some("shop".to_owned()),
            name: name.to_owned(),
        }))
    }

    #[test]
    fn column_mapping_requires_exactly_one_matching_entry_per_table() {
        let choice = choice(&["shop\\.order.*:[updated|created]", ".*items: changed"]);
        assert_eq!(columns(&choice, "orders").unwrap(), ["updated", "created"]);
        assert_eq!(columns(&choice, "items").unwrap(), ["changed"]);
        let none = columns(&choice, "people").unwrap_err();
        assert!(
            none.contains("shop.people") && none.contains("timestamp.columns.mapping"),
            "{none}"
        );
        assert!(columns(&choice, "order_items").unwrap_err().contains("`.*items`"));
    }

    #[test]
    fn task_column_mapping_contains_only_entries_for_its_tables() {
        let choice = choice(&["orders:[a|b]", "shop.items:c", "x.*:[d]"]);
        let table = |name: &str| TableId {
            container: Some("shop".to_owned()),
            name: name.to_owned(),
        };
        let needed = choice.mapping_for(&[table("orders"), table("items")]);
        assert_eq!(needed.unwrap(), "orders:[a|b],shop.items:[c]");
    }

    #[test]
    fn schema_qualified_entry_does_not_match_a_similar_table_name() {
        let choice = choice(&["shop.orders:[a]", "shop_orders:[b]"]);
        assert_eq!(columns(&choice, "orders").unwrap(), ["a"]);
        assert_eq!(columns(&choice, "shop_orders").unwrap(), ["b"]);
    }

    #[test]
    fn malformed_column_mapping_entries_are_rejected() {
        for entry in ["orders", ":[a]", "x:", "x:[]", "x:[a|]", "x[:[a]"] {
            assert!(parse_entry(entry).is_err(), "{entry}");
        }
    }
}
