//! Tests that the locks of a frozen worker are released.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use futures::future::join_all;
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;
use towpath_connect::ConfigMap;
use towpath_testkit::wait_until;

use crate::databases::{AnyDatabase, Postgres, sequence};
use crate::events::{rows, servers};
use crate::pipeline::{CONFLUENT as SOURCE, DEADLINE, Pipeline, config, ids};
use crate::sinks::{CONFLUENT, Sink, UPSERT, connector, name, names};

/// A thread with a runtime of its own, which can freeze as a process does: its connections stay open, but silent.
struct Worker {
    freeze: Option<oneshot::Sender<oneshot::Sender<()>>>,
    end: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn start(work: impl AsyncFnOnce() + Send + 'static) -> Self {
        let (freeze, must_freeze) = oneshot::channel::<oneshot::Sender<()>>();
        let (end, must_end) = mpsc::channel();
        let run = move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let mut work = Box::pin(work());
                let is_frozen = tokio::select! {
                    biased;
                    () = &mut work => panic!("the worker has finished before it was frozen"),
                    is_frozen = must_freeze => is_frozen.unwrap(),
                };

                // Let the connections start to send the requests that are queued.
                tokio::task::yield_now().await;
                is_frozen.send(()).unwrap();
                must_end.recv().ok();
            });
        };
        Self {
            freeze: Some(freeze),
            end,
            thread: thread::spawn(run),
        }
    }

    /// Freezes the worker once it waits for a lock in `db`.
    async fn freeze_when_blocked(&mut self, db: &AnyDatabase) {
        let waiters = match db {
            AnyDatabase::MariaDb(_) => {
                "SELECT state FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE 'Waiting for table%'"
            }
            _ => {
                "SELECT state FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
            }
        };
        await_row(db, waiters).await;
        self.freeze().await;
    }

    async fn freeze(&mut self) {
        let (frozen, is_frozen) = oneshot::channel();
        self.freeze.take().unwrap().send(frozen).unwrap();
        is_frozen.await.unwrap();
    }

    fn kill(self) {
        self.end.send(()).unwrap();
        self.thread.join().unwrap();
    }
}

async fn await_row(db: &AnyDatabase, sql: &str) {
    let has_row = || async { !db.texts(sql).await.is_empty() };
    wait_until(sql, DEADLINE, has_row).await.unwrap();
}

/// Waits until a session of PostgreSQL has this state and wait event.
async fn await_session(db: &AnyDatabase, event: &str) {
    let sql = format!(
        "SELECT state FROM pg_stat_activity WHERE datname = current_database() \
         AND concat(state, ' ', wait_event) = '{event}'"
    );
    await_row(db, &sql).await;
}

/// Waits until the server cannot send more rows.
async fn await_full_socket(db: &AnyDatabase) {
    if let AnyDatabase::MariaDb(_) = db {
        let sql = "SELECT state FROM information_schema.processlist WHERE db = DATABASE() \
                   AND state IN ('Writing to net', 'Sending to client')";
        await_row(db, sql).await;
    } else {
        await_session(db, "active ClientWrite").await;
    }
}

/// Creates a table whose rows exceed the sockets' buffers. So does its last row alone, which a verification reads first.
async fn create_wide_table(db: &AnyDatabase) {
    let (text, numbers) = match db {
        AnyDatabase::MariaDb(_) => ("mediumtext", sequence(100)),
        _ => ("text", "generate_series(1, 100) seq".to_owned()),
    };
    db.run(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, name {text}); INSERT INTO t \
         SELECT seq, repeat('x', CASE seq WHEN 100 THEN 15000000 ELSE 500000 END) FROM {numbers}"
    ))
    .await;
}

async fn migrate(db: &AnyDatabase) {
    let migration = timeout(DEADLINE, db.run("ALTER TABLE t ADD added int"));
    migration.await.expect("the frozen worker's lock is released");
}

