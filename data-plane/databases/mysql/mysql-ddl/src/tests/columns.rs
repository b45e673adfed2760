//! Tests the types and attributes of columns.

use super::*;
use crate::jdbc;

#[track_caller]
fn column_in(options: Options, sql_mode: u64, definition: &str) -> ColumnDef {
    let mut catalog = Catalog::new(options);
    catalog.apply(
        &format!("CREATE TABLE t (c {definition})"),
        Session { sql_mode, ..SESSION },
    );
    table(&catalog, "t").columns[0].clone()
}

#[track_caller]
fn column(is_mariadb: bool, definition: &str) -> ColumnDef {
    column_in(options(is_mariadb), 0, definition)
}

/// Definitions, with their JDBC types and descriptions.
const TYPES: &[(&str, i32, &str)] = &[
    ("tinyint(1)", jdbc::TINYINT, "TINYINT(1)"),
    ("integer unsigned", jdbc::INTEGER, "INTEGER UNSIGNED"),
    (
        "MEDIUMINT(5) ZEROFILL",
        jdbc::INTEGER,
        "MEDIUMINT UNSIGNED ZEROFILL(5)",
    ),
    ("INT8 SIGNED", jdbc::BIGINT, "INT8 SIGNED"),
    ("SERIAL", jdbc::BIGINT, "BIGINT UNSIGNED required auto"),
    ("BOOL", jdbc::BOOLEAN, "BOOL"),
    ("BIT", jdbc::BIT, "BIT(1)"),
    ("DECIMAL", jdbc::DECIMAL, "DECIMAL(10,0)"),
    ("NUMERIC(7)", jdbc::NUMERIC, "NUMERIC(7,0)"),
    ("FLOAT(7,3)", jdbc::FLOAT, "FLOAT(7,3)"),
    (
        "DOUBLE PRECISION UNSIGNED",
        jdbc::DOUBLE,
        "DOUBLE PRECISION UNSIGNED",
    ),
    ("REAL", jdbc::DOUBLE, "DOUBLE"),
    ("YEAR", jdbc::INTEGER, "YEAR"),
    ("DATETIME(0)", jdbc::TIMESTAMP, "DATETIME(0)"),
    ("TIMESTAMP(6)", jdbc::TIMESTAMP_WITH_TIMEZONE, "TIMESTAMP(6)"),
    (
        "CHARACTER VARYING(5)",
        jdbc::VARCHAR,
        "CHARACTER VARYING(5) utf8mb4",
    ),
    (
        "VARCHAR(5) BINARY CHARSET 'LATIN1'",
        jdbc::VARCHAR,
        "VARCHAR BINARY(5) LATIN1",
    ),
    ("CHAR(2) ASCII", jdbc::CHAR, "CHAR(2) latin1"),
    ("CHAR(2) COLLATE binary", jdbc::BINARY, "BINARY(2)"),
    ("VARCHAR(2) CHARSET binary", jdbc::VARBINARY, "VARBINARY(2)"),
    ("TINYTEXT BYTE", jdbc::BLOB, "TINYBLOB"),
    (
        "TEXT NOT NULL COLLATE `cp1251_bin`",
        jdbc::VARCHAR,
        "TEXT cp1251 required",
    ),
    ("TEXT COLLATE uca1400_ai_ci", jdbc::VARCHAR, "TEXT utf8mb4"),
    (
        "TEXT COMPRESSED=zlib CHARACTER SET latin2",
        jdbc::VARCHAR,
        "TEXT latin2",
    ),
    ("NATIONAL CHAR", jdbc::NCHAR, "NATIONAL CHAR(1) utf8"),
    ("NCHAR VARYING(3)", jdbc::NVARCHAR, "NCHAR VARYING(3) utf8"),
    ("BINARY(0)", jdbc::BINARY, "BINARY(0)"),
    ("LONG VARBINARY", jdbc::BLOB, "LONG VARBINARY"),
    ("BLOB(4294967295)", jdbc::BLOB, "BLOB(2147483647)"),
    ("ENUM('a','b') BINARY", jdbc::CHAR, "ENUM(1) utf8mb4"),
    ("SET('a','b','c')", jdbc::CHAR, "SET(5) utf8mb4"),
    ("JSON", jdbc::OTHER, "JSON"),
    ("INET6", jdbc::OTHER, "INET6"),
    (
        "POINT NOT NULL /*!80003 SRID 4326 */",
        jdbc::OTHER,
        "POINT required",
    ),
];

#[test]
fn types_have_debeziums_names_and_dimensions() {
    for &(definition, jdbc_type, expected) in TYPES {
        for is_mariadb in [false, true] {
            let column = column(is_mariadb, definition);
            assert_eq!(
                (column.jdbc_type, describe(&column).as_str()),
                (jdbc_type, expected),
                "{definition}"
            );
            assert_eq!(column.type_expression, column.type_name);
        }
    }
}

