//! Checks the decoder against the events that real servers write.

use towpath_mysql_wire::{Body, Cell, Connection, Event, column_type, decompress_column};

use crate::server::{Server, images, run, value};

/// A column, a value, and the type and metadata in the table map.
const COLUMNS: [(&str, &str, u8, u16); 22] = [
    ("TINYINT", "1", column_type::TINY, 0),
    ("SMALLINT", "1", column_type::SHORT, 0),
    ("MEDIUMINT", "1", column_type::INT24, 0),
    ("INT", "1", column_type::LONG, 0),
    ("BIGINT", "1", column_type::LONGLONG, 0),
    ("FLOAT", "1", column_type::FLOAT, 4),
    ("DOUBLE", "1", column_type::DOUBLE, 8),
    ("DECIMAL(30, 11)", "1", column_type::NEWDECIMAL, 30 << 8 | 11),
    ("BIT(19)", "1", column_type::BIT, 2 << 8 | 3),
    ("YEAR", "2001", column_type::YEAR, 0),
    ("DATE", "'2001-02-03'", column_type::DATE, 0),
    ("TIME(1)", "'04:05'", column_type::TIME2, 1),
    ("DATETIME(6)", "'2001-02-03'", column_type::DATETIME2, 6),
    ("TIMESTAMP(3) NULL", "'2001-02-03'", column_type::TIMESTAMP2, 3),
    ("CHAR(5)", "'a'", column_type::STRING, 20),
    ("CHAR(200)", "'a'", column_type::STRING, 800),
    ("VARCHAR(64)", "'a'", column_type::VARCHAR, 256),
    ("ENUM('a')", "'a'", column_type::ENUM, 1),
    (
        "SET('a','b','c','d','e','f','g','h','i')",
        "'a'",
        column_type::SET,
        2,
    ),
    ("MEDIUMTEXT", "'a'", column_type::BLOB, 3),
    ("POINT", "POINT(1, 2)", column_type::GEOMETRY, 4),
    ("VARBINARY(255)", "'end'", column_type::VARCHAR, 255),
];

fn has_query(events: &[Event], text: &str) -> bool {
    events
        .iter()
        .any(|event| matches!(&event.body, Body::Query { sql, .. } if sql.contains(text)))
}

pub(crate) async fn on_both(server: &Server, connection: &mut Connection) {
    run(
        connection,
        "CREATE DATABASE wire; USE wire; SET GLOBAL binlog_row_metadata = FULL",
    )
    .await;
    column_types(server, connection).await;
    statements(server, connection).await;

    let script = "CREATE TABLE t (k CHAR(1) PRIMARY KEY, a LONGTEXT, b CHAR(1)); INSERT INTO t VALUES ('k', NULL, 'b'); \
        SET binlog_row_image = MINIMAL; UPDATE t SET b = NULL; DELETE FROM t; SET binlog_row_image = FULL; \
        XA START 'x'; INSERT INTO t VALUES ('l', REPEAT('x', 17000000), 'b'); XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'";
    let events = server.record(connection, script).await;
    let expected = [
        "Write k null b",
        "Update k absent absent",
        "Update absent absent null",
        "Delete k absent absent",
        "Write l 17000000 bytes b",
    ];
    assert_eq!(images(&events), expected);
    assert!(
        events.iter().any(|event| matches!(event.body, Body::XaPrepare)) && has_query(&events, "XA COMMIT")
    );
    let rows = connection.query("SELECT a, b FROM t").await.unwrap();
    assert_eq!(
        (rows[0].text(0).unwrap().len(), rows[0].text(1)),
        (17_000_000, Some("b"))
    );

    // Each change of the setting starts a new file.
    let script = "SET GLOBAL binlog_checksum = NONE; INSERT INTO t (k) VALUES ('m')";
    assert_eq!(
        images(&server.record(connection, script).await),
        ["Write m null null"]
    );
    let script = "SET GLOBAL binlog_checksum = CRC32; DELETE FROM t WHERE k = 'm'";
    assert_eq!(
        images(&server.record(connection, script).await),
        ["Delete m null null"]
    );
}

async fn column_types(server: &Server, connection: &mut Connection) {
    let columns = COLUMNS
        .iter()
        .enumerate()
        .map(|(index, column)| format!("c{index} {}", column.0));
    let script = format!(
        "CREATE TABLE typed ({}); INSERT INTO typed VALUES ({})",
        columns.collect::<Vec<_>>().join(", "),
        COLUMNS.map(|column| column.1).join(", ")
    );
    let events = server.record(connection, &script).await;
    let map = events.iter().find_map(|event| match &event.body {
        Body::TableMap(map) => Some(map),
        _ => None,
    });
    let map = map.unwrap();
    let logged: Vec<_> = map
        .columns
        .iter()
        .map(|column| (column.kind, column.metadata))
        .collect();
    assert_eq!(logged, COLUMNS.map(|column| (column.2, column.3)));
    assert_eq!(
        (&*map.database, &*map.table, &*map.names.as_ref().unwrap()[21]),
        ("wire", "typed", "c21")
    );
    assert!(matches!(&images(&events)[..], [only] if only.ends_with(" end")));
}

