//! The types that new and existing tables get, and the layouts that a table's columns allow.

use towpath_clickhouse_target::ClickHouseTarget;
use towpath_connect::{ConfigMap, Severity};
use towpath_copy::messages::{Column, Name, StreamState, Table, Type, TypeKind};
use towpath_copy::sink::Target;
use towpath_copy::translation::{Converted, Translator};

use crate::database::Database;
use crate::driver::{Driver, column};

fn source(kind: TypeKind, name: &str, modifiers: &[&str]) -> Table {
    let column = Column {
        id: 1,
        name: "c".to_owned(),
        r#type: Some(Type {
            kind: kind.into(),
            name: Some(Name::new("", name)),
            modifiers: modifiers.iter().map(ToString::to_string).collect(),
            ..Type::default()
        }),
        ..Column::default()
    };
    Table {
        name: Some(Name::new("", "orders")),
        columns: vec![column],
        ..Table::default()
    }
}

fn spelled(table: &Table) -> String {
    let column = &table.columns[0];
    let name = &column.r#type.as_ref().unwrap().name.as_ref().unwrap().name;
    format!("{name}{}", if column.is_nullable { "?" } else { "" })
}

async fn translator(database: &Database, layout: &str) -> Translator {
    let config = database.with_layout(layout);
    let mut target = ClickHouseTarget::from_config("sink", &config).unwrap();
    target.open().await.unwrap();
    Translator::from_config(target.dialect(), &config).unwrap()
}

#[tokio::test]
async fn existing_tables_keep_their_types_until_a_resync() {
    let translator = translator(&Database::new("types").await, "KEEP HISTORY").await;
    let instant = "DateTime64(6, 'UTC')";
    for (engine, mut table, first, current) in [
        (
            "postgresql",
            source(TypeKind::Decimal, "numeric", &[]),
            "Decimal(76, 30)",
            "Decimal(76, 26)",
        ),
        (
            "postgresql",
            source(TypeKind::Decimal, "numeric", &["78", "0"]),
            "Decimal(76, 30)",
            "Decimal(76, 0)",
        ),
        (
            "postgresql",
            source(TypeKind::Decimal, "numeric", &["38", "18"]),
            "Decimal(38, 18)",
            "Decimal(76, 18)",
        ),
        (
            "postgresql",
            source(TypeKind::Decimal, "numeric", &["30", "10"]),
            "Decimal(30, 10)",
            "Decimal(30, 10)",
        ),
        (
            "postgresql",
            source(TypeKind::Decimal, "numeric", &["8", "2"]),
            "Decimal(8, 2)",
            "Decimal(8, 2)",
        ),
        (
            "postgresql",
            source(TypeKind::Instant, "timestamptz", &[]),
            &format!("{instant}?"),
            instant,
        ),
        ("mysql", source(TypeKind::Date, "date", &[]), "Date32?", "Date32?"),
        (
            "mysql",
            source(TypeKind::Int16, "tinyint unsigned", &[]),
            "Int16",
            "UInt8",
        ),
        (
            "mysql",
            source(TypeKind::Int64, "int unsigned", &[]),
            "Int64",
            "UInt32",
        ),
        (
            "mysql",
            source(TypeKind::Decimal, "bigint unsigned", &[]),
            "UInt64",
            "UInt64",
        ),
    ] {
        let (new, stored) = translator.translate(engine, &table);
        assert_eq!(spelled(&new), current);

        let mut stored = stored.unwrap();
        stored.revision = 0;
        let mut stream = StreamState {
            engine: engine.to_owned(),
            ..StreamState::default()
        };
        let (kept, translation) = translator.translate_again(&stream, &table, Some(&stored));
        assert_eq!(spelled(&kept), first);
        assert_eq!(
            translation.unwrap().notes.concat().contains("resync"),
            first != current
        );

        table.refresh += 1;
        stream.awaits_resync = true;
        assert_eq!(
            spelled(&translator.translate_again(&stream, &table, Some(&stored)).0),
            current
        );
    }
}

