//! Tests that a batch needs no more queries for many tables than for a few, and still notices an altered or dropped one.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use towpath_connect::SinkRecord;

use crate::databases::AnyDatabase;
use crate::events::{EXACT, SourceTable, servers};
use crate::kafka::{KAFKA, Kafka};
use crate::sinks::{CONFLUENT, Sink, UPSERT};

/// Each topic has the name of its table, except for the last.
const TOPICS: [&str; 17] = [
    "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p", "other",
];

/// What the client has sent before each response.
type Requests = Arc<Mutex<Vec<String>>>;

async fn record_requests(listener: TcpListener, server: String, requests: Requests) {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut upstream = TcpStream::connect(server).await.unwrap();
    client.set_nodelay(true).unwrap();
    upstream.set_nodelay(true).unwrap();
    let (mut request, mut response) = (Vec::with_capacity(1 << 16), Vec::with_capacity(1 << 16));
    loop {
        let known = request.len();
        tokio::select! {
            Ok(1..) = client.read_buf(&mut request) => upstream.write_all(&request[known..]).await.unwrap(),
            Ok(1..) = upstream.read_buf(&mut response) => {
                if known > 0 {
                    requests.lock().unwrap().push(String::from_utf8_lossy(&request).into_owned());
                }
                client.write_all(&response).await.unwrap();
                request.clear();
                response.clear();
            }
            else => return,
        }
    }
}

fn event(topic: &'static str, name: &'static str, id: i32) -> SinkRecord {
    let mut table = SourceTable::new([]);
    (table.topic, table.name) = (topic, name);
    table.event("c", id, &[])
}

fn batch(tables: usize, id: i32) -> Vec<SinkRecord> {
    TOPICS[..tables]
        .iter()
        .map(|name| event(name, name, id))
        .collect()
}

#[tokio::test]
async fn batch_of_many_tables_needs_few_round_trips_and_notices_changed_tables() {
    for db in servers().await {
        let (server, url, catalog_queries) = match &db {
            AnyDatabase::Postgres(db) => (&db.server, db.url_with("&sslmode=disable"), 1),
            AnyDatabase::MariaDb(db) => (
                &db.server,
                db.url_with("&useSSL=false&allowPublicKeyRetrieval=true"),
                3,
            ),
            AnyDatabase::Sqlite(_) => continue,
        };
        let (listener, server) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            format!("{}:{}", server.host, server.port),
        );
        let url = url.replace(&server, &listener.local_addr().unwrap().to_string());
        let (requests, mut proxy) = (Requests::default(), JoinSet::new());
        proxy.spawn(record_requests(listener, server, Arc::clone(&requests)));
        let entries = [&UPSERT[..], &EXACT, &[("table.name.format", "${source.table}")]].concat();
        let sink = Sink::start_class(CONFLUENT, &url, &entries, false).await;
        let mut sink = Kafka {
            topics: &TOPICS,
            ..KAFKA
        }
        .assign(sink)
        .await;
        sink.put(&batch(8, 1)).await;
        // A periodic check can follow the commit.
        let until_commit = || {
            let mut sent = std::mem::take(&mut *requests.lock().unwrap());
            sent.truncate(sent.iter().position(|sql| sql.contains("COMMIT")).unwrap());
            sent
        };

        until_commit();
        sink.put(&batch(16, 2)).await;
        let reads_all = |sql: &String| sql.trim_end_matches('\0').ends_with("WHERE connector='test'");
        assert!(
            !until_commit().iter().any(reads_all),
            "new tables need only their own offsets"
        );

        sink.put(&batch(16, 3)).await;
        let mut sent = until_commit();
        sent.retain(|sql| !sql.contains("INSERT") && !sql.contains("BEGIN"));
        assert_eq!(sent.len(), 1 + catalog_queries, "{sent:#?}");

        db.run("ALTER TABLE c ADD extra int").await;
        sink.put(&batch(8, 4)).await;
        assert!(
            until_commit().iter().any(|sql| sql.contains("ROLLBACK")),
            "the batch is planned again"
        );
        assert_eq!(db.texts("SELECT concat(count(*), '') FROM c").await, ["4"]);

        // The sink has forgotten this table, so it would create it without an error.
        db.run("DROP TABLE p").await;
        sink.put(&[event("other", "p", 5)]).await;
        assert_eq!(
            sink.task.findings().len(),
            1,
            "another topic must not hide the drop"
        );
    }
}
