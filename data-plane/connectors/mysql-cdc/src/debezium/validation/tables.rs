//! Checks that the captured tables have keys and can be read.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::validation::{MAX_LISTED, listed};
use towpath_cdc::{SnapshotWhen, TableId};
use towpath_mysql_wire::Error;

use super::columns::check_customized;
use crate::catalog::tables::table_id;
use crate::catalog::validation::tables::expressions;
use crate::server::codes::is_denied;
use crate::server::sql::{quoted, text};
use crate::server::validation::privileges::Account;
use crate::server::validation::{Checker, USER};

pub(super) async fn check_tables(
    checker: &mut Checker<'_>,
    tables: &BTreeSet<TableId>,
    account: &Account,
) -> Result<(), Error> {
    let has_column_expressions = checker.check_table_expressions(tables);
    towpath_cdc::naming::check_shared_topics(&checker.settings.common, tables, checker.findings);
    if tables.is_empty() {
        return Ok(());
    }

    // As in Debezium, a unique index serves as the key of a table without a primary key.
    let mut keyless: BTreeSet<&TableId> = tables.iter().collect();
    for row in checker.describe(tables, "non_unique", "statistics").await? {
        if text(&row, 2) == "0" {
            keyless.remove(&table_id(&row));
        }
    }

    if has_column_expressions {
        let common = &checker.settings.common;
        let mut columns = Vec::new();
        let mut customized = BTreeSet::new();
        for row in checker.describe(tables, "column_name", "columns").await? {
            let id = table_id(&row);
            let column = text(&row, 2);
            let is_key = common.filters.has_key_column(&id, column);
            if is_key {
                keyless.remove(&id);
            }
            columns.push(format!("{id}.{column}"));
            if (is_key && common.auto_backfill.is_some()) || common.mask_signature(&id, column).is_some() {
                customized.insert(id);
            }
        }
        expressions(checker.settings, checker.config).check_columns(&columns, checker.findings);
        check_customized(checker, &customized.into_iter().collect::<Vec<_>>()).await;
    }

    // Skip this warning with `auto.backfill`, for which a stricter check of the keys follows.
    if !keyless.is_empty() && checker.settings.common.auto_backfill.is_none() {
        let names: Vec<String> = keyless.iter().map(ToString::to_string).collect();
        let message = format!(
            "these tables have no primary key or unique index, so their records have no key, and a sink cannot apply \
             their updates and deletes: {}; add a primary key, or name unique columns in `message.key.columns`",
            listed(&names)
        );
        checker.findings.warning("table.include.list", message);
    }

    check_select(checker, tables, account).await
}

/// Checks the `SELECT` privilege. This gives only a warning, because the connector takes no snapshot if it has an
/// offset.
async fn check_select(
    checker: &mut Checker<'_>,
    tables: &BTreeSet<TableId>,
    account: &Account,
) -> Result<(), Error> {
    let snapshot = &checker.settings.common.snapshot;
    if snapshot.mode.when == SnapshotWhen::Never || account.has_everywhere("SELECT") {
        return Ok(());
    }

    let is_read = |name: &String| {
        (snapshot.tables.is_empty() || snapshot.tables.matches(name))
            && !snapshot.overrides.contains_key(name)
    };

    let read: BTreeMap<String, String> = tables
        .iter()
        .map(|id| (id.to_string(), quoted(id)))
        .filter(|(name, _)| is_read(name))
        .collect();
    let statements: Vec<String> = read
        .values()
        .map(|table| format!("SELECT * FROM {table} LIMIT 0"))
        .collect();

    // A short lock timeout is enough, because the server checks the privilege before it waits for a table's lock.
    checker.connection.query("SET lock_wait_timeout = 1").await?;
    let outcomes = checker.connection.query_all(&statements).await?;
    let denied = read
        .into_iter()
        .zip(outcomes)
        .filter(|(_, outcome)| outcome.as_ref().is_err_and(is_denied));
    let (names, quoted): (Vec<String>, Vec<String>) = denied.map(|(table, _)| table).unzip();

    if !names.is_empty() {
        let grants = quoted
            .iter()
            .take(MAX_LISTED)
            .map(|table| format!("GRANT SELECT ON {table} TO {};", account.quoted));
        let message = format!(
            "a snapshot cannot read every column of {}; run: {}",
            listed(&names),
            grants.collect::<Vec<_>>().join(" ")
        );
        checker.findings.warning(USER, message);
    }
    Ok(())
}
