//! A database for one test.

use std::time::Duration;

use towpath_connect::ConfigMap;
use towpath_postgres_wire::{Connection, Settings};
use towpath_testkit::{Service, Services};

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Settings for the superuser, with `overrides` applied.
pub(crate) fn settings(host: &str, port: u16, overrides: &[(&str, &str)]) -> Settings {
    let port = port.to_string();
    let base = [
        ("hostname", host),
        ("port", &port),
        ("user", "postgres"),
        ("password", "secret"),
        ("dbname", "postgres"),
    ];
    let mut config = ConfigMap::new();
    for (name, value) in base.iter().chain(overrides) {
        config.insert(format!("database.{name}"), *value);
    }
    Settings::from_config(&config).unwrap()
}

pub(crate) async fn shared(overrides: &[(&str, &str)]) -> Settings {
    let server = Services::require(&[Service::Postgres]).await.unwrap().postgres();
    settings(&server.host, server.port, overrides)
}

pub(crate) async fn open(overrides: &[(&str, &str)]) -> Connection {
    Connection::open(&shared(overrides).await).await.unwrap()
}

/// Returns the first value of a query's result.
pub(crate) async fn value(connection: &mut Connection, sql: &str) -> String {
    let rows = connection.query(sql).await.unwrap();
    rows[0].text(0).unwrap().to_owned()
}

/// Creates a database whose name is unique to this test and process. It is never dropped:
/// `DROP DATABASE` waits for every session of the server, and meanwhile blocks other tests' new slots.
pub(crate) async fn create(test: &str) -> String {
    let name = format!("wire_{test}_{}", towpath_testkit::process_tag());
    open(&[])
        .await
        .query(&format!("CREATE DATABASE {name}"))
        .await
        .unwrap();
    name
}
