//! Per-test databases on the shared servers, and temporary SQLite files.

use std::sync::atomic::{AtomicUsize, Ordering};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, Pool, Row};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls};
use towpath_testkit::services::Database;
use towpath_testkit::{Service, Services};

static NUMBER: AtomicUsize = AtomicUsize::new(0);

/// Returns a name that is unique across tests, including concurrent test runs.
fn unique_name() -> String {
    format!(
        "jdbc_{}_{}",
        towpath_testkit::process_tag(),
        NUMBER.fetch_add(1, Ordering::Relaxed)
    )
}

/// MariaDB, or MySQL if `TOWPATH_MYSQL` is 1.
pub(crate) fn mysql_service() -> Service {
    match std::env::var_os("TOWPATH_MYSQL") {
        Some(value) if value == "1" => Service::MySql,
        _ => Service::MariaDb,
    }
}

pub(crate) fn is_mysql() -> bool {
    mysql_service() == Service::MySql
}

/// A table whose column `seq` has the numbers from 1 to `count`, in order. MySQL has no sequence engine.
pub(crate) fn sequence(count: usize) -> String {
    if !is_mysql() {
        return format!("seq_1_to_{count}");
    }
    let (mut sum, mut tables) = ("0".to_owned(), Vec::new());
    for place in 0..(count - 1).to_string().len() {
        // Referring to the higher digits fixes the order of the join.
        let digits = format!("CONCAT('[0,1,2,3,4,5,6,7,8,9]', LEFT('', {sum}))");
        tables.push(format!(
            "JSON_TABLE({digits}, '$[*]' COLUMNS (d BIGINT PATH '$')) d{place}"
        ));
        sum = format!("({sum}) * 10 + d{place}.d");
    }
    format!(
        "(SELECT {sum} + 1 AS seq FROM {} WHERE {sum} < {count}) numbers",
        tables.join(", ")
    )
}

/// A database on the server of [`mysql_service`].
pub(crate) struct MariaDb {
    pub(crate) name: String,
    pub(crate) server: Database,
    pool: Pool,
}

impl MariaDb {
    pub(crate) async fn create() -> Self {
        let services = Services::require(&[mysql_service()]).await.unwrap();
        Self::create_on(&services).await
    }

    pub(crate) async fn create_on(services: &Services) -> Self {
        let server = match mysql_service() {
            Service::MySql => services.mysql(),
            _ => services.mariadb(),
        };
        Self::create_at(server).await
    }

    /// For a test that needs a feature or a setting of the MariaDB server.
    pub(crate) async fn create_on_mariadb() -> Self {
        let services = Services::require(&[Service::MariaDb]).await.unwrap();
        Self::create_at(services.mariadb()).await
    }

    async fn create_at(server: Database) -> Self {
        let name = unique_name();
        let opts = OptsBuilder::default()
            .ip_or_hostname(server.host.as_str())
            .tcp_port(server.port)
            .user(Some(server.user.as_str()))
            .pass(Some(server.password.as_str()));
        let mut conn = Conn::new(opts.clone()).await.unwrap();
        conn.query_drop(format!("CREATE DATABASE {name} CHARACTER SET utf8mb4"))
            .await
            .unwrap();
        conn.disconnect().await.unwrap();
        Self {
            pool: Pool::new(opts.db_name(Some(name.as_str()))),
            name,
            server,
        }
    }

