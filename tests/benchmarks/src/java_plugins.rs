//! Java connectors that both runtimes load from the same jars, and the table that Debezium reads.

use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use crate::Outcome;
use crate::java_process::CommandLine;

const DEBEZIUM: &str = "debezium-postgres";
const DATABASE: &str = "app";
const TABLE: &str = "public.orders";

/// Puts Debezium among Kafka Connect's plugins. The file connectors are on its class path already.
pub(crate) async fn install(services: &Services, java: &CommandLine) -> Outcome<()> {
    link(services, DEBEZIUM, &java.plugin_path()?).await
}

/// Links the connectors into `folder` and returns the worker configuration lines that load them.
pub(crate) async fn worker_lines(services: &Services, folder: &Path) -> Outcome<String> {
    std::fs::create_dir(folder)?;
    for plugin in [DEBEZIUM, "file"] {
        link(services, plugin, folder).await?;
    }
    Ok(format!(
        "plugin.path={}\njava.host.path={}\njava.home={}\n",
        folder.display(),
        location(services, "host").await?,
        location(services, "java").await?,
    ))
}

pub(crate) async fn fill_table(services: &Services, rows: u64) -> Outcome<()> {
    let statements = format!(
        "CREATE TABLE {TABLE} (id bigint PRIMARY KEY, customer text, city text, quantity int, price numeric(10,2), \
                               gift boolean, note text, created timestamp); \
         INSERT INTO {TABLE} SELECT id, 'Customer ' || id, 'Rotterdam', id % 90, id % 900 + 0.25, false, NULL, now() \
         FROM generate_series(1, {rows}) id"
    );
    services
        .tool(Service::Postgres, &["-d", DATABASE, "-c", &statements])
        .await?;
    Ok(())
}

/// The topic to which the named connector writes the table's rows.
pub(crate) fn snapshot_topic(connector: &str) -> String {
    format!("{connector}.{TABLE}")
}

pub(crate) fn snapshot_config(services: &Services, connector: &str) -> Value {
    let postgres = services.postgres();
    json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "java.host": "shared",
        "database.hostname": postgres.host,
        "database.port": postgres.port.to_string(),
        "database.user": postgres.user,
        "database.password": postgres.password,
        "database.dbname": DATABASE,
        "topic.prefix": connector,
        "table.include.list": TABLE,
        "plugin.name": "pgoutput",
        "slot.name": connector.replace('-', "_"),
        "snapshot.mode": "initial_only",
    })
}

pub(crate) async fn link(services: &Services, plugin: &str, folder: &Path) -> Outcome<()> {
    let fetched = services.tool(Service::JavaPlugins, &["plugins", plugin]).await?;
    Ok(symlink(
        Path::new(fetched.trim()).join(plugin),
        folder.join(plugin),
    )?)
}

async fn location(services: &Services, what: &str) -> Outcome<String> {
    let printed = services.tool(Service::JavaPlugins, &[what]).await?;
    Ok(printed.trim().to_owned())
}
