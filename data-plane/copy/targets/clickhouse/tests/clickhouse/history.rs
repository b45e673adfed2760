//! The deleted rows that `KEEP HISTORY` keeps.

use towpath_copy::messages::{Name, TypeKind};
use towpath_copy::sink::{Action, Deletion};

use crate::database::Database;
use crate::driver::{Driver, ORDERS, column, row, with_time};

const DELETED: &str = "SELECT * EXCEPT _towpath_deleted_at FROM $views.orders__history \
    WHERE _towpath_deleted_at BETWEEN now() - 600 AND now() + 1 ORDER BY ALL FORMAT CSV";

async fn deleted(database: &Database, driver: &mut Driver) -> String {
    assert_eq!(driver.findings().await, "");
    database.sql(DELETED).await.replace('"', "").replace('\n', " ")
}

fn together(actions: impl IntoIterator<Item = Action>) -> Action {
    let sets = actions.into_iter().flat_map(|action| match action {
        Action::Write(sets) => sets,
        other => panic!("{other:?} is no write"),
    });
    Action::Write(sets.collect())
}

#[tokio::test]
async fn deletes_keep_the_last_values_once_despite_a_replay() {
    let database = Database::new("history").await;
    let config = database.with_layout("KEEP HISTORY");
    let mut driver = Driver::with_rows(&config, &["1,0,a", "2,0,b", "4,0,d"]).await;
    let changes = together([
        driver.delete("1"),
        driver.put(&["2,7,=", "3,0,c"]),
        driver.delete("2"),
        driver.delete("3"),
    ]);
    driver.begin(changes.clone()).await.unwrap();

    let mut driver = Driver::open(&config).await;
    driver.commit(changes).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,0,a 2,7,b 3,0,c");
    assert_eq!(database.sql(ORDERS).await, "4\t0\td");
    let current = "SELECT id FROM $views.orders__history WHERE _towpath_deleted_at IS NULL";
    assert_eq!(database.sql(current).await, "4");
}

#[tokio::test]
async fn dropped_partitions_truncations_and_reloads_add_to_the_history() {
    let database = Database::new("history_bulk").await;
    let config = database.with_layout("ORDER BY body KEEP HISTORY");
    let mut driver = Driver::with_rows(&config, &["1,1,a", "2,2,b"]).await;
    driver
        .commit(Action::Prune(driver.place.clone(), "(n = 1)".to_owned()))
        .await
        .unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,1,a");

    let truncation = Action::Write(vec![driver.set(|set| set.truncates = true)]);
    let changes = [
        driver.put(&["3,3,c"]),
        truncation,
        driver.put(&["4,4,d", "5,5,e"]),
    ];
    driver.commit(together(changes)).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,1,a 2,2,b 3,3,c");

    // The reload has other types, and lacks a row that was deleted meanwhile.
    driver.redefine(|table| {
        table.columns[0] = column(1, "id", TypeKind::Int64);
        table.columns[1] = column(2, "n", TypeKind::Text);
    });
    driver.load(&["5,five,e"]).await.unwrap();
    driver
        .alter(|table| table.columns.push(column(4, "added", TypeKind::Int32)))
        .await;
    driver.commit(driver.delete("5")).await.unwrap();
    let expected = r"1,1,a,\N 2,2,b,\N 3,3,c,\N 4,4,d,\N 5,five,e,\N";
    assert_eq!(deleted(&database, &mut driver).await, expected);
}

#[tokio::test]
async fn the_history_outlasts_its_rule_a_rename_and_a_drop() {
    let database = Database::new("history_names").await;
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,0,a", "2,0,b"]).await;
    driver.commit(driver.delete("1")).await.unwrap();

    let mut driver = Driver::open(&database.config()).await;
    driver.commit(driver.delete("2")).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,0,a");
    driver
        .commit(Action::Rename(driver.place.clone(), Name::new("", "sales")))
        .await
        .unwrap();
    assert_eq!(driver.findings().await, "");
    assert_eq!(
        database.sql("SHOW TABLES FROM $views").await,
        "sales\nsales__history"
    );

    driver.commit(Action::Drop(driver.place.clone())).await.unwrap();
    driver.load(&[]).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,0,a");
}

#[tokio::test]
async fn a_keyless_table_keeps_each_of_its_equal_rows() {
    let database = Database::new("history_keyless").await;
    let config = database.with_layout("KEEP HISTORY");
    let mut driver = Driver::open_with(&config, |table| table.key.clear()).await;
    driver.load(&["1,0,a", "1,0,a", "2,0,b", "3,0,c"]).await.unwrap();
    driver
        .commit(together([driver.delete("1,0,a"), driver.delete("1,0,a")]))
        .await
        .unwrap();
    driver.load(&["3,0,c"]).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,0,a 1,0,a 2,0,b");
}

#[tokio::test]
async fn rows_that_a_new_ttl_removes_are_no_history() {
    let database = Database::new("history_ttl").await;
    let rows = ["1,2000-01-01 00:00:00,a", "2,NULL,b"];
    let mut driver = Driver::open_with(&database.config(), with_time).await;
    driver.load(&rows).await.unwrap();

    let config = database.with_layout("TTL at + 1 DAY KEEP HISTORY");
    let mut driver = Driver::open_with(&config, with_time).await;
    driver.load(&rows[..1]).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, r"2,\N,b");
}

#[tokio::test]
async fn an_overwritten_row_is_no_history() {
    let database = Database::new("history_tolerant").await;
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,0,a", "2,0,b"]).await;
    let set = driver.set(|set| {
        set.is_tolerant = true;
        set.deletes = ["1", "2"]
            .map(|key| Deletion {
                key: row(key),
                count: 1,
            })
            .into();
        set.inserts.push(row("1,1,a"));
    });
    driver.commit(Action::Write(vec![set])).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "2,0,b");
    assert_eq!(database.sql(ORDERS).await, "1\t1\ta");
}
