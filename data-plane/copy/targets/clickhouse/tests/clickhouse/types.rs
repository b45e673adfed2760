//! The types that new and existing tables get, and the layouts that a table's columns allow.

use towpath_clickhouse_target::ClickHouseTarget;
use towpath_copy::messages::{Column, Name, Table, Type, TypeKind};
use towpath_copy::sink::Target;
use towpath_copy::translation::Translator;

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
        let (kept, translation) = translator.translate_again(engine, &table, Some(&stored));
        assert_eq!(spelled(&kept), first);
        assert_eq!(
            translation.unwrap().notes.concat().contains("resync"),
            first != current
        );

        table.refresh += 1;
        assert_eq!(
            spelled(&translator.translate_again(engine, &table, Some(&stored)).0),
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
        ("TTL c + 1 DAY", TypeKind::Int64, "needs a date"),
    ] {
        let (table, _) = translator(&database, layout)
            .await
            .translate("postgresql", &source(kind, "", &[]));
        assert!(table.withheld.unwrap().reason.contains(reason), "{layout}");
    }
}

#[tokio::test]
async fn unconstrained_decimals_multiply_and_divide_and_get_advice_from_their_values() {
    let database = Database::new("numbers").await;
    let numbers = |table: &mut Table| {
        table.columns[1] = column(2, "amount", TypeKind::Decimal);
        table.columns[2] = column(3, "rate", TypeKind::Decimal);
    };
    let mut driver = Driver::open_with(&database.config(), numbers).await;
    driver
        .load(&["1,2000000000000000000,2500.5", "2,NULL,0.125"])
        .await
        .unwrap();

    let results = "SELECT amount * rate, 5001 / rate FROM $views.orders WHERE id = 1";
    assert_eq!(database.sql(results).await, "5001000000000000000000\t2");
    assert!(
        database
            .sql_as("app", "SELECT rate * rate * rate FROM $views.orders")
            .await
            .is_err()
    );
    let advice = driver.findings().await;
    assert!(
        advice.contains("\"amount\" to `decimal(76,0)`, \"rate\" to `decimal(38,3)`"),
        "{advice}"
    );
}