#[test]
fn column_attributes_are_parsed_and_irrelevant_ones_are_ignored() {
    for (definition, expected) in [
        (
            "INT NOT NULL DEFAULT - 1 COMMENT 'it''s'",
            "INT required =-1 #it''s",
        ),
        ("DOUBLE DEFAULT .5e-3", "DOUBLE =.5e-3"),
        ("INT NOT NULL DEFAULT (1 + (2))", "INT required computed"),
        ("BIT(3) DEFAULT b'101'", "BIT(3) =101"),
        ("DATETIME(3) DEFAULT now(3)", "DATETIME(3) =1970-01-01 00:00:00"),
        ("DATETIME NULL DEFAULT NULL ON UPDATE NOW()", "DATETIME auto"),
        (
            "INT AUTO_INCREMENT KEY /*!80023 INVISIBLE */",
            "INT required auto",
        ),
        ("INT SERIAL DEFAULT VALUE", "INT required auto"),
        (
            "INT GENERATED ALWAYS AS (a + ')') STORED NOT NULL",
            "INT required",
        ),
        ("TIMESTAMP(6) GENERATED ALWAYS AS ROW START", "TIMESTAMP(6)"),
        ("INT CONSTRAINT positive CHECK (c > 0) NOT ENFORCED", "INT"),
        (
            "INT NOT NULL REFERENCES other (id) ON UPDATE SET NULL",
            "INT required",
        ),
        ("INT WITHOUT SYSTEM VERSIONING `FLAG`=2 DEFAULT 3", "INT =3"),
        (
            "INT /*!999999 UNSIGNED */ /* NOT NULL */ -- NOT NULL\n # NOT NULL\n",
            "INT",
        ),
    ] {
        for is_mariadb in [false, true] {
            assert_eq!(
                describe(&column(is_mariadb, definition)),
                expected,
                "{definition}"
            );
        }
    }
}

#[test]
fn mysql_and_mariadb_column_parsing_differs_as_in_debezium() {
    for (definition, mysql, mariadb) in [
        ("CHAR(0)", "CHAR(10) utf8mb4", "CHAR(0) utf8mb4"),
        (
            "CHARACTER(3) BINARY",
            "CHARACTER BINARY(3) utf8mb4",
            "CHARACTER(3) utf8mb4",
        ),
        ("INT DEFAULT `other`", "INT", "INT =`other`"),
        (
            "TEXT DEFAULT \"it's\"",
            "TEXT utf8mb4 =it''s",
            "TEXT utf8mb4 =it's",
        ),
        (
            "TEXT DEFAULT _utf8mb4'a'",
            "TEXT utf8mb4 =a",
            "TEXT utf8mb4 =_utf8mb4'a'",
        ),
        (
            "BLOB NOT NULL DEFAULT x'41'",
            "BLOB required =41",
            "BLOB required",
        ),
        (
            "DATE DEFAULT LOCALTIME",
            "DATE =1970-01-01 00:00:00",
            "DATE =LOCALTIME",
        ),
        (
            "TIMESTAMP DEFAULT NOW() ON UPDATE NOW()",
            "TIMESTAMP auto =1970-01-01 00:00:00",
            "TIMESTAMP =1970-01-01 00:00:00",
        ),
        ("INT /*M!100301 UNSIGNED */", "INT", "INT UNSIGNED"),
    ] {
        assert_eq!(describe(&column(false, definition)), mysql, "{definition}");
        assert_eq!(describe(&column(true, definition)), mariadb, "{definition}");
    }
}

#[test]
fn column_parsing_follows_the_debezium_release_and_comment_options() {
    let older = Options {
        release: Release::new(3, 5),
        keeps_comments: false,
        ..options(false)
    };
    let column = column_in(older, 0, "TINYINT(0) COMMENT 'dropped'");
    assert_eq!(
        (column.jdbc_type, column.length, column.comment),
        (jdbc::SMALLINT, Some(0), None)
    );
}

#[test]
fn sql_mode_changes_types_and_quoting() {
    for (sql_mode, definition, expected) in [
        (1, "REAL", "REAL"),
        (1 << 2, "INT REFERENCES \"o\" (\"i\\\") NOT NULL", "INT required"),
        (1 << 9, "DATE", "DATETIME"),
        (1 << 9, "mariadb_schema.date", "DATE"),
        (1 << 9, "NUMBER(5,2)", "DECIMAL(5,2)"),
        (1 << 12, "TIMESTAMP", "DATETIME"),
        (1 << 20, "BLOB DEFAULT '\\' NOT NULL", "BLOB required =\\"),
    ] {
        assert_eq!(
            describe(&column_in(options(true), sql_mode, definition)),
            expected,
            "{definition}"
        );
    }
}

#[test]
fn enum_and_set_labels_are_unescaped_as_on_the_server() {
    let definition = r#"ENUM('a''b', 'c\'d', "e""f'", 'g\\\n', 'h,i ', x'c3a9', 0b1000001, '')"#;
    for is_mariadb in [false, true] {
        let column = column(is_mariadb, definition);
        assert_eq!(column.enum_values[..2], ["'a''b'", r"'c\'d'"]);
        assert_eq!(
            column.labels(),
            ["a'b", "c'd", "e\"f'", "g\\\n", "h,i", "é", "A", ""]
        );
    }
    assert_eq!(
        column_in(options(false), 1 << 20, r"SET('a\n', 'b\')").labels(),
        [r"a\n", r"b\"]
    );
    assert_eq!(column(false, "ENUM('a ') CHARSET binary").labels(), ["a "]);
}
