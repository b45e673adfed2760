//! Tests the schemas and the defaults of columns.

use towpath_connect::Schema;
use towpath_connect::data::java_text;
use towpath_mysql_wire::LoggedColumn;

use crate::table::{converter, described};

/// The last part of the name or else the type, the parameters, and the default.
fn summary(schema: &Schema) -> String {
    let name = schema.name().and_then(|name| name.rsplit('.').next());
    let mut words = vec![name.map_or_else(|| format!("{:?}", schema.kind()), str::to_owned)];
    words.extend(schema.parameters().values().map(ToString::to_string));
    words.extend(
        schema
            .default_value()
            .map(|value| format!("= {}", java_text::to_string(value))),
    );
    words.join(" ")
}

/// A column, settings, and the summary of its schema.
const SCHEMAS: &str = r"
TINYINT DEFAULT '1.5' | | Int8 = 2
TINYINT | 3.6 | Int16
TINYINT UNSIGNED DEFAULT TRUE | | Int16 = 1
TINYINT(1) DEFAULT 2 | boolean | Boolean = true
TINYINT(2) | boolean | Int8
BOOLEAN DEFAULT FALSE | | Boolean = false
BOOLEAN DEFAULT TRUE | tinyint | Int8 = 1
SMALLINT UNSIGNED | | Int32
MEDIUMINT UNSIGNED ZEROFILL | | Int32
INTEGER UNSIGNED | mariadb | Int64
INTEGER UNSIGNED | mariadb 3.5 | Int32
BIGINT DEFAULT 9007199254740993 | | Int64 = 9007199254740992
BIGINT UNSIGNED DEFAULT 18446744073709551615 | precise | Decimal 0 20 = 18446744073709551615
SERIAL | precise | Decimal 0 20
FLOAT(24) DEFAULT 1.1 | | Float32 = 1.1
FLOAT(25) | | Float64
FLOAT(7,3) | | Float64
REAL | | Float64
DECIMAL | | Decimal 0 10
DECIMAL(5,2) DEFAULT '-1.005' | | Decimal 2 5 = -1.01
DECIMAL(5,2) DEFAULT 1e1 | string | String = 10.00
DECIMAL(5) DEFAULT '.5' | double | Float64 = 1.0
BIT DEFAULT b'1' | | Boolean = true
BIT(9) | | Bits 9
VARCHAR(9) DEFAULT ' a' | | String =  a
BINARY(3) DEFAULT 'a' | hex | String = 61
ENUM('a,b','c''d','e\\f') DEFAULT 'a,b' | | Enum a\,b,c'd,e\\\\f = a,b
ENUM('a,b','e\\f') | 3.6 | Enum a\,b,e\\f
SET('a','b') | | EnumSet a,b
JSON | | Json
YEAR DEFAULT '69' | | Year = 2069
DATE DEFAULT '1970-01-03' | | Date = 2
DATE DEFAULT '0000-00-00' | | Date
DATE NOT NULL DEFAULT '2020-00-01' | iso | IsoDate = 1970-01-01Z
TIME(1) DEFAULT '-00:00:01.5' | | MicroTime = -1500000
DATETIME(3) DEFAULT CURRENT_TIMESTAMP(3) | | Timestamp = 0
DATETIME(4) DEFAULT '1970-01-01 00:00:01.25' | | MicroTimestamp = 1250000
DATETIME | nanos | NanoTimestamp
TIMESTAMP NULL DEFAULT CURRENT_TIMESTAMP | | ZonedTimestamp
TIMESTAMP(2) NOT NULL DEFAULT '0000-00-00 00:00:00' | | ZonedTimestamp = 1970-01-01T00:00:00Z
TIMESTAMP(2) DEFAULT '2020/7/1 3:04:05.1' | | ZonedTimestamp = 2020-07-01T03:04:05.10Z
POINT | | Point
MULTIPOLYGON | | Geometry
VECTOR(2) | | FloatVector
UUID | mariadb | Uuid
INET6 | mariadb | String";

#[test]
fn columns_get_the_schemas_and_defaults_of_debezium() {
    for line in SCHEMAS.lines().skip(1) {
        let parts: Vec<&str> = line.split('|').map(str::trim).collect();
        assert_eq!(
            summary(converter(parts[0], parts[1]).schema()),
            parts[2],
            "{line}"
        );
    }
}

#[test]
fn table_schema_has_its_key_and_comments_and_omits_unmapped_columns() {
    let ddl = "CREATE TABLE t (a INT COMMENT 'first', u UUID, b CHAR(2), PRIMARY KEY (B, a))";
    let table = described(ddl, "mariadb 3.1").table;
    assert_eq!(table.key, [2, 0]);
    let schema = table.columns[0].schema.as_ref().unwrap();
    assert_eq!((schema.doc(), schema.is_optional()), (Some("first"), false));
    assert_eq!(table.columns[1].schema, None);
    assert!(table.columns[2].is_character);
}

#[test]
fn table_map_with_a_different_type_or_precision_is_a_mismatch() {
    for (definition, kind, metadata) in [
        ("INT", 8, 0),
        ("VARCHAR(5)", 3, 0),
        ("ENUM('a')", 254, 1),
        ("DATETIME(3)", 18, 6),
        ("DATETIME(3)", 12, 0),
        ("DECIMAL(5,2)", 246, 0x0505),
    ] {
        let logged = LoggedColumn {
            kind,
            metadata,
            is_nullable: true,
        };
        assert!(!converter(definition, "").fits(logged), "{definition}");
    }
}
