//! Tests driver properties whose effect is visible only with a real server.

use towpath_connect::Value;

use crate::databases::{MariaDb, Postgres};
use crate::pipeline::{Pipeline, config, field};

#[tokio::test]
async fn mariadb_url_timezone_sets_the_session_time_zone() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (at TIMESTAMP)").await;
    db.run("SET time_zone = '+00:00'; INSERT INTO t VALUES ('2024-02-29 12:00:00')")
        .await;
    // Simulate a server whose default zone is +05:00.
    let url = db.url_with("&sessionVariables=time_zone='%2B05:00'");
    let noon = 1_709_208_000_000;
    for (scheme, zone, expected) in [
        ("mysql", "", noon + 5 * 3_600_000),
        ("mariadb", "&timezone=UTC", noon),
    ] {
        let url = format!("{}{zone}", url.replace("jdbc:mysql", &format!("jdbc:{scheme}")));
        let mut pipeline = Pipeline::start(&config(&url, &[])).await;
        let at = field(&pipeline.take_at_least(1).await[0], "at").clone();
        assert_eq!(at, Value::Instant(expected), "{url}");
        pipeline.stop().await;
    }
}

#[tokio::test]
async fn use_compression_property_enables_compression() {
    let db = MariaDb::create_on_mariadb().await;
    let query = "SELECT variable_value AS state FROM information_schema.session_status \
                 WHERE variable_name = 'COMPRESSION'";
    let entries = [("query", query), ("topic.prefix", "q")];
    let mut pipeline = Pipeline::start(&config(&db.url_with("&useCompression=true"), &entries)).await;
    assert_eq!(
        field(&pipeline.take_at_least(1).await[0], "state"),
        &Value::from("ON")
    );
    pipeline.stop().await;
}

#[tokio::test]
async fn socket_timeout_is_reported_as_a_transient_error() {
    let (mariadb, postgres) = (MariaDb::create().await, Postgres::create().await);
    for (url, query) in [
        (
            mariadb.url_with("&socketTimeout=300"),
            "SELECT SLEEP(20) AS slept",
        ),
        (
            postgres.url_with("&socketTimeout=1"),
            "SELECT pg_sleep(20)::text AS slept",
        ),
    ] {
        let mut pipeline = Pipeline::start(&config(&url, &[("query", query), ("topic.prefix", "q")])).await;
        while pipeline.outages.is_empty() {
            assert!(pipeline.poll().await.unwrap().is_empty(), "{query}");
        }
        assert!(
            pipeline.outages[0].contains("`socketTimeout`"),
            "{}",
            pipeline.outages[0]
        );
        pipeline.stop().await;
    }
}
