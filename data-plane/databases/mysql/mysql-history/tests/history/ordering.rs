//! Tests which records a recovery applies.

use serde_json::{Value as Json, json};
use towpath_mysql_wire::Flavor;

use crate::support::{History, apply, at, record, snapshot_start};

const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

async fn is_applied(flavor: Flavor, position: &Json, offset: &Json) -> bool {
    let history = History::new(flavor, &[]);
    history.write(&[snapshot_start(at(4)), record(position, "CREATE TABLE t (a INT)")]);
    !history
        .summary(&history.recover(offset).await.unwrap())
        .is_empty()
}

fn with(mut position: Json, key: &str, value: impl Into<Json>) -> Json {
    position[key] = value.into();
    position
}

#[tokio::test]
async fn history_without_gtids_is_ordered_by_binlog_file_and_position() {
    let file = |name: &str, pos: u64| json!({"file": name, "pos": pos});
    let server = |pos, id: u32, time: u32| with(with(at(pos), "server_id", id), "ts_sec", time);
    for (position, offset, expected) in [
        (at(100), at(100), true),
        (at(101), at(100), false),
        (at(5_000_000_000), at(100), false),
        (file("log.999999", 900), file("log.1000000", 4), true),
        (file("log.000002", 4), at(900), false),
        (file("old.000009", 900), at(100), true),
        (server(900, 1, 10), server(100, 2, 10), true),
        (server(50, 1, 11), server(100, 2, 10), false),
        (with(at(50), "gtids", format!("{UUID}:1")), at(100), true),
    ] {
        assert_eq!(
            is_applied(Flavor::MySql, &position, &offset).await,
            expected,
            "{position} at {offset}"
        );
    }
}

#[tokio::test]
async fn gtids_take_precedence_over_files() {
    let mysql = |pos, range| with(at(pos), "gtids", format!("{UUID}:{range}"));
    let maria = |pos, set: &str| with(at(pos), "gtids", set);
    let completed = |position| with(position, "towpath_completed", true);
    for (flavor, position, offset, expected) in [
        (Flavor::MySql, mysql(900, "1-4"), mysql(100, "1-5"), true),
        (Flavor::MySql, mysql(50, "1-6"), mysql(100, "1-5"), false),
        (Flavor::MySql, mysql(50, "1-4"), mysql(100, "1-3:5-9"), false),
        (Flavor::MySql, at(900), mysql(100, "1-5"), true),
        // Debezium records the set from before the statement.
        (Flavor::MySql, mysql(200, "1-5"), mysql(100, "1-5"), false),
        (
            Flavor::MySql,
            completed(mysql(200, "1-5")),
            mysql(100, "1-5"),
            true,
        ),
        (
            Flavor::MySql,
            with(mysql(200, "1-5"), "snapshot", "INITIAL"),
            mysql(100, "1-5"),
            true,
        ),
        (
            Flavor::MySql,
            mysql(50, "1-5"),
            with(mysql(100, "1-5"), "snapshot", true),
            false,
        ),
        (
            Flavor::MariaDb,
            maria(900, "0-1-4"),
            maria(100, "0-2-5,1-1-1"),
            true,
        ),
        (Flavor::MariaDb, maria(50, "0-1-6"), maria(100, "0-2-5"), false),
        (
            Flavor::MariaDb,
            maria(50, "0-1-4,9-9-7"),
            maria(100, "0-1-5"),
            true,
        ),
    ] {
        assert_eq!(
            is_applied(flavor, &position, &offset).await,
            expected,
            "{position} at {offset}"
        );
    }
}

#[tokio::test]
async fn ddl_from_an_excluded_gtid_source_is_ordered_by_the_full_gtid_set() {
    // The history's scope does not admit the source `9-9`.
    let offset = with(at(100), "gtids", "0-1-5,9-9-7");
    for (gtids, expected) in [
        ("0-1-5,9-9-7", true),
        ("0-1-5,9-9-8", false),
        ("0-1-4,9-9-8", true),
    ] {
        let position = with(with(at(100), "gtids", gtids), "towpath_completed", true);
        assert_eq!(
            is_applied(Flavor::MariaDb, &position, &offset).await,
            expected,
            "{gtids}"
        );
    }
}

#[tokio::test]
async fn ddl_at_the_offset_is_applied_once_even_if_replayed() {
    const SWAP: &str = "RENAME TABLE a TO c, b TO a, c TO b";
    let position = |pos, sequence: u32| with(at(pos), "gtids", format!("0-1-{sequence}"));
    let history = History::new(Flavor::MariaDb, &[]);
    history.write(&[snapshot_start(position(4, 1))]);
    let mut schemas = history.recover(&position(4, 1)).await.unwrap();
    apply(&mut schemas, "CREATE TABLE a (x INT)", &position(100, 1)).await;
    apply(&mut schemas, "CREATE TABLE b (y INT)", &position(200, 2)).await;
    apply(&mut schemas, SWAP, &position(300, 3)).await;

    let mut by_file = history.recover(&position(300, 3)).await.unwrap();
    assert_eq!(history.summary(&by_file), "a(y) b(x)");
    let mut by_gtid = history.recover(&position(300, 3)).await.unwrap();
    let after = with(position(400, 4), "towpath_completed", true);
    assert_eq!(apply(&mut by_gtid, SWAP, &after).await.changes.len(), 3);
    assert_eq!(history.summary(&by_gtid), "a(y) b(x)");
    assert_eq!(
        history.summary(&history.recover(&after).await.unwrap()),
        "a(y) b(x)"
    );
    apply(&mut by_gtid, SWAP, &position(500, 5)).await;
    assert_eq!(history.summary(&by_gtid), "a(x) b(y)");
    apply(&mut by_file, "ALTER TABLE a ADD z INT", &position(500, 4)).await;
    assert_eq!(history.summary(&by_file), "a(y,z) b(x)");
}

#[tokio::test]
async fn an_incomplete_history_is_not_used_until_a_later_snapshot_replaces_it() {
    let history = History::new(Flavor::MySql, &[]);
    let start = snapshot_start(at(4)).to_string();
    let table = |name| record(&at(50), &format!("CREATE TABLE {name} (a INT)")).to_string();
    let interrupted = with(snapshot_start(at(4)), "towpathFollowing", 2).to_string();
    for mut lines in [
        vec![],
        vec![table("t")],
        vec![start.replace("\"db\"", "\"other\""), table("t")],
        vec![
            start.clone(),
            r#"{"source":{"server":"db"},"posi"#.to_owned(),
            table("t"),
        ],
        vec![interrupted, table("t")],
    ] {
        history.write(&lines);
        assert!(history.recover(&at(100)).await.is_none(), "{lines:?}");
        lines.extend([start.clone(), "not a record".to_owned(), table("u")]);
        history.write(&lines);
        assert_eq!(history.summary(&history.recover(&at(100)).await.unwrap()), "u(a)");
    }
}
