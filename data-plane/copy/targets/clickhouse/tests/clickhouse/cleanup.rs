//! The removal of tombstones.

use std::time::Duration;

use towpath_copy::sink::{Action, Deletion};

use crate::database::Database;
use crate::driver::{Driver, ORDERS, row};

const STORED: &str = "SELECT count() FROM $storage.orders";
const DELAY: &str = "clickhouse.cleanup.delay.ms";
const DEADLINE: Duration = Duration::from_secs(60);

/// Inspects until the storage has `count` rows.
async fn await_stored(database: &Database, driver: &mut Driver, count: &str) {
    let cleaned = async {
        while database.sql(STORED).await != count {
            assert_eq!(driver.findings().await, "");
        }
    };
    tokio::time::timeout(DEADLINE, cleaned).await.unwrap();
}

#[tokio::test]
async fn a_queue_returns_to_the_size_of_its_live_rows() {
    let database = Database::new("queue").await;
    let mut driver = Driver::with_rows(&database.config(), &["0,0,live"]).await;
    for batch in 0..10 {
        let ids = (1..=100_000).map(|id| batch * 100_000 + id);
        let inserted =
            driver.set(|set| set.inserts = ids.clone().map(|id| row(&format!("{id},0,"))).collect());
        driver.commit(Action::Write(vec![inserted])).await.unwrap();
        let deletion = |id: i32| Deletion {
            key: row(&id.to_string()),
            count: 1,
        };
        let deleted = driver.set(|set| set.deletes = ids.map(deletion).collect());
        driver.commit(Action::Write(vec![deleted])).await.unwrap();
    }

    // A new session keeps the tombstones, because its predecessor's inserts may still arrive.
    assert_eq!(driver.findings().await, "");
    assert!(database.sql(STORED).await.parse::<u64>().unwrap() > 1_000_000);

    let mut driver = Driver::open(&database.config_with(DELAY, "0")).await;
    await_stored(&database, &mut driver, "1").await;
    assert_eq!(database.sql(ORDERS).await, "0\t0\tlive");
}

#[tokio::test]
async fn a_cleanup_that_empties_a_table_is_no_outside_change() {
    let database = Database::new("emptied").await;
    let mut config = database.with_layout("PARTITION BY n");
    config.insert(DELAY, "0");
    let mut driver = Driver::with_rows(&config, &["1,0,a"]).await;
    driver.commit(driver.put(&["1,1,a"])).await.unwrap();
    driver.commit(driver.delete("1")).await.unwrap();
    await_stored(&database, &mut driver, "0").await;

    let mut driver = Driver::open(&config).await;
    assert_eq!(driver.findings().await, "");
    driver.commit(driver.put(&["2,0,b"])).await.unwrap();
    assert_eq!(database.sql(ORDERS).await, "2\t0\tb");
}

#[tokio::test]
async fn a_missing_privilege_is_reported_with_its_grant() {
    let database = Database::new("no_optimize").await;
    let mut config = database.config_with(DELAY, "0");
    config.insert("connection.user", "restricted");
    let mut driver = Driver::with_rows(&config, &["1,0,a"]).await;
    driver.commit(driver.delete("1")).await.unwrap();

    let reported = async { while !driver.findings().await.contains("GRANT OPTIMIZE ON") {} };
    tokio::time::timeout(DEADLINE, reported).await.unwrap();
}
