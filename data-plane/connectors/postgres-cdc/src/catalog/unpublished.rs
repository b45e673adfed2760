//! Reads which columns a publication omits.

use std::collections::BTreeSet;

use towpath_connect::Result;
use towpath_postgres_wire::{Connection, quote_literal};

use crate::server::database::{is_true, joined, parsed};
use crate::settings::Settings;

/// A column that a snapshot can read, but that the server omits from changes.
pub(crate) struct Unpublished {
    pub(crate) table: u32,
    pub(crate) column: String,
    pub(crate) type_oid: u32,
    pub(crate) type_modifier: i32,
    /// Whether the column is generated. Otherwise, the publication's column list omits it.
    pub(crate) is_generated: bool,
}

pub(crate) async fn unpublished_columns(
    connection: &Connection,
    settings: &Settings,
    tables: &[u32],
) -> Result<Vec<Unpublished>> {
    let is_published = match connection.server_version() {
        ..120_000 => return Ok(Vec::new()),
        120_000..150_000 => "a.attgenerated = ''",
        150_000..180_000 => "COALESCE(a.attnum = ANY (r.prattrs), a.attgenerated = '')",
        180_000.. => {
            "COALESCE(a.attnum = ANY (r.prattrs), a.attgenerated = '' OR a.attgenerated = 's' AND (p.oid IS NULL OR p.pubgencols = 's'))"
        }
    };

    let sql = format!(
        "SELECT a.attrelid, a.attname, a.attgenerated <> '', a.atttypid, a.atttypmod FROM pg_catalog.pg_attribute a \
         LEFT JOIN pg_catalog.pg_publication p ON p.pubname = {} \
         LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = a.attrelid \
         WHERE a.attrelid = ANY ('{{{}}}') AND a.attnum > 0 AND NOT a.attisdropped AND ({is_published}) IS NOT TRUE \
         ORDER BY 1, a.attnum",
        quote_literal(&settings.publication.name),
        joined(tables.iter().map(u32::to_string))
    );
    let rows = connection.pipelined(&sql).await?;

    let columns = rows.iter().filter_map(|row| {
        Some(Unpublished {
            table: parsed(row, 0)?,
            column: parsed(row, 1)?,
            is_generated: is_true(row, 2),
            type_oid: parsed(row, 3)?,
            type_modifier: parsed(row, 4)?,
        })
    });
    Ok(columns.collect())
}

/// The tables of which some publication may omit a column. The server requires a published replica identity.
pub(crate) async fn partly_published_tables(
    connection: &Connection,
    settings: &Settings,
) -> Result<BTreeSet<u32>> {
    const LISTED: &str = "SELECT prrelid FROM pg_catalog.pg_publication_rel WHERE prattrs IS NOT NULL";
    const IN_PUBLICATION: &str = "p.puballtables \
        OR (p.oid, c.oid) IN (SELECT prpubid, prrelid FROM pg_publication_rel) \
        OR (p.oid, c.relnamespace) IN (SELECT pnpubid, pnnspid FROM pg_publication_namespace)";
    let sql = match connection.server_version() {
        ..150_000 => return Ok(BTreeSet::new()),
        150_000..180_000 => LISTED.to_owned(),
        180_000.. => format!(
            "{LISTED} UNION SELECT attrelid FROM pg_attribute JOIN pg_class c \
               ON c.oid = ANY (attrelid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(attrelid))) \
             WHERE attgenerated <> '' AND NOT attisdropped AND (attgenerated = 'v' OR EXISTS ( \
               SELECT FROM pg_publication p WHERE pubgencols = 'n' AND (pubname = {} OR {IN_PUBLICATION})))",
            quote_literal(&settings.publication.name)
        ),
    };
    let rows = connection.pipelined(&sql).await?;
    Ok(rows.iter().filter_map(|row| parsed(row, 0)).collect())
}
