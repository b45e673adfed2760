//! What a MySQL or MariaDB target must do without transactional DDL.

mod target;

use mysql_async::prelude::Queryable;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use towpath_testkit::Services;

use super::engines::{copied, sink, table, typed};
use super::*;
use crate::databases::{MariaDb, mysql_service};

async fn loaded(engine: &str, tables: &[&Table], rows: &[&str]) -> (MariaDb, ConfigMap, Stream) {
    let db = MariaDb::create().await;
    // MySQL raises the timeout to one second.
    let config = sink(&db.url_with("&sessionVariables=lock_wait_timeout=0"));
    let mut stream = Stream::start_as(engine, &config, tables).await;
    for table in tables {
        stream.load(table, rows).await;
    }
    (db, config, stream)
}

async fn names(db: &MariaDb, column: &str, view: &str) -> String {
    let sql = format!(
        "SELECT GROUP_CONCAT(DISTINCT LOWER({column}) ORDER BY 1) FROM information_schema.{view} \
         WHERE table_schema = DATABASE() AND table_name NOT REGEXP '^_towpath_(sink|journal)'"
    );
    db.text(&sql).await.unwrap()
}

/// Forwards one connection, and returns the number of requests in each of the sink's transactions that stores its position.
async fn count_requests(listener: TcpListener, server: String) -> Vec<usize> {
    let (client, _) = listener.accept().await.unwrap();
    let server = TcpStream::connect(server).await.unwrap();
    let [(mut requests, mut client), (mut answers, mut server)] = [client, server].map(|socket| {
        socket.set_nodelay(true).unwrap();
        socket.into_split()
    });
    let (mut tasks, mut transactions) = (JoinSet::new(), vec![(0, false)]);
    tasks.spawn(async move { tokio::io::copy(&mut answers, &mut client).await });
    while let Ok(header) = requests.read_u32_le().await {
        let mut request = vec![0; (header & 0xff_ffff) as usize];
        requests.read_exact(&mut request).await.unwrap();
        server.write_u32_le(header).await.unwrap();
        server.write_all(&request).await.unwrap();
        let sql = String::from_utf8_lossy(&request);
        // The last request is `COM_QUIT`.
        if sql.contains("FOR UPDATE") || request == [1] {
            transactions.push((0, false));
        }
        let (count, stores_position) = transactions.last_mut().unwrap();
        *count += 1;
        *stores_position |= sql.contains("next_offset =");
    }
    transactions.retain(|(_, stores_position)| *stores_position);
    transactions.into_iter().map(|(count, _)| count).collect()
}

fn numbered_tables(count: u64) -> Vec<Table> {
    Vec::from_iter((1..=count).map(|id| {
        let mut table = table(id, &format!("t{id}"), &["id int!", "a varchar(5)"]);
        table.indexes.push(index("by_a", 2, ""));
        table
    }))
}

async fn load_together(config: &ConfigMap, tables: &[Table]) -> Stream {
    let mut stream = Stream::start_as("mysql", config, &Vec::from_iter(tables)).await;
    for table in tables {
        stream.push_load(table, &["1|a", "2|a", "3|a"]);
    }
    stream.commit().await;
    stream.idle().await;
    stream
}

/// Sends one batch with a transaction for each table.
async fn change_together(stream: &mut Stream, tables: &[Table]) {
    for table in tables {
        stream.change(table, &["-1|NULL", "~2|a", "~3|b", "+4|c"]);
        stream.position += 1;
    }
    stream.commit().await;
}

#[tokio::test]
async fn round_trips_do_not_grow_with_the_number_of_tables() {
    let mut counts = Vec::new();
    // The 201st table has a turn of its own in inspections.
    for count in [1, 201] {
        let db = MariaDb::create().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("{}:{}", db.server.host, db.server.port);
        let address = listener.local_addr().unwrap().to_string();
        let url = db.url_with("&sslMode=DISABLED").replace(&server, &address);
        let mut proxy = JoinSet::new();
        proxy.spawn(count_requests(listener, server));

        let tables = numbered_tables(count);
        let mut stream = load_together(&sink(&url), &tables).await;
        change_together(&mut stream, &tables).await;
        let sql = format!("SELECT GROUP_CONCAT(id, a ORDER BY id) FROM t{count} FORCE INDEX (by_a)");
        assert_eq!(db.text(&sql).await.unwrap(), "2a,3b,4c");
        db.run(&format!("DELETE FROM t{count}")).await;
        stream
            .until(tables.last().unwrap(), |report| report.load == LoadState::Wanted)
            .await;
        stream.task.stop().await;
        counts.push(proxy.join_next().await.unwrap().unwrap());
    }
    assert_eq!(counts[0], counts[1]);
    assert_eq!(counts[0].iter().min(), Some(&2));
}