#[tokio::test]
async fn sink_ends_a_predecessor_that_froze_in_the_middle_of_a_request() {
    let postgres = Postgres::create().await;
    let url = postgres.url_with("&options=-c%20lock_timeout=0");
    let db = AnyDatabase::Postgres(postgres);
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'old')")
        .await;

    let transaction = db.begin("SELECT * FROM t FOR UPDATE").await;
    let mut worker = Worker::start(async move || {
        let mut sink = Sink::start(&url, &UPSERT).await;
        // Each row gets a statement of its own, and the second exceeds the sockets' buffers.
        let batch = [name(1, &"x".repeat(1 << 20)), name(2, &"x".repeat(50 << 20))];
        let records = sink.rows("t", &names(), &batch);
        sink.put(&records).await;
    });
    worker.freeze_when_blocked(&db).await;
    drop(transaction);
    await_session(&db, "active ClientRead").await;

    let mut successor = Sink::start(&db.url(), &UPSERT).await;
    let records = successor.rows("t", &names(), &[name(1, "successor")]);
    successor.put(&records).await;
    let written = async {
        while rows(&db, "id, name").await != ["1 successor"] {
            successor.put(&[]).await;
        }
    };
    timeout(DEADLINE, written).await.unwrap();
    worker.kill();
}

#[tokio::test]
async fn sink_lowers_the_idle_timeout_but_never_raises_it() {
    let db = Postgres::create().await;
    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, name text, \
         idle text DEFAULT current_setting('idle_in_transaction_session_timeout'))",
    )
    .await;

    for (id, configured, expected) in [(1, "0", "30s"), (2, "20s", "20s"), (3, "1h", "30s")] {
        let setting = format!("idle_in_transaction_session_timeout = '{configured}'");
        db.run(&format!("ALTER DATABASE {} SET {setting}", db.name)).await;

        let mut sink = Sink::start(&db.url(), &UPSERT).await;
        let records = sink.rows("t", &names(), &[name(id, "a")]);
        sink.put(&records).await;

        let found = db.text(&format!("SELECT idle FROM t WHERE id = {id}")).await;
        assert_eq!(found.as_deref(), Some(expected));
    }
}

#[tokio::test]
async fn source_ends_the_bulk_read_of_its_frozen_predecessor() {
    join_all(servers().await.map(|db| async move {
        create_wide_table(&db).await;
        let config = bulk_config(&db.url());

        let (reading, is_reading) = oneshot::channel();
        let mut worker = Worker::start({
            let config = config.clone();
            async move || {
                let mut pipeline = Pipeline::start(&config).await;
                pipeline.take_at_least(1).await;
                reading.send(()).unwrap();
                std::future::pending::<()>().await;
            }
        });
        is_reading.await.unwrap();
        worker.freeze().await;
        await_full_socket(&db).await;

        let mut successor = Pipeline::start(&config).await;
        successor.take(100).await;
        migrate(&db).await;
        successor.stop().await;
        worker.kill();
    }))
    .await;
}

fn bulk_config(url: &str) -> ConfigMap {
    let entries = [
        ("table.whitelist", "t"),
        ("batch.max.rows", "1"),
        ("poll.interval.ms", "3600000"),
    ];
    config(url, &entries)
}

/// Starts a proxy, and returns its URL. It cuts the first connection that receives 2 MB, but the server never learns that.
async fn start_cutting_proxy(db: &AnyDatabase) -> (String, JoinSet<()>) {
    let server = match db {
        AnyDatabase::Postgres(db) => &db.server,
        AnyDatabase::MariaDb(db) => &db.server,
        AnyDatabase::Sqlite(_) => panic!("SQLite has no server"),
    };
    let server = format!("{}:{}", server.host, server.port);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = db
        .url()
        .replace(&server, &listener.local_addr().unwrap().to_string());

    let forward = async |mut client: TcpStream, mut server: TcpStream, has_cut: Arc<AtomicBool>| {
        let (mut requests, mut to_client) = client.split();
        let (mut answers, mut to_server) = server.split();
        let downstream = async {
            let copied = copy(&mut (&mut answers).take(2 << 20), &mut to_client).await;
            let must_cut =
                copied.is_ok_and(|bytes| bytes == 2 << 20) && !has_cut.swap(true, Ordering::SeqCst);
            if !must_cut {
                copy(&mut answers, &mut to_client).await.ok();
            }
            must_cut
        };
        let is_cut = tokio::select! {
            _ended = copy(&mut requests, &mut to_server) => false,
            is_cut = downstream => is_cut,
        };
        drop(client);
        if is_cut {
            std::future::pending::<()>().await;
        }
    };

    let mut proxy = JoinSet::new();
    proxy.spawn(async move {
        let has_cut = Arc::new(AtomicBool::new(false));
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(&server).await.unwrap();
            connections.spawn(forward(client, server, Arc::clone(&has_cut)));
        }
    });
    (url, proxy)
}

