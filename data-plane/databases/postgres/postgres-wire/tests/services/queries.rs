//! Tests queries, session settings, timeouts and errors.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use towpath_connect::ConnectorError;
use towpath_connect::error::ErrorKind;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_postgres_wire::{Cell, Connection, Fetched, quote_literal};
use towpath_testkit::{Service, Services, wait_until};

use crate::database::{self, DEADLINE, open, shared, value};

#[tokio::test]
async fn several_statements_return_all_their_rows() {
    let mut connection = open(&[]).await;
    let odd = "a'b\\c\"é";
    let sql = format!(
        "SELECT 1; SET work_mem = '5MB'; SELECT {} AS {}, NULL AS b, '' AS c",
        quote_literal(odd),
        quote_identifier(odd)
    );
    let rows = connection.query(&sql).await.unwrap();
    assert_eq!(rows.len(), 2);
    assert_eq!(
        rows[1].cells().collect::<Vec<_>>(),
        [Cell::Text(odd.as_bytes()), Cell::Null, Cell::Text(b"")]
    );
    assert_eq!((rows[1].len(), rows[1].text(1), rows[1].text(3)), (3, None, None));
    assert_eq!(connection.column_names(), [odd, "b", "c"]);
    assert!(connection.query("").await.unwrap().is_empty());
    let version = value(&mut connection, "SHOW server_version_num").await;
    assert_eq!(connection.server_version().to_string(), version);
    connection.close().await;
}

#[tokio::test]
async fn required_output_formats_override_options_and_initial_statements() {
    let overrides = [
        (
            "options",
            "-c DateStyle=German -c statement_timeout=50000 -c bytea_output=escape",
        ),
        (
            "initial.statements",
            "SET TimeZone = 'Asia/Tokyo'; SET my.mark = 'a;;b'",
        ),
        ("ApplicationName", "tester"),
    ];
    let sql = "SELECT concat_ws('|', '2020-01-02 03:04Z'::timestamptz, 'a'::bytea, current_setting('statement_timeout'), \
               current_setting('application_name'), current_setting('my.mark', true))";
    let expected = "2020-01-02 03:04:00+00|\\x61|0|tester";
    assert_eq!(
        value(&mut open(&overrides).await, sql).await,
        format!("{expected}|a;b")
    );
    let mut replication = Connection::open_replication(&shared(&overrides).await)
        .await
        .unwrap();
    assert_eq!(value(&mut replication, sql).await, expected);

    let error = Connection::open(&shared(&[("initial.statements", "SELEC")]).await)
        .await
        .unwrap_err();
    assert_eq!(
        (error.key(), error.code()),
        (Some("database.initial.statements"), Some("42601"))
    );
}

#[tokio::test]
async fn a_large_result_is_streamed_in_bounded_portions() {
    let mut connection = open(&[]).await;
    let sql =
        "SELECT n, repeat('x', CASE n WHEN 500 THEN 3000000 ELSE 100 END) FROM generate_series(1, 30000) n";
    connection.start_query(sql).await.unwrap();
    let (mut count, mut since_fill) = (0, 0);
    loop {
        match connection.try_next_row().unwrap() {
            Fetched::Row(row) => {
                (count, since_fill) = (count + 1, since_fill + 1);
                assert_eq!(row.text(0), Some(count.to_string().as_str()));
                assert_eq!(
                    row.text(1).unwrap().len(),
                    if count == 500 { 3_000_000 } else { 100 }
                );
                assert!(since_fill < 5000);
            }
            Fetched::Pending => {
                since_fill = 0;
                connection.fill().await.unwrap();
            }
            Fetched::End => break,
        }
    }
    assert_eq!(count, 30000);
}

#[tokio::test]
async fn the_connection_survives_errors_and_abandoned_queries() {
    let mut connection = open(&[]).await;
    let error = connection
        .query("SELECT 1 / (3 - n) FROM generate_series(1, 5) n")
        .await
        .unwrap_err();
    assert_eq!((error.code(), error.is_transient()), (Some("22012"), false));
    assert_eq!(ConnectorError::from(error).kind(), ErrorKind::External);
    let duplicate = "CREATE TEMP TABLE t (a text UNIQUE); INSERT INTO t VALUES ('private'), ('private')";
    let error = connection.query(duplicate).await.unwrap_err().to_string();
    assert!(error.contains("23505") && !error.contains("private"), "{error}");
    assert!(connection.query("SELECT '\0'").await.is_err());
    connection
        .start_query("SELECT generate_series(1, 1000)")
        .await
        .unwrap();
    assert_eq!(value(&mut connection, "SELECT 'next'").await, "next");
}

#[tokio::test]
async fn a_slow_query_is_cancelled_on_timeout_and_on_close() {
    let mut connection = open(&[("query.timeout.ms", "1500")]).await;
    let error = connection.query("SELECT pg_sleep(600)").await.unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("database.query.timeout.ms"),
        "{error}"
    );
    let pid = connection.query_without_timeout("SELECT pg_backend_pid()");
    let pid = tokio::time::timeout(DEADLINE, pid).await.unwrap().unwrap();
    let activity = format!(
        "SELECT FROM pg_stat_activity WHERE pid = {}",
        pid[0].text(0).unwrap()
    );
    let exists = async |condition: &str| {
        let rows = open(&[]).await.query(&format!("{activity} {condition}")).await;
        !rows.unwrap().is_empty()
    };
    connection.start_query("SELECT pg_sleep(600)").await.unwrap();
    wait_until("the query to start", DEADLINE, || {
        exists("AND wait_event = 'PgSleep'")
    })
    .await
    .unwrap();
    // Dropping `fill` loses nothing.
    drop(tokio::time::timeout(Duration::ZERO, connection.fill()).await);
    connection.close().await;
    wait_until("the session to end", DEADLINE, || async { !exists("").await })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_terminated_session_and_too_many_connections_are_transient() {
    let error = open(&[])
        .await
        .query("SELECT pg_terminate_backend(pg_backend_pid())")
        .await
        .unwrap_err();
    assert_eq!(error.code(), Some("57P01"));
    assert_eq!(ConnectorError::from(error).kind(), ErrorKind::Retriable);

    let name = database::create("limit").await;
    open(&[])
        .await
        .query(&format!("ALTER DATABASE {name} CONNECTION LIMIT 0"))
        .await
        .unwrap();
    let error = Connection::open(&shared(&[("dbname", &name), ("user", "app")]).await)
        .await
        .unwrap_err();
    assert_eq!((error.code(), error.is_transient()), (Some("53300"), true));
}

