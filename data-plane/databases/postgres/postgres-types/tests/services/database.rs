//! A database for one test, read as a snapshot or as a stream.

use std::time::Duration;

use towpath_cdc::Release;
use towpath_cdc::modes::{BinaryMode, DecimalMode, FailureMode, TimeMode, ValueModes};
use towpath_connect::ConfigMap;
use towpath_postgres_types::{Catalog, Described, TypeOptions, UnknownTypes, list_tables};
use towpath_postgres_wire::{Connection, Message, Received, Settings};
use towpath_testkit::{Service, Services};

const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) struct Database {
    name: String,
    pub(crate) connection: Connection,
}

impl Database {
    /// The database is never dropped:
    /// `DROP DATABASE` waits for every session of the server, and meanwhile blocks other tests' new slots.
    pub(crate) async fn create(test: &str) -> Self {
        let name = format!("types_{test}_{}", towpath_testkit::process_tag());
        administer(&format!("CREATE DATABASE {name}")).await;
        let connection = Connection::open(&settings(&name).await).await.unwrap();
        let mut database = Self { name, connection };
        database.run("CREATE PUBLICATION everything FOR ALL TABLES").await;
        database
    }

    pub(crate) async fn run(&mut self, sql: &str) {
        self.connection.query(sql).await.unwrap();
    }

    pub(crate) async fn describe(&mut self, catalog: &mut Catalog, table: &str) -> Described {
        let mut tables = list_tables(&self.connection).await.unwrap();
        tables.retain(|listed| listed.id.name == table);
        let described = catalog.describe_tables(&mut self.connection, &tables).await;
        described.unwrap().remove(0)
    }

    /// Runs `sql` as one transaction, and returns the messages that the server streams for it.
    pub(crate) async fn stream(&mut self, sql: &str) -> Vec<Message> {
        let name = self.name.clone();
        let mut replication = Connection::open_replication(&settings(&name).await)
            .await
            .unwrap();
        let create = format!("CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT");
        replication.query(&create).await.unwrap();
        self.run(sql).await;
        let start = format!(
            "START_REPLICATION SLOT {name} LOGICAL 0/0 (proto_version '1', publication_names 'everything')"
        );
        let (mut reader, writer) = replication.start_replication(&start).await.unwrap();
        let mut messages = Vec::new();
        while !matches!(messages.last(), Some(Message::Commit { .. })) {
            match reader.try_next().unwrap() {
                Some(Received::Data { message, .. }) if is_repeated(&message, &messages) => {}
                Some(Received::Data { message, .. }) => messages.push(message),
                Some(Received::Keepalive { .. }) => {}
                None => tokio::time::timeout(DEADLINE, reader.fill())
                    .await
                    .unwrap()
                    .unwrap(),
            }
        }
        // Ending the session drops the slot, which must happen before the database can be dropped.
        let end = format!(
            "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '{name}'"
        );
        let ending = async { while !self.connection.query(&end).await.unwrap().is_empty() {} };
        tokio::time::timeout(DEADLINE, ending).await.unwrap();
        drop(writer);
        messages
    }
}

async fn administer(sql: &str) {
    let mut connection = Connection::open(&settings("postgres").await).await.unwrap();
    connection.query(sql).await.unwrap();
    connection.close().await;
}

async fn settings(database: &str) -> Settings {
    let server = Services::require(&[Service::Postgres]).await.unwrap().postgres();
    let port = server.port.to_string();
    let config: ConfigMap = [
        ("database.hostname", server.host.as_str()),
        ("database.port", &port),
        ("database.user", "postgres"),
        ("database.password", "secret"),
        ("database.dbname", database),
    ]
    .into_iter()
    .collect();
    Settings::from_config(&config).unwrap()
}

/// Parses `key=value` pairs, separated by spaces.
pub(crate) fn options(settings: &str) -> TypeOptions {
    let get = |key: &str| {
        let mut pairs = settings.split(' ');
        pairs
            .find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
            .unwrap_or_default()
    };
    TypeOptions {
        modes: ValueModes {
            release: Release::parse(get("debezium.version")).unwrap().0,
            decimal: match get("decimal.handling.mode") {
                "string" => DecimalMode::String,
                "double" => DecimalMode::Double,
                _ => DecimalMode::Precise,
            },
            time: match get("time.precision.mode") {
                "adaptive_time_microseconds" => TimeMode::AdaptiveTimeMicroseconds,
                "connect" => TimeMode::Connect,
                "isostring" => TimeMode::IsoString,
                "microseconds" => TimeMode::Microseconds,
                "nanoseconds" => TimeMode::Nanoseconds,
                _ => TimeMode::Adaptive,
            },
            binary: match get("binary.handling.mode") {
                "base64" => BinaryMode::Base64,
                "base64-url-safe" => BinaryMode::Base64UrlSafe,
                "hex" => BinaryMode::Hex,
                _ => BinaryMode::Bytes,
            },
            placeholder: get("unavailable.value.placeholder").to_owned().into(),
            on_conversion_failure: FailureMode::Warn,
            keeps_lossy_as_text: get("lossy.type.handling.mode") == "string",
        },
        hstore_as_map: get("hstore.handling.mode") == "map",
        interval_as_string: get("interval.handling.mode") == "string",
        unknown_types: if get("include.unknown.datatypes") == "true" {
            UnknownTypes::Binary
        } else {
            UnknownTypes::Omitted
        },
        money_scale: get("money.fraction.digits").parse().unwrap_or(2),
    }
}

/// Whether `message` announces what the stream already knows. The server announces types and tables again whenever its
/// caches are reset, which DDL in any other database can cause.
fn is_repeated(message: &Message, earlier: &[Message]) -> bool {
    match message {
        Message::Type { .. } => earlier.contains(message),
        Message::Relation(new) => {
            let is_same_table = |old: &&Message| matches!(old, Message::Relation(old) if old.oid == new.oid);
            earlier.iter().rfind(is_same_table) == Some(message)
        }
        _ => false,
    }
}
