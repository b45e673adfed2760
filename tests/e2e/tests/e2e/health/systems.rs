//! The external system of a pipeline. Each pipeline has its own database, user, index, directory or endpoint.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use towpath_connect::ConfigMap;
use towpath_testkit::http::{Mock, Request, Response, reply};
use towpath_testkit::link::Link;
use towpath_testkit::objects::{Directory, Store};
use towpath_testkit::services::Database;
use towpath_testkit::{Service, Services};
use {towpath_mysql_wire as mysql, towpath_postgres_wire as postgres};

use super::pipeline::{CONFIDENTIAL, Kind};
use crate::news_database::merge;

const TABLES: [&str; 3] = [
    "CREATE TABLE orders (id int PRIMARY KEY, note text)",
    "CREATE TABLE customers (id int PRIMARY KEY)",
    "INSERT INTO customers VALUES (1)",
];

pub(super) struct System {
    server: Server,
    /// The connector's path to the server. The test's own connections do not use it.
    link: Option<Link>,
}

enum Server {
    None,
    Postgres {
        connection: Box<tokio::sync::Mutex<postgres::Connection>>,
        _own_server: Option<Services>,
    },
    MySql(Box<tokio::sync::Mutex<mysql::Connection>>),
    Search(String),
    Store(Directory),
    Http(Mock, Arc<Mutex<Endpoint>>),
}

struct Endpoint {
    /// `None` leaves requests unanswered.
    status: Option<u16>,
    latency: Duration,
    accepted: String,
}

impl System {
    pub(super) async fn start(servers: &Services, kind: Kind, name: &str) -> Self {
        let address = |database: &Database| Some(format!("{}:{}", database.host, database.port));
        let authority = |url: &str| url.strip_prefix("http://").map(str::to_owned);
        let (upstream, server) = match kind {
            Kind::PostgresCdc | Kind::JdbcSource | Kind::JdbcSink => {
                let database = servers.postgres();
                (address(&database), postgres_database(&database, name, None).await)
            }
            Kind::PostgresCdcOnOwnServer => {
                let own = Services::private(&[Service::Postgres]).await.unwrap();
                let database = own.postgres();
                (
                    address(&database),
                    postgres_database(&database, name, Some(own)).await,
                )
            }
            Kind::MySqlCdc => (
                address(&servers.mysql()),
                mysql_database(&servers.mysql(), name).await,
            ),
            Kind::MariaDbCdc => (
                address(&servers.mariadb()),
                mysql_database(&servers.mariadb(), name).await,
            ),
            Kind::SearchSink => {
                let url = servers.opensearch_url();
                (authority(url), Server::Search(url.to_owned()))
            }
            Kind::S3Sink => {
                let directory = Directory::new(Store::S3).await.unwrap();
                (authority(&directory.url), Server::Store(directory))
            }
            Kind::HttpSink => (None, http_endpoint()),
            Kind::FileSource | Kind::FileSink | Kind::Datagen | Kind::JavaSink => (None, Server::None),
        };
        let link = match upstream {
            Some(upstream) => Some(Link::to(&upstream, servers).await.unwrap()),
            None => None,
        };
        Self { server, link }
    }

    /// The `host:port` that the connector uses, or an empty string.
    pub(super) fn address(&self) -> String {
        match (&self.link, &self.server) {
            (Some(link), _) => link.address.clone(),
            (None, Server::Http(mock, _)) => mock.address.to_string(),
            (None, _) => String::new(),
        }
    }

    pub(super) fn link(&self) -> &Link {
        self.link.as_ref().expect("the pipeline has a proxy")
    }

    pub(super) fn store_config(&self) -> Value {
        let Server::Store(directory) = &self.server else {
            panic!("the pipeline has no object store");
        };
        let mut config = directory.config();
        let url = format!("http://{}", self.address());
        merge(
            &mut config,
            json!({ "store.url": url, "format.class": "JsonFormat", "flush.size": "1" }),
        );
        config
    }

    /// Runs a statement as the administrator, in one session.
    pub(super) async fn sql(&self, sql: &str) {
        match &self.server {
            Server::Postgres { connection, .. } => drop(connection.lock().await.query(sql).await.unwrap()),
            Server::MySql(connection) => drop(connection.lock().await.query(sql).await.unwrap()),
            _ => panic!("the pipeline has no database"),
        }
    }