    pub(crate) async fn run(&self, sql: &str) {
        let mut conn = self.pool.get_conn().await.unwrap();
        conn.query_drop(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    pub(crate) async fn number(&self, sql: &str) -> Option<i64> {
        let mut conn = self.pool.get_conn().await.unwrap();
        conn.query_first(sql).await.unwrap()
    }

    pub(crate) async fn text(&self, sql: &str) -> Option<String> {
        let mut conn = self.pool.get_conn().await.unwrap();
        conn.query_first(sql).await.unwrap()
    }

    /// Opens a separate connection, which can hold a transaction open.
    pub(crate) async fn writer(&self) -> Conn {
        self.pool.get_conn().await.unwrap()
    }

    pub(crate) fn url(&self) -> String {
        self.url_with("")
    }

    /// The URL with credentials and extra parameters, such as `&useSSL=false`.
    pub(crate) fn url_with(&self, parameters: &str) -> String {
        let Database {
            host,
            port,
            user,
            password,
        } = &self.server;
        format!(
            "jdbc:mysql://{host}:{port}/{}?user={user}&password={password}{parameters}",
            self.name
        )
    }

    /// Returns the ID of a connection that is executing a statement that contains `text`, if any.
    pub(crate) async fn reading_connection(&self, text: &str) -> Option<i64> {
        self.connection_where(|session| session.command == "Execute" && session.statement.contains(text))
            .await
    }

    /// MySQL's `information_schema.processlist` would fail while another test's statement has a four-byte character.
    pub(crate) async fn connection_where(&self, matches: impl Fn(&Session) -> bool) -> Option<i64> {
        let rows: Vec<Row> = self.writer().await.query("SHOW FULL PROCESSLIST").await.unwrap();
        let text =
            |row: &Row, column: &str| row.get::<Option<String>, _>(column).flatten().unwrap_or_default();
        let mut own = rows.iter().filter(|row| text(row, "db") == self.name);
        let found = own.find(|row| {
            matches(&Session {
                command: text(row, "Command"),
                seconds: text(row, "Time").parse().unwrap_or_default(),
                state: text(row, "State"),
                statement: text(row, "Info"),
            })
        });
        found?.get("Id")
    }
}

pub(crate) struct Session {
    command: String,
    pub(crate) seconds: i64,
    pub(crate) state: String,
    pub(crate) statement: String,
}

/// A database on a PostgreSQL server.
pub(crate) struct Postgres {
    pub(crate) name: String,
    pub(crate) server: Database,
    client: Client,
    _connection: JoinSet<()>,
}

async fn connect(server: &Database, name: &str) -> (Client, JoinSet<()>) {
    let mut config = tokio_postgres::Config::new();
    config
        .host(server.host.as_str())
        .port(server.port)
        .user(server.user.as_str());
    config.password(server.password.as_str()).dbname(name);
    let (client, connection) = config.connect(NoTls).await.unwrap();
    let mut driver = JoinSet::new();
    driver.spawn(async move {
        connection.await.ok();
    });
    (client, driver)
}

impl Postgres {
    pub(crate) async fn create() -> Self {
        let services = Services::require(&[Service::Postgres]).await.unwrap();
        Self::create_on(services.postgres()).await
    }

    /// Creates a database with extensions. Some of them can be created only by the superuser.
    pub(crate) async fn create_with_extensions(extensions: &[&str]) -> Self {
        let db = Self::create().await;
        let superuser = Database {
            user: "postgres".to_owned(),
            ..db.server.clone()
        };
        let (client, _driver) = connect(&superuser, &db.name).await;
        for extension in extensions {
            let create = format!("CREATE EXTENSION {extension}");
            client.batch_execute(&create).await.unwrap();
        }
        db
    }

    pub(crate) async fn create_on(server: Database) -> Self {
        let name = unique_name();
        let (client, _driver) = connect(&server, "app").await;
        client
            .batch_execute(&format!("CREATE DATABASE {name}"))
            .await
            .unwrap();
        Self::open_on(server, &name).await
    }

    pub(crate) async fn as_user(&self, user: &str) -> Self {
        let server = Database {
            user: user.to_owned(),
            ..self.server.clone()
        };
        Self::open_on(server, &self.name).await
    }

    /// Connects to an existing database.
    pub(crate) async fn open_on(server: Database, name: &str) -> Self {
        let (client, connection) = connect(&server, name).await;
        Self {
            name: name.to_owned(),
            server,
            client,
            _connection: connection,
        }
    }

    pub(crate) async fn run(&self, sql: &str) {
        self.client
            .batch_execute(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    /// Runs statements in another session, and meanwhile blocks the test's runtime with all of its tasks.
    pub(crate) fn run_while_frozen(&self, sql: &str) {
        let run = async {
            Self::open_on(self.server.clone(), &self.name)
                .await
                .run(sql)
                .await;
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.unwrap().block_on(run);
            });
        });
    }

    /// Opens a separate connection, which can hold a transaction open.
    pub(crate) async fn writer(&self) -> (Client, JoinSet<()>) {
        connect(&self.server, &self.name).await
    }

    pub(crate) async fn text(&self, sql: &str) -> Option<String> {
        let rows = self.client.query(sql, &[]).await.unwrap();
        rows.first().and_then(|row| row.get(0))
    }

    pub(crate) fn url(&self) -> String {
        self.url_with("")
    }

    pub(crate) fn url_with(&self, parameters: &str) -> String {
        let Database {
            host,
            port,
            user,
            password,
        } = &self.server;
        format!(
            "jdbc:postgresql://{host}:{port}/{}?user={user}&password={password}{parameters}",
            self.name
        )
    }
}

/// A SQLite file and a connection that writes to it.
pub(crate) struct Sqlite {
    pub(crate) folder: TempDir,
    pub(crate) db: rusqlite::Connection,
}

impl Sqlite {
    pub(crate) fn create() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let db = rusqlite::Connection::open(folder.path().join("test.db")).unwrap();
        Self { folder, db }
    }

