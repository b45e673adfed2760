//! The deleted rows that `KEEP HISTORY` keeps.

use towpath_copy::messages::{Name, Secrets, Table, TypeKind};
use towpath_copy::sink::{Action, Deletion, Target};
use towpath_copy::translation::Translator;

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
async fn a_replay_does_not_record_rows_that_were_inserted_after_a_delete() {
    for (layout, crashes) in [("", true), ("", false), ("ORDER BY body", true)] {
        let database = Database::new("history_replay").await;
        database.clear().await;
        let config = database.with_layout(&format!("{layout} KEEP HISTORY"));
        let mut driver = Driver::with_rows(&config, &["1,0,a", "2,2,b", "3,0,c"]).await;
        let changes = [
            driver.put(&["3,1,="]),
            driver.delete("1"),
            driver.insert(&["1,0,again"]),
            Action::Prune(driver.place.clone(), "(n = 2)".to_owned()),
            driver.insert(&["4,2,later"]),
        ];
        driver.begin(changes[0].clone()).await.unwrap();
        driver.target.execute(&changes[1..]).await.unwrap();

        // The replay is interrupted too, after each of its commits.
        for change in changes {
            if crashes {
                driver = Driver::open(&config).await;
            } else {
                driver.target.execute(&[Action::Rollback]).await.unwrap();
            }
            driver.commit(change).await.unwrap();
        }
        assert_eq!(deleted(&database, &mut driver).await, "1,0,a 2,2,b");

        // An update that an interrupted attempt has applied does not hide the delete that follows it.
        driver.begin(driver.put(&["3,7,="])).await.unwrap();
        let mut driver = Driver::open(&config).await;
        let changes = [driver.put(&["3,7,="]), driver.delete("3"), driver.delete("1")];
        driver.commit(together(changes)).await.unwrap();
        assert_eq!(
            deleted(&database, &mut driver).await,
            "1,0,a 1,0,again 2,2,b 3,7,c"
        );
    }
}

