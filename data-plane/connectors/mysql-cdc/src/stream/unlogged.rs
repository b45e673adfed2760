//! Handles statements that change rows without logging them, if `auto.backfill` is unset.

use towpath_cdc::{Batch, TableId};
use towpath_mysql_ddl::{Catalog, Known, Session, TableDef, Unlogged};

use crate::auto_backfill::has_column;
use crate::records::Records;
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

/// Follows the foreign keys, and backfills each table in which the statement has renamed a column or changed its values.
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
    if !settings.common.follows_rewrites() {
        return;
    }

    for (id, change) in previous.unlogged_changes(current, sql, session) {
        if let (Unlogged::Rewritten(name), Some(Known::Table(table))) = (change, previous.get(&id))
            && (has_column(table, &name) || has_lost_column(table, current.get(&id)))
            && settings.captures_data(&table.id)
        {
            let name = previous.key(&id).to_string();
            records
                .common
                .requests
                .backfill(&name, "a migration has changed a column");
        }
    }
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
