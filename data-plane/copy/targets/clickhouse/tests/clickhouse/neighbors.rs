//! Users' grants, materialized views and manual changes, and a server whose merges lag.

use towpath_copy::messages::Name;
use towpath_copy::sink::{Action, FaultKind, Target};

use crate::database::Database;
use crate::driver::{Driver, ORDERS, fault, row};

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
    ] {
        database.sql(statement).await;
        let fault = fault(driver.commit(driver.put(&["2,0,b"])).await);
        assert_eq!(fault.kind, FaultKind::Diverged, "{statement}: {fault:?}");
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

#[tokio::test]
async fn a_damaged_view_is_recreated_without_a_reload() {
    let database = Database::new("views").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,0,a"]).await;
    for statement in [
        "DROP VIEW $views.orders",
        "ALTER TABLE $views.orders MODIFY COMMENT 'mine'",
    ] {
        database.sql(statement).await;
        assert_eq!(driver.findings().await, "", "{statement}");
        assert_eq!(database.sql(ORDERS).await, "1\t0\ta");
    }

    let mut driver = Driver::open(&database.config_with("connection.user", "informed")).await;
    assert_eq!(driver.findings().await, "");
    assert!(
        database
            .sql("SHOW CREATE $views.orders")
            .await
            .contains("DEFINER = informed")
    );
}

#[tokio::test]
async fn a_view_that_cannot_be_read_is_reported() {
    let database = Database::new("unreadable").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,0,a"]).await;
    let definition = database.sql("SHOW CREATE $views.orders FORMAT TSVRaw").await;
    database
        .sql("CREATE TABLE $storage.gone AS $storage.orders")
        .await;
    let broken = definition
        .replace("CREATE VIEW", "CREATE OR REPLACE VIEW")
        .replace("sink.orders", "sink.gone");
    database.sql_as("limited", &broken).await.unwrap();
    database.sql("DROP TABLE $storage.gone").await;
    assert!(driver.findings().await.contains("\"orders\" cannot be read"));

    database.sql("DROP VIEW $views.orders").await;
    assert_eq!(driver.findings().await, "");
}

#[tokio::test]
async fn a_materialized_view_that_a_swap_has_stranded_is_reported() {
    let database = Database::new("swap").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,1,a"]).await;
    database.sql(CREATE_LOG).await;
    let old = driver.place.clone();
    driver
        .commit(Action::Rename(old.clone(), Name::new("", "old")))
        .await
        .unwrap();
    assert_eq!(driver.findings().await, "");

    driver.place.number = 2;
    driver.load(&["2,2,b"]).await.unwrap();
    assert!(
        driver
            .findings()
            .await
            .contains("log\" no longer receives the rows of \"orders\"")
    );
    driver.commit(Action::Drop(old)).await.unwrap();
    assert!(driver.findings().await.contains("log\" no longer receives"));

    database.sql("DROP VIEW $views.log").await;
    database.sql(&CREATE_LOG.replace(".orders", ".orders_2")).await;
    assert_eq!(driver.findings().await, "");
}

#[tokio::test]
async fn additions_survive_a_reload_and_a_truncation_or_are_reported() {
    let database = Database::new("additions").await;
    let mut driver = Driver::with_rows(&database.config(), &["1,1,a"]).await;
    for clause in [
        "MODIFY SETTING deduplicate_merge_projection_mode = 'rebuild', old_parts_lifetime = 20",
        "ADD COLUMN `a, b` String MATERIALIZED concat(ifNull(body, ''), ', \\')')",
        "MODIFY COLUMN body CODEC(ZSTD(3))",
        "ADD INDEX by_n n TYPE minmax",
        "ADD PROJECTION total (SELECT body, count() GROUP BY body)",
    ] {
        database
            .sql(&format!("ALTER TABLE $storage.orders {clause}"))
            .await;
    }
    let definition = async || {
        let text = database.sql("SHOW CREATE $storage.orders FORMAT TSVRaw").await;
        let mut parts: Vec<_> = text
            .split([',', '\n'])
            .map(|part| part.trim().to_owned())
            .collect();
        parts.sort();
        parts
    };
    let before = definition().await;

    driver.load(&["2,2,b"]).await.unwrap();
    assert_eq!(definition().await, before);
    let mut set = driver.set(|set| set.truncates = true);
    set.inserts.push(row("3,3,c"));
    driver.commit(Action::Write(vec![set])).await.unwrap();
    assert_eq!(definition().await, before);
    assert_eq!(driver.findings().await, "");
    assert_eq!(database.sql(ORDERS).await, "3\t3\tc");

    driver.redefine(|table| drop(table.columns.remove(1)));
    driver.load(&["4,d"]).await.unwrap();
    assert!(driver.findings().await.contains("ADD INDEX by_n"));
    assert!(definition().await.concat().contains("PROJECTION total"));
}
