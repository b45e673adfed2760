//! Checks the requests of `kcctl backfill` before they are stored.

use std::sync::Arc;

use towpath_cdc::requests::Requests;
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result};

use super::chunks::{self, Reader};
use crate::keys::Class;
use crate::position::Position;
use crate::records::Records;
use crate::settings::Settings;
use crate::snapshot::tables::Declared;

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
        let live = chunks::find(&mut database, &options, request).await;
        let reader = live.and_then(|live| {
            Reader::new(
                live,
                &Declared::default(),
                request,
                &settings,
                records.source.schema(),
            )
        });
        reader
            .map_err(|unreadable| unreadable.error)?
            .probe(&mut database.connection)
            .await?;
    }
    database.connection.close().await;
    Ok(())
}
