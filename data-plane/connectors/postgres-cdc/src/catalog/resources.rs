//! Describes the slot and the publication that a task has created, and drops them when its pipeline has ended.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_connect::resource::CreatedResource;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Connection, quote_literal};

use super::identity_trigger;
use crate::server::database::UNDEFINED_OBJECT;
use crate::settings::Settings;

const INSUFFICIENT_PRIVILEGE: &str = "42501";
const OBJECT_IN_USE: &str = "55006";
/// How long to wait for a slot to be released. The server releases it shortly after its reader has disconnected, so a
/// slot that stays active has another reader.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn slot(settings: &Settings) -> CreatedResource {
    let name = &settings.slot.name;
    CreatedResource {
        kind: "replication slot".to_owned(),
        name: name.clone(),
        location: settings.connection.to_string(),
        drop_statement: format!("SELECT pg_drop_replication_slot({});", quote_literal(name)),
    }
}

pub(crate) fn publication(settings: &Settings) -> CreatedResource {
    let name = &settings.publication.name;
    CreatedResource {
        kind: "publication".to_owned(),
        name: name.clone(),
        location: settings.connection.to_string(),
        drop_statement: format!("DROP PUBLICATION {};", quote_identifier(name)),
    }
}

/// The event trigger, under the name of its function. It is only reported, because an administrator has installed it.
pub(crate) fn trigger(settings: &Settings) -> CreatedResource {
    CreatedResource {
        kind: "event trigger".to_owned(),
        name: "keep_replica_identity".to_owned(),
        location: settings.connection.to_string(),
        drop_statement: format!("DROP SCHEMA {} CASCADE;", identity_trigger::name(settings)),
    }
}

/// Returns the error for a resource that the role does not own. Its `PermissionDenied` cause tells the worker that the
/// deletion of a pipeline can continue.
fn not_owned(message: String) -> ConnectorError {
    ConnectorError::external(message).with_source(io::Error::from(io::ErrorKind::PermissionDenied))
}

/// Drops a resource, and returns whether it still existed.
pub(crate) async fn drop_resource(settings: &Settings, resource: &CreatedResource) -> Result<bool> {
    // Reject a resource that the current settings do not describe, because a config provider's value may have changed.
    // This also ensures that only the statements above are run.
    if ![slot(settings), publication(settings), trigger(settings)].contains(resource) {
        return Err(ConnectorError::config(
            "the connector's configuration no longer refers to it",
        ));
    }

    let mut connection = Connection::open(&settings.connection).await?;
    connection.set(&["search_path = pg_catalog"]).await?;
    if *resource == trigger(settings) {
        let found = identity_trigger::is_enabled(&connection, settings).await;
        connection.close().await;
        let advice = format!(
            "it does nothing without its publication; after dropping that, run `{}` in the source database as a superuser",
            resource.drop_statement
        );
        return found?.map_or(Ok(false), |_| Err(not_owned(advice)));
    }

    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let outcome = loop {
        match connection.query(&resource.drop_statement).await {
            Ok(_) => break Ok(true),
            Err(error) if error.code() == Some(UNDEFINED_OBJECT) => break Ok(false),
            Err(error) if error.code() == Some(OBJECT_IN_USE) && Instant::now() < deadline => {}
            Err(error) if error.code() == Some(OBJECT_IN_USE) => {
                break Err(ConnectorError::external(format!(
                    "{}; either another client reads it, or its creation waits for an open transaction",
                    ConnectorError::from(error)
                )));
            }
            Err(error)
                if error.code() == Some(INSUFFICIENT_PRIVILEGE) && *resource == publication(settings) =>
            {
                let reason = "only its owner or a superuser can drop it, and until then its tables reject updates and \
                              deletes without a replica identity";
                break Err(not_owned(reason.to_owned()));
            }
            Err(error) => break Err(ConnectorError::from(error)),
        }
        sleep(RELEASE_INTERVAL).await;
    };

    connection.close().await;
    outcome
}
