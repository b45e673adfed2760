//! The event trigger that keeps a replica identity on a publication's tables, in the transaction of the user's DDL.
//! Only an administrator installs or removes it.

use towpath_postgres_wire::{Connection, Error};

use super::fingerprint::hash;
use crate::server::database::is_true;
use crate::settings::Settings;

/// Returns the name of the trigger and of its function's schema. It uses a hash of the publication's name, which can be
/// too long to take a prefix.
pub(crate) fn name(settings: &Settings) -> String {
    format!(
        "towpath_identity_{:016x}",
        hash(settings.publication.name.bytes())
    )
}

/// The SQL that installs or replaces the trigger.
pub(crate) fn installation(settings: &Settings, version: u32) -> String {
    let or_in_schema = if version >= 150_000 {
        "\n      OR EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid AND pnnspid = c.relnamespace)"
    } else {
        ""
    };
    // Escape dollar signs too, because one could end the dollar quotes around the function's body.
    let publication = &settings.publication.name;
    let escaped = publication
        .replace('\\', r"\\")
        .replace('\'', "''")
        .replace('$', r"\x24");
    include_str!("identity_trigger.sql")
        .trim_end()
        .replace("{name}", &name(settings))
        .replace("{or_in_schema}", or_in_schema)
        .replace("{publication}", &format!("E'{escaped}'"))
}

/// Returns whether the trigger is enabled, or `None` if it does not exist.
pub(crate) async fn is_enabled(connection: &Connection, settings: &Settings) -> Result<Option<bool>, Error> {
    let sql = format!(
        "SELECT evtenabled IN ('O', 'A') FROM pg_catalog.pg_event_trigger WHERE evtname = '{}'",
        name(settings)
    );
    Ok(connection
        .pipelined(&sql)
        .await?
        .first()
        .map(|row| is_true(row, 0)))
}
