//! Logins, TLS, unsupported servers, fencing and interrupted requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use towpath_clickhouse_target::{ClickHouseTarget, plugins};
use towpath_connect::ConfigMap;
use towpath_copy::sink::{Action, TargetError, TargetPlugin};
use towpath_copy::verify::RowConsumer;
use towpath_key_stores::certificates_to_pem;
use towpath_testkit::http::{Mock, Request, Response, self_signed};

use crate::database::Database;
use crate::driver::{Driver, ORDERS};

async fn forward(server: String, request: Request) -> Response {
    let post = towpath_testkit::http::client().post(format!("{server}{}", request.uri));
    let post = post.header("authorization", &request.headers["authorization"]);
    let answer = post.body(request.body).send().await.unwrap();
    let mut response = Response::default();
    response.status = answer.status();
    response.body = answer.bytes().await.unwrap();
    response
}

fn through(proxy: &Mock, database: &Database) -> ConfigMap {
    let url = proxy
        .url
        .replace("https:", "clickhouse+https:")
        .replace("http:", "clickhouse:");
    let mut config = database.config();
    config.insert("connection.url", format!("{url}/{}", database.name));
    config
}

async fn errors(config: &ConfigMap) -> String {
    let mut results = (plugins()[0].config_def)().validate(config);
    ClickHouseTarget::validate(config, &mut results).await;
    results.into_iter().flat_map(|result| result.errors).collect()
}

#[tokio::test]
async fn checks_explain_bad_logins_and_missing_privileges_and_create_nothing() {
    let database = Database::new("checks").await;
    assert_eq!(errors(&database.config()).await, "");
    for (key, value, advice) in [
        ("connection.password", "wrong", "check `connection.user`"),
        (
            "connection.user",
            "analyst",
            "GRANT TABLE ENGINE ON ReplacingMergeTree TO `analyst`;",
        ),
        (
            "ssl.truststore.location",
            "ca.pem",
            "needs a `clickhouse+https://` URL",
        ),
    ] {
        let mut config = database.config();
        config.insert(key, value);
        let errors = errors(&config).await;
        assert!(errors.contains(advice), "{errors}");
    }
    assert_eq!(database.sql("SHOW DATABASES LIKE '$views%'").await, "");
}

#[tokio::test]
async fn old_replicated_and_cloud_servers_are_refused() {
    let database = Database::new("refused").await;
    for (expression, result, reason) in [
        ("version()", "'24.8.1'", "too old"),
        ("getSetting('cloud_mode')", "true", "is ClickHouse Cloud"),
        ("getMacro('replica')", "'one'", "part of a cluster"),
        (
            "system.clusters",
            "values('cluster String, is_local UInt8', ('two', 0), ('two', 1))",
            "is part of a cluster",
        ),
        ("name, engine", "name, 'Replicated'", "has the engine Replicated"),
    ] {
        database.sql("CREATE DATABASE IF NOT EXISTS $views").await;
        let server = database.url.clone();
        let proxy = Mock::start(move |mut request: Request| {
            request.body = String::from_utf8_lossy(&request.body)
                .replace(expression, result)
                .into();
            forward(server.clone(), request)
        });
        let errors = errors(&through(&proxy, &database)).await;
        assert!(errors.contains(reason), "{errors}");
    }
}

#[tokio::test]
async fn a_single_server_with_a_replica_macro_is_accepted_after_the_advised_grant() {
    let database = Database::new("macro").await;
    let server = database.url.clone();
    let proxy = Mock::start(move |mut request: Request| {
        request.body = String::from_utf8_lossy(&request.body)
            .replace("getMacro('replica')", "'one'")
            .into();
        forward(server.clone(), request)
    });
    let mut config = through(&proxy, &database);
    let refusal = errors(&config).await;
    assert!(
        refusal.contains("GRANT SELECT ON system.clusters TO `limited`;"),
        "{refusal}"
    );
    config.insert("connection.user", "informed");
    assert_eq!(errors(&config).await, "");
}

#[tokio::test]
async fn a_node_of_a_cluster_is_accepted_with_the_advised_setting() {
    let database = Database::new("node").await;
    let server = database.url.clone();
    let proxy = Mock::start(move |mut request: Request| {
        let clusters = "values('cluster String, is_local UInt8', ('two', 0), ('two', 1))";
        if let Ok(query) = str::from_utf8(&request.body) {
            request.body = query.replace("system.clusters", clusters).into();
        }
        forward(server.clone(), request)
    });
    let mut config = through(&proxy, &database);
    assert!(
        errors(&config)
            .await
            .contains("set `clickhouse.single.node=true`")
    );

    config.insert("clickhouse.single.node", "true");
    assert_eq!(errors(&config).await, "");
    Driver::with_rows(&config, &["1,0,a"]).await;
    assert_eq!(database.sql(ORDERS).await, "1\t0\ta");
}