#[tokio::test]
async fn table_emptied_before_its_first_turn_is_reloaded() {
    let db = MariaDb::create().await;
    let (config, tables) = (sink(&db.url()), numbered_tables(201));
    let mut stream = load_together(&config, &tables).await.successor(&config).await;
    // The first turn is that of the 201st table.
    stream.idle().await;
    db.run("DELETE FROM t1").await;
    stream
        .until(&tables[0], |report| report.load == LoadState::Wanted)
        .await;
}

#[tokio::test]
async fn errors_in_a_request_stop_only_their_tables() {
    let db = MariaDb::create().await;
    let (config, mut tables) = (sink(&db.url()), numbered_tables(9));
    // These cannot be created, loaded and published, and one has more indexes than the server allows.
    tables[1].columns[1] = typed(2, "a decimal(65,39)");
    tables[2].columns[1] = typed(2, "a int");
    db.run("CREATE TABLE t4 (id int)").await;
    tables[4]
        .indexes
        .extend((0..63).map(|number| index(&format!("i{number}"), 2, "")));
    let mut stream = load_together(&config, &tables).await;
    db.run("ALTER TABLE t6 ADD CHECK (id < 4); DELETE FROM t7 WHERE id = 1; DELETE FROM t8 WHERE id > 1")
        .await;
    change_together(&mut stream, &tables).await;

    tables.retain(|table| stream.report(table).state == TableState::Live);
    assert_eq!(Vec::from_iter(tables.iter().map(|table| table.id)), [1, 5, 9]);
    for table in &tables {
        assert_eq!(copied(&config, table).await, ["2|a", "3|b", "4|c"]);
    }
    assert_eq!(db.number("SELECT SUM(id) FROM t8").await, Some(1));
}

#[tokio::test]
async fn migration_within_a_transaction_needs_no_load_and_shows_no_rows_early() {
    let mut table = table(1, "t", &["id varchar(5)!", "a text!", "b bool", "c int"]);
    table.indexes.push(index("by_c", 4, ""));
    let (db, config, mut stream) = loaded("postgresql", &[&table], &["1|a|t|1", "2|b|f|2"]).await;
    stream
        .change(&table, &["+3|NULL|t|3", "~1|=|f|1", "~2|c|t|2"])
        .send()
        .await;
    table.name = Some(Name::new("other", "u"));
    table.columns = vec![
        typed(1, "id varchar(9)!"),
        typed(2, "b text!"),
        typed(3, "a bool"),
    ];
    let added = [
        ("d text", "é'\\"),
        ("e timestamptz", "2040-01-01 00:00:00+00"),
        ("f numeric(3,1)", "1.5"),
    ];
    for (id, (text, fill)) in (5..).zip(added) {
        table.columns.push(Column {
            fill: Some(fill.into()),
            ..typed(id, text)
        });
    }
    table.indexes[1] = index("by_d", 5, "");
    stream
        .define(&[&table], &[])
        .change(&table, &["+4|d|f|NULL|NULL|NULL"])
        .send()
        .await;
    assert_eq!(
        db.text("SELECT GROUP_CONCAT(b ORDER BY id) FROM other_u")
            .await
            .unwrap(),
        "a,b"
    );

    // The successor takes the lock from a task that is in the middle of its transaction.
    let mut stream = stream.successor(&config).await;
    stream.commit().await;
    stream.idle().await;
    let rows = copied(&config, &table).await;
    assert_eq!(
        rows[..3],
        ["1|a|0", "2|c|1", "3|NULL|1"].map(|row| format!("{row}|é'\\|2040-01-01 00:00:00.000000|1.5"))
    );
    assert_eq!(rows[3..], ["4|d|0|NULL|NULL|NULL"]);
    assert_eq!(names(&db, "index_name", "statistics").await, "by_d,primary");
}

