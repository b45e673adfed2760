//! Tests a replication session that receives every type of message.

use towpath_postgres_wire::{Cell, Connection, Lsn, Message, Received, ReplicationReader, Tuple};
use towpath_testkit::wait_until;

use crate::database::{self, DEADLINE, open, shared, value};

const TABLES: &str = "CREATE TYPE mood AS ENUM ('ok'); \
    CREATE TABLE t (id int PRIMARY KEY, m mood, big varchar(9000)); ALTER TABLE t ALTER big SET STORAGE EXTERNAL; \
    CREATE TABLE f (a int); ALTER TABLE f REPLICA IDENTITY FULL; CREATE PUBLICATION p FOR ALL TABLES";
const CHANGES: &str = "INSERT INTO t VALUES (1, NULL, repeat('x', 8000)); UPDATE t SET m = 'ok'; \
    UPDATE t SET id = 2, big = ''; DELETE FROM t; INSERT INTO f VALUES (1); UPDATE f SET a = 2; TRUNCATE t, f; \
    SELECT pg_logical_emit_message(true, 'inside', 'a')";

async fn next(reader: &mut ReplicationReader) -> Received {
    loop {
        match reader.try_next().unwrap() {
            Some(received) => return received,
            None => tokio::time::timeout(DEADLINE, reader.fill())
                .await
                .unwrap()
                .unwrap(),
        }
    }
}

fn cells(tuple: &Tuple) -> String {
    let cells = tuple.cells().map(|cell| match cell {
        Cell::Null => "null".to_owned(),
        Cell::Unchanged => "unchanged".to_owned(),
        Cell::Text(text) => String::from_utf8_lossy(&text[..text.len().min(3)]).into_owned(),
    });
    cells.collect::<Vec<_>>().join(",")
}

fn summary(message: &Message) -> String {
    match message {
        Message::Begin { .. } => "begin".to_owned(),
        Message::Commit { .. } => "commit".to_owned(),
        Message::Origin { lsn, .. } => format!("origin {lsn}"),
        Message::Type { .. } => "type".to_owned(),
        Message::Relation(table) => {
            let columns = table.columns.iter();
            let columns = columns
                .map(|column| format!(" {}:{}:{}", column.name, column.type_modifier, column.is_identity));
            let identity = char::from(table.replica_identity);
            format!(
                "{}.{} {identity}{}",
                table.schema,
                table.name,
                columns.collect::<String>()
            )
        }
        Message::Insert { new, .. } => format!("insert {}", cells(new)),
        Message::Update {
            old,
            is_old_full,
            new,
            ..
        } => {
            format!(
                "update {} {is_old_full} {}",
                old.as_ref().map_or("-".to_owned(), cells),
                cells(new)
            )
        }
        Message::Delete { old, .. } => format!("delete {}", cells(old)),
        Message::Truncate { relations } => format!("truncate {}", relations.len()),
        Message::Logical {
            is_transactional,
            prefix,
            content,
        } => format!("message {is_transactional} {prefix} {content:?}"),
    }
}

/// Reads two transactions. Returns their messages, without repeated definitions, and the end of the second.
async fn read_changes(reader: &mut ReplicationReader) -> (Vec<String>, Lsn) {
    let (mut seen, mut commit_lsn, mut commits) = (Vec::new(), Lsn(0), 0);
    loop {
        let Received::Data { message, .. } = next(reader).await else {
            continue;
        };
        let text = summary(&message);
        // Servers before 15 also send the transactions that change no published table.
        if text == "commit" && seen.pop_if(|last| *last == "begin").is_some() {
            continue;
        }
        if !matches!(message, Message::Relation(_) | Message::Type { .. }) || !seen.contains(&text) {
            seen.push(text);
        }
        match message {
            Message::Begin { final_lsn, time, xid } => {
                assert!((time / 1000 - towpath_clock::now_ms()).abs() < 600_000 && xid > 0);
                commit_lsn = final_lsn;
            }
            Message::Commit { end_lsn, .. } if commits == 1 => {
                assert!(end_lsn > commit_lsn);
                return (seen, end_lsn);
            }
            Message::Commit { .. } => commits += 1,
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_session_receives_every_message_type_and_advances_the_slot() {
    let name = database::create("stream").await;
    let settings = shared(&[("dbname", &name)]).await;
    let mut sql = open(&[("dbname", &name)]).await;
    sql.query(TABLES).await.unwrap();
    let mut replication = Connection::open_replication(&settings).await.unwrap();
    replication
        .query(&format!("CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput"))
        .await
        .unwrap();
    for statement in [
        CHANGES,
        "SELECT pg_logical_emit_message(false, 'outside', 'b')",
        &format!(
            "SELECT pg_replication_origin_create('{name}'), pg_replication_origin_session_setup('{name}')"
        ),
        "SELECT pg_replication_origin_xact_setup('A/B', now()); INSERT INTO f VALUES (3)",
        &format!("SELECT pg_replication_origin_session_reset(), pg_replication_origin_drop('{name}')"),
    ] {
        sql.query(statement).await.unwrap();
    }
    let has_messages = replication.server_version() >= 140_000;
    let option = if has_messages { ", messages 'true'" } else { "" };
    let start = format!(
        "START_REPLICATION SLOT {name} LOGICAL 0/0 (proto_version '1', publication_names 'p'{option})"
    );
    let (mut reader, mut writer) = replication.start_replication(&start).await.unwrap();
    let (seen, end) = read_changes(&mut reader).await;
    let expected = "begin|type|public.t d id:-1:true m:-1:false big:9004:false|insert 1,null,xxx|\
        update - false 1,ok,unchanged|update 1,null,null false 2,ok,|delete 2,null,null|public.f f a:-1:true|insert 1|\
        update 1 true 2|truncate 2|message true inside b\"a\"|commit|message false outside b\"b\"|\
        begin|origin A/B|insert 3|commit";
    let is_sent = |text: &&str| has_messages || !text.starts_with("message");
    assert_eq!(seen, Vec::from_iter(expected.split('|').filter(is_sent)));

    let second = Connection::open_replication(&settings).await.unwrap();
    let error = second.start_replication(&start).await.unwrap_err();
    assert_eq!((error.code(), error.is_transient()), (Some("55006"), true));

    writer.send(end, Lsn(0), true).await.unwrap();
    while !matches!(next(&mut reader).await, Received::Keepalive { wal_end, .. } if wal_end >= end) {}
    writer.send(Lsn(end.0 + 1), end, false).await.unwrap();
    writer.close().await;
    reader.wait_closed().await;
    let slot = format!("FROM pg_replication_slots WHERE slot_name = '{name}'");
    let state = value(
        &mut sql,
        &format!("SELECT active || ' ' || confirmed_flush_lsn {slot}"),
    )
    .await;
    assert_eq!(state, format!("false {end}"));

    let again = Connection::open_replication(&settings).await.unwrap();
    let (mut reader, _writer) = again.start_replication(&start).await.unwrap();
    sql.query(&format!("SELECT pg_terminate_backend(active_pid) {slot}"))
        .await
        .unwrap();
    let error = loop {
        match reader.try_next() {
            Ok(Some(_)) => {}
            Ok(None) => reader.fill().await.unwrap(),
            Err(error) => break error,
        }
    };
    assert_eq!((error.code(), error.is_transient()), (Some("57P01"), true));
    let drop_slot = format!("SELECT pg_drop_replication_slot('{name}')");
    let dropped = || async { open(&[]).await.query(&drop_slot).await };
    wait_until("the slot to be released", DEADLINE, dropped)
        .await
        .unwrap();
}
