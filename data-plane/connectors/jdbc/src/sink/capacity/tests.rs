//! Tests which values fit a column, and to which type a column is widened.

use towpath_java_time::moment::{Moment, Wall};
use towpath_sql_client::database::Database::{MySql, Postgres};

use super::*;

const TIMESTAMP: Kind = Kind::Timestamp { is_fine: true };

fn decimal(text: &str) -> Cell {
    Cell::Decimal(text.parse().unwrap())
}

fn micros(micros: i64) -> Cell {
    let moment = Moment::from_micros(micros);
    Cell::Moment(moment, Wall(moment))
}

fn text(text: &str) -> Cell {
    Cell::Text(text.into())
}

/// Asserts that the column stores the first value but not the second.
fn assert_limit(database: Database, declared: &str, kind: &Kind, [stored, changed]: [Cell; 2]) {
    let check = Check::new(database, declared, kind).unwrap();
    assert!(check.accepts(&stored), "{declared}: {stored:?}");
    assert!(!check.accepts(&changed), "{declared}: {changed:?}");
    assert!(check.accepts(&Cell::Null), "{declared}");
}

#[test]
fn check_rejects_numbers_that_would_be_rounded_or_overflow() {
    for (declared, stored, changed) in [
        ("integer", "20.00", "19.99"),
        ("smallint", "-32768", "-32769"),
        ("numeric(4,2)", "-99.990", "1.005"),
        ("numeric(4,2)", "0", "100"),
        ("numeric(3,-2)", "12300", "12310"),
        ("real", "0.1", "16777217"),
        ("double precision", "19.99", "9007199254740993"),
    ] {
        assert_limit(
            Postgres,
            declared,
            &Kind::Decimal(None),
            [stored, changed].map(decimal),
        );
    }

    assert_limit(
        MySql,
        "int(10) unsigned",
        &Kind::Int64,
        [1 << 31, -1].map(Cell::Integer),
    );
    assert_limit(Postgres, "boolean", &Kind::Int8, [1, 2].map(Cell::Integer));
    assert_limit(
        MySql,
        "float",
        &Kind::Float64,
        [f64::from(0.1_f32), 0.123_456_789_1].map(Cell::Float64),
    );
    assert_limit(
        MySql,
        "bigint",
        &Kind::Float64,
        [1e15, f64::NAN].map(Cell::Float64),
    );

    let arrays = ["2.0", "2.5"].map(|number| Cell::Array(vec![decimal(number)]));
    assert_limit(
        Postgres,
        "integer[]",
        &Kind::Array(Box::new(Kind::Decimal(Some(1)))),
        arrays,
    );
}

#[test]
fn mysql_float_with_a_scale_accepts_only_what_it_does_not_round() {
    for (declared, stored, changed) in [
        ("double(10,2)", 19.99, 19.995),
        ("double(10,2) unsigned", 1.0 + 0.14, 1e8),
        ("float(7,2)", f64::from(19.99_f32), 0.125),
        ("float(12,2)", 19.99, 1_234_567_890.12),
    ] {
        assert_limit(
            MySql,
            declared,
            &Kind::Float64,
            [stored, changed].map(Cell::Float64),
        );
    }
}

#[test]
fn mysql_binary_column_is_not_altered_for_text_that_fits() {
    assert!(!Check::new(MySql, "longblob", &Kind::Text).unwrap().is_other_type);
}

#[test]
fn check_rejects_times_and_text_that_would_change() {
    assert_limit(Postgres, "date", &TIMESTAMP, [-86_400_000_000, 1].map(micros));
    assert_limit(MySql, "datetime", &TIMESTAMP, [1_000_000, 1_500_000].map(micros));
    assert_limit(
        Postgres,
        "timestamp(3) with time zone",
        &Kind::Instant,
        [1000, 1001].map(micros),
    );
    assert_limit(
        MySql,
        "time(1)",
        &Kind::Time,
        [100_000_000, 110_000_000].map(Cell::Time),
    );

    for (declared, stored, changed) in [
        ("integer", "-7", "007"),
        ("numeric", "1.50", "1e3"),
        ("boolean", "Yes", "maybe"),
        ("date", "2020-01-01Z", "today"),
        ("date", "-infinity", "2020-01-01 12:00"),
        ("time(0) without time zone", "12:00:00.000Z", "12:00:00.5Z"),
        ("character varying(2)", "äö", "ab "),
        ("bytea", "a", r"\x61"),
    ] {
        assert_limit(Postgres, declared, &Kind::Text, [stored, changed].map(text));
    }
}

#[test]
fn columns_that_the_sink_creates_need_no_check() {
    for (kind, postgres, mysql) in [
        (Kind::Int8, "smallint", "tinyint(4)"),
        (Kind::Int64, "bigint", "bigint"),
        (Kind::Float32, "real", "float"),
        (Kind::Decimal(Some(2)), "numeric", "decimal(65,2)"),
        (Kind::Text, "text", "longtext"),
        (Kind::Json, "jsonb", "json"),
        (Kind::Bytes, "bytea", "longblob"),
        (Kind::Date, "date", "date"),
        (TIMESTAMP, "timestamp without time zone", "datetime(6)"),
    ] {
        assert!(Check::new(Postgres, postgres, &kind).is_none(), "{postgres}");
        assert!(Check::new(MySql, mysql, &kind).is_none(), "{mysql}");
    }
}

#[test]
fn wider_type_covers_the_column_and_the_field() {
    for (declared, kind, expected) in [
        ("int unsigned", Kind::Int16, Some(Kind::Int64)),
        ("bigint unsigned", Kind::Int32, Some(Kind::Decimal(Some(0)))),
        ("int", Kind::Float32, Some(Kind::Float64)),
        ("bigint", Kind::Float64, Some(Kind::Decimal(None))),
        (
            "decimal(10,4)",
            Kind::Decimal(Some(2)),
            Some(Kind::Decimal(Some(4))),
        ),
        ("float(7,2)", Kind::Float32, Some(Kind::Float32)),
        ("double(10,2)", Kind::Float64, Some(Kind::Float64)),
        ("decimal(65,30)", Kind::Decimal(None), None),
        ("timestamp", TIMESTAMP, Some(Kind::Instant)),
        ("date", Kind::Int32, Some(Kind::Text)),
    ] {
        assert_eq!(
            Check::new(MySql, declared, &kind).unwrap().wider,
            expected,
            "{declared}"
        );
    }
}
