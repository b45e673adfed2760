//! Warns about filters, masks and other expressions that match nothing. A mask with a typo would publish private data.

use std::collections::BTreeMap;

use towpath_cdc::filter::Patterns;
use towpath_connect::ConfigMap;
use towpath_postgres_wire::{Connection, Error};

use super::Findings;
use super::tables::Tables;
use crate::database::{joined, parsed};

const TABLE_LIST: &str = "table.include.list";
const KEY_COLUMNS: &str = "message.key.columns";

pub(super) async fn check(
    connection: &mut Connection,
    tables: &Tables,
    config: &ConfigMap,
    findings: &mut Findings,
) -> Result<(), Error> {
    let captured = tables.matching(&|table| table.is_captured);
    if captured.is_empty() {
        let keys = [
            TABLE_LIST,
            "schema.include.list",
            "table.exclude.list",
            "schema.exclude.list",
        ];
        let key = keys
            .into_iter()
            .find(|key| config.get(key).is_some_and(|list| !list.trim().is_empty()));
        let message = "no table is captured; each expression in `table.include.list` must match a whole \
                       `schema.table` name in `database.dbname`";
        findings.warning(key.unwrap_or("database.dbname"), message.to_owned());
        return Ok(());
    }
    let table_names: Vec<String> = captured.iter().map(|table| table.id.to_string()).collect();
    for key in [TABLE_LIST, "snapshot.include.collection.list"] {
        if let Some(unmatched) = unmatched(config, key, &table_names) {
            let message = format!(
                "no captured table matches {unmatched}; an expression must match a whole `schema.table` name"
            );
            findings.warning(key, message);
        }
    }
    let keys: Vec<&str> = config
        .iter()
        .map(|(key, _)| key)
        .filter(|key| names_columns(key))
        .collect();
    if keys.is_empty() {
        return Ok(());
    }
    let by_oid: BTreeMap<u32, String> = captured.iter().map(|table| table.oid).zip(table_names).collect();
    let sql = format!(
        "SELECT attrelid, attname FROM pg_catalog.pg_attribute WHERE attrelid = ANY ('{{{}}}') AND attnum > 0 \
         AND NOT attisdropped",
        joined(by_oid.keys().map(u32::to_string))
    );
    let rows = connection.query(&sql).await?;
    let column_names: Vec<String> = rows
        .iter()
        .filter_map(|row| {
            Some(format!(
                "{}.{}",
                by_oid.get(&parsed::<u32>(row, 0)?)?,
                row.text(1)?
            ))
        })
        .collect();
    for key in keys {
        if let Some(unmatched) = unmatched(config, key, &column_names) {
            let message = format!(
                "no column of a captured table matches {unmatched}; an expression must match a whole \
                 `schema.table.column` name"
            );
            findings.warning(key, message);
        }
    }
    Ok(())
}

fn names_columns(key: &str) -> bool {
    ["column.include.list", "column.exclude.list", KEY_COLUMNS].contains(&key)
        || key.starts_with("column.mask.")
        || key.starts_with("column.truncate.")
}

/// Lists the expressions in the value of `key` that match none of the names, if there are any.
fn unmatched(config: &ConfigMap, key: &str, names: &[String]) -> Option<String> {
    let mut expressions = expressions(key, config.get(key)?);
    expressions.retain(|expression| {
        Patterns::parse(key, expression)
            .is_ok_and(|pattern| !pattern.is_empty() && !names.iter().any(|name| pattern.matches(name)))
    });
    let list = joined(
        expressions
            .iter()
            .map(|expression| format!("`{}`", expression.trim())),
    );
    (!list.is_empty()).then_some(list)
}

fn expressions(key: &str, value: &str) -> Vec<String> {
    if key == KEY_COLUMNS {
        let entries = value.split(';').filter_map(|entry| entry.split_once(':'));
        return entries
            .flat_map(|(table, columns)| {
                columns
                    .split(',')
                    .map(move |column| format!("{table}.{}", column.trim()))
            })
            .collect();
    }
    // A comma after a backslash is part of the expression.
    let mut previous = ' ';
    let is_separator = |character| std::mem::replace(&mut previous, character) != '\\' && character == ',';
    value.split(is_separator).map(str::to_owned).collect()
}
