//! Tests statements on real servers.

use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_wire::{Fetched, Flavor, quote_literal};

use crate::server::{Server, run, value};

#[tokio::test]
async fn required_session_settings_override_the_initial_statements() {
    for server in Server::shared("session settings").await {
        let overrides = "initial.statements=SET @a = 'x;;y'; SET time_zone = '+02:00', NAMES latin1";
        let mut connection = server.try_open(overrides).await.unwrap();
        assert_eq!(connection.flavor(), server.flavor);
        assert!((80_000..200_000).contains(&connection.server_version()));
        let sql = "SELECT CONCAT_WS(' ', @a, @@time_zone, @@character_set_results)";
        assert_eq!(value(&mut connection, sql).await, "x;y +00:00 utf8mb4");
        let error = server.try_open("initial.statements=nonsense").await.unwrap_err();
        assert_eq!(
            (error.key(), error.code()),
            (Some("database.initial.statements"), Some(1064))
        );
    }
}

#[tokio::test]
async fn quoted_text_survives_every_sql_mode() {
    for server in Server::shared("quoting").await {
        let mut connection = server.open().await;
        for mode in ["", "NO_BACKSLASH_ESCAPES,ANSI_QUOTES"] {
            run(&mut connection, &format!("SET sql_mode = '{mode}'")).await;
            for text in ["", "it's \"é\" 😀", "\\' OR \0\n\\"] {
                let sql = format!("SELECT {} AS {}", quote_literal(text), quote_identifier("a`\\b"));
                assert_eq!(value(&mut connection, &sql).await, text);
                assert_eq!(connection.column_names(), ["a`\\b"]);
            }
        }
    }
}

#[tokio::test]
async fn pipelined_results_stay_in_order_when_some_statements_fail() {
    for server in Server::shared("pipelining").await {
        let mut connection = server.open().await;
        let statements: Vec<String> = (0..1500)
            .map(|index| match index % 100 {
                7 => "SELECT nonsense".to_owned(),
                8 => "DO 1".to_owned(),
                _ => format!("SELECT {index}, NULL, REPEAT('x', 3000)"),
            })
            .collect();
        let results = connection.query_all(&statements).await.unwrap();
        assert_eq!(results.len(), statements.len());
        for (index, result) in results.into_iter().enumerate() {
            match index % 100 {
                7 => assert_eq!(result.unwrap_err().code(), Some(1054)),
                8 => assert!(result.unwrap().is_empty()),
                _ => assert_eq!(result.unwrap()[0].text(0), Some(index.to_string().as_str())),
            }
        }
    }
}

#[tokio::test]
async fn a_connection_is_usable_after_a_timeout_and_after_an_abandoned_query() {
    for server in Server::shared("timeouts").await {
        let mut connection = server.try_open("query.timeout.ms=2000").await.unwrap();
        let error = connection.query("SELECT SLEEP(600)").await.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("database.query.timeout.ms"));
        connection.start_query("SELECT 1 UNION SELECT 2").await.unwrap();
        while matches!(connection.try_next_row().unwrap(), Fetched::Pending) {
            connection.fill().await.unwrap();
        }
        assert_eq!(value(&mut connection, "SELECT 3").await, "3");
        connection.close().await;
    }
}

#[tokio::test]
async fn statement_is_not_cancelled_on_a_restarted_server() {
    let server = Server::private(Flavor::MariaDb, "").await;
    for (restarts, kills) in [(false, "1"), (true, "0")] {
        let mut connection = server.open().await;
        // The server's start time has whole seconds.
        run(&mut connection, "DO SLEEP(1)").await;
        connection.start_query("DO 0").await.unwrap();
        if restarts {
            server.restart().await;
        }
        connection.close().await;
        let sql =
            "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'Com_kill'";
        assert_eq!(value(&mut server.open().await, sql).await, kills);
    }
}