#[tokio::test]
async fn a_layout_that_does_not_fit_withholds_its_table() {
    let database = Database::new("unfit").await;
    for (layout, kind, reason) in [
        (
            "ORDER BY other",
            TypeKind::Int32,
            "\"other\", which is not copied",
        ),
        ("ORDER BY c", TypeKind::Float64, "the float \"c\""),
        ("PARTITION BY toYear(c)", TypeKind::Text, "needs a date"),
        ("PARTITION BY c", TypeKind::Instant, "too many"),
        ("TTL c + 1 DAY", TypeKind::Int64, "needs a date"),
    ] {
        let (table, _) = translator(&database, layout)
            .await
            .translate("postgresql", &source(kind, "", &[]));
        assert!(table.withheld.unwrap().reason.contains(reason), "{layout}");
    }
}

/// Loads rows with the decimals `a` and `b`, which have these modifiers in the source.
async fn with_decimals(database: &Database, modifiers: [&[&str]; 2], rows: &[&str]) -> Driver {
    load_decimals(&database.config(), modifiers, vec![1], rows).await
}

async fn load_decimals(config: &ConfigMap, modifiers: [&[&str]; 2], key: Vec<u32>, rows: &[&str]) -> Driver {
    let decimals = |table: &mut Table| {
        for (index, (id, name)) in [(2, "a"), (3, "b")].into_iter().enumerate() {
            table.columns[index + 1] = Column {
                r#type: source(TypeKind::Decimal, "numeric", modifiers[index])
                    .columns
                    .remove(0)
                    .r#type,
                ..column(id, name, TypeKind::Decimal)
            };
        }
        table.key = key;
    };
    let mut driver = Driver::open_with(config, decimals).await;
    driver.load(rows).await.unwrap();
    driver
}

#[tokio::test]
async fn arithmetic_on_unconstrained_decimals_is_right_or_fails() {
    let database = Database::new("numbers").await;
    let nines = |whole: usize, places: usize| format!("{}.{}", "9".repeat(whole), "9".repeat(places));
    let largest = nines(12, 26);
    let table = source(TypeKind::Decimal, "numeric", &[]);
    let (_, translation) = translator(&database, "KEEP HISTORY")
        .await
        .translate("postgresql", &table);
    let conversion = translation.unwrap().conversions[&1];
    assert!(matches!(
        conversion.convert(largest.as_bytes()),
        Converted::Exact(_)
    ));
    assert_eq!(conversion.convert(b"1000000000000"), Converted::Rejected);

    with_decimals(&database, [&[], &[]], &[&format!("1,{largest},0.5")]).await;
    let select = async |sql: &str| {
        database
            .sql_as("app", &format!("SELECT {sql} FROM $views.orders"))
            .await
    };
    for refused in ["a * a * a", "a * a * b", "a * a * id * a", "a * a / a"] {
        assert!(select(refused).await.is_err(), "{refused}");
    }

    // `a` is 1e12 - 1e-26, so its square is 1e24 - 2e-14 + 1e-52.
    let square = format!("{}8{}1", nines(24, 13), "0".repeat(37));
    for (sql, expected) in [
        ("a * a", square.as_str()),
        ("a / a", "1"),
        ("b * b", "0.25"),
        ("a * 1000000000000000000", &nines(30, 8)),
        ("9000000000000000000 / b", "18000000000000000000"),
        ("id / b", "2"),
    ] {
        assert_eq!(select(sql).await.unwrap(), expected, "{sql}");
    }
    let sum = database
        .sql("SELECT sum(a) FROM $views.orders, numbers(1000000) AS n")
        .await;
    assert_eq!(sum, nines(18, 20));
}

#[tokio::test]
async fn declared_decimals_with_many_places_do_not_overflow_at_small_values() {
    let database = Database::new("declared").await;
    with_decimals(&database, [&["38", "18"], &["100", "50"]], &["1,20,3"]).await;
    assert_eq!(
        database
            .sql("SELECT a * a, a * a * a, a * b FROM $views.orders")
            .await,
        "400\t8000\t60"
    );
    assert_eq!(
        database.sql("SELECT b * b, 6 / b FROM $views.orders").await,
        "9\t2"
    );
}

const TYPES: &str = "SELECT toTypeName(assumeNotNull(a)) FROM $views.orders LIMIT 1";