#[tokio::test]
async fn reloads_keep_what_users_have_added() {
    let mut table = table(1, "t", &["id varchar(5)!", "a varchar(5)"]);
    let (db, config, mut stream) = loaded("mysql", &[&table], &["a|1", "b|x", "c|3"]).await;
    db.run(
        "CREATE VIEW v AS SELECT id FROM t; ALTER TABLE t ADD size int AS (LENGTH(a)), ADD KEY mine (a); \
        CREATE TRIGGER note BEFORE UPDATE ON t FOR EACH ROW SET @n = 1; CREATE TABLE backup LIKE t",
    )
    .await;
    stream.idle().await;
    stream.live(&table).await;
    let (mut reader, all) = (
        db.writer().await,
        "SELECT GROUP_CONCAT(id, a, size ORDER BY id) FROM t JOIN v USING (id)",
    );
    reader.query_drop("BEGIN; SELECT * FROM t").await.unwrap();
    stream.reload(&mut table, &["A|1", "b|X", "d|4"]).await;
    assert_eq!(
        reader.query_first(all).await.unwrap(),
        Some("a11,bx1,c31".to_owned())
    );
    assert_eq!(db.text(all).await.unwrap(), "A11,bX1,d41");

    (table.columns[1], table.generation) = (typed(2, "b int"), 9);
    stream.define(&[&table], &[]).commit().await;
    reader
        .query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        .await
        .unwrap();
    stream.stage(&table, &["e|55"]).await;
    db.run(advice(&stream.parked(&table).await.fix)).await;
    stream.live(&table).await;
    // A snapshot from before the load must not find the table empty.
    match reader.query_first("SELECT b FROM t").await {
        Ok(found) => assert_eq!(found, Some(55)),
        Err(error) => assert!(error.to_string().contains("please retry"), "{error}"),
    }
    reader.query_drop("COMMIT").await.unwrap();
    assert_eq!(
        db.number("SELECT size FROM t FORCE INDEX (mine) JOIN v USING (id) WHERE b = 55")
            .await,
        Some(2)
    );

    (table.columns[1], table.generation) = (typed(3, "c int"), 10);
    stream.define(&[&table], &[]).commit().await;
    stream.stage(&table, &["f|6"]).await;
    db.run(advice(&stream.parked(&table).await.fix)).await;
    stream.live(&table).await;
    assert_eq!(copied(&config, &table).await, ["f|6"]);
    db.run("RENAME TABLE t TO taken; CREATE TABLE t (id int)").await;
    stream.define(&[], &[1]).commit().await;
    stream.idle().await;
    assert_eq!(names(&db, "table_name", "tables").await, "backup,t,taken,v");
}

#[tokio::test]
async fn swap_waits_until_the_sink_can_see_the_triggers_that_it_would_lose() {
    let services = Services::require(&[mysql_service()]).await.unwrap();
    let db = MariaDb::create_on(&services).await;
    let as_root = async |sql: &str| services.tool(mysql_service(), &["-e", sql]).await.unwrap();
    let user = &db.name;
    as_root(&format!(
        "CREATE USER {user} IDENTIFIED BY 'secret'; \
         GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, DROP ON {user}.* TO {user}"
    ))
    .await;
    let config = sink(&db.url().replace("user=app", &format!("user={user}")));
    let mut table = table(1, "t", &["id int!", "a varchar(5)"]);
    let mut stream = Stream::start_as("mysql", &config, &[&table]).await;
    stream.load(&table, &["1|a"]).await;
    db.run("CREATE TRIGGER note BEFORE UPDATE ON t FOR EACH ROW SET @n = 1")
        .await;

    table.columns[1] = typed(2, "b int");
    table.generation += 1;
    stream.define(&[&table], &[]).commit().await;
    stream.stage(&table, &["2|3"]).await;
    as_root(advice(&stream.parked(&table).await.fix)).await;
    let report = stream
        .until(&table, |report| report.fix.contains("DROP TRIGGER"))
        .await;
    db.run(advice(&report.fix)).await;
    stream.live(&table).await;
    assert_eq!(copied(&config, &table).await, ["2|3"]);
}

#[tokio::test]
async fn swaps_keep_the_values_of_added_columns_or_park() {
    let mut table = table(1, "t", &["id int!", "a int"]);
    let (db, config, mut stream) = loaded("mysql", &[&table], &["1|1", "2|2"]).await;
    db.run("ALTER TABLE t ADD note text; UPDATE t SET note = CONCAT('n', id)")
        .await;
    table.columns = vec![typed(1, "k int!"), typed(2, "a text")];
    stream.reload(&mut table, &["2|b", "3|c"]).await;
    assert_eq!(
        db.text("SELECT GROUP_CONCAT(a, note) FROM t").await.unwrap(),
        "bn2"
    );

    (table.columns[0], table.key, table.indexes, table.generation) =
        (typed(3, "other int!"), vec![3], Vec::new(), 9);
    stream.define(&[&table], &[]).commit().await;
    stream.stage(&table, &["4|d"]).await;
    db.run(advice(&stream.parked(&table).await.fix)).await;
    stream.live(&table).await;
    assert_eq!(copied(&config, &table).await, ["4|d"]);
}

