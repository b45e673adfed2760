//! Tests the row reader of `kcctl verify`, and the task's repairs.

use towpath_connect::verify::{Repair, RowReader};
use towpath_testkit::cdc::{assert_reads_as_snapshot, scan_all};

use crate::support::{Database, TABLE, connector, flavors, lines, resume_position};

async fn reader(database: &Database) -> Box<dyn RowReader> {
    let reader = connector(database.flavor).row_reader(&database.config).await;
    reader.unwrap().unwrap()
}

#[tokio::test]
async fn reader_returns_the_rows_of_the_snapshot_and_finds_them_by_their_record_keys() {
    let table = "CREATE TABLE t (a varchar(9), b varbinary(9), c datetime(6), d decimal(12, 9), e date, \
                 f bigint unsigned, secret varchar(9), PRIMARY KEY (a, b, c, d, e, f))";
    let row = |a: &str| {
        format!(
            "({a}, X'00ff27', '1969-12-31 23:59:59.000001', -0.000000012, '2024-02-29', 18446744073709551615, 'x')"
        )
    };
    for flavor in flavors().await {
        let sql = format!(
            "{table}; INSERT INTO t VALUES {}, {}",
            row("''"),
            row(r"'it''s \\'")
        );
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[
            ("column.mask.with.3.chars", "@.t.secret"),
            ("bigint.unsigned.handling.mode", "long"),
        ]);
        let mut task = database.start(None).await;
        let snapshot = database.catch_up(&mut task).await;
        assert_eq!(snapshot.len(), 2);
        let name = format!("{}.t", database.name);
        assert_reads_as_snapshot(&mut *reader(&database).await, &name, &snapshot).await;
        task.stop().await;
    }
}

#[tokio::test]
async fn scan_needs_a_unique_key_and_returns_each_row_once() {
    for flavor in flavors().await {
        let rows = Vec::from_iter((1..=3000).map(|id| format!("({id}, 0)"))).join(",");
        let sql = format!(
            "CREATE TABLE t (id int NOT NULL UNIQUE, v int); INSERT INTO t VALUES {rows}; \
             CREATE TABLE u (id int PRIMARY KEY, v int NOT NULL)"
        );
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[("message.key.columns", "@.u:v")]);
        let mut reader = reader(&database).await;
        let error = reader.open(&format!("{}.u", database.name)).await.unwrap_err();
        assert!(
            error.message().contains("no index makes its key (v) unique"),
            "{error}"
        );
        let rows = scan_all(&mut *reader, &format!("{}.t", database.name)).await;
        let keys = rows.into_iter().map(|row| row.key);
        assert!(keys.eq((1..=3000).map(|id| vec![id.to_string()])));
    }
}

#[tokio::test]
async fn offset_of_an_idle_task_reaches_the_end_of_a_new_binlog_file() {
    for flavor in flavors().await {
        let mut database = Database::private(flavor, "", TABLE).await;
        let mut task = database.start_streaming().await;
        let mut reader = reader(&database).await;
        database
            .sql("INSERT INTO t VALUES (1, 0); FLUSH BINARY LOGS")
            .await;
        let position = reader.position().await.unwrap();
        let offset = task.offset.clone().unwrap();
        assert!(reader.lag(&offset, &position).unwrap().is_some());
        if offset.get("gtids").is_some() {
            let of_old_primary = offset.with("file", "a-longer-name-on-the-old-primary.999999");
            assert!(reader.lag(&of_old_primary, &position).unwrap().is_some());
        }
        assert_eq!(
            lines(&task.pass_position(&mut *reader).await),
            [r#"t c {"id":1,"v":0}"#]
        );
        // Without GTIDs, only the file and the position can show this.
        let end = database.log_end().await;
        task.stream_until(|offset| resume_position(offset) >= end).await;
        task.stop().await;
    }
}

#[tokio::test]
async fn repair_follows_earlier_changes_and_deletes_a_key_that_differs_only_in_case() {
    let sql = "CREATE TABLE t (id varchar(9) COLLATE utf8mb4_general_ci PRIMARY KEY, v int NOT NULL); \
               INSERT INTO t VALUES ('a', 0), ('b', 0)";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, sql).await;
        database.set(&[("max.batch.size", "2")]);
        let mut task = database.start_streaming().await;
        database.sql("UPDATE t SET v = 5 WHERE id = 'a'").await;
        for (table, keys, deletes) in [
            ("gone", ["a", "b"], true),
            ("t", ["a", "x"], false),
            ("t", ["b", "B"], true),
        ] {
            let repair = Repair {
                table: format!("{}.{table}", database.name),
                keys: keys.map(|key| vec![key.to_owned()]).into(),
                deletes,
            };
            task.repair(repair).unwrap();
        }
        let expected = [
            r#"t u {"id":"a","v":5}"#,
            r#"t r {"id":"a","v":5}"#,
            r#"t d {"id":"B"}"#,
            r#"t tombstone {"id":"B"}"#,
            r#"t r {"id":"b","v":0}"#,
        ];
        assert_eq!(lines(&task.take(5).await), expected);
        task.stop().await;
    }
}

