//! Lists the names that the configuration's regular expressions should match.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::naming::check_shared_topics;
use towpath_cdc::validation::Expressions;
use towpath_connect::{ConfigMap, Result};
use towpath_postgres_types::list_tables;
use towpath_postgres_wire::Connection;

use super::Findings;
use super::tables::{Table, Tables};
use crate::server::database::{joined, parsed};
use crate::settings::Settings;

fn expressions<'a>(settings: &'a Settings, config: &'a ConfigMap) -> Expressions<'a> {
    // Recognize a connector for logical decoding messages: it selects their prefixes, or excludes every table.
    let excludes_all = |key| config.get(key).is_some_and(|list| list.trim() == ".*");
    let is_for_messages = !settings.message_prefixes.included.is_empty()
        || excludes_all("table.exclude.list")
        || excludes_all("schema.exclude.list");
    Expressions {
        config,
        namespace: "schema",
        fallback_key: "database.dbname",
        scope: "in `database.dbname`",
        signal_tables: settings.common.signals.tables(),
        needs_table: !is_for_messages,
    }
}

/// Returns whether there are expressions for columns too.
pub(super) fn check_tables(
    tables: &Tables,
    settings: &Settings,
    config: &ConfigMap,
    findings: &mut Findings,
) -> bool {
    let names = |tables: Vec<&Table>| {
        tables
            .iter()
            .map(|table| table.id.to_string())
            .collect::<Vec<_>>()
    };
    let captured = names(tables.matching(&|table| table.is_captured));
    let excluded = names(tables.matching(&|table| settings.excludes(&table.id)));
    expressions(settings, config).check_tables_except(&captured, &excluded, findings)
}

pub(super) async fn check(
    connection: &mut Connection,
    tables: &Tables,
    settings: &Settings,
    config: &ConfigMap,
    findings: &mut Findings,
) -> Result<()> {
    let captured = tables.matching(&|table| table.is_captured);
    if settings.ordered.is_none() {
        check_shared_topics(&settings.common, captured.iter().map(|table| &table.id), findings);
    }
    if !check_tables(tables, settings, config, findings) {
        return Ok(());
    }

    let by_oid: BTreeMap<u32, _> = captured.iter().map(|table| (table.oid, &table.id)).collect();
    let sql = format!(
        "SELECT attrelid, attname FROM pg_catalog.pg_attribute WHERE attrelid = ANY ('{{{}}}') AND attnum > 0 \
         AND NOT attisdropped",
        joined(by_oid.keys().map(u32::to_string))
    );
    let rows = connection.query(&sql).await?;

    let mut columns = Vec::new();
    let mut masked = BTreeSet::new();
    for row in &rows {
        let id = parsed::<u32>(row, 0).and_then(|oid| by_oid.get(&oid));
        let (Some(&id), Some(column)) = (id, row.text(1)) else {
            continue;
        };
        columns.push(format!("{id}.{column}"));
        masked.extend(settings.common.mask_signature(id, column).map(|_| id));
    }

    let expressions = expressions(settings, config);
    expressions.check_columns(&columns, findings);
    // Skip this check for an ordered copy, which masks every type, including keys.
    if !masked.is_empty() && settings.ordered.is_none() {
        let mut listed = list_tables(connection).await?;
        listed.retain(|table| masked.contains(&table.id));
        let described = settings
            .new_catalog()
            .describe_tables(connection, &listed)
            .await?;
        let described: Vec<_> = described.into_iter().map(|described| described.table).collect();
        expressions.check_masks(&settings.common, &described, findings);
    }
    Ok(())
}