#[tokio::test]
async fn products_of_everyday_numbers_are_right() {
    let database = Database::new("products").await;
    for modifiers in [&[][..], &["38", "10"], &["20", "4"], &["36", "18"], &["65", "30"]] {
        with_decimals(&database, [&[], modifiers], &["1,2500.5,-150000"]).await;
        assert_eq!(
            database
                .sql("SELECT a * a * b, b * b * b, a * a * a * b FROM $views.orders")
                .await,
            "-937875037500\t-3375000000000000\t-2345156531268750",
            "{modifiers:?}"
        );
    }
}

#[tokio::test]
async fn decimals_in_the_sorting_key_have_right_products_and_keep_an_index() {
    let rows = Vec::from_iter((0..100_000).map(|id| format!("{id},{id}0.5,2")));
    let rows = Vec::from_iter(rows.iter().map(String::as_str));
    for modifiers in [&["38", "10"][..], &[]] {
        for (layout, key) in [("ORDER BY a", 1), ("KEEP HISTORY", 2)] {
            let database = Database::new("sorted_products").await;
            database.clear().await;
            let mut driver =
                load_decimals(&database.with_layout(layout), [modifiers, &[]], vec![key], &rows).await;
            let query = "SELECT a * a * a, a * a * b FROM $views.orders WHERE a > 500000 AND a < 500001";
            let expected = "125000375000375000.125\t500001000000.5";
            assert_eq!(database.sql(query).await, expected, "{modifiers:?} {layout}");
            if modifiers.is_empty() && key == 1 {
                assert!(
                    driver
                        .findings()
                        .await
                        .contains("\"a\" of \"orders\" uses no index")
                );
                continue;
            }
            assert!(database.rows_read(query).await < 50_000, "{modifiers:?} {layout}");

            assert_eq!(driver.findings().await, "");
        }
    }
}

#[tokio::test]
async fn decimal_key_keeps_an_index_when_another_column_raises_the_scale() {
    let rows = Vec::from_iter((0..100_000).map(|id| format!("{id},{id}0.5,2")));
    let rows = Vec::from_iter(rows.iter().map(String::as_str));
    for modifiers in [&[][..], &["38", "20"], &["65", "30"]] {
        let database = Database::new("raised_key").await;
        database.clear().await;
        let mut driver = load_decimals(&database.config(), [modifiers, &[]], vec![2], &rows).await;
        driver.commit(driver.put(&["-1,1,0.000000000001"])).await.unwrap();
        assert!(!driver.findings().await.contains("index"), "{modifiers:?}");
        // This mutation ends after the one that builds the index.
        database
            .sql("ALTER TABLE $storage.orders DELETE WHERE false SETTINGS mutations_sync = 1")
            .await;

        let query = "SELECT a * a, a * b FROM $views.orders WHERE a > 500000 AND a < 500001";
        assert_eq!(database.sql(TYPES).await, "Decimal(76, 26)");
        assert_eq!(
            database.sql(query).await,
            "250000500000.25\t1000001",
            "{modifiers:?}"
        );
        assert!(database.rows_read(query).await < 50_000, "{modifiers:?}");
    }
}

#[tokio::test]
async fn columns_of_a_table_share_a_scale_so_that_a_product_is_right_or_refused() {
    let database = Database::new("shared_scale").await;
    for modifiers in [&[][..], &["38", "20"], &["65", "30"]] {
        let mut driver = with_decimals(&database, [&[], modifiers], &["1,1000,125"]).await;
        let product = "SELECT a * a * b FROM $views.orders WHERE id = 1";
        assert_eq!(database.sql(product).await, "125000000");

        for row in [
            "2,0.000000000012,1",
            "2,0.000033333333333333333333,0.33333333333333333333",
        ] {
            driver.commit(driver.put(&[row])).await.unwrap();
            assert!(
                database.sql_as("app", product).await.is_err(),
                "{modifiers:?} {row}"
            );
            let mixed = "SELECT coalesce(b, a), CASE WHEN b > 0 THEN a ELSE b END, a / b, b / a, a * b \
                         FROM $views.orders WHERE id = 1";
            assert_eq!(database.sql(mixed).await, "125\t1000\t8\t0.125\t125000");
        }
    }
}