async fn statements(server: &Server, connection: &mut Connection) {
    // The server takes the two bytes of `é` for two characters of latin1.
    let script = "SET NAMES latin1, sql_mode = 'ANSI_QUOTES', auto_increment_increment = 2, collation_server = latin2_bin; \
        CREATE TABLE named (a INT COMMENT 'é'); SET NAMES utf8mb4, sql_mode = DEFAULT";
    let events = server.record(connection, script).await;
    let Body::Query {
        database,
        sql,
        sql_mode,
        server_collation,
        thread,
        ..
    } = &events.iter().rfind(|event| event.position != 0).unwrap().body
    else {
        panic!("{events:?}");
    };
    assert_eq!(
        (&**database, &**sql),
        ("wire", "CREATE TABLE named (a INT COMMENT 'Ã©')")
    );
    assert_eq!((*sql_mode, *server_collation), (4, Some(77)));
    assert_eq!(
        thread.to_string(),
        value(connection, "SELECT CONNECTION_ID()").await
    );
}

pub(crate) async fn on_mysql(server: &Server, connection: &mut Connection) {
    let script = "CREATE TABLE documents (k CHAR(1) PRIMARY KEY, a JSON, b JSON, c JSON); \
        INSERT INTO documents VALUES ('k', NULL, JSON_OBJECT('n', 1, 't', REPEAT('x', 99)), 'true'); \
        SET binlog_row_value_options = PARTIAL_JSON; UPDATE documents SET b = JSON_SET(b, '$.n', 2); \
        SET binlog_row_image = MINIMAL; UPDATE documents SET b = JSON_SET(b, '$.n', 3), c = 'false'; \
        SET binlog_row_image = FULL";
    let lines = images(&server.record(connection, script).await);
    assert_eq!(
        [&lines[2], &lines[4]],
        [
            "Update k null diff unchanged",
            r"Update absent absent diff \x04\x02"
        ]
    );

    let script = "SET binlog_transaction_compression = ON, binlog_rows_query_log_events = ON; BEGIN; \
        INSERT INTO t VALUES ('n', REPEAT('x', 900000), 'b'); INSERT INTO t VALUES ('o', 'a', 'b'); COMMIT; \
        DELETE FROM t WHERE k = 'n'; SET binlog_transaction_compression = OFF";
    let events = server.record(connection, script).await;
    assert_eq!(
        images(&events),
        ["Write n 900000 bytes b", "Write o a b", "Delete n 900000 bytes b"]
    );
    let nested: Vec<&Body> = events
        .iter()
        .filter(|event| event.is_nested)
        .map(|event| &event.body)
        .collect();
    assert!(
        matches!(nested[..], [Body::Query { .. }, Body::RowsQuery(sql), .., Body::Xid] if sql.starts_with("INSERT"))
    );
}

pub(crate) async fn on_mariadb(server: &Server, connection: &mut Connection) {
    let script = "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10; \
        CREATE TABLE packed (a TEXT, b CHAR(1)); INSERT INTO packed VALUES (REPEAT('x', 500), 'b'); \
        UPDATE packed SET b = 'c'; DELETE FROM packed; SET GLOBAL log_bin_compress = OFF";
    let events = server.record(connection, script).await;
    let expected = [
        "Write 500 bytes b",
        "Update 500 bytes b",
        "Update 500 bytes c",
        "Delete 500 bytes c",
    ];
    assert_eq!(images(&events), expected);
    assert!(has_query(&events, "CREATE TABLE packed"));
    assert!(
        events
            .iter()
            .any(|event| matches!(&event.body, Body::RowsQuery(sql) if sql == "DELETE FROM packed"))
    );

    let script = "CREATE TABLE columns (a TEXT COMPRESSED, b VARCHAR(900) COMPRESSED, c VARBINARY(254) COMPRESSED); \
        INSERT INTO columns VALUES (REPEAT('x', 500), REPEAT('y', 500), 'z'); \
        SET GLOBAL mysql56_temporal_format = OFF; CREATE TABLE old (a DATETIME(3)); INSERT INTO old VALUES (NOW())";
    let events = server.record(connection, script).await;
    let mut changes = events.into_iter().filter_map(|event| match event.body {
        Body::Rows(rows) => Some(rows),
        _ => None,
    });
    let image = changes.next().unwrap().next_image().unwrap().unwrap();
    for (cell, expected) in image
        .cells()
        .zip(["x".repeat(500), "y".repeat(500), "z".to_owned()])
    {
        assert!(
            matches!(cell, Cell::Value(bytes) if decompress_column(bytes).unwrap() == expected.as_bytes())
        );
    }
    let error = changes.next().unwrap().next_image().unwrap_err();
    assert!(error.to_string().contains("mysql56_temporal_format"), "{error}");
}