#[tokio::test]
async fn limits_in_the_profile_get_a_warning_and_do_not_stop_the_sink() {
    let database = Database::new("profile").await;
    let config = database.config_with("connection.user", "restricted");
    let mut results = (plugins()[0].config_def)().validate(&config);
    let warnings = ClickHouseTarget::validate(&config, &mut results).await;
    assert!(warnings[0].message.contains("`max_rows_to_read`"), "{warnings:?}");

    let mut driver = Driver::with_rows(&config, &["1,0,a"]).await;
    driver.commit(driver.put(&["1,1,="])).await.unwrap();
    assert_eq!(
        database.sql("SELECT n FROM $views.orders WHERE id = 1").await,
        "1"
    );
}

#[tokio::test]
async fn tls_needs_a_trusted_certificate() {
    let database = Database::new("tls").await;
    let (certificate, tls) = self_signed(Some("127.0.0.1"));
    let server = database.url.clone();
    let proxy = Mock::with_tls(Some(tls), move |request| forward(server.clone(), request));
    let mut config = through(&proxy, &database);
    assert!(errors(&config).await.contains("not trusted"));

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, certificates_to_pem(&[certificate])).unwrap();
    config.insert("ssl.truststore.location", file.path().to_str().unwrap());
    Driver::with_rows(&config, &["1,0,a"]).await;
    assert_eq!(database.sql(ORDERS).await, "1\t0\ta");
}

#[tokio::test]
async fn a_takeover_and_a_restored_state_fence_an_open_transaction() {
    let database = Database::new("fencing").await;
    let mut stale = Driver::with_rows(&database.config(), &["1,0,a"]).await;
    stale.begin(Action::Drop(stale.place.clone())).await.unwrap();
    let mut driver = Driver::open(&database.config()).await;
    assert!(matches!(stale.finish().await, Err(TargetError::Fenced)));

    database
        .sql("CREATE TABLE $storage.backup AS $storage._state")
        .await;
    database
        .sql("INSERT INTO $storage.backup SELECT * FROM $storage._state")
        .await;
    driver.commit(Action::NoWait).await.unwrap();
    database
        .sql("EXCHANGE TABLES $storage.backup AND $storage._state")
        .await;
    assert!(matches!(
        driver.begin(driver.delete("1")).await,
        Err(TargetError::Fenced)
    ));
    assert_eq!(database.sql(ORDERS).await, "1\t0\ta");
}

#[tokio::test]
async fn a_reload_that_fails_at_any_request_leaves_the_old_or_the_new_rows() {
    let database = Database::new("interrupted").await;
    let remaining = Arc::new(AtomicI32::new(i32::MAX));
    let countdown = Arc::clone(&remaining);
    let server = database.url.clone();
    let proxy = Mock::start(move |mut request: Request| {
        if countdown.fetch_sub(1, Ordering::Relaxed) <= 0 {
            request.body = "SELECT throwIf(true)".into();
        }
        forward(server.clone(), request)
    });
    for limit in 0.. {
        remaining.store(i32::MAX, Ordering::Relaxed);
        let mut driver = Driver::with_rows(&through(&proxy, &database), &["1,0,old"]).await;
        driver.redefine(|table| table.columns.truncate(2));
        remaining.store(limit, Ordering::Relaxed);
        let outcome = driver.load(&["2,0"]).await;
        assert_eq!(Driver::open(&database.config()).await.findings().await, "");
        let rows = database.sql(ORDERS).await;
        assert!(
            rows == "2\t0" || (outcome.is_err() && rows == "1\t0\told"),
            "{limit}: {rows}"
        );
        if outcome.is_ok() {
            break;
        }
    }
}

#[tokio::test]
async fn a_scan_that_fails_after_its_first_rows_is_an_error() {
    struct Count(usize);
    impl RowConsumer for Count {
        fn take(&mut self, _: &[Option<&[u8]>]) {
            self.0 += 1;
        }
    }
    let database = Database::new("scan").await;
    let driver = Driver::open(&database.config()).await;
    let view = "CREATE VIEW $views.orders AS SELECT number AS id, throwIf(id = 400000) AS n, \
        repeat('x', 50) AS body FROM numbers(500000)";
    database.sql(view).await;
    let mut reader = ClickHouseTarget::reader(&database.config()).await.unwrap();
    reader.open(&driver.place.definition).await.unwrap();
    let mut count = Count(0);
    assert!(reader.read(usize::MAX, &mut count).await.is_err());
    assert!(count.0 > 0);
}
