//! Tests the errors from `validate` and `start` for configurations that the database rejects.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use towpath_connect::config_def::KeyResult;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ErrorKind};

use crate::databases::{MariaDb, Postgres, Sqlite};
use crate::pipeline::{AIVEN, CONFLUENT, Pipeline, config, connector};

/// Returns keys and their error messages, as the REST API would.
async fn messages_of(class: &str, config: &ConfigMap) -> Vec<(String, String)> {
    let plugin = towpath_jdbc::plugins()
        .into_iter()
        .find(|plugin| plugin.class == class)
        .unwrap();
    let mut results: Vec<KeyResult> = (plugin.config_def)().validate(config);
    connector(class).validate(config, &mut results).await;
    let errors = results.into_iter().flat_map(|result| {
        let name = result.name;
        result.errors.into_iter().map(move |error| (name.clone(), error))
    });
    errors.collect()
}

async fn messages(config: &ConfigMap) -> Vec<(String, String)> {
    messages_of(CONFLUENT, config).await
}

fn wrong_login(url: &str) -> ConfigMap {
    config(
        url,
        &[("connection.user", "app"), ("connection.password", "hush-hush")],
    )
}

#[tokio::test]
async fn valid_configuration_passes_validation() {
    let (mariadb, postgres, sqlite) = (
        MariaDb::create().await,
        Postgres::create().await,
        Sqlite::create(),
    );
    sqlite.run("CREATE TABLE t (id INTEGER)");
    for url in [mariadb.url(), postgres.url(), sqlite.url()] {
        assert_eq!(messages(&config(&url, &[])).await, [], "without any filter");
        let query = [("query", "SELECT 1 AS id"), ("topic.prefix", "q")];
        assert_eq!(messages(&config(&url, &query)).await, []);
        assert_eq!(messages_of(AIVEN, &config(&url, &[])).await, []);
        assert_eq!(
            messages(&config(&url, &[("table.whitelist", "not_there_yet")])).await,
            []
        );
    }
}

#[tokio::test]
async fn wrong_password_is_reported_without_being_leaked() {
    let (mariadb, postgres) = (MariaDb::create().await, Postgres::create().await);
    for url in [mariadb.url(), postgres.url()] {
        let config = wrong_login(&url);
        let messages = messages(&config).await;
        let [(key, message)] = &messages[..] else {
            panic!("{messages:?}");
        };
        assert_eq!(key, "connection.url");
        assert!(
            message.contains("user \"app\"") && message.contains("connection.password"),
            "{message}"
        );
        let error = Pipeline::start_connector(CONFLUENT, &config, &Default::default())
            .await
            .err()
            .unwrap();
        assert_eq!(error.kind(), ErrorKind::External);
        let text = Chain(&error).to_string();
        for text in [message, &text] {
            assert!(!text.contains("hush") && !text.contains("secret"), "{text}");
        }
    }
}