#[tokio::test]
async fn invalid_setting_is_a_permanent_error_that_names_its_key() {
    for (name, value, key) in [
        ("password", "hush", "database.password"),
        ("password", "", "database.password"),
        ("dbname", "absent", "database.dbname"),
        ("sslmode", "require", "database.sslmode"),
        ("channelBinding", "require", "database.sslmode"),
    ] {
        let error = Connection::open(&shared(&[(name, value)]).await)
            .await
            .unwrap_err();
        assert_eq!((error.key(), error.is_transient()), (Some(key), false), "{error}");
        assert!(!error.to_string().contains("hush"));
    }
}

#[tokio::test]
async fn target_server_type_is_enforced() {
    for kind in ["primary", "preferSecondary"] {
        assert_eq!(
            value(&mut open(&[("targetServerType", kind)]).await, "SELECT 1").await,
            "1"
        );
    }
    let error = Connection::open(&shared(&[("targetServerType", "secondary")]).await)
        .await
        .unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("targetServerType"),
        "{error}"
    );
}

/// Relays one session, and replaces the process ID in its cancel key, as a pooler does.
async fn relay_as_pooler(listener: TcpListener) {
    let server = Services::require(&[Service::Postgres]).await.unwrap().postgres();
    let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
    let upstream = TcpStream::connect((server.host.as_str(), server.port)).await;
    let (mut from_server, mut to_server) = upstream.unwrap().into_split();
    let responses = async {
        while let Ok(tag) = from_server.read_u8().await {
            let length = from_server.read_u32().await.unwrap();
            let mut body = vec![0; length as usize - 4];
            from_server.read_exact(&mut body).await.unwrap();
            if tag == b'K' {
                body.fill(0);
            }
            let frame = [&[tag][..], &length.to_be_bytes(), &body].concat();
            to_client.write_all(&frame).await.unwrap();
        }
    };
    drop(tokio::join!(
        tokio::io::copy(&mut from_client, &mut to_server),
        responses
    ));
}

#[tokio::test]
async fn pooled_and_trial_connections_keep_their_settings_within_transactions() {
    const SHOW: &str = "SELECT current_setting('statement_timeout') || ' ' || '1 day'::interval";
    let options = (
        "options",
        "-c statement_timeout=80s -c IntervalStyle=iso_8601 -c standard_conforming_strings=off",
    );
    let check = async |mut connection: Connection| {
        assert_eq!(value(&mut connection, SHOW).await, "0 1 day");
        let literal = format!("/* tag */ SELECT {}", quote_literal(r"a\'b"));
        assert_eq!(value(&mut connection, &literal).await, r"a\'b");
        connection
            .query("BEGIN ISOLATION LEVEL REPEATABLE READ")
            .await
            .unwrap();
        assert_eq!(value(&mut connection, SHOW).await, "0 1 day");
        // The pooler's next client would see these values.
        assert_eq!(
            value(&mut connection, &format!("COMMIT; {SHOW}")).await,
            "80s P1D"
        );
        connection
            .execute_verbatim("DO 'BEGIN COMMIT; END'")
            .await
            .unwrap();
        connection.query("BEGIN; SELECT 1 / 0").await.unwrap_err();
        connection.query("ROLLBACK").await.unwrap();
        assert_eq!(value(&mut connection, SHOW).await, "0 1 day");
        connection.close().await;
    };
    check(Connection::open_trial(&shared(&[options]).await).await.unwrap()).await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let settings = database::settings("127.0.0.1", port, &[options, ("sslmode", "disable")]);
    let pooled = async { check(Connection::open(&settings).await.unwrap()).await };
    tokio::join!(relay_as_pooler(listener), pooled);
}

#[tokio::test]
async fn prepared_query_survives_a_failure_and_leaves_nothing_behind_a_pooler() {
    const SQL: &str = "SELECT 12 / $1::text::int";
    let check = async |mut connection: Connection| {
        connection.query_prepared(SQL, "0").await.unwrap_err();
        connection.query_prepared(SQL, "1') --").await.unwrap_err();
        for (divisor, quotient) in [("2", "6"), ("3", "4"), ("4", "3")] {
            let rows = connection.query_prepared(SQL, divisor).await.unwrap();
            assert_eq!(rows[0].text(0), Some(quotient));
        }

        let sql = "SELECT coalesce(max(generic_plans + custom_plans), 0) FROM pg_prepared_statements";
        let most_runs = value(&mut connection, sql).await;
        connection.close().await;
        most_runs
    };
    assert_eq!(check(open(&[]).await).await, "3");

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let settings = database::settings("127.0.0.1", port, &[("sslmode", "disable")]);
    let pooled = async { check(Connection::open(&settings).await.unwrap()).await };
    let ((), most_runs) = tokio::join!(relay_as_pooler(listener), pooled);
    assert_eq!(most_runs, "0");
}