#[tokio::test]
async fn user_views_that_truncate_a_raised_scale_degrade_health_until_they_are_recreated() {
    let database = Database::new("user_views").await;
    let mut driver = with_decimals(&database, [&[], &["38", "10"]], &["1,1.5,2"]).await;
    let create = async |name: &str, query: &str| {
        database
            .sql(&format!("CREATE OR REPLACE VIEW $views.{name} AS {query}"))
            .await
    };
    let views = [
        ("mine", "SELECT id, a AS price FROM $views.orders"),
        ("total", "SELECT sum(price) AS s FROM $views.mine WHERE id = 2"),
        ("unaffected", "SELECT b AS a FROM $views.orders"),
        // The sink's user may not read this system table.
        (
            "foreign",
            "SELECT a FROM $views.orders WHERE id NOT IN (SELECT 0 FROM system.users)",
        ),
    ];
    for (name, query) in views {
        create(name, query).await;
    }
    assert_eq!(driver.findings().await, "");

    driver.commit(driver.put(&["2,0.000000000012,2"])).await.unwrap();
    let mut degraded = async || {
        let mut findings = driver.inspect().await.findings;
        findings.retain(|finding| finding.severity == Severity::Degraded);
        let text = String::from_iter(findings.iter().map(ToString::to_string));
        let names = views.into_iter().map(|(name, _)| name);
        Vec::from_iter(names.filter(|name| text.contains(&format!(".{name}\" truncates"))))
    };
    assert_eq!(degraded().await, ["mine", "foreign"]);
    for (index, remaining) in [(3, &["mine"][..]), (0, &["total"]), (1, &[])] {
        let (name, query) = views[index];
        create(name, query).await;
        assert_eq!(degraded().await, remaining);
    }
    assert_eq!(database.sql("SELECT s FROM $views.total").await, "0.000000000012");
}

#[tokio::test]
async fn one_value_whose_product_overflows_is_reported_unless_it_is_an_id() {
    let database = Database::new("large_values").await;
    let mut rows = Vec::from_iter((0..150_000).map(|id| format!("{id},1.5,{id}{}", "0".repeat(30))));
    rows.push("150000,-100000000000000000,1000000000000000000000000000000000000".to_owned());
    let rows = Vec::from_iter(rows.iter().map(String::as_str));
    let mut driver = load_decimals(&database.config(), [&["38", "10"], &["38", "0"]], vec![3], &rows).await;

    let findings = driver.findings().await;
    assert!(
        findings.contains("3 such columns can overflow silently above 1e46"),
        "{findings}"
    );
    assert!(findings.contains("cast \"a\" to `decimal(76,6)`;"), "{findings}");

    let rows = ["1,-100000000000000000,1"];
    let mut driver = load_decimals(&database.config(), [&["76", "6"], &[]], vec![1], &rows).await;
    assert_eq!(driver.findings().await, "");
    let cube = database.sql("SELECT a * a * a FROM $views.orders").await;
    assert_eq!(cube, format!("-1{}", "0".repeat(51)));
}

#[tokio::test]
async fn view_shows_more_places_before_a_value_needs_them_even_if_its_transaction_is_interrupted() {
    let database = Database::new("places").await;
    let mut driver = with_decimals(&database, [&[], &["65", "30"]], &["1,0.5,1"]).await;
    assert_eq!(database.sql(TYPES).await, "Decimal(76, 10)");

    for (a, b, scale) in [
        ("-0.000000000001", "2", 26),
        ("3", "123456789012345678901234567890.5", 26),
        ("0.33333333333333333333", "4", 26),
        ("0.333333333333333333333", "0.000000000000000000000000000001", 26),
    ] {
        let change = driver.put(&[&format!("2,{a},{b}")]);
        driver.begin(change).await.unwrap();
        let row = "SELECT a, b FROM $views.orders WHERE id = 2";
        assert_eq!(database.sql(row).await, format!("{a}\t{b}"));

        let place = driver.place;
        driver = Driver::open(&database.config()).await;
        driver.place = place;
        driver.findings().await;
        assert_eq!(database.sql(row).await, format!("{a}\t{b}"));
        assert_eq!(database.sql(TYPES).await, format!("Decimal(76, {scale})"));
    }
}

