//! Tests `lossy.type.handling.mode=string` against the servers' own text, in snapshots and in the stream.

use bytes::Bytes;
use towpath_connect::Value;
use towpath_connect::data::validate;
use towpath_mysql_types::{Converter, ValueError};
use towpath_mysql_wire::column_type::GEOMETRY;
use towpath_mysql_wire::{Cell, LoggedColumn};
use towpath_testkit::{Service, Services};

use crate::random::{MARIADB_TYPES, Random, TYPES};
use crate::servers::Database;
use crate::table::{converter, described};

const ROWS: usize = 100;
const DECLARED_TYPE: &str = "__towpath.source.column.type";
/// Types that the server's definition of a table spells differently, and others that need care.
const MORE_TYPES: &str = "DOUBLE(10,2); DOUBLE PRECISION UNSIGNED; SMALLINT(3) ZEROFILL; CHAR; CHAR(3) BINARY; TEXT(63); \
    TEXT(64); TEXT(255) CHARACTER SET latin1; BLOB(65536); LONG; LONG VARBINARY; VARCHAR(9) CHARACTER SET binary; TIME(0)";

/// Each line has a column's type, its value, and the converted value or the error.
const EDGES: &str = r"BIGINT UNSIGNED | 18446744073709551615 | 18446744073709551615
BOOLEAN | 2 | Int8(2)
FLOAT4 | 1.2345678 | Float32(1.2345678)
YEAR | 0 | Int32(0)
DATE | '0001-01-01' | 0001-01-01
DATE | '0000-12-31' | 0000-12-31
DATE NOT NULL | '0000-00-00' | 0000-00-00
DATETIME | '2020-00-01' | 2020-00-01 00:00:00
DATETIME NOT NULL DEFAULT '0000-00-00 00:00:00' | '0000-00-00' | 0000-00-00 00:00:00
DATETIME(2) | '0987-06-05 04:03:02.1' | 0987-06-05 04:03:02.10
TIMESTAMP(1) NULL | '0000-00-00' | 0000-00-00 00:00:00.0
TIMESTAMP(3) NULL | '2020-01-02 03:04:05.5' | 2020-01-02 03:04:05.500
TIME(2) | '-838:59:59' | -838:59:59.00
TIME(6) | '-00:00:00.000001' | -00:00:00.000001
ENUM('a,b') | 'invalid' |
VARCHAR(9) | X'EDA080' | InvalidText";

/// Values whose text in Debezium's stream is not the server's.
const DOCUMENTS: &str = "JSON_ARRAY(1e0, -0e0, 1e14, 1e15, 1234567890123456.5e0, 9007199254740993e0, 1.5e300, 1e-15, 9.9e-16); \
    JSON_OBJECT('a', 1.10, 'b', 18446744073709551615, 'c', CHAR(1, 31, 127 USING utf8mb4)); \
    JSON_ARRAY(TIME '01:02:03', TIMESTAMP '2020-01-02 03:04:05.5', DATE '2020-01-02'); \
    JSON_ARRAY(X'CAFE', b'101', CAST(REPEAT('x', 114) AS BINARY), CAST(REPEAT('x', 200) AS BINARY))";

/// A converted cell, and the server's text of it.
type ValueAndText = (Result<Value, ValueError>, Option<String>);

/// A table whose snapshot and stream agree.
struct Captured {
    converters: Vec<Converter>,
    /// The server's `COLUMN_TYPE` of each column.
    column_types: Vec<String>,
    rows: Vec<Vec<ValueAndText>>,
}

/// Reads the stream with the table's DDL, and the snapshot with the server's definition, as the connector does.
async fn capture(service: Service, test: &str, types: &[&str], rows: &[Vec<String>]) -> Captured {
    let flavor = if service == Service::MariaDb {
        "lossless mariadb"
    } else {
        "lossless"
    };
    let columns: Vec<String> = (0..)
        .zip(types)
        .map(|(index, name)| format!("c{index} {name}"))
        .collect();
    let ddl = format!("CREATE TABLE t ({}, id INT PRIMARY KEY)", columns.join(", "));
    let mut database = Database::create(service, test).await;
    database.run(&ddl).await;
    let values: Vec<String> = (0..)
        .zip(rows)
        .map(|(id, row)| format!("({}, {id})", row.join(", ")))
        .collect();
    database
        .run(&format!("INSERT IGNORE INTO t VALUES {}", values.join(", ")))
        .await;

    let shown = database.run("SHOW CREATE TABLE t").await;
    let converters = described(shown[0].text(1).unwrap(), flavor).converters;
    let streamed = described(&ddl, flavor).converters;
    let selected: Vec<String> = (0..types.len())
        .map(|index| converters[index].select(&format!("c{index}")))
        .collect();
    let snapshot = database
        .run(&format!("SELECT {} FROM t ORDER BY id", selected.join(", ")))
        .await;
    let listed = database.run("SHOW COLUMNS FROM t").await;
    let (logged, images) = database.into_log(rows.len()).await;

    assert_eq!(snapshot.len(), rows.len());
    let mut rows = Vec::new();
    for (image, row) in images.iter().zip(&snapshot) {
        let mut values = Vec::new();
        for (index, (cell, text)) in image.cells().zip(row.cells()).enumerate() {
            let (name, schemas) = (
                types[index],
                [&converters, &streamed].map(|all| all[index].schema()),
            );
            let [read, changed] =
                schemas.map(|schema| (schema.kind(), schema.name(), schema.parameter(DECLARED_TYPE)));
            assert_eq!(read, changed, "{name}");
            let value = converters[index].from_text(text, row.buffer());
            assert_eq!(
                streamed[index].from_log(logged[index], cell, image.buffer()),
                value,
                "{name}"
            );
            value
                .iter()
                .for_each(|value| validate::value(schemas[0], value).unwrap());
            values.push((value, text.map(|text| String::from_utf8_lossy(text).into_owned())));
        }
        rows.push(values);
    }
    Captured {
        converters,
        column_types: listed.iter().map(|row| row.text(1).unwrap().to_owned()).collect(),
        rows,
    }
}

