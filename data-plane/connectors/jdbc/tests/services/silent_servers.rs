//! Tests a sink whose statement gets no response. Each test is the proxy, so bytes move only while it forwards them.

use std::pin::pin;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use towpath_connect::ErrorKind;
use towpath_connect::error::Chain;
use towpath_testkit::services::Database;

use crate::databases::{MariaDb, Postgres};
use crate::sinks::{Sink, name, names};

const TABLE: &str = "CREATE TABLE t (id int, name text)";

async fn forward(mut client: TcpStream, server: &str) {
    let mut upstream = TcpStream::connect(server).await.unwrap();
    copy_bidirectional(&mut client, &mut upstream).await.ok();
}

async fn assert_only_silence_is_an_outage(url: &str, server: &Database) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("{}:{}", server.host, server.port);
    let url = url.replace(&server, &listener.local_addr().unwrap().to_string());
    let mut session = pin!(async { forward(listener.accept().await.unwrap().0, &server).await });
    let mut sink = Sink::start(&url, &[]).await;
    let records = sink.rows("t", &names(), &[name(1, "a"), name(2, "b"), name(3, "c")]);
    tokio::select! {
        written = sink.put_once(&records[..1]) => written.unwrap(),
        () = &mut session => panic!("the sink disconnected"),
    }

    let slow_server = async {
        for _ in 0..3 {
            tokio::time::pause();
            let (probe, _) = listener.accept().await.unwrap();
            tokio::time::resume();
            forward(probe, &server).await;
        }
        session.as_mut().await;
    };
    tokio::select! {
        written = sink.put_once(&records[1..2]) => written.unwrap(),
        () = slow_server => panic!("the sink disconnected from a server that responds"),
    }

    // The sink abandons its statement, and reports the attempt to reconnect.
    tokio::time::pause();
    let error = sink.put_once(&records[2..]).await.unwrap_err();
    tokio::time::resume();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert!(
        Chain(&error).to_string().contains("does not answer"),
        "{}",
        Chain(&error)
    );
}

#[tokio::test]
async fn postgres_sink_waits_for_a_slow_statement_but_not_for_a_silent_server() {
    let db = Postgres::create().await;
    db.run(TABLE).await;
    assert_only_silence_is_an_outage(&db.url(), &db.server).await;
}

#[tokio::test]
async fn mysql_sink_waits_for_a_slow_statement_but_not_for_a_silent_server() {
    let db = MariaDb::create().await;
    db.run(TABLE).await;
    assert_only_silence_is_an_outage(&db.url_with("&sslMode=DISABLED"), &db.server).await;
}
