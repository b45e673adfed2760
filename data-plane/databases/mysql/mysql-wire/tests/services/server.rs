//! Access to the servers, and a readable form of their events.

use std::time::Duration;

use tokio::time::timeout;
use towpath_connect::ConfigMap;
use towpath_mysql_wire::{
    BinlogReader, Body, Cell, Connection, DumpRequest, Error, Event, Flavor, Settings, Start,
};
use towpath_testkit::{Service, Services};

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Settings for a port of this machine. `overrides` is a list such as `user=cdc&ssl.mode=disabled`.
pub(crate) fn settings(port: u16, overrides: &str) -> Settings {
    let mut config = ConfigMap::new();
    let entries = format!("hostname=127.0.0.1&port={port}&user=app&password=secret&{overrides}");
    for (name, value) in entries.split('&').filter_map(|entry| entry.split_once('=')) {
        let prefix = if name.starts_with("connect.") {
            ""
        } else {
            "database."
        };
        config.insert(format!("{prefix}{name}"), value);
    }
    Settings::from_config(&config).unwrap()
}

pub(crate) struct Server {
    pub(crate) flavor: Flavor,
    services: Services,
}

fn service(flavor: Flavor) -> Service {
    match flavor {
        Flavor::MySql => Service::MySql,
        Flavor::MariaDb => Service::MariaDb,
    }
}

pub(crate) async fn has_mysql(test: &str) -> bool {
    Services::available(&format!("mysql-wire: {test}"), &[Service::MySql])
        .await
        .unwrap()
}

impl Server {
    /// The shared MariaDB, and the shared MySQL if it can be installed.
    pub(crate) async fn shared(test: &str) -> Vec<Self> {
        let mysql = has_mysql(test).await.then_some(Flavor::MySql);
        let mut servers = Vec::new();
        for flavor in mysql.into_iter().chain([Flavor::MariaDb]) {
            let services = Services::require(&[service(flavor)]).await.unwrap();
            servers.push(Self { flavor, services });
        }
        servers
    }

    pub(crate) async fn private(flavor: Flavor, options: &str) -> Self {
        let services = Services::private_mysql(&[service(flavor)], options)
            .await
            .unwrap();
        Self { flavor, services }
    }

    pub(crate) async fn restart(&self) {
        self.services.restart(service(self.flavor)).await.unwrap();
    }

    pub(crate) async fn try_open(&self, overrides: &str) -> Result<Connection, Error> {
        let database = match self.flavor {
            Flavor::MySql => self.services.mysql(),
            Flavor::MariaDb => self.services.mariadb(),
        };
        Connection::open(&settings(database.port, overrides)).await
    }

    pub(crate) async fn open(&self) -> Connection {
        self.try_open("").await.unwrap()
    }

    pub(crate) async fn stream(&self, start: Start) -> Result<BinlogReader, Error> {
        self.open().await.start_replication(&request(start)).await
    }

    /// Runs statements, and returns the events that they cause. Checks their positions against the server's.
    pub(crate) async fn record(&self, connection: &mut Connection, script: &str) -> Vec<Event> {
        let first = connection.log_position().await.unwrap().unwrap();
        run(connection, script).await;
        let last = connection.log_position().await.unwrap().unwrap();
        let (name, mut position) = (first.file, first.position);
        let mut reader = self.stream(Start::File { name, position }).await.unwrap();
        let (mut events, mut file) = (Vec::new(), String::new());
        loop {
            let event = next(&mut reader).await.unwrap();
            // MariaDB can write a checkpoint at any time after it starts a file.
            if matches!(event.body, Body::Heartbeat) && (&file, position) >= (&last.file, last.position) {
                reader.close().await;
                return events;
            }
            if event.next_position != 0 && (!event.is_nested || event.next_position != position) {
                assert_eq!(event.position, position, "{event:?}");
                position = event.next_position;
            }
            if let Body::Rotate {
                file: name,
                position: start,
            } = &event.body
            {
                (file, position) = (name.clone(), *start);
            }
            events.push(event);
        }
    }
}

pub(crate) fn request(start: Start) -> DumpRequest {
    DumpRequest {
        server_id: 4711,
        start,
        heartbeat: Duration::from_millis(20),
        wants_queries: true,
    }
}

pub(crate) async fn next(reader: &mut BinlogReader) -> Result<Event, Error> {
    loop {
        match reader.try_next()? {
            Some(event) => return Ok(event),
            None => timeout(DEADLINE, reader.fill()).await.unwrap()?,
        }
    }
}

/// Runs statements that are separated by semicolons.
pub(crate) async fn run(connection: &mut Connection, script: &str) {
    for sql in script.split(';').filter(|sql| !sql.trim().is_empty()) {
        connection
            .query(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"));
    }
}

pub(crate) async fn value(connection: &mut Connection, sql: &str) -> String {
    connection.query_value(sql).await.unwrap().unwrap()
}

/// Describes each row image in a line such as `Write ab null 3000 bytes`.
pub(crate) fn images(events: &[Event]) -> Vec<String> {
    let mut lines = Vec::new();
    for event in events {
        let Body::Rows(mut rows) = event.body.clone() else {
            continue;
        };
        while let Some(image) = rows.next_image().unwrap() {
            let cells = image.cells().map(|cell| match cell {
                Cell::Absent => "absent".to_owned(),
                Cell::Null => "null".to_owned(),
                Cell::Value(bytes) if bytes.len() > 40 => format!("{} bytes", bytes.len()),
                Cell::Value(bytes) => bytes.escape_ascii().to_string(),
                Cell::JsonDiff([]) => "unchanged".to_owned(),
                Cell::JsonDiff(_) => "diff".to_owned(),
            });
            lines.push(format!(
                "{:?} {}",
                rows.kind(),
                cells.collect::<Vec<_>>().join(" ")
            ));
        }
    }
    lines
}
