//! Checks the requests of `kcctl backfill` before they are stored.

use std::sync::Arc;

use towpath_cdc::requests::Requests;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result};
use towpath_postgres_wire::quote_literal;

use super::chunks::Reader;
use crate::catalog::publication::LACKS_IDENTITY;
use crate::debezium::records::Records;
use crate::server::database::{Database, is_true, quoted};
use crate::server::position::Position;
use crate::settings::{Creation, Settings};

/// Fails if an offset is malformed, requests a backfill that the task would have to skip, or cancels nothing.
pub(crate) async fn check_backfills(config: &ConfigMap, offset: &OffsetMap) -> Result<()> {
    let wanted = Requests::from_offset(offset)?.pending_backfills()?;
    if wanted.is_empty() {
        return Ok(());
    }
    let settings = Arc::new(Settings::parse(config)?);
    if !settings.common.snapshot.mode.streams {
        return Err(ConnectorError::config(
            "a backfill needs a connector that streams changes; choose another `snapshot.mode`",
        ));
    }
    let records = Records::new(&settings, Position::from_offset(offset)?)?;
    let mut database = Database::open(&settings).await?;
    for collection in &wanted {
        let reader = Reader::open(&mut database, collection, records.source.schema()).await;
        let reader = reader.map_err(|unreadable| unreadable.error)?;
        check_published(&mut database, &reader).await?;
        reader.probe(&mut database).await?;
    }
    database.connection.close().await;
    Ok(())
}

/// Fails if the table is not published, because its backfilled rows would never be updated or deleted.
async fn check_published(database: &mut Database, reader: &Reader) -> Result<()> {
    let publication = &database.settings.publication;
    let oid = reader.oid;
    let id = &reader.captured.table.id;
    // The changes of a partitioned table are published under the name of its root or of its partitions.
    let sql = format!(
        "SELECT relpersistence = 'u', EXISTS (SELECT FROM pg_catalog.pg_publication_tables t \
         JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname \
         JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename \
         WHERE t.pubname = {} AND c.oid IN (SELECT {oid}::oid UNION SELECT relid FROM pg_catalog.pg_partition_tree({oid}::oid) \
         UNION SELECT relid FROM pg_catalog.pg_partition_ancestors({oid}::oid))), \
         (SELECT string_agg(format('ALTER TABLE %s.%I REPLICA IDENTITY FULL; ', relnamespace::regnamespace, relname), '') \
          FROM pg_catalog.pg_class c WHERE {LACKS_IDENTITY} \
          AND oid IN (SELECT {oid}::oid UNION SELECT relid FROM pg_catalog.pg_partition_tree({oid}::oid))) \
         FROM pg_catalog.pg_class WHERE oid = {oid}",
        quote_literal(&publication.name)
    );

    let rows = database.connection.query(&sql).await?;
    let is_set = |index| rows.first().is_some_and(|row| is_true(row, index));
    let fix = if is_set(0) {
        format!("ALTER TABLE {} SET LOGGED", quoted(id))
    } else if is_set(1) || matches!(publication.creation, Creation::Filtered) {
        // An unpublished table is fine here, because the task adds the captured tables to a `filtered` publication when
        // it starts.
        return Ok(());
    } else {
        format!(
            "ALTER PUBLICATION {} ADD TABLE ONLY {}",
            quote_identifier(&publication.name),
            quoted(id)
        )
    };

    let identities = rows.first().and_then(|row| row.text(2)).unwrap_or_default();
    Err(ConnectorError::config(format!(
        "the table {id} is not published, so its later changes would not be captured; run `{identities}{fix};`"
    )))
}