#[tokio::test]
async fn the_reload_after_an_interrupted_keyless_delete_does_not_record_it_again() {
    let database = Database::new("history_keyless_crash").await;
    let config = database.with_layout("KEEP HISTORY");
    let open = async || Driver::open_with(&config, |table| table.key.clear()).await;
    let mut driver = open().await;
    driver.load(&["1,0,a", "2,0,b"]).await.unwrap();

    // The history gets the row, but the storage refuses its tombstone.
    database
        .sql("ALTER TABLE $storage.orders ADD CONSTRAINT kept CHECK _deleted = 0")
        .await;
    driver.begin(driver.delete("1,0,a")).await.unwrap_err();
    let mut driver = open().await;
    driver.load(&["2,0,b"]).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,0,a");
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
async fn a_dropped_table_adds_its_rows_to_the_history() {
    let database = Database::new("history_drop").await;
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,0,a"]).await;
    driver.commit(Action::Drop(driver.place.clone())).await.unwrap();
    driver.load(&["2,0,b"]).await.unwrap();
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

#[tokio::test]
async fn a_reload_records_no_row_that_a_mask_or_condition_hides() {
    let masked: fn(&mut Table) = |table| table.generation += 1;
    let filtered: fn(&mut Table) = |table| table.condition = 1;
    for (key, change, rows) in [
        (vec![3], masked, &["1,0,hash1", "2,0,hash2"][..]),
        (vec![], masked, &["1,0,hash1", "2,0,b"]),
        (vec![1], filtered, &["1,0,a"]),
    ] {
        let database = Database::new("history_hidden").await;
        database.clear().await;
        let mut driver =
            Driver::open_with(&database.with_layout("KEEP HISTORY"), |table| table.key = key).await;
        driver.load(&["1,0,a", "2,0,b"]).await.unwrap();
        driver.redefine(change);
        driver.load(rows).await.unwrap();

        let findings = driver.findings().await;
        assert!(findings.contains("waited for a reload"), "{findings}");
        assert_eq!(database.sql(DELETED).await, "");
    }
}

#[tokio::test]
async fn a_reload_compares_keys_in_their_new_type() {
    let database = Database::new("history_retyped").await;
    let dated = |table: &mut Table| table.columns[0] = column(1, "id", TypeKind::Date);
    let mut driver = Driver::open_with(&database.with_layout("KEEP HISTORY"), dated).await;
    driver.load(&["2020-01-01,1,a", "2020-01-02,2,b"]).await.unwrap();
    driver.redefine(|table| table.columns[0] = column(1, "id", TypeKind::Timestamp));
    driver.load(&["2020-01-01 00:00:00,1,a"]).await.unwrap();
    assert_eq!(
        deleted(&database, &mut driver).await,
        "2020-01-02 00:00:00.000000,2,b"
    );
}

#[tokio::test]
async fn a_history_table_can_be_dropped_between_two_deletes() {
    let database = Database::new("history_erased").await;
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,0,a", "2,0,b"]).await;
    driver.commit(driver.delete("1")).await.unwrap();
    database.sql("DROP TABLE $storage._history_orders").await;
    driver.commit(driver.delete("2")).await.unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "2,0,b");
}

#[tokio::test]
async fn the_history_of_a_swapped_table_is_reported_until_it_is_merged() {
    let database = Database::new("history_swap").await;
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,0,a"]).await;
    driver.commit(driver.delete("1")).await.unwrap();
    driver
        .commit(Action::Rename(driver.place.clone(), Name::new("", "old")))
        .await
        .unwrap();
    driver.place.number = 2;
    driver.load(&["2,0,b"]).await.unwrap();

    // The first inspection creates the new table's history.
    driver.inspect().await;
    let inspection = driver.inspect().await;
    let (_, statements) = inspection.findings[0].fix.split_once("ClickHouse: ").unwrap();
    for statement in statements.split(';') {
        database.sql(statement).await;
    }
    assert_eq!(deleted(&database, &mut driver).await, "1,0,a");
}

fn hide(table: &mut Table, column: &str) {
    table
        .secrets
        .get_or_insert_default()
        .hidden
        .push(column.to_owned());
}

/// Returns everything that the history's table stores.
async fn stored(database: &Database) -> String {
    database
        .sql("SELECT * EXCEPT (_id, _towpath_deleted_at), hex(_id) FROM $storage._history_orders")
        .await
}

#[tokio::test]
async fn a_later_mask_erases_the_clear_values_and_keeps_the_masked_ones() {
    for case in ["reload", "without the rule", "after a drop", "renamed by a cast"] {
        let database = Database::new("history_masked").await;
        database.clear().await;
        let mut config = database.with_layout("KEEP HISTORY");
        let mut driver = Driver::with_rows(&config, &["1,0,secret", "2,0,secret", "3,0,secret"]).await;
        driver.commit(driver.delete("1")).await.unwrap();
        assert_eq!(deleted(&database, &mut driver).await, "1,0,secret");
        let hash = database
            .sql("SELECT hex(_id) FROM $storage._history_orders")
            .await;

        let mut expected = r"1,0,\N 2,0,\N 3,0,hash";
        let mut secrets = Some(Secrets {
            hidden: vec!["body".to_owned()],
            ..Secrets::default()
        });
        if case == "without the rule" {
            driver = Driver::open(&database.config()).await;
            expected = r"1,0,\N";
        } else if case == "after a drop" {
            driver.commit(Action::Drop(driver.place.clone())).await.unwrap();
            expected = r"1,0,\N 2,0,\N 3,0,hash 3,0,\N";
        } else if case == "renamed by a cast" {
            let mut source = Table::clone(&driver.place.definition);
            source.columns[2].name = "email".to_owned();
            hide(&mut source, "email");
            config.insert("copy.casts", "orders.email=rename:body");
            let translator = Translator::from_config(driver.target.dialect(), &config).unwrap();
            secrets = translator.translate("postgresql", &source).0.secrets;
        }
        driver.redefine(|table| {
            table.generation += 1;
            table.secrets = secrets;
        });
        driver.load(&["3,0,hash"]).await.unwrap();
        let rest = stored(&database).await;
        assert!(
            !rest.contains("secret") && !rest.contains(&hash),
            "{case}: {rest}"
        );

        // A reload with the same mask erases nothing.
        driver.commit(driver.delete("3")).await.unwrap();
        driver.redefine(|table| table.generation += 1);
        driver.load(&["4,0,hash"]).await.unwrap();
        let found = deleted(&database, &mut driver).await;
        assert_eq!(found, expected, "{case}");
        assert_eq!(database.sql("SHOW TABLES FROM $storage LIKE '%load%'").await, "");
    }
}

#[tokio::test]
async fn a_later_exclusion_erases_its_column_under_any_name_but_a_dropped_column_stays() {
    for (name, is_excluded) in [("body", true), ("renamed", true), ("body", false)] {
        let database = Database::new("history_excluded").await;
        database.clear().await;
        let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,7,secret"]).await;
        assert_eq!(driver.findings().await, "");
        driver.commit(driver.delete("1")).await.unwrap();
        assert_eq!(driver.findings().await, "");

        driver
            .alter(|table| {
                table.columns.pop();
                if is_excluded {
                    hide(table, name);
                }
            })
            .await;
        assert_eq!(deleted(&database, &mut driver).await, "1,7");
        assert_eq!(stored(&database).await.contains("secret"), !is_excluded, "{name}");
    }
}

#[tokio::test]
async fn a_history_without_recorded_rules_keeps_its_masked_values_and_loses_excluded_ones() {
    let database = Database::new("history_unrecorded").await;
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &["1,7654321,hash"]).await;
    driver.commit(driver.delete("1")).await.unwrap();
    driver.alter(|table| drop(table.columns.remove(1))).await;
    database
        .sql("ALTER TABLE $storage._history_orders DROP COLUMN _status")
        .await;
    assert_eq!(deleted(&database, &mut driver).await, "1,hash");

    // The upgraded source reports the rules that it has had for a while.
    driver.redefine(|table| ["n", "body"].into_iter().for_each(|name| hide(table, name)));
    assert_eq!(deleted(&database, &mut driver).await, "1,hash");
    assert!(!stored(&database).await.contains("7654321"));
}

