//! Tests the conversion of given cells, and of damaged ones.

use std::sync::LazyLock;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::Index;
use towpath_connect::Value;
use towpath_connect::data::{java_text, validate};
use towpath_mysql_types::{Converter, ValueError};
use towpath_mysql_wire::{Cell, LoggedColumn};

use crate::table::converter;

/// A column, settings, a cell, and its value or error. A cell of the log is its type and its bytes in hexadecimal, and
/// one of the text protocol follows `'`.
const CELLS: &str = r#"
MEDIUMINT | | 9 feffff | -2
BOOL | | 1 01 | true
BOOL | | 1 02 | NotBoolean
BOOL | boolean | 1 02 | true
BOOL | tinyint | 1 fe | -2
BIGINT UNSIGNED | | 8 ffffffffffffffff | -1
BIGINT UNSIGNED | precise | '018446744073709551615 | 18446744073709551615
INTEGER UNSIGNED | mariadb 3.5 | 3 ffffffff | OutOfRange
FLOAT(7,3) | | 4 cdcc8c3f | 1.100000023841858
DECIMAL(14,4) | | 246 7ef204c72dfb2d | -1234567890.1234
DECIMAL(14,4) | double | 246 810dfb38d204d2 | 1.2345678901234E9
DECIMAL(2,2) | string | 246 7f | 0.00
DECIMAL(6,2) ZEROFILL | string | '0012.50 | 12.50
BINARY(3) | hex | 254 61 | 610000
BINARY | hex | 254 | 00
VARCHAR(5) CHARACTER SET latin1 | | 15 80e9 | €é
VARCHAR(5) | | 15 61ff | a�
TEXT COMPRESSED | mariadb | 140 89054b4c040200 | aaaaa
ENUM('a,b','c\\d') | | 247 02 | c\d
ENUM('a') | | 247 02 | UnknownLabel
SET('a','b','c') | | 248 05 | a,c
BIT | | 16 01 | true
YEAR | | 13 00 | ZeroDate
YEAR | | '0000 | ZeroDate
YEAR | warn | 13 00 | 1900
YEAR | skip | '0000 | 1900
YEAR | lossless | 13 00 | 0
DATE | | 10 000000 | null
DATE | | '0000-00-00 | null
DATE | | '2020-00-01 | ZeroDate
DATE | | 10 c0820f | ZeroDate
DATE | warn | '2020-00-01 | null
DATE | lossless | 10 c0820f | 1985-06-00
DATE | | 10 430000 | ZeroDate
DATE | warn | 10 430000 | null
DATE NOT NULL | | '0000-00-00 | ZeroDate
DATE NOT NULL | warn | '0000-00-00 | 0
DATE NOT NULL DEFAULT '1970-01-05' | | 10 000000 | ZeroDate
DATE NOT NULL DEFAULT '1970-01-05' | skip | 10 000000 | 4
DATE NOT NULL DEFAULT '0000-00-00' | | '1970-01-05 | 4
DATETIME | | '0000-00-00 10:11:12 | ZeroDate
TIMESTAMP NOT NULL | | 17 00000000 | ZeroDate
TIMESTAMP NOT NULL | 3.5 | 17 00000000 | ZeroDate
TIMESTAMP NOT NULL | | '0000-00-00 00:00:00 | ZeroDate
TIMESTAMP NOT NULL | warn | 17 00000000 | 1970-01-01T00:00:00Z
DATE | iso | '0069-01-02 | 2069-01-02Z
DATE | iso unadjusted | '0069-01-02 | 0069-01-02Z
DATE | | '2021-02-29 | InvalidDate
TIME(2) | | 19 7ffffece | -1500000
TIME | | 11 9bffff | -61000000
TIME | connect | '-00:00:01 | NotTimeOfDay
TIME | iso | '24:00:00 | 00:00:00Z
DATETIME(1) | iso | 18 99a542310532 | 2020-01-01T03:04:05.5Z
DATETIME | | 12 41ab85c9ea110000 | 1000
DATETIME | nanos | '9999-01-01 00:00:00 | TimestampOverflow
TIMESTAMP(3) NULL | | 17 0000000103e8 | 1970-01-01T00:00:01.100Z
TIMESTAMP(3) NULL | | '1970-01-01 00:00:01.100 | 1970-01-01T00:00:01.1Z
TIMESTAMP NULL | | 7 00000000 | null
TIMESTAMP NULL | 3.5 | 17 00000000 | 1970-01-01T00:00:00Z
VECTOR(2) | | 242 0000803f000000c0 | [1.0, -2.0]
UUID | mariadb | 254 01 | 01000000-0000-0000-0000-000000000000
INET6 | mariadb | 254 00000000000000000000ffff01 | ::ffff:1.0.0.0
JSON | | 245 | null
JSON NOT NULL | | 245 | {}
JSON | mariadb | 252 5b312c20325d | [1, 2]
JSON | | 245 00010019000b000100020c006102000d000501000c0a00021f0a | {"a":[1,"\u001F\n"]}
JSON | | 245 03010000000d00000008ffffffff | [4294967295]
JSON | | 245 0b00000000d0126341 | 10000000
JSON | | 245 0b000000000000303f | 0.000244140625
JSON | | 245 0b0000000000005940 | 100.0
JSON | | 245 0ff6040201810a | Malformed
JSON | | 245 0ff60402018105 | 1.5
JSON | | 245 0f0b08e05ef8feffffffff | "-00:00:01.5"
JSON | | 245 0f0c08010000053142a519 | "2020-01-01 03:04:05.000001"
JSON | | 245 0ffc02cafe | "yv4=""#;

