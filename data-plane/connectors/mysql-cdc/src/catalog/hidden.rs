//! Finds the captured tables that the server may hide. The server does not list a table on which the user has no
//! privilege, although the binlog has that table's changes. A database that only a pattern matches cannot be found if
//! all its tables are hidden.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_connect::ConfigMap;

/// Stands for all tables of a database. A query for it is denied unless the user may read the whole database.
pub(crate) const ANY_TABLE: &str = "*";

/// An entry of an include list. `None` stands for a pattern.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Included {
    database: Option<String>,
    table: Option<String>,
}

pub(crate) fn included(config: &ConfigMap) -> Vec<Included> {
    let entries = |key| {
        config
            .get(key)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
    };
    let mut included: Vec<_> = entries("table.include.list")
        .flat_map(alternatives)
        .map(|entry| parse(&entry))
        .collect();
    if included.is_empty() {
        included.push(Included::default());
        included.extend(entries("database.include.list").map(|entry| Included {
            database: literal(entry),
            table: None,
        }));
    }
    included
}

/// Expands `a|b`, or one group such as `shop.(a|b)`, so that a list of names is not taken for a pattern.
fn alternatives(entry: &str) -> Vec<String> {
    // Strip the lookahead for exclusions with which `kcctl replicate` starts each entry.
    let entry = entry.rsplit_once("$)").map_or(entry, |(_, rest)| rest);
    let parts: Vec<_> = entry.split(['(', ')']).collect();
    let (start, choices, end) = match parts[..] {
        [choices] => ("", choices, ""),
        [start, choices, end] if !choices.starts_with('?') || choices.starts_with("?:") => {
            (start, choices.trim_start_matches("?:"), end)
        }
        _ => return vec![entry.to_owned()],
    };
    choices
        .split('|')
        .map(|choice| [start, choice, end].concat())
        .collect()
}

fn parse(entry: &str) -> Included {
    let entry = entry.trim_start_matches('^').trim_end_matches('$');
    let parts = [r"\.", "[.]", "."]
        .into_iter()
        .find_map(|dot| entry.split_once(dot));
    match parts {
        // In `shop.*`, the dot is part of a pattern that may also extend the database's name.
        Some((database, table)) if !table.starts_with(['*', '+']) => Included {
            database: literal(database),
            table: literal(table),
        },
        Some(_) | None => Included::default(),
    }
}

fn literal(expression: &str) -> Option<String> {
    let is_plain = |character: char| character.is_alphanumeric() || matches!(character, '_' | '-');
    (!expression.is_empty() && expression.chars().all(is_plain)).then(|| expression.to_owned())
}

/// The included names that `visible` does not account for. The include lists ignore case.
pub(crate) fn candidates(included: &[Included], visible: &[TableId]) -> BTreeSet<TableId> {
    let databases: BTreeSet<&String> = visible.iter().map(|id| &id.namespace).collect();
    let known: BTreeSet<String> = visible.iter().map(|id| id.to_string().to_lowercase()).collect();
    let mut found = BTreeSet::new();
    for Included { database, table } in included {
        let is_named = |name: &&String| database.as_ref().is_none_or(|own| own.eq_ignore_ascii_case(name));
        let mut named: Vec<&String> = databases.iter().copied().filter(is_named).collect();
        if named.is_empty() {
            named.extend(database);
        }
        // Use the table's name only if the database is named literally, because not every database that matches a
        // pattern need have the table.
        let table = table.as_deref().filter(|_| database.is_some());
        found.extend(named.into_iter().map(|namespace| TableId {
            namespace: namespace.clone(),
            name: table.unwrap_or(ANY_TABLE).to_owned(),
        }));
    }
    found.retain(|id| !known.contains(&id.to_string().to_lowercase()));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_candidates_are_unlisted_names_and_databases_with_a_table_pattern() {
        let visible = [TableId {
            namespace: "Shop".to_owned(),
            name: "a".to_owned(),
        }];

        for (key, list, expected) in [
            ("table", "shop.A", ""),
            ("table", r"(?-i)(?!(?:.*\.old)$)Shop\.a", ""),
            ("table", r"shop.a, ^shop\.b$, crm[.].*", "Shop.b crm.*"),
            ("table", r"shop\.(a|b),shop.a|shop.c", "Shop.b Shop.c"),
            ("table", r"sh.*\.b", "Shop.*"),
            ("table", "sh.*", "Shop.*"),
            ("table", "", "Shop.*"),
            ("database", "shop,crm", "Shop.* crm.*"),
        ] {
            let mut config = ConfigMap::new();
            config.insert(format!("{key}.include.list"), list);
            let found = candidates(&included(&config), &visible);
            assert_eq!(
                found.iter().map(TableId::to_string).collect::<Vec<_>>().join(" "),
                expected,
                "{list}"
            );
        }
    }
}
