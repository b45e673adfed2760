//! Decides where a run starts: at the offset, in a new log, or not at all because the server has lost what was copied.

use std::sync::Arc;

use towpath_connect::{ConnectorError, Result, SourceTaskContext};
use towpath_postgres_wire::Lsn;
use tracing::warn;

use super::Definitions;
use super::offset::Offset;
use super::tables::upgrade::migrate;
use crate::catalog::publication::{self, Prepared};
use crate::catalog::resources;
use crate::server::database::Database;
use crate::server::history::{Gap, Server};
use crate::server::position::{Position, ServerId};
use crate::server::slot::{self, PendingSlot};

pub(crate) const NEEDS_PRIMARY: &str = "the server is a standby, but an ordered copy needs the primary, because a \
    standby does not tell which transactions a snapshot sees; set `database.hostname` to the primary";

/// Returns why the copy may have data that the server lacks, unless the operator has accepted that. Otherwise makes the
/// offset belong to this server.
pub(super) async fn find_loss(
    database: &mut Database,
    offset: &mut Offset,
    is_accepted: bool,
) -> Result<Option<String>> {
    let server = Server::read(database).await?;
    if server.is_standby {
        return Err(ConnectorError::retriable(NEEDS_PRIMARY));
    }

    let origin = server.origin();
    let mut loss = None;
    let mut is_continuous = false;
    if offset.database() == origin {
        // Use position 0 if there is no slot. A restored backup usually has none, and its log must still be examined.
        let restart = slot::find(database)
            .await?
            .and_then(|slot| slot.restart)
            .or(Some(Lsn(0)));
        let [position, changed] = [offset.position, offset.changed].map(|lsn| {
            let mut position = Position::at(lsn);
            position.server = Some(ServerId {
                run: offset.server,
                ..server.id()
            });
            position
        });

        loss = offset.gap.as_deref().map(str::to_owned);
        is_continuous = loss.is_none() && server.find_gap(database, &position, restart).await?.is_none();
        if loss.is_none()
            && !is_continuous
            && let Some(gap) = server.find_gap(database, &changed, restart).await?
        {
            offset.gap = matches!(gap, Gap::Rewound(_)).then(|| gap.reason().into());
            loss = Some(gap.reason().to_owned());
        }
    } else if !offset.origin.is_empty() {
        loss = Some(format!(
            "its system identifier and OID are {origin}, but the copy is from {}",
            offset.database()
        ));
    }

    if loss.is_some() {
        if !is_accepted {
            return Ok(loss);
        }
        offset.gap = None;
        offset.changed = Lsn(0);
        offset.tables = Arc::default();
    }

    if !is_continuous {
        offset.log = 0;
        offset.position = offset.changed;
    }
    if offset.database() != origin {
        offset.origin = origin.into();
        offset.upgraded = None;
    }
    offset.server = server.id().run;
    Ok(None)
}

/// If the database looks like the result of `pg_upgrade`, returns the offset for it, and the start of its slot.
pub(super) async fn find_upgrade(database: &Database, offset: &Offset) -> Result<Option<(Offset, Lsn)>> {
    let server = Server::read(database).await?;
    let is_same_system = offset.database().starts_with(&format!("{}/", server.id().system));
    if is_same_system || offset.gap.is_some() {
        return Ok(None);
    }
    // Ignore errors here: a slot that belongs to another database is an error only once the operator has chosen this
    // server.
    let slot = slot::find(database).await.ok().flatten();
    let Some(slot) = slot.filter(|slot| slot.restart.is_some() && slot.confirmed > offset.position) else {
        return Ok(None);
    };
    let definitions = Definitions::read(&database.connection, &database.settings).await?;
    let Some(tables) = migrate(&offset.tables, &definitions) else {
        return Ok(None);
    };
    let upgraded = Offset {
        upgraded: Some(server.origin().into()),
        server: server.id().run,
        tables: tables.into(),
        ..offset.clone()
    };
    Ok(Some((upgraded, slot.confirmed)))
}

/// If the server lacks changes that the connector had read in the default format, returns the reason.
pub(super) async fn find_loss_before_switch(
    database: &mut Database,
    position: &mut Position,
) -> Result<Option<String>> {
    if position.gap.is_none() {
        let server = Server::read(database).await?;
        let restart = slot::find(database).await?.and_then(|slot| slot.restart);
        let gap = server
            .find_gap(database, position, restart.or(Some(Lsn(0))))
            .await?;
        // Store the gap in the position, because the log can look valid again later.
        position.gap = gap.map(|gap| gap.reason().into());
    }
    Ok(position.gap.as_deref().map(str::to_owned))
}

/// The work on the slot that outlasts one attempt to connect.
#[derive(Default)]
pub(super) struct SlotSetup {
    /// Set while open transactions block the slot's creation.
    pub(super) pending: Option<PendingSlot>,
    /// Whether the slot has changes from a time without the publication, which the server cannot decode.
    pub(super) is_unreadable: bool,
    /// The start of a slot that was accepted after `pg_upgrade`. No change lies between the offset and this position.
    pub(super) trusted_start: Option<Lsn>,
}

impl SlotSetup {
    /// Prepares the publication and the slot, and moves the offset to where the slot starts.
    pub(super) async fn prepare(
        &mut self,
        database: &mut Database,
        offset: &mut Offset,
        context: &SourceTaskContext,
    ) -> Result<()> {
        let settings = Arc::clone(&database.settings);
        if self.pending.is_none() {
            let prepared = Box::pin(publication::prepare(database, offset.run != 0)).await?;
            if matches!(prepared, Prepared::Created) {
                context.report_created(resources::publication(&settings));
            }
            match slot::find(database).await? {
                Some(slot) if slot.restart.is_some() && !self.is_unreadable => {
                    // If the slot is ahead, move the offset up to it. Each sink can tell for itself whether it has the
                    // changes in between.
                    if self.trusted_start != Some(slot.confirmed) {
                        offset.position = offset.position.max(slot.confirmed);
                    }
                    return Ok(());
                }
                Some(_) => {
                    database.close_spare().await;
                    slot::drop_slot(&settings).await?;
                }
                None => {}
            }

            if offset.run != 0 {
                warn!(
                    slot = settings.slot.name,
                    "the replication slot is lost; all tables will be reloaded"
                );
            }
            offset.log = 0;
            self.is_unreadable = false;
            self.pending = Some(PendingSlot::request(database).await?);
        }

        database.close_spare().await;
        let created = slot::await_creation(&mut self.pending, database).await?;
        context.report_created(resources::slot(&settings));
        offset.position = created.start;
        database.spare = Some(created.connection);
        Ok(())
    }
}