    pub(super) async fn mysql_login(&self, user: &str, password: &str) {
        let address = self.address();
        let (host, port) = address.split_once(':').unwrap();
        let config = ConfigMap::from_iter([
            ("database.hostname", host),
            ("database.port", port),
            ("database.user", user),
            ("database.password", password),
        ]);
        let settings = mysql::Settings::from_config(&config).unwrap();
        Box::pin(mysql::Connection::open(&settings)).await.unwrap();
    }

    pub(super) async fn put_index(&self, path: &str, body: &str) {
        let Server::Search(url) = &self.server else {
            panic!("the pipeline has no index");
        };
        let body: Value = serde_json::from_str(body).unwrap();
        let request = towpath_testkit::http::client()
            .put(format!("{url}/{path}"))
            .json(&body);
        request.send().await.unwrap().error_for_status().unwrap();
    }

    pub(super) fn respond(&self, status: Option<u16>, latency: Duration) {
        let Server::Http(_, endpoint) = &self.server else {
            panic!("the pipeline has no HTTP endpoint");
        };
        let mut endpoint = endpoint.lock().unwrap();
        (endpoint.status, endpoint.latency) = (status, latency);
    }

    /// Everything that a sink has written, as text.
    pub(super) async fn contents(&self, index: &str) -> String {
        match &self.server {
            Server::Postgres { connection, .. } => {
                let rows = connection
                    .lock()
                    .await
                    .query("SELECT note FROM orders")
                    .await
                    .unwrap();
                rows.iter().filter_map(|row| row.text(0)).collect()
            }
            Server::Search(url) => {
                let found = towpath_testkit::http::get(format!("{url}/{index}/_search?size=100")).await;
                found.unwrap().text().await.unwrap()
            }
            Server::Store(directory) => json!(directory.read(None).await.unwrap()).to_string(),
            Server::Http(_, endpoint) => endpoint.lock().unwrap().accepted.clone(),
            Server::None | Server::MySql(_) => panic!("no sink writes here"),
        }
    }
}

async fn postgres_database(server: &Database, name: &str, own_server: Option<Services>) -> Server {
    let connect = async |database: &str| {
        let config = ConfigMap::from_iter([
            ("database.hostname", server.host.as_str()),
            ("database.port", &server.port.to_string()),
            ("database.user", "postgres"),
            ("database.password", &server.password),
            ("database.dbname", database),
        ]);
        let settings = postgres::Settings::from_config(&config).unwrap();
        Box::pin(postgres::Connection::open(&settings)).await.unwrap()
    };
    let create = format!("CREATE DATABASE {name}");
    connect("postgres").await.query(&create).await.unwrap();
    let mut connection = connect(name).await;
    let sql = format!(
        "{}; CREATE ROLE {name} LOGIN REPLICATION PASSWORD '{CONFIDENTIAL}'; GRANT ALL ON orders, customers TO {name}; \
         CREATE PUBLICATION {name} FOR TABLE orders, customers",
        TABLES.join("; ")
    );
    connection.query(&sql).await.unwrap();
    Server::Postgres {
        connection: Box::new(connection.into()),
        _own_server: own_server,
    }
}

async fn mysql_database(server: &Database, name: &str) -> Server {
    let config = ConfigMap::from_iter([
        ("database.hostname", server.host.as_str()),
        ("database.port", &server.port.to_string()),
        ("database.user", "root"),
        ("database.password", ""),
    ]);
    let settings = mysql::Settings::from_config(&config).unwrap();
    let mut connection = Box::pin(mysql::Connection::open(&settings)).await.unwrap();
    let statements = [
        format!("CREATE DATABASE {name}"),
        format!("USE {name}"),
        format!("CREATE USER {name} IDENTIFIED BY '{CONFIDENTIAL}'"),
        format!("GRANT REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.* TO {name}"),
        format!("GRANT SELECT ON {name}.* TO {name}"),
    ];
    for sql in statements.iter().map(String::as_str).chain(TABLES) {
        connection.query(sql).await.unwrap();
    }
    Server::MySql(Box::new(connection.into()))
}

fn http_endpoint() -> Server {
    let endpoint = Arc::new(Mutex::new(Endpoint {
        status: Some(200),
        latency: Duration::ZERO,
        accepted: String::new(),
    }));
    let shared = Arc::clone(&endpoint);
    let mock = Mock::start(move |request: Request| {
        let mut endpoint = shared.lock().unwrap();
        if endpoint.status == Some(200) {
            endpoint.accepted += request.text();
        }
        // Real endpoints often repeat the record in an error response.
        endpoint.status.map_or_else(Response::never, |status| {
            reply(status, request.text()).after(endpoint.latency)
        })
    });
    Server::Http(mock, endpoint)
}
