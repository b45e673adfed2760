//! Handles statements that change rows without logging them, if `auto.backfill` is unset.

use std::slice;

use towpath_cdc::{Batch, TableId};
use towpath_mysql_ddl::{Catalog, Known, Session, TableDef, Unlogged};

use crate::debezium::captured::has_column;
use crate::debezium::records::Records;
use crate::settings::Settings;

pub(super) fn report_truncations(
    settings: &Settings,
    tables: &[TableId],
    records: &mut Records,
    batch: &mut Batch,
) {
    let is_reported = |id: &&TableId| settings.common.reports_truncations && settings.captures_data(id);
    for id in tables.iter().filter(is_reported) {
        let position = records.position.to_string();
        records
            .common
            .requests
            .report_truncation(id.to_string(), position);
        batch.has_skipped_truncation = true;
    }
}

/// Follows the foreign keys, backfills each table to which the statement has given other rows or values, and reports those
/// that may have lost rows.
pub(super) fn follow(
    settings: &Settings,
    [previous, current]: [&Catalog; 2],
    sql: &str,
    session: Session<'_>,
    records: &mut Records,
) {
    if settings.common.watch_interval.is_some() && !settings.server.logs_cascades {
        records.cascades.follow_statement(sql, session, settings);
    }
    if settings.common.watch_interval.is_none() {
        return;
    }

    let changes = previous.unlogged_changes(current, sql, session);
    let is_removed = |id: &TableId| {
        let mut removed = changes
            .iter()
            .filter(|(_, change)| matches!(change, Unlogged::Removed));
        removed.any(|(other, _)| previous.key(other) == previous.key(id))
    };
    let is_rename = changes
        .iter()
        .any(|(_, change)| matches!(change, Unlogged::Removed));
    let is_swap = changes
        .iter()
        .any(|(id, change)| matches!(change, Unlogged::Replaced) && is_removed(id));
    let position = records.position.to_string();
    let requests = &mut records.common.requests;

    for (id, change) in changes.iter().filter(|(id, _)| settings.captures_data(id)) {
        // Prefer the definition's name, because a statement can spell it in another case.
        let name = match current.get(id) {
            Some(Known::Table(table)) => settings.server_name(&table.id).into_owned(),
            _ => settings.server_name(id).into_owned(),
        };
        let reason = match (change, previous.get(id)) {
            (Unlogged::Rewritten(column), Some(Known::Table(table)))
                if has_column(table, column) || has_lost_column(table, current.get(id)) =>
            {
                "a migration has changed a column"
            }
            (Unlogged::Replaced, Some(Known::Table(table)))
                if is_removed(id)
                    && (has_lost_column(table, current.get(id)) || !helpers(id).iter().any(is_removed)) =>
            {
                if !helpers(id).iter().any(is_removed) {
                    requests.report_stale_rows(name.to_string(), position.clone());
                }
                "another table has replaced it"
            }
            // A backfill would not help after a dropped or truncated partition, which is the usual case.
            (Unlogged::Replaced, Some(Known::Table(_))) if !is_removed(id) => {
                requests.report_stale_rows(name.to_string(), position.clone());
                continue;
            }
            (Unlogged::Extended, _) => "a partition was attached",
            (Unlogged::Replaced, None) if is_rename && settings.common.snapshot.reads(&name.to_string()) => {
                // A wildcard is no reason to read it, because the table may have been excluded under its earlier name.
                // The table that a swap leaves behind has its rows in the earlier name's topic.
                if !settings.common.filters.names_table(&name) {
                    if !is_swap {
                        requests.add_missed(slice::from_ref(&name));
                    }
                    continue;
                }
                "it was renamed"
            }
            _ => continue,
        };

        requests.add_missed(slice::from_ref(&name));
        requests.backfill_unread(&name, &settings.common, reason);
    }
}

/// The tables that gh-ost, pt-online-schema-change and LHM fill with this table's rows, and then swap in.
fn helpers(id: &TableId) -> [TableId; 3] {
    let name = &id.name;
    [
        format!("_{name}_gho"),
        format!("_{name}_new"),
        format!("lhmn_{name}"),
    ]
    .map(|name| TableId {
        namespace: id.namespace.clone(),
        name,
    })
}

/// Tells a renamed column from an added one, whose default the sinks apply themselves.
fn has_lost_column(previous: &TableDef, current: Option<&Known>) -> bool {
    let Some(Known::Table(current)) = current else {
        return false;
    };
    previous
        .columns
        .iter()
        .any(|column| !has_column(current, &column.name))
}