#[tokio::test]
async fn only_a_shorter_truncation_erases_truncated_values() {
    let database = Database::new("history_truncated").await;
    let truncated = |table: &mut Table| {
        table
            .secrets
            .get_or_insert_default()
            .truncated
            .push("body".to_owned());
    };
    let mut driver = Driver::open_with(&database.with_layout("KEEP HISTORY"), truncated).await;
    driver.load(&["1,0,abcd", "2,0,éfg"]).await.unwrap();
    for (row, expected) in [("2,0,éfg", "1,0,abcd"), ("2,0,éf", r"1,0,\N")] {
        driver.redefine(|table| table.generation += 1);
        driver.load(&[row]).await.unwrap();
        assert_eq!(deleted(&database, &mut driver).await, expected);
    }
}

#[tokio::test]
async fn a_later_condition_withholds_earlier_rows_until_the_user_has_chosen() {
    let database = Database::new("history_filtered").await;
    let rows = ["1,0,draft", "2,0,live", "3,0,live"];
    let mut driver = Driver::with_rows(&database.with_layout("KEEP HISTORY"), &rows).await;
    driver
        .commit(together([driver.delete("1"), driver.delete("2")]))
        .await
        .unwrap();
    assert_eq!(deleted(&database, &mut driver).await, "1,0,draft 2,0,live");

    driver.redefine(|table| table.condition = 1);
    driver.load(&rows[2..]).await.unwrap();
    assert_eq!(database.sql(DELETED).await, "");
    driver.load(&[]).await.unwrap();
    assert_eq!(database.sql(DELETED).await, r#"3,0,"live""#);

    let inspection = driver.inspect().await;
    let (_, statements) = inspection.findings[0].fix.split_once("ClickHouse: ").unwrap();
    let column = "SELECT name FROM system.columns WHERE database = '$storage' AND name LIKE 'body\\_%'";
    let condition = format!("{} = 'live'", database.sql(column).await);
    for statement in statements.replace("CONDITION", &condition).split(';') {
        database
            .sql(&format!("{statement} SETTINGS mutations_sync = 1"))
            .await;
    }
    assert_eq!(deleted(&database, &mut driver).await, "2,0,live 3,0,live");
    assert!(!stored(&database).await.contains("draft"));

    driver.redefine(|table| table.condition = 0);
    driver.load(&[]).await.unwrap();
    assert_eq!(database.sql(DELETED).await.lines().count(), 2);
}

#[tokio::test]
async fn a_replayed_truncation_records_each_keyless_row_once() {
    for (layout, crashes) in [("", true), ("", false), ("ORDER BY body", true)] {
        let database = Database::new("history_keyless_replay").await;
        database.clear().await;
        let config = database.with_layout(&format!("{layout} KEEP HISTORY"));
        let open = async || Driver::open_with(&config, |table| table.key.clear()).await;
        let mut driver = open().await;
        driver.load(&["1,0,a"]).await.unwrap();
        let truncation = Action::Write(vec![driver.set(|set| set.truncates = true)]);
        let changes = together([driver.insert(&["1,0,a", "2,0,b"]), truncation]);

        for _ in 0..2 {
            driver.begin(changes.clone()).await.unwrap();
            if crashes {
                driver = open().await;
            } else {
                driver.target.execute(&[Action::Rollback]).await.unwrap();
            }
        }
        driver.commit(changes).await.unwrap();
        assert_eq!(deleted(&database, &mut driver).await, "1,0,a 1,0,a 2,0,b");
    }
}

#[tokio::test]
async fn a_replay_keeps_a_deleted_row_whose_unchanged_value_was_overwritten() {
    for commit_size in [1, 3] {
        let database = Database::new("history_overwritten").await;
        database.clear().await;
        let config = database.with_layout("KEEP HISTORY");
        let mut driver = Driver::with_rows(&config, &["1,0,old"]).await;
        let changes = [
            driver.put(&["1,7,="]),
            driver.delete("1"),
            driver.insert(&["1,0,new"]),
        ];
        driver.begin(together(changes.clone())).await.unwrap();

        let mut driver = Driver::open(&config).await;
        for commit in changes.chunks(commit_size) {
            driver.commit(together(commit.to_vec())).await.unwrap();
        }
        let found = deleted(&database, &mut driver).await;
        assert!(found.contains("1,7,old"), "{found}");
        assert_eq!(database.sql(ORDERS).await, "1\t0\tnew");
    }
}
