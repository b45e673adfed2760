//! Carries the offset's tables over a `pg_upgrade`. The upgrade keeps the tables' OIDs and files, but recreates every
//! catalog row, so only the operator can know that a table of the same shape has not changed.

use std::collections::BTreeSet;

use super::{decode, encode, versions};
use crate::catalog::fingerprint::{Column, Fingerprint};
use crate::ordered::Definitions;

/// Converts the stored tables to the upgraded server's catalog. Returns `None` if a table is missing, because this may
/// then be another database, and sinks would drop that table's copy.
pub(crate) fn migrate(stored: &str, definitions: &Definitions) -> Option<String> {
    let mut tables = decode(stored)?;
    for (oid, tracked) in &mut tables {
        let definition = definitions.tables.get(oid)?;
        let print = Fingerprint {
            retired: tracked.print.retired.clone(),
            ..definition.fingerprint()
        };
        let is_relabeled = |column: &Column| definitions.types.may_be_relabeled(column.type_oid);
        let is_unchanged = shape(&tracked.print) == shape(&print)
            && definition.flaws.is_empty()
            && !print.columns.iter().any(is_relabeled);
        // Leave a changed table unsettled, which causes a reload.
        if tracked.settled.take().is_some() && is_unchanged {
            tracked.settled = Some(versions(definition));
            tracked.print = print;
        }
    }
    Some(encode(&tables))
}

/// The columns and files, without the versions of their catalog rows.
fn shape(print: &Fingerprint) -> (Vec<Column>, BTreeSet<(u64, u64)>) {
    let columns = print.columns.iter().map(|column| Column {
        parts: (column.parts.0, 0),
        ..*column
    });
    let files = print.storage.iter().map(|one| (one.oid, one.file));
    (columns.collect(), files.collect())
}