struct Case {
    line: &'static str,
    converter: Converter,
    /// `None` for the text protocol.
    logged: Option<LoggedColumn>,
    cell: Vec<u8>,
    expected: &'static str,
}

static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| CELLS.lines().skip(1).map(Case::parse).collect());

fn unhex(text: &str) -> Vec<u8> {
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
    text.as_bytes().chunks(2).map(byte).collect()
}

fn logged(kind: u8) -> LoggedColumn {
    LoggedColumn {
        kind,
        metadata: 0,
        is_nullable: true,
    }
}

fn shown(result: Result<Value, ValueError>) -> String {
    result.map_or_else(|error| format!("{error:?}"), |value| java_text::to_string(&value))
}

impl Case {
    fn parse(line: &'static str) -> Self {
        let parts: Vec<&str> = line.split('|').map(str::trim).collect();
        let (kind, digits) = parts[2].split_once(' ').unwrap_or((parts[2], ""));
        let (logged, cell) = match parts[2].strip_prefix('\'') {
            Some(text) => (None, text.into()),
            None => (Some(logged(kind.parse().unwrap())), unhex(digits)),
        };
        Self {
            line,
            converter: converter(parts[0], parts[1]),
            logged,
            cell,
            expected: parts[3],
        }
    }
}

#[test]
fn cells_get_the_expected_values() {
    for case in CASES.iter() {
        let result = match case.logged {
            Some(logged) => case
                .converter
                .from_log(logged, Cell::Value(&case.cell), &Bytes::new()),
            None => case.converter.from_text(Some(&case.cell), &Bytes::new()),
        };
        assert_eq!(shown(result), case.expected, "{}", case.line);
    }
}

#[test]
fn text_is_a_slice_of_the_buffer() {
    let buffer = Bytes::from(b"..text..".to_vec());
    let cell = &buffer[2..6];
    for definition in ["VARCHAR(9)", "TEXT CHARACTER SET latin1"] {
        let converter = converter(definition, "");
        let from_log = converter.from_log(logged(15), Cell::Value(cell), &buffer);
        for value in [from_log, converter.from_text(Some(cell), &buffer)] {
            assert!(
                matches!(value, Ok(Value::String(text)) if text.as_ptr() == cell.as_ptr()),
                "{definition}"
            );
        }
    }
}

#[test]
fn omitted_large_values_become_the_placeholder() {
    for (definition, expected) in [
        ("TEXT", "?"),
        ("BLOB", "3f"),
        ("JSON", "?"),
        ("INT", "null"),
        ("INT NOT NULL", "0"),
    ] {
        let value = converter(definition, "hex").from_log(logged(252), Cell::Absent, &Bytes::new());
        assert_eq!(shown(value), expected, "{definition}");
    }
}

