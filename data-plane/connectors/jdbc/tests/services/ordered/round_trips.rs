//! Many tables in one transaction of a PostgreSQL target.

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::*;

/// Removes a whole message, whose length is at `start`.
fn take_message(buffer: &mut BytesMut, start: usize) -> Option<BytesMut> {
    let end = start + u32::from_be_bytes(*buffer.get(start..)?.first_chunk()?) as usize;
    (end <= buffer.len()).then(|| buffer.split_to(end))
}

/// Forwards one connection, and returns the round trips of each transaction that stores the sink's position. A round trip
/// ends when the server has answered all requests.
async fn count_round_trips(listener: TcpListener, server: String) -> Vec<usize> {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut server = TcpStream::connect(server).await.unwrap();
    client.set_nodelay(true).unwrap();
    server.set_nodelay(true).unwrap();
    let [mut requests, mut answers] = [1 << 20; 2].map(BytesMut::with_capacity);
    // The startup message has no tag, and is the first request.
    let (mut tag_bytes, mut unanswered) = (0, 1);
    let (mut transactions, mut count, mut stores_position) = (Vec::new(), 0, false);
    loop {
        let read = tokio::select! {
            biased;
            read = client.read_buf(&mut requests) => read,
            read = server.read_buf(&mut answers) => read,
        };
        if read.unwrap() == 0 {
            return transactions;
        }
        while let Some(request) = take_message(&mut requests, tag_bytes) {
            tag_bytes = 1;
            unanswered += usize::from(matches!(request[0], b'Q' | b'S'));
            stores_position |= String::from_utf8_lossy(&request).contains("SET next_offset");
            server.write_all(&request).await.unwrap();
        }
        while let Some(answer) = take_message(&mut answers, 1) {
            if let [b'Z', .., status] = answer[..] {
                unanswered -= 1;
                count += usize::from(unanswered == 0);
                if status == b'I' {
                    transactions.extend(stores_position.then_some(count));
                    (count, stores_position) = (0, false);
                }
            }
            client.write_all(&answer).await.unwrap();
        }
    }
}

fn numbered_tables(count: u64) -> Vec<Table> {
    Vec::from_iter((1..=count).map(|id| {
        let mut table = keyed(id, &format!("t{id}"), &["id int4!", "m public.mood"]);
        table.types = vec![enumeration(1, "mood", &[(1, "a"), (2, "b")])];
        table.indexes.push(index(&format!("moods{id}"), 2, ""));
        table
    }))
}

/// Loads all tables in one batch.
async fn copy_together(config: &ConfigMap, tables: &[Table]) -> Stream {
    let mut stream = Stream::start(config, &Vec::from_iter(tables)).await;
    for table in tables {
        stream.push_load(table, &["1|a", "2|a"]);
    }
    stream.commit().await;
    stream.idle().await;
    stream
}

/// Sends one batch with a transaction for each table.
async fn change_together(stream: &mut Stream, tables: &[Table]) {
    for table in tables {
        stream.change(table, &["-1|NULL", "~2|b", "+3|a"]);
        stream.position += 1;
    }
    stream.commit().await;
}

#[tokio::test]
async fn round_trips_do_not_grow_with_the_number_of_tables() {
    let mut counts = Vec::new();
    for count in [1, 200] {
        let db = Postgres::create().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("{}:{}", db.server.host, db.server.port);
        let address = listener.local_addr().unwrap().to_string();
        let url = db.url_with("&sslmode=disable").replace(&server, &address);
        let mut proxy = JoinSet::new();
        proxy.spawn(count_round_trips(listener, server));

        let tables = numbered_tables(count);
        let mut stream = copy_together(&config_at(&url, "sink"), &tables).await;
        change_together(&mut stream, &tables).await;
        assert_eq!(query(&db, &format!("TABLE t{count}")).await, "(2,b) (3,a)");
        stream.task.stop().await;
        counts.push(proxy.join_next().await.unwrap().unwrap());
    }
    assert!(!counts[0].is_empty());
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test]
async fn errors_in_a_pipeline_stop_only_their_tables() {
    let db = Postgres::create().await;
    let mut tables = numbered_tables(9);
    // These cannot be created, loaded, indexed and published.
    tables[1].columns[1] = column(2, "m public.unknown");
    tables[2].columns[1] = column(2, "m int4");
    tables[3].key = vec![2];
    db.run("CREATE TABLE t5 ()").await;
    // These can do without an index, and without its name.
    tables[6].indexes.push(index("broken", 0, "id / 0"));
    tables[7].indexes[1].name = "moods1".to_owned();
    tables[8].name = Some(Name::new("Other", "t9"));
    let mut stream = copy_together(&config(&db, "sink"), &tables).await;
    db.run("ALTER TABLE t6 ADD CHECK (id < 3)").await;
    change_together(&mut stream, &tables).await;

    tables.retain(|table| stream.report(table).state == TableState::Live);
    assert_eq!(Vec::from_iter(tables.iter().map(|table| table.id)), [1, 7, 8, 9]);
    let all = "TABLE t1 UNION TABLE t7 UNION TABLE t8 UNION TABLE \"Other\".t9";
    assert_eq!(query(&db, all).await, "(2,b) (3,a)");
}
