//! Asks the database for an identity that is the same at all of its addresses. The queries need no privilege.

use towpath_connect::{Claim, ConfigMap};
use towpath_connector_kit::destination_claim;
use towpath_sql_client::database::Database;

use super::engines;
use super::settings::{SinkClass, SinkSettings};

/// The query for PostgreSQL. Clones share the system identifier, but not the start time in microseconds.
const POSTGRES: &str =
    "SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text, current_database()::text";
/// The query for MySQL and MariaDB. Only MySQL has `server_uuid`, and only recent MariaDB versions have `server_uid`.
const MYSQL: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('server_uuid', 'server_uid', 'hostname', 'port', 'datadir')";

pub(super) async fn probe(class: SinkClass, config: ConfigMap) -> Vec<Claim> {
    Vec::from_iter(identify(class, &config).await)
}

async fn identify(class: SinkClass, config: &ConfigMap) -> Option<Claim> {
    let settings = SinkSettings::parse(class, config).ok()?;
    let (server, container) = match settings.database() {
        Database::Postgres => (POSTGRES, "SELECT COALESCE(current_schema()::text, '')"),
        Database::MySql => (MYSQL, "SELECT COALESCE(DATABASE(), '')"),
        // Do not query SQLite, because opening the file would create it.
        Database::Sqlite => return None,
    };
    let mut store = engines::open(&settings).await.ok()?;
    let server = store.read(server).await;
    let container = store.read(container).await;
    store.close().await;
    Some(destination_claim(
        server.ok()?.concat(),
        Some(&container.ok()?.concat().concat()),
    ))
}
