//! Removes the [discarded columns](discarded_columns) from a table's announcement and changes, so that the rest of the
//! stream sees what the server would send without `publish_generated_columns`.

use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::Described;
use towpath_postgres_wire::{Connection, Relation, Tuple, quote_literal};

use crate::catalog::generated::{CHECKS_GENERATED, DISCARD_GENERATED};
use crate::server::database::{Database, parsed};
use crate::settings::Settings;

/// The positions of the discarded columns in the tuples that the server sends.
pub(super) struct Discarded(Vec<usize>);

impl Discarded {
    /// Removes the discarded columns from `relation`. Columns in the record key stay, because without them different
    /// rows would share a key.
    pub(super) async fn take_from(
        relation: &mut Relation,
        described: &Described,
        xid: Option<i64>,
        database: &mut Database,
    ) -> Result<Option<Self>> {
        let names =
            discarded_columns(&mut database.connection, &database.settings, relation.oid, xid).await?;
        if names.is_empty() {
            return Ok(None);
        }

        let key = database.settings.common.filters.key_of(&described.table);
        let is_discarded =
            |index: &usize| names.contains(&relation.columns[*index].name) && !key.contains(index);
        let positions: Vec<_> = (0..relation.columns.len()).filter(is_discarded).collect();
        for &position in positions.iter().rev() {
            relation.columns.remove(position);
        }
        Ok((!positions.is_empty()).then_some(Self(positions)))
    }

    pub(super) fn remove_from(&self, tuple: &mut Tuple) -> Result<()> {
        let kept = tuple
            .cells()
            .enumerate()
            .filter(|(index, _)| !self.0.contains(index));
        let cells: Vec<_> = kept.map(|(_, cell)| cell).collect();
        *tuple = Tuple::from_cells(&cells)
            .ok_or_else(|| ConnectorError::bug("a row grew when columns were removed"))?;
        Ok(())
    }
}

/// The generated columns that the server sends only to keep the table writable. Debezium's publication would omit them,
/// and so do the records. With `auto.backfill`, records have generated columns anyway.
///
/// For the changes of transaction `xid`, this omits a column that may since have replaced a plain one of the same name.
pub(crate) async fn discarded_columns(
    connection: &mut Connection,
    settings: &Settings,
    table: u32,
    xid: Option<i64>,
) -> Result<Vec<String>> {
    if connection.server_version() < CHECKS_GENERATED || settings.common.auto_backfill.is_some() {
        return Ok(Vec::new());
    }

    let is_replacement = xid.map_or_else(
        || "false".to_owned(),
        |xid| {
            let is_later = format!("BETWEEN 0 AND pg_catalog.age('{xid}'::pg_catalog.xid) - 1");
            format!(
                "pg_catalog.age(a.xmin) {is_later} AND EXISTS (SELECT FROM pg_catalog.pg_attribute d \
                 WHERE d.attrelid = {table} AND d.attisdropped AND pg_catalog.age(d.xmin) {is_later})"
            )
        },
    );
    let sql = format!(
        "SELECT a.attname FROM pg_catalog.pg_attribute a LEFT JOIN pg_catalog.pg_publication p ON p.pubname = {} \
         WHERE a.attrelid = {table} AND a.attgenerated = 's' AND NOT a.attisdropped AND NOT ({is_replacement}) \
         AND (p.oid IS NULL OR pg_catalog.obj_description(p.oid, 'pg_publication') = '{DISCARD_GENERATED}') AND NOT EXISTS ( \
           SELECT FROM pg_catalog.pg_publication_rel WHERE prpubid = p.oid AND prrelid = {table} AND prattrs IS NOT NULL)",
        quote_literal(&settings.publication.name)
    );
    let rows = connection.query(&sql).await?;
    Ok(rows.iter().filter_map(|row| parsed(row, 0)).collect())
}