#[tokio::test]
async fn storage_with_unknown_digits_is_measured_without_a_reload() {
    let database = Database::new("measured").await;
    let place = with_decimals(
        &database,
        [&[], &["38", "10"]],
        &["1,0.0000000001,2500", "2,1000,2500"],
    )
    .await
    .place;
    let untracked = r#"ALTER TABLE $storage._state UPDATE value = replaceRegexpAll(value, ',"digits":[^}]*}', '')
        WHERE true SETTINGS mutations_sync = 1"#;
    database.sql(untracked).await;
    assert_eq!(
        database
            .sql("SELECT count() FROM $storage._state WHERE value LIKE '%digits%'")
            .await,
        "0"
    );
    database
        .sql("CREATE OR REPLACE VIEW $views.orders AS SELECT id, a, b FROM $storage.orders AS _towpath FINAL WHERE true")
        .await;

    let mut driver = Driver::open(&database.config()).await;
    driver.place = place;
    assert_eq!(driver.findings().await, "");
    assert_eq!(database.sql(TYPES).await, "Decimal(76, 10)");
    assert_eq!(
        database
            .sql("SELECT a * a * a, b * b * b FROM $views.orders WHERE id = 2")
            .await,
        "1000000000\t15625000000"
    );
}

#[tokio::test]
async fn history_shows_the_places_of_rows_that_a_reload_has_replaced() {
    let database = Database::new("history_places").await;
    let unconstrained = |table: &mut Table| table.columns[1] = column(2, "a", TypeKind::Decimal);
    let mut driver = Driver::open_with(&database.with_layout("KEEP HISTORY"), unconstrained).await;
    driver.load(&["1,100,x"]).await.unwrap();
    assert_eq!(driver.findings().await, "");

    let all = "SELECT groupArray(a) FROM (SELECT a FROM $views.orders__history ORDER BY id)";
    driver.commit(driver.put(&["2,0.000000000001,y"])).await.unwrap();
    assert_eq!(database.sql(all).await, "[100,0.000000000001]");

    driver.load(&["1,100,x"]).await.unwrap();
    assert_eq!(driver.findings().await, "");
    assert_eq!(database.sql(TYPES).await, "Decimal(76, 10)");
    assert_eq!(database.sql(all).await, "[100,0.000000000001]");
    assert_eq!(
        database
            .sql("SELECT max(a * a) FROM $views.orders__history")
            .await,
        "10000"
    );
}

#[tokio::test]
async fn advised_casts_fit_the_values_and_give_right_products() {
    let database = Database::new("advice").await;
    let third = format!("1,0.{},0", "3".repeat(24));
    let findings = with_decimals(&database, [&[], &["20", "8"]], &[&third])
        .await
        .findings()
        .await;
    assert!(findings.contains("cast \"a\" to `float`;"), "{findings}");

    let mut driver = with_decimals(&database, [&[], &[]], &["1,NULL,250000.5"]).await;
    assert_eq!(driver.findings().await, "");

    let rows = ["1,2000000000000000000,250000.5", "2,NULL,0.125"];
    let mut driver = with_decimals(&database, [&["76", "6"], &["38", "6"]], &rows).await;
    assert_eq!(driver.findings().await, "");
    let products = "SELECT a * a * b, b * b * b FROM $views.orders WHERE id = 1";
    let expected = format!("1000002{}\t15625093750187500.125", "0".repeat(36));
    assert_eq!(database.sql(products).await, expected);
}

#[tokio::test]
async fn a_decimal_cast_is_honored_or_refused() {
    let database = Database::new("decimal_casts").await;
    let table = source(TypeKind::Decimal, "numeric", &[]);
    let translate = async |digits: &str| {
        let config = database.config_with("copy.casts", &format!("numeric=decimal({digits})"));
        let mut target = ClickHouseTarget::from_config("sink", &config).unwrap();
        target.open().await.unwrap();
        let translator = Translator::from_config(target.dialect(), &config).unwrap();
        translator.translate("postgresql", &table).0
    };

    assert_eq!(spelled(&translate("38,18").await), "Decimal(38, 18)");
    let fix = translate("80,2").await.withheld.unwrap().fix;
    assert!(fix.contains("`=decimal(76,2)`"), "{fix}");
    assert_eq!(translate("76,2").await.withheld, None);
}
