//! Checks backfills before they are queued.

use std::sync::Arc;

use towpath_cdc::requests::{Collection, Requests};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result, SchemaRef};
use towpath_mysql_ddl::Options;

use super::chunks::{self, Reader};
use crate::debezium::live_table::Declared;
use crate::debezium::records::Records;
use crate::keys::Class;
use crate::server::database::Database;
use crate::server::position::Position;
use crate::settings::Settings;

/// Fails if an offset is malformed, requests a backfill that the task would have to skip, or cancels nothing.
pub(crate) async fn check_backfills(class: Class, config: &ConfigMap, offset: &OffsetMap) -> Result<()> {
    let position = Position::from_offset(class.flavor(), offset)?;
    let wanted = Requests::from_offset(offset)?.pending_backfills()?;
    if wanted.is_empty() {
        return Ok(());
    }
    let settings = Arc::new(Settings::parse(class, config)?);
    if !settings.common.snapshot.mode.streams {
        return Err(ConnectorError::config(
            "a backfill needs a connector that streams changes; choose another `snapshot.mode`",
        ));
    }
    let records = Records::new(&settings, position)?;
    let mut database = chunks::connect(&settings).await?;
    let options = database.ddl_options().await?;
    for request in &wanted {
        probe(&mut database, &options, request, records.source.schema()).await?;
    }
    database.connection.close().await;
    Ok(())
}

/// Fails if the request's table cannot be read in chunks.
pub(crate) async fn probe(
    database: &mut Database,
    options: &Options,
    request: &Collection,
    source: &SchemaRef,
) -> Result<()> {
    let live = chunks::find(database, options, request).await;
    let reader =
        live.and_then(|live| Reader::new(live, &Declared::default(), request, &database.settings, source));
    reader
        .map_err(|unreadable| unreadable.error)?
        .probe(&mut database.connection)
        .await
}