#[tokio::test]
async fn connection_failures_are_reported_on_connection_url() {
    let port = towpath_testkit::free_port().unwrap();
    let (mariadb, postgres) = (MariaDb::create_on_mariadb().await, Postgres::create().await);
    let elsewhere = |url: String, name: &str| url.replace(name, "no_such_database");
    for (url, expected) in [
        (format!("jdbc:mysql://127.0.0.1:{port}/db"), "does not answer"),
        (
            format!("jdbc:postgresql://127.0.0.1:{port}/db"),
            "does not answer",
        ),
        (elsewhere(mariadb.url(), &mariadb.name), "no such database"),
        (elsewhere(postgres.url(), &postgres.name), "no such database"),
        ("jdbc:sqlite:/no/such/file.db".to_owned(), "does not answer"),
        (mariadb.url_with("&sslMode=REQUIRED"), "it has no TLS"),
        (postgres.url_with("&sslmode=require"), "it has no TLS"),
    ] {
        let messages = messages(&config(&url, &[])).await;
        let [(key, message)] = &messages[..] else {
            panic!("{url}: {messages:?}");
        };
        assert_eq!(key, "connection.url");
        assert!(
            message.contains(expected) && !message.contains("secret"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn invalid_query_is_reported_and_masked_query_text_is_hidden() {
    let (mariadb, postgres, sqlite) = (
        MariaDb::create().await,
        Postgres::create().await,
        Sqlite::create(),
    );
    for url in [mariadb.url(), postgres.url(), sqlite.url()] {
        for key in ["query", "query.masked"] {
            let messages = messages(&config(
                &url,
                &[(key, "SELECT * FROM nowhere_hush"), ("topic.prefix", "q")],
            ))
            .await;
            let [(found, message)] = &messages[..] else {
                panic!("{messages:?}");
            };
            assert_eq!(found, key);
            assert_eq!(message.contains("nowhere_hush"), key == "query", "{message}");
        }
    }
}

#[tokio::test]
async fn validation_reports_all_errors_at_once() {
    let db = MariaDb::create().await;
    let entries = [
        ("mode", "timestamp"),
        ("table.whitelist", "a"),
        ("table.blacklist", "b"),
        ("batch.max.rows", "many"),
        ("connection.password", "hush-hush"),
    ];
    let messages = messages(&config(&db.url(), &entries)).await;
    let mut keys: Vec<&str> = messages.iter().map(|(key, _)| key.as_str()).collect();
    keys.dedup();
    assert_eq!(
        keys,
        [
            "connection.url",
            "table.blacklist",
            "timestamp.column.name",
            "batch.max.rows"
        ]
    );
    assert!(!format!("{messages:?}").contains("hush"));

    let empty = ConfigMap::new();
    let keys = |messages: Vec<(String, String)>| {
        let mut keys: Vec<String> = messages.into_iter().map(|(key, _)| key).collect();
        keys.dedup();
        keys
    };
    assert_eq!(
        keys(messages_of(CONFLUENT, &empty).await),
        ["connection.url", "mode"]
    );
    assert_eq!(
        keys(messages_of(AIVEN, &empty).await),
        ["connection.url", "mode", "topic.prefix"]
    );
    let broken = config("jdbc:oracle:thin:@h:1521/x", &[("mode", "timestamp")]);
    assert_eq!(
        keys(messages_of(CONFLUENT, &broken).await),
        ["connection.url", "timestamp.column.name"]
    );
}

#[tokio::test]
async fn alter_offsets_rejects_a_malformed_partition() {
    let map = |json: &str| serde_json::from_str(json).unwrap();
    let mut connector = connector(CONFLUENT);
    let config = config("jdbc:sqlite:/x.db", &[]);
    let partition = map(r#"{"protocol":"1","table":"a.b"}"#);
    let fine = [
        (Some(partition), Some(map(r#"{"incrementing":5}"#))),
        (Some(map(r#"{"topic":"a"}"#)), None),
    ];
    assert!(connector.alter_offsets(&config, &fine).await.unwrap());
    let wrong = [(Some(map(r#"{"topic":"a"}"#)), Some(map(r#"{"incrementing":5}"#)))];
    let error = connector.alter_offsets(&config, &wrong).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    connector.stop().await;
}

/// Forwards one connection, and returns what the client sent.
async fn record_requests(listener: &TcpListener, server: &str) -> String {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut upstream = TcpStream::connect(server).await.unwrap();
    let ((mut requests, mut to_client), (mut responses, mut to_server)) = (client.split(), upstream.split());
    let mut sent = Vec::new();
    let forward = async {
        while let Ok(count @ 1..) = requests.read_buf(&mut sent).await {
            to_server.write_all(&sent[sent.len() - count..]).await.unwrap();
        }
    };
    tokio::select! {
        () = forward => {}
        _closed = tokio::io::copy(&mut responses, &mut to_client) => {}
    }
    String::from_utf8_lossy(&sent).into_owned()
}

/// A pooler would pass such a setting on to its next client.
#[tokio::test]
async fn validation_changes_no_postgres_session_setting() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY)").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("{}:{}", db.server.host, db.server.port);
    let url = db
        .url_with("&sslmode=disable")
        .replace(&server, &listener.local_addr().unwrap().to_string());
    let source = config(
        &url,
        &[
            ("query", "SELECT 1"),
            ("transaction.isolation.mode", "SERIALIZABLE"),
        ],
    );
    let (errors, by_source) = tokio::join!(messages(&source), record_requests(&listener, &server));
    assert_eq!(errors, []);
    let (found, by_sink) = tokio::join!(
        crate::sink_copies::validate(&url, "t"),
        record_requests(&listener, &server)
    );
    assert_eq!(found, (vec![], vec![]));
    for sent in [by_source, by_sink] {
        assert!(
            sent.contains("SELECT 1") && !sent.replace("SET LOCAL ", "").contains("SET "),
            "{sent}"
        );
    }
}
