//! Tests `offsets.table` when the connection is lost while a rejected row is rolled back.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use towpath_connect::{ErrorKind, SinkRecord};

use crate::databases::Postgres;
use crate::sinks::{CONFLUENT, Sink, name, names};

/// The stored offset, followed by the names in the table.
const STATE: &str =
    "SELECT concat_ws(' ', next_offset, (SELECT string_agg(name, '' ORDER BY id) FROM t)) FROM o";

/// A proxy for PostgreSQL that drops its first connection at the second `ROLLBACK`. The first one ends the optimistic
/// pass, and the second follows the rejection of a record.
struct Proxy {
    url: String,
    connections: JoinSet<()>,
}

impl Proxy {
    async fn start(db: &Postgres) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("{}:{}", db.server.host, db.server.port);
        let address = listener.local_addr().unwrap().to_string();
        let url = db.url_with("&sslmode=disable").replace(&server, &address);
        let mut connections = JoinSet::new();
        connections.spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut upstream = TcpStream::connect(&server).await.unwrap();
            forward_until_repeated(&mut client, &mut upstream, b"ROLLBACK\0").await;
            drop((client, upstream));
            let (mut client, _) = listener.accept().await.unwrap();
            let mut upstream = TcpStream::connect(&server).await.unwrap();
            tokio::io::copy_bidirectional(&mut client, &mut upstream)
                .await
                .ok();
        });
        Self { url, connections }
    }
}

async fn forward_until_repeated(client: &mut TcpStream, upstream: &mut TcpStream, message: &[u8]) {
    let (mut sent, mut request, mut response) = (Vec::new(), [0; 4096], [0; 4096]);
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let request = &request[..read.unwrap()];
                assert!(!request.is_empty(), "the sink disconnected first");
                sent.extend_from_slice(request);
                if sent.windows(message.len()).filter(|bytes| *bytes == message).count() > 1 {
                    return;
                }
                upstream.write_all(request).await.unwrap();
            }
            read = upstream.read(&mut response) => {
                let response = &response[..read.unwrap()];
                assert!(!response.is_empty(), "the server disconnected first");
                client.write_all(response).await.unwrap();
            }
        }
    }
}

/// Writes one record, so that the sink is connected, and returns a batch whose second row is rejected.
async fn start(db: &Postgres, proxy: &Proxy, tolerates: bool) -> (Sink, Vec<SinkRecord>) {
    db.run("CREATE TABLE t (id int, name varchar(1))").await;
    db.run(
        "CREATE TABLE o (connector text, topic text, partition int, next_offset bigint, \
         PRIMARY KEY (connector, topic, partition))",
    )
    .await;
    let mut sink = Sink::start_class(CONFLUENT, &proxy.url, &[("offsets.table", "o")], tolerates).await;
    let first = sink.rows("t", &names(), &[name(0, "a")]);
    sink.put_once(&first).await.unwrap();
    let rows = [name(1, "b"), name(2, "long"), name(3, "c")];
    let records = sink.rows("t", &names(), &rows);
    (sink, records)
}

#[tokio::test]
async fn untolerated_bad_record_is_not_skipped_after_a_reconnect() {
    let db = Postgres::create().await;
    let proxy = Proxy::start(&db).await;
    let (mut sink, records) = start(&db, &proxy, false).await;
    let error = sink.put_once(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data, "{error}");
    assert_eq!(db.text(STATE).await.unwrap(), "1 a");
    sink.stop().await;
}

#[tokio::test]
async fn offset_advances_after_a_reconnect_only_once_bad_records_are_reported() {
    let db = Postgres::create().await;
    let mut proxy = Proxy::start(&db).await;
    let (mut sink, records) = start(&db, &proxy, true).await;
    let error = sink.put_once(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    assert_eq!(db.text(STATE).await.unwrap(), "1 a");
    assert_eq!(sink.reported().len(), 1);

    sink.put_once(&records).await.unwrap();
    assert_eq!(sink.reported(), []);
    assert_eq!(db.text(STATE).await.unwrap(), "4 abc");
    sink.stop().await;
    proxy.connections.join_next().await.unwrap().unwrap();
}
