//! Users' grants, materialized views and manual changes, and a server whose merges lag.

use towpath_copy::messages::Name;
use towpath_copy::sink::{Action, FaultKind, Target};

use crate::database::Database;
use crate::driver::{Driver, ORDERS, fault};

const CREATE_LOG: &str = "CREATE MATERIALIZED VIEW $views.log ENGINE Memory AS \
    SELECT id, intDiv(10, assumeNotNull(n)) AS share FROM $storage.orders";

#[tokio::test]
async fn grants_and_materialized_views_survive_a_reload_and_their_gaps_are_reported() {
    let mut database = Database::new("grants").await;
    // The user `analyst` may read only this database's `orders`.
    database.name = "limited_shop".to_owned();
    database.clear().await;
    let mut driver = Driver::with_rows(&database.config(), &["1,1,a"]).await;
    database.sql(CREATE_LOG).await;
    driver
        .alter(|table| table.columns[1].name = "amount".to_owned())
        .await;
    assert_eq!(driver.findings().await, "");
    driver.load(&["2,2,b"]).await.unwrap();
    driver.commit(driver.put(&["3,5,c"])).await.unwrap();
    assert_eq!(
        database.sql_as("analyst", ORDERS).await.unwrap(),
        "2\t2\tb\n3\t5\tc"
    );
    assert_eq!(database.sql("SELECT * FROM $views.log").await, "3\t2");
    assert!(driver.findings().await.contains("log\" has missed a reload"));

    database.sql("DROP VIEW $views.log").await;
    database.sql(CREATE_LOG).await;
    assert_eq!(driver.findings().await, "");
    driver.alter(|table| table.columns.truncate(1)).await;
    assert_eq!(database.sql(ORDERS).await, "2\n3");
    assert!(driver.findings().await.contains("has dropped column \"n\""));
    database.sql("DROP VIEW $views.log").await;
    assert_eq!(driver.findings().await, "");
}

#[tokio::test]
async fn a_materialized_view_follows_a_table_that_is_dropped_and_created_again() {
    let database = Database::new("recreated").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,1,a"]).await;
    database.sql(CREATE_LOG).await;
    for removal in [Action::Drop, Action::SetAside] {
        driver.commit(removal(driver.place.clone())).await.unwrap();
        assert_eq!(database.sql("SELECT count() FROM $storage.orders").await, "0");
        driver.load(&["2,2,b"]).await.unwrap();
        driver.commit(driver.put(&["3,5,c"])).await.unwrap();
        assert!(driver.findings().await.contains("log\" has missed a reload"));
    }
    assert_eq!(database.sql("SELECT * FROM $views.log").await, "3\t2\n3\t2");
    let kept = database.sql("SHOW TABLES FROM $views LIKE '%dropped%'").await;
    assert_eq!(
        database.sql(&format!("SELECT count() FROM $views.{kept}")).await,
        "2"
    );
}

#[tokio::test]
async fn a_materialized_view_on_a_view_is_reported() {
    let database = Database::new("misplaced").await;
    let mut driver = Driver::with_rows(&database.config(), &[]).await;
    database.sql(&CREATE_LOG.replace("$storage", "$views")).await;
    assert!(driver.findings().await.contains("log\" receives no rows"));
}

#[tokio::test]
async fn a_dictionary_does_not_stop_a_rename() {
    let database = Database::new("dictionary").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,0,a"]).await;
    let dictionary = "CREATE DICTIONARY $views.bodies (id Int32, body String) PRIMARY KEY id \
        SOURCE(CLICKHOUSE(DB '$views' TABLE 'orders')) LAYOUT(COMPLEX_KEY_HASHED()) LIFETIME(0)";
    database.sql(dictionary).await;
    let rename = Action::Rename(driver.place.clone(), Name::new("", "sales"));
    driver.commit(rename).await.unwrap();
    assert_eq!(database.sql("SHOW TABLES FROM $views").await, "bodies\nsales");
}

#[tokio::test]
async fn a_rejected_insert_names_its_cause_and_can_be_repeated() {
    let database = Database::new("rejected").await;
    let mut driver = Driver::with_rows(&database.config(), &[]).await;
    database.sql(CREATE_LOG).await;
    for (row, cause) in [
        ("1,0,a", ".log failed"),
        ("1,4294967295,a", "the row with id = \"1\""),
    ] {
        let fault = fault(driver.commit(driver.put(&[row])).await);
        assert_eq!(fault.kind, FaultKind::Rejected);
        assert!(fault.problem.reason.contains(cause), "{fault:?}");
    }
    database.sql("DROP VIEW $views.log").await;
    driver.commit(driver.put(&["1,0,a"])).await.unwrap();
    assert_eq!(database.sql(ORDERS).await, "1\t0\ta");
}

#[tokio::test]
async fn manual_changes_are_detected_and_a_reload_repairs_them() {
    let database = Database::new("manual").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,0,a"]).await;
    for statement in [
        "TRUNCATE TABLE $storage.orders",
        "ALTER TABLE $storage.orders DROP COLUMN n",
        "DROP TABLE $storage.orders",
        "DROP VIEW $views.orders",
    ] {
        database.sql(statement).await;
        if statement.contains("$storage") {
            let fault = fault(driver.commit(driver.put(&["2,0,b"])).await);
            assert_eq!(fault.kind, FaultKind::Diverged, "{statement}: {fault:?}");
        }
        assert_eq!(driver.inspect().await.faults.len(), 1, "{statement}");
        driver.load(&["1,0,a"]).await.unwrap();
        assert_eq!(database.sql(ORDERS).await, "1\t0\ta");
    }
}

#[tokio::test]
async fn a_users_table_is_never_replaced() {
    let database = Database::new("foreign").await;
    let mut driver = Driver::open(&database.config()).await;
    database
        .sql("CREATE TABLE $views.orders ENGINE Memory AS SELECT 7")
        .await;
    assert_eq!(fault(driver.load(&["1,0,a"]).await).kind, FaultKind::Rejected);
    database
        .sql("RENAME TABLE $views.orders TO $storage.orders")
        .await;
    driver.load(&["1,0,a"]).await.unwrap();
    assert_eq!(driver.findings().await, "");
    assert_eq!(database.sql("SELECT * FROM $storage.orders").await, "7");
}

#[tokio::test]
async fn commits_slow_down_while_parts_accumulate() {
    let database = Database::new("parts").await;
    let mut driver = Driver::with_rows(&database.config(), &[]).await;
    let usual = driver.target.commit_interval();
    database.sql("SYSTEM STOP MERGES $storage.orders").await;
    let insert = "INSERT INTO $storage.orders (id) SELECT number FROM numbers(110) \
        SETTINGS max_block_size = 1, min_insert_block_size_rows = 1, min_insert_block_size_bytes = 1";
    database.sql(insert).await;
    assert!(driver.findings().await.contains("110 parts"));
    assert!(driver.target.commit_interval() > usual);

    database.sql("SYSTEM START MERGES $storage.orders").await;
    database.sql("OPTIMIZE TABLE $storage.orders FINAL").await;
    assert_eq!(driver.findings().await, "");
    assert_eq!(driver.target.commit_interval(), usual);
}
