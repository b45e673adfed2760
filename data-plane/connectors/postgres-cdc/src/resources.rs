//! Describes the slot and the publication that a task has created, and drops them when its pipeline has ended.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_connect::resource::CreatedResource;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Connection, quote_identifier, quote_literal};

use crate::database::UNDEFINED_OBJECT;
use crate::settings::Settings;

const OBJECT_IN_USE: &str = "55006";
/// The server releases a slot shortly after its reader has disconnected. One that stays active has another reader.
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

/// Returns whether the resource still existed.
pub(crate) async fn drop_resource(settings: &Settings, resource: &CreatedResource) -> Result<bool> {
    // A config provider's value may have changed. This also ensures that only the statements above are run.
    if ![slot(settings), publication(settings)].contains(resource) {
        return Err(ConnectorError::config(
            "the connector's configuration no longer refers to it",
        ));
    }
    let mut connection = Connection::open(&settings.connection).await?;
    connection.set(&["search_path = pg_catalog"]).await?;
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
            Err(error) => break Err(ConnectorError::from(error)),
        }
        sleep(RELEASE_INTERVAL).await;
    };
    connection.close().await;
    outcome
}