#[tokio::test]
async fn reader_reports_hidden_tables_until_the_advised_grant_and_doubts_dates_in_year_zero() {
    for flavor in flavors().await {
        let sql = "CREATE TABLE t (id int PRIMARY KEY, early date, late date); CREATE TABLE u LIKE t; \
                   INSERT INTO t VALUES (1, '0000-02-03', '2000-02-03'); CREATE USER @ IDENTIFIED BY 'p'; \
                   GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO @; GRANT SELECT ON t TO @";
        let mut database = Database::create(flavor, sql).await;
        database.set(&[("database.user", "@"), ("database.password", "p")]);
        let own = |table: &str| format!("{}.{table}", database.name);
        let topics = ["t", "u", "t.dlq"].map(|table| format!("db.{}", own(table)));
        let withheld = serde_json::json!({ own("w"): {} }).to_string();
        let offset = towpath_connect::OffsetMap::new().with("towpath_withheld_tables", withheld.as_str());
        let seen = reader(&database)
            .await
            .hidden_tables(&topics, Some(&offset))
            .await
            .unwrap();
        assert_eq!(
            Vec::from_iter(seen.into_iter().map(|(name, _)| name)),
            ["*", "u", "w"].map(own)
        );
        for (list, table) in [("@.t,@.u", "u"), ("", "*")] {
            database.set(&[("table.include.list", list)]);
            let hidden = reader(&database).await.hidden_tables(&[], None).await.unwrap();
            let [(name, reason)] = &hidden[..] else {
                panic!("{hidden:?}")
            };
            assert_eq!(*name, format!("{}.{table}", database.name));
            let (grant, _) = reason.split_once("run `").unwrap().1.split_once(";`").unwrap();
            database.connect().await.query(grant).await.unwrap();
            let mut granted = reader(&database).await;
            assert_eq!(granted.hidden_tables(&topics, None).await.unwrap(), []);
            assert_eq!(granted.tables().await.unwrap().len(), 2);
        }

        let name = format!("{}.t", database.name);
        for (mode, expected) in [("convert", &["early"][..]), ("string", &[])] {
            database.set(&[("lossy.type.handling.mode", mode)]);
            let mut reader = reader(&database).await;
            scan_all(&mut *reader, &name).await;
            let doubted = reader.doubts(&name).into_iter().filter_map(|doubt| doubt.column);
            assert_eq!(Vec::from_iter(doubted), expected);
        }
    }
}

#[tokio::test]
async fn example_row_of_an_empty_table_has_no_zero_date() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, a date, b datetime, c timestamp NULL)";
    let mut database = Database::create(towpath_mysql_wire::Flavor::MariaDb, sql).await;
    database.set(&[("lossy.type.handling.mode", "string")]);
    let table = reader(&database)
        .await
        .open(&format!("{}.t", database.name))
        .await
        .unwrap();
    let row = crate::support::to_json(&table.writes[0].value)["after"].take();
    for column in ["a", "b", "c"] {
        assert_eq!(
            database
                .sql(&format!("SELECT to_days({}) > 0", row[column]))
                .await,
            ["1"],
            "{row}"
        );
    }
}