#[tokio::test]
async fn keyless_deletes_match_nulls_and_fractional_times_together() {
    let table = table(1, "t", &["a time(6)", "b int"]);
    let (_db, config, mut stream) = loaded(
        "mysql",
        &[&table],
        &["NULL|NULL", "12:34:56.789012|NULL", "NULL|1"],
    )
    .await;
    stream
        .change(&table, &["-NULL|NULL", "-12:34:56.789012|NULL"])
        .follow(&table)
        .await;
    assert_eq!(copied(&config, &table).await, ["NULL|1"]);
}

#[tokio::test]
async fn locked_table_leaves_its_cohort_and_resumes_without_another_load() {
    let (free, locked) = (table(1, "a", &["id int!"]), table(2, "b", &["id int!"]));
    let (db, config, mut stream) = loaded("mysql", &[&free, &locked], &["1"]).await;
    let [free, locked] = [free, locked].map(|table| Table {
        generation: 1,
        columns: vec![typed(1, "id varchar(3)!")],
        ..table
    });
    let mut reader = db.writer().await;
    reader.query_drop("BEGIN; SELECT * FROM b").await.unwrap();
    stream.define(&[&free, &locked], &[]).commit().await;
    stream.stage(&free, &["x"]).await;
    assert_eq!(db.number("SELECT id FROM a").await, Some(1));
    stream.stage(&locked, &["y"]).await;
    assert!(stream.parked(&locked).await.reason.contains("lock"));
    stream.live(&free).await;
    reader.query_drop("COMMIT").await.unwrap();
    stream.live(&locked).await;
    assert_eq!(copied(&config, &locked).await, ["y"]);
}

#[tokio::test]
async fn changes_that_collide_only_when_merged_need_no_reload() {
    let table = table(1, "t", &["id int!", "a varchar(5)"]);
    let (db, config, mut stream) = loaded("mysql", &[&table], &["1|x", "2|y"]).await;
    db.writer()
        .await
        .query_drop("CREATE UNIQUE INDEX mine ON t (a)")
        .await
        .unwrap();

    stream
        .change(&table, &["~1|spare", "~2|x", "~1|y"])
        .follow(&table)
        .await;

    assert_eq!(copied(&config, &table).await, ["1|y", "2|x"]);
}

#[tokio::test]
async fn dropped_table_is_kept_under_another_name() {
    let (db, mut config, stream) = loaded("mysql", &[&table(1, "b", &["id int!"])], &["1"]).await;
    config.insert("copy.keep.dropped", "true");
    let mut stream = stream.successor(&config).await;
    stream.define(&[], &[1]).commit().await;
    let tables = names(&db, "table_name", "tables").await;
    assert_eq!(tables.replace(char::is_numeric, ""), "b_dropped_");
}

#[tokio::test]
async fn manual_changes_and_lost_state_reload_the_table() {
    let table = table(1, "t", &["id int!", "d decimal(3,1)"]);
    let (db, config, mut stream) = loaded("mysql", &[&table], &["1|1.0"]).await;
    for sql in ["TRUNCATE t", "ALTER TABLE t MODIFY d int", "DROP TABLE t"] {
        db.run(sql).await;
        stream.load(&table, &["1|1.0"]).await;
    }
    for change in ["~2|1.0", "-2|NULL", "+1|1.0", "+3|1.25"] {
        stream.change(&table, &[change]).commit().await;
        stream.load(&table, &["1|1.0"]).await;
    }
    connector(CONFLUENT).alter_offsets(&config, &[]).await.unwrap();
    let mut stream = Stream::start_as("mysql", &config, &[&table]).await;
    stream.load(&table, &["2|2.0"]).await;
    db.run("DROP TABLE _towpath_sink").await;
    skip_time().await;
    stream.task.put(&[]).await.unwrap_err();
    assert!(
        stream
            .task
            .put(&[])
            .await
            .unwrap_err()
            .message()
            .contains("restart the copy")
    );
    stream.successor(&config).await.follow(&table).await;
    assert_eq!(copied(&config, &table).await, ["2|2.0"]);
}

