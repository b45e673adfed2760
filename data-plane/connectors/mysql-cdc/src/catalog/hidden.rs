//! Finds the captured tables that the server may hide. The server does not list a table on which the user has no
//! privilege, although the binlog has that table's changes. A database that only a pattern matches cannot be found if
//! all its tables are hidden.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_cdc::naming::Naming;
use towpath_cdc::requests::Requests;
use towpath_connect::{ConfigMap, OffsetMap, Result};
use towpath_mysql_wire::quote_identifier;

use super::tables::{is_table_missing, lock_definition, quoted};
use crate::server::database::Database;
use crate::server::validation::privileges::is_denied;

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

/// The tables that `visible` lacks, although they have a topic or the task withholds their changes.
pub(crate) fn seen_by_task(
    naming: &Naming,
    visible: &[TableId],
    topics: &[String],
    offset: Option<&OffsetMap>,
) -> Vec<TableId> {
    let parse = |name: &str| {
        let (namespace, name) = name.split_once('.')?;
        Some(TableId {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    };

    let start = format!("{}.", naming.prefix);
    let written = topics
        .iter()
        .filter_map(|topic| parse(topic.strip_prefix(&start)?));
    // Skip names with another dot, which more likely belong to a derived topic, such as a DLQ, than to a table.
    let mut tables: Vec<_> = written.filter(|id| !id.name.contains('.')).collect();
    let known: BTreeSet<_> = visible.iter().map(|id| naming.topic(id)).collect();
    tables.retain(|id| !known.contains(&format!("{start}{id}")));

    let withheld = offset.map(Requests::withheld_in).unwrap_or_default();
    tables.extend(
        withheld
            .iter()
            .filter_map(|name| parse(name))
            .filter(|id| !visible.contains(id)),
    );
    tables
}

/// Returns each name that may be hidden, with the reason and the fix. The server checks the privilege before it looks
/// for a table, so a query reveals a missing privilege without any need to interpret grants and roles.
pub(crate) async fn find(
    database: &mut Database,
    candidates: BTreeSet<TableId>,
) -> Result<Vec<(String, String)>> {
    let settings = &database.settings;
    let connection = &mut database.connection;
    let account = connection
        .query_value("SELECT CURRENT_USER()")
        .await?
        .unwrap_or_default();
    let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
    let [user, host] = [user, host].map(|part| part.replace('\'', "''"));

    let mut hidden = Vec::new();
    for id in candidates {
        let (is_captured, object) = match id.name.as_str() {
            ANY_TABLE => (
                settings.captures_database(&id.namespace),
                format!("{}.*", quote_identifier(&id.namespace)),
            ),
            _ => (
                settings.captures(&id) && !settings.common.signals.is_table(&id),
                quoted(&id),
            ),
        };
        if !is_captured {
            continue;
        }

        match connection.query(&lock_definition(&id)).await {
            Err(error) if is_denied(&error) => {
                let reason = format!(
                    "tables of {} that the user may not read are hidden, and are not compared; run `GRANT SELECT ON {object} \
                     TO '{user}'@'{host}';`, or list only the others in `table.include.list`",
                    id.namespace
                );
                hidden.push((id.to_string(), reason));
            }
            Err(error) if !is_table_missing(&error) => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(hidden)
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
