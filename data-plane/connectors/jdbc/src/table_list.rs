//! Lists of tables as text, as in a source task's configuration and in the sink's offsets table.

use towpath_sql_client::database::Database;
use towpath_sql_client::table::TableId;

/// Serializes tables as quoted names with commas between them.
pub(crate) fn join(tables: &[TableId], database: Database) -> String {
    let quoted: Vec<String> = tables.iter().map(|table| table.quoted(database)).collect();
    quoted.join(",")
}

/// Parses the output of [`join`]. Names may contain commas, dots and quotes, so a simple split would not work.
pub(crate) fn parse_list(text: &str, database: Database) -> Option<Vec<TableId>> {
    let mut tables = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (first, after) = quoted_name(rest, database.quote())?;
        let (container, name, after) = match after.strip_prefix('.') {
            Some(after) => {
                let (name, after) = quoted_name(after, database.quote())?;
                (Some(first), name, after)
            }
            None => (None, first, after),
        };
        tables.push(TableId { container, name });
        rest = match after.strip_prefix(',') {
            Some(after) => after,
            None if after.is_empty() => after,
            None => return None,
        };
    }
    Some(tables)
}

fn quoted_name(text: &str, quote: char) -> Option<(String, &str)> {
    let mut rest = text.strip_prefix(quote)?;
    let mut name = String::new();
    loop {
        let (part, after) = rest.split_once(quote)?;
        name.push_str(part);
        match after.strip_prefix(quote) {
            Some(after) => {
                name.push(quote);
                rest = after;
            }
            None => return Some((name, after)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(container: Option<&str>, name: &str) -> TableId {
        TableId {
            container: container.map(str::to_owned),
            name: name.to_owned(),
        }
    }

    #[test]
    fn table_list_round_trips_names_with_special_characters() {
        for (database, text) in [
            (Database::MySql, "`news`.`articles`,`news`.`a,``b.c`"),
            (Database::Postgres, "\"news\".\"articles\",\"news\".\"a,`b.c\""),
        ] {
            let tables = [table(Some("news"), "articles"), table(Some("news"), "a,`b.c")];
            assert_eq!(join(&tables, database), text);
            assert_eq!(parse_list(text, database).unwrap(), tables);
        }
        let plain = [table(None, "a")];
        assert_eq!(
            parse_list(&join(&plain, Database::Sqlite), Database::Sqlite).unwrap(),
            plain
        );
        assert_eq!(parse_list("", Database::Sqlite).unwrap(), []);
        for broken in ["a", "`a", "`a`.", "`a`x", "`a`.b"] {
            assert_eq!(parse_list(broken, Database::MySql), None, "{broken}");
        }
    }
}