/// Removes what does not affect values from a `COLUMN_TYPE`.
fn without_display_attributes(column_type: &str) -> String {
    let text = column_type.split(" /*").next().unwrap().replace(" zerofill", "");
    match text.split_once('(') {
        Some((name, rest)) if name.ends_with("int") || name == "year" => {
            format!("{name}{}", rest.split_once(')').unwrap().1)
        }
        _ => text,
    }
}

async fn available_servers() -> Vec<Service> {
    let has_mysql = Services::available("mysql-types: lossless", &[Service::MySql]).await;
    let mut services = vec![Service::MariaDb];
    services.extend(has_mysql.unwrap().then_some(Service::MySql));
    services
}

#[tokio::test]
async fn lossless_types_and_strings_are_the_servers_own() {
    for service in available_servers().await {
        let own_types = if service == Service::MariaDb {
            MARIADB_TYPES
        } else {
            "JSON"
        };
        let types = format!("{TYPES}; {MORE_TYPES}; {own_types}");
        let types: Vec<&str> = types.split(';').map(str::trim).collect();
        let mut random = Random::new(46);
        let rows: Vec<Vec<String>> = (0..ROWS)
            .map(|_| types.iter().map(|name| random.value(name)).collect())
            .collect();
        let captured = capture(service, "lossless", &types, &rows).await;
        for (index, name) in types.iter().enumerate() {
            let schema = captured.converters[index].schema();
            let expected = without_display_attributes(&captured.column_types[index]);
            assert_eq!(schema.parameter(DECLARED_TYPE), Some(expected.as_str()), "{name}");
            for (value, text) in captured.rows.iter().map(|row| &row[index]) {
                match value {
                    Ok(Value::String(value)) => assert_eq!(Some(&**value), text.as_deref(), "{name}"),
                    Ok(value) => assert_eq!(value.is_null(), text.is_none(), "{name}"),
                    Err(error) => panic!("{name}: {text:?}: {error}"),
                }
            }
        }
    }
}

#[tokio::test]
async fn lossless_edge_values_are_exact_or_fail() {
    let cases: Vec<Vec<&str>> = EDGES
        .lines()
        .map(|line| line.split('|').map(str::trim).collect())
        .collect();
    let (types, row): (Vec<&str>, Vec<String>) =
        cases.iter().map(|case| (case[0], case[1].to_owned())).unzip();
    for service in available_servers().await {
        let captured = capture(service, "edges", &types, std::slice::from_ref(&row)).await;
        for (case, (value, text)) in cases.iter().zip(&captured.rows[0]) {
            let shown = match value {
                // MySQL does not store a surrogate.
                Ok(_) if case[2] == "InvalidText" && service == Service::MySql => continue,
                Ok(Value::String(value)) => value.to_string(),
                Ok(Value::Decimal(value)) => value.to_string(),
                Ok(value) => format!("{value:?}"),
                Err(error) => format!("{error:?}"),
            };
            assert_eq!(shown, case[2], "{service:?}: {case:?}: {text:?}");
        }
    }
}

#[tokio::test]
async fn lossless_json_in_the_stream_is_the_servers_text() {
    if !available_servers().await.contains(&Service::MySql) {
        return;
    }
    let rows: Vec<Vec<String>> = DOCUMENTS
        .split(';')
        .map(|document| vec![document.to_owned()])
        .collect();
    for row in capture(Service::MySql, "documents", &["JSON"], &rows).await.rows {
        let (value, text) = &row[0];
        assert_eq!(value, &Ok(Value::string(text.clone().unwrap())));
    }
}

#[test]
fn lossless_omitted_geometry_fails_instead_of_becoming_null() {
    let logged = LoggedColumn {
        kind: GEOMETRY,
        metadata: 4,
        is_nullable: true,
    };
    let value = converter("POINT", "lossless").from_log(logged, Cell::Absent, &Bytes::new());
    assert_eq!(value, Err(ValueError::NoPlaceholder));
}