#[tokio::test]
async fn source_ends_its_own_read_after_a_silent_disconnect() {
    join_all(servers().await.map(|db| async move {
        create_wide_table(&db).await;
        let (url, _proxy) = start_cutting_proxy(&db).await;

        let mut pipeline = Pipeline::start(&bulk_config(&url)).await;
        while !ids(&pipeline.take_at_least(1).await).contains(&100) {}

        migrate(&db).await;
        pipeline.stop().await;
    }))
    .await;
}

#[tokio::test]
async fn source_spares_the_read_of_its_namesake_in_another_cluster() {
    join_all(servers().await.map(|db| async move {
        create_wide_table(&db).await;
        let start_in = async |cluster: &'static str| {
            let config = bulk_config(&db.url());
            let started = Pipeline::start_connector(SOURCE, &config, &Arc::default()).await;
            let mut pipeline = started.unwrap();
            pipeline.cluster = cluster;
            pipeline.start_tasks(1).await.unwrap();
            pipeline
        };

        let mut first = start_in("production").await;
        let mut read = ids(&first.take_at_least(1).await);
        let mut second = start_in("staging").await;
        second.take(100).await;

        read.extend(ids(&first.take(100 - read.len()).await));
        assert_eq!(read, Vec::from_iter(1..=100));
        first.stop().await;
        second.stop().await;
    }))
    .await;
}

#[tokio::test]
async fn server_ends_a_source_that_froze_while_it_prepared_its_query() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run("CREATE TABLE t (id int)").await;
    let config = config(&db.url(), &[("query", "SELECT id FROM t")]);

    let transaction = db.begin("LOCK TABLE t").await;
    let mut worker = Worker::start(async move || {
        let _pipeline = Pipeline::start(&config).await;
        std::future::pending::<()>().await;
    });
    worker.freeze_when_blocked(&db).await;
    drop(transaction);

    migrate(&db).await;
    worker.kill();
}

#[tokio::test]
async fn server_ends_a_frozen_verification() {
    let [postgres, mysql] = servers().await;
    let idle = AnyDatabase::Postgres(Postgres::create().await);

    join_all(
        [(postgres, true), (mysql, true), (idle, false)].map(|(db, has_rows)| async move {
            create_wide_table(&db).await;
            if !has_rows {
                db.run("TRUNCATE t").await;
            }
            let mut config: ConfigMap = UPSERT.into_iter().collect();
            config.insert("connection.url", db.url());
            let url = db.url();

            // The reader scans only the tables of records that it has seen.
            let (prepared, is_prepared) = oneshot::channel();
            let (locked, is_locked) = oneshot::channel();
            let mut worker = Worker::start(async move || {
                let records = Sink::start(&url, &UPSERT)
                    .await
                    .rows("t", &names(), &[name(1, "a")]);
                let mut reader = connector(CONFLUENT)
                    .target_reader(&config)
                    .await
                    .unwrap()
                    .unwrap();
                reader.changes(&records).await.unwrap();
                prepared.send(()).unwrap();
                is_locked.await.unwrap();
                reader.scan("t").await.unwrap();
            });
            is_prepared.await.unwrap();

            let is_mysql = matches!(db, AnyDatabase::MariaDb(_));
            let transaction = db
                .begin(if is_mysql {
                    "LOCK TABLES t WRITE"
                } else {
                    "LOCK TABLE t"
                })
                .await;
            locked.send(()).unwrap();
            worker.freeze_when_blocked(&db).await;
            drop(transaction);
            if has_rows {
                await_full_socket(&db).await;
            }

            migrate(&db).await;
            worker.kill();
        }),
    )
    .await;
}