    pub(crate) fn run(&self, sql: &str) {
        self.db
            .execute_batch(sql)
            .unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    pub(crate) fn url(&self) -> String {
        format!("jdbc:sqlite:{}", self.folder.path().join("test.db").display())
    }
}

/// Any of the databases, for tests that run on all of them.
pub(crate) enum AnyDatabase {
    Postgres(Postgres),
    MariaDb(MariaDb),
    Sqlite(Sqlite),
}

impl AnyDatabase {
    pub(crate) async fn create_all() -> [Self; 3] {
        [
            Self::Postgres(Postgres::create().await),
            Self::MariaDb(MariaDb::create().await),
            Self::Sqlite(Sqlite::create()),
        ]
    }

    pub(crate) fn url(&self) -> String {
        match self {
            Self::Postgres(db) => db.url(),
            Self::MariaDb(db) => db.url(),
            Self::Sqlite(db) => db.url(),
        }
    }

    pub(crate) async fn try_run(&self, sql: &str) -> Result<(), Box<dyn std::error::Error>> {
        match self {
            Self::Postgres(db) => db.client.batch_execute(sql).await?,
            Self::MariaDb(db) => db.writer().await.query_drop(sql).await?,
            Self::Sqlite(db) => db.db.execute_batch(sql)?,
        }
        Ok(())
    }

    pub(crate) async fn run(&self, sql: &str) {
        self.try_run(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    /// Runs a statement in a separate session, whose transaction lasts until the result is dropped.
    pub(crate) async fn begin(&self, statement: &str) -> Box<dyn std::any::Any> {
        let sql = format!("BEGIN; {statement}");
        match self {
            Self::Postgres(db) => {
                let session = db.writer().await;
                session.0.batch_execute(&sql).await.unwrap();
                Box::new(session)
            }
            Self::MariaDb(db) => {
                let opts = db.writer().await.opts().clone();
                let mut session = Conn::new(opts).await.unwrap();
                session.query_drop(sql).await.unwrap();
                Box::new(session)
            }
            Self::Sqlite(_) => panic!("SQLite has no table locks"),
        }
    }

    /// The first column of each row.
    pub(crate) async fn texts(&self, sql: &str) -> Vec<String> {
        match self {
            Self::Postgres(db) => {
                let rows = db.client.query(sql, &[]).await.unwrap();
                rows.iter().map(|row| row.get(0)).collect()
            }
            Self::MariaDb(db) => db.writer().await.query(sql).await.unwrap(),
            Self::Sqlite(db) => {
                let mut statement = db.db.prepare(sql).unwrap();
                let rows = statement.query_map([], |row| row.get(0)).unwrap();
                rows.map(Result::unwrap).collect()
            }
        }
    }
}
