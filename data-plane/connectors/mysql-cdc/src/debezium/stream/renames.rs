//! Tells [`towpath_cdc::hidden`] what a statement has done to the names of tables and columns.

use towpath_cdc::TableId;
use towpath_cdc::hidden::Names;
use towpath_mysql_ddl::{Catalog, Known, Session, mentioned_tables, rename_targets};

use crate::settings::Settings;

pub(super) fn follow(
    settings: &Settings,
    [previous, current]: [&Catalog; 2],
    sql: &str,
    session: Session<'_>,
) {
    let mentioned = mentioned_tables(sql, session);
    let targets = rename_targets(sql, session);

    for old_id in &mentioned {
        for new_id in targets.iter().chain([old_id]).filter(|id| settings.captures(id)) {
            let Some((old, new)) = columns(previous, old_id).zip(columns(current, new_id)) else {
                continue;
            };
            // A statement can rename several tables, and a rename keeps the columns.
            if old_id == new_id || old == new || targets.len() == 1 {
                settings.common.filters.hidden.follow(
                    Names {
                        table: &settings.server_name(old_id),
                        columns: &old,
                    },
                    Names {
                        table: &settings.server_name(new_id),
                        columns: &new,
                    },
                );
            }
        }
    }
}

fn columns<'c>(catalog: &'c Catalog, id: &TableId) -> Option<Vec<&'c str>> {
    let Known::Table(table) = catalog.get(id)? else {
        return None;
    };
    Some(table.columns.iter().map(|column| column.name.as_str()).collect())
}