#[tokio::test]
async fn advised_casts_copy_the_columns_that_the_server_rejects() {
    let fraction = format!("1|0.{}", "1".repeat(39));
    for (column, row) in [("a decimal(65,39)", fraction.as_str()), ("a point", "1|\\x00")] {
        let table = table(1, "t", &["id int!", column]);
        let db = MariaDb::create().await;
        let mut config = sink(&db.url());
        let mut stream = Stream::start_as("mysql", &config, &[&table]).await;
        // The decimal's table cannot even be created.
        if column == "a point" {
            stream.stage(&table, &[row]).await;
        }
        let fix = stream.parked(&table).await.fix;
        let rule = fix.split('`').nth(1).expect(&fix).replace("TABLE.COLUMN", "t.a");
        config.insert("copy.casts", rule.as_str());
        stream.successor(&config).await.load(&table, &[row]).await;
        assert_eq!(copied(&config, &table).await, [row]);
    }
}

#[tokio::test]
async fn texts_in_the_stream_do_not_become_sql() {
    let mut odd = table(1, "t`; DO 1; --", &["a`\n  `b\\ int!", "e enum(\\',';)", "n int"]);
    odd.indexes.push(index("`\n  KEY", 2, ""));
    let (db, config, mut stream) = loaded("mysql", &[&odd], &[]).await;
    odd.columns[2] = typed(3, "m int");
    stream.reload(&mut odd, &["1|\\'|1", "2|';|2"]).await;
    assert_eq!(copied(&config, &odd).await, ["1|\\'|1", "2|';|2"]);
    stream.change(&odd, &["+3|';|1+1"]).commit().await;
    assert!(!stream.parked(&odd).await.reason.contains("1+1"));
    for (id, name, column) in [
        (2, "u", "a int,`b`int"),
        (3, "v", "a int(1)unique#)"),
        (4, "_towpath_sink", "a int"),
    ] {
        let table = table(id, name, &[column]);
        stream.define(&[&table], &[]).commit().await;
        stream.parked(&table).await;
    }
    assert_eq!(db.number("SELECT COUNT(*) FROM `t``; DO 1; --`").await, Some(2));
}

#[tokio::test]
async fn advice_prepares_the_server_for_a_user_with_one_database() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    let as_admin = async |sql: &str| {
        services
            .tool(mysql_service(), &["mysql", "-e", sql])
            .await
            .unwrap()
    };
    let db = MariaDb::create_on(&services).await;
    db.run("CREATE TABLE t (id int); CREATE TABLE u (id int); SET GLOBAL max_allowed_packet = 1048576")
        .await;
    as_admin(&format!(
        "CREATE USER sink IDENTIFIED BY 'secret'; GRANT SELECT ON {}.* TO sink",
        db.name
    ))
    .await;
    let mut config = sink(&db.url().replace("user=app", "user=sink"));
    config.insert("copy.check.tables", r#"[["public", "u"]]"#);
    let messages = validate(&config).await;
    assert_eq!(messages.len(), 2, "{messages:?}");
    for message in &messages {
        as_admin(advice(message)).await;
    }
    assert_eq!(validate(&config).await, [""; 0]);

    let mut table = table(1, "t", &["id date!", "b longblob"]);
    let mut stream = Stream::start_as("mysql", &config, &[&table]).await;
    let large = format!("0000-00-00|\\x{}", "ff".repeat(1 << 20));
    for _ in ["max_allowed_packet", "RENAME TABLE"] {
        stream.stage(&table, &[&large]).await;
        as_admin(advice(&stream.parked(&table).await.fix)).await;
        stream.idle().await;
    }
    stream.live(&table).await;
    assert_eq!(db.number("SELECT LENGTH(b) FROM t").await, Some(1 << 20));
    db.run("INSERT INTO t_old VALUES (1); INSERT INTO u_old SELECT * FROM t_old")
        .await;

    as_admin("SET GLOBAL read_only = 1").await;
    assert!(validate(&config).await.concat().contains("read-only"));
    skip_time().await;
    let error = stream.task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Retriable && error.message().contains("read-only"),
        "{error}"
    );
    as_admin("SET GLOBAL read_only = 0").await;
    table.indexes.push(index("by_b", 2, ""));
    stream.reload(&mut table, &["0000-00-00|NULL"]).await;
    assert_eq!(copied(&config, &table).await, ["0000-00-00|NULL"]);
    assert_eq!(names(&db, "index_name", "statistics").await, "by_b,primary");
}