#[test]
fn bits_are_little_endian_and_an_srid_of_zero_is_null() {
    let value = |definition, cell| converter(definition, "").from_text(Some(&unhex(cell)), &Bytes::new());
    assert_eq!(value("BIT(9)", "0102"), Ok(Value::Bytes(vec![2, 1].into())));
    let wkb = "0101000000000000000000f03f00000000000000c0";
    let Ok(Value::Struct(point)) = value("POINT", &format!("00000000{wkb}")) else {
        panic!("a point is a struct");
    };
    let expected = [
        Value::Float64(1.0),
        Value::Float64(-2.0),
        Value::Bytes(unhex(wkb).into()),
        Value::Null,
    ];
    assert_eq!(point.values(), expected);
}

/// A binary document of arrays within arrays, in which all `count` elements of each array are the same bytes.
fn nested(depth: usize, count: u16) -> Vec<u8> {
    let mut array = vec![0, 0, 4, 0];
    for _ in 0..depth {
        let offset = 4 + 3 * count;
        let size = offset + u16::try_from(array.len()).unwrap();
        let entries = [&[2][..], &offset.to_le_bytes()].concat().repeat(count.into());
        array = [&count.to_le_bytes()[..], &size.to_le_bytes(), &entries, &array].concat();
    }
    [&[2][..], &array].concat()
}

#[test]
fn json_with_excessive_nesting_or_overlapping_values_is_rejected() {
    let converter = converter("JSON", "");
    let convert = |document: Vec<u8>| converter.from_log(logged(245), Cell::Value(&document), &Bytes::new());
    assert_eq!(shown(convert(nested(99, 1))), "[".repeat(100) + &"]".repeat(100));
    assert_eq!(convert(nested(9000, 1)), Err(ValueError::Malformed));
    assert_eq!(convert(nested(90, 2)), Err(ValueError::Malformed));
}

/// `{"a":[1,"x"]}`
const OLD: &str = "00010018000b000100020c006102000c000501000c0a000178";
/// Replaces one element, inserts an element and a member, and removes an element.
const DIFF: &[u8] =
    b"\0\x09$.a[last]\x02\x04\x01\x01\x06$.a[9]\x03\x05\x07\0\x01\x07$.\"\\\"b\"\x02\x04\0\x02\x06$.a[0]";

#[test]
fn partial_json_update_fails_if_the_document_lacks_its_paths() {
    let converter = converter("JSON", "");
    assert_eq!(
        shown(converter.from_json_diff(&unhex(OLD), DIFF)),
        r#"{"a":[true,7],"\"b":null}"#
    );
    assert_eq!(
        converter.from_json_diff(&nested(1, 1), DIFF),
        Err(ValueError::JsonDiff)
    );
}

/// Replaces, inserts or removes a byte for each edit.
fn edited(bytes: &[u8], edits: &[(Index, u8, u8)]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (index, edit, byte) in edits {
        let at = index.index(bytes.len() + 1);
        match edit {
            0 if at < bytes.len() => bytes[at] = *byte,
            1 if at < bytes.len() => drop(bytes.remove(at)),
            _ => bytes.insert(at, *byte),
        }
    }
    bytes
}

fn edits() -> impl Strategy<Value = Vec<(Index, u8, u8)>> {
    let byte = prop_oneof![any::<u8>(), 0..16_u8, b'0'..=b'9', Just(0xff)];
    prop::collection::vec(
        (any::<Index>(), prop_oneof![4 => Just(0), 1 => 1..3_u8], byte),
        0..5,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn mutated_cell_converts_to_an_error_or_a_schema_valid_value(other in any::<Index>(), edits in edits()) {
        let other = other.get(&CASES);
        for (case, source) in CASES.iter().flat_map(|case| [(case, case), (case, other)]) {
            let (converter, cell, buffer) = (&case.converter, edited(&source.cell, &edits), Bytes::new());
            let result = match source.logged {
                Some(logged) => converter.from_log(logged, Cell::Value(&cell), &buffer),
                None => converter.from_text(Some(&cell), &buffer),
            };
            if let Ok(value) = result {
                prop_assert!(validate::value(converter.schema(), &value).is_ok(), "{}: {value:?}", case.line);
            }
        }
    }

    #[test]
    fn mutated_partial_json_update_returns_an_error_or_a_string(old in edits(), diff in edits()) {
        let converter = &CASES.last().unwrap().converter;
        for (old, diff) in [(edited(&unhex(OLD), &old), DIFF.to_vec()), (unhex(OLD), edited(DIFF, &diff))] {
            prop_assert!(matches!(converter.from_json_diff(&old, &diff), Ok(Value::String(_)) | Err(_)));
        }
    }
}
