//! Tests converters without a server.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use towpath_cdc::Release;
use towpath_cdc::modes::{BinaryMode, DecimalMode, FailureMode, TimeMode, ValueModes};
use towpath_connect::data::validate;

use super::*;

/// An array with two dimensions, and a lower bound of 0.
const MATRIX: &str = r#"[0:1][1:1]={{"a\\"},{NULL}}"#;
/// A valid value of each type.
const SAMPLES: [(&str, &str); 28] = [
    ("bool", "t"),
    ("int2", "-32768"),
    ("int8", "9223372036854775807"),
    ("float4", "1.5e+10"),
    ("numeric", "-123456789012345678.90"),
    ("money", "-$92,233,720,368,547,758.08"),
    ("text", "é"),
    ("bytea", "\\x00ff"),
    ("varbit", "0101010101"),
    ("date", "5874897-12-31"),
    ("time", "24:00:00"),
    ("timetz", "01:02:03.456789-15:59:59"),
    ("timestamp", "2000-01-01 00:00:00.5"),
    ("timestamptz", "4713-01-01 00:00:00.5+01 BC"),
    (
        "interval",
        "178000000 years -1 mons +3 days -2562047788:00:54.775808",
    ),
    ("hstore", r#""a\""=>NULL, "b"=>"c""#),
    ("point", "(1,2)"),
    ("box", "(1,2),(0,0)"),
    ("path", "[(1,2),(3,4)]"),
    ("polygon", "((1,2),(3,4))"),
    ("circle", "<(1,2),3>"),
    ("geometry", "0101000020E6100000"),
    ("vector", "[1,2]"),
    ("sparsevec", "{1:2,3:4}/5"),
    ("_text", r#"{"a\\",NULL}"#),
    ("_text", MATRIX),
    ("_timestamp", "{infinity,-infinity}"),
    ("_numeric", "{1.5,NULL}"),
];

fn options(release: Release, decimal: DecimalMode, time: TimeMode, flag: bool) -> TypeOptions {
    TypeOptions {
        modes: ValueModes {
            release,
            decimal,
            time,
            binary: if flag { BinaryMode::Hex } else { BinaryMode::Bytes },
            placeholder: Bytes::from_static(b"\xff-"),
            on_conversion_failure: FailureMode::Fail,
            keeps_lossy_as_text: false,
        },
        hstore_as_map: flag,
        interval_as_string: flag,
        unknown_types: crate::UnknownTypes::Binary,
        money_scale: if flag { -1 } else { 2 },
    }
}

fn any_options() -> impl Strategy<Value = TypeOptions> {
    let releases = select(vec![Release::new(2, 7), Release::DEFAULT]);
    let decimals = select(vec![
        DecimalMode::Precise,
        DecimalMode::Double,
        DecimalMode::String,
    ]);
    let times = select(vec![
        TimeMode::Adaptive,
        TimeMode::Connect,
        TimeMode::IsoString,
        TimeMode::Nanoseconds,
    ]);
    (releases, decimals, times, any::<[bool; 3]>()).prop_map(
        |(release, decimal, time, [flag, is_lossless, warns])| {
            let mut options = options(release, decimal, time, flag);
            options.modes.keeps_lossy_as_text = is_lossless;
            if warns {
                options.modes.on_conversion_failure = FailureMode::Warn;
            }
            options
        },
    )
}

fn converter(name: &str, decimal: DecimalMode) -> Converter {
    Converter::for_type(
        name,
        -1,
        &options(Release::DEFAULT, decimal, TimeMode::Adaptive, false),
    )
    .unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn mutated_cell_converts_to_an_error_or_a_schema_valid_value(
        (name, sample) in select(&SAMPLES[..]),
        options in any_options(),
        modifier in prop_oneof![Just(-1), 0..8, any::<i32>().prop_map(|modifier| modifier & !0xff00)],
        edits in prop::collection::vec((any::<Index>(), 0..3_usize, prop_oneof![any::<u8>(), b'0'..=b'9']), 0..4),
    ) {
        let converter = Converter::for_type(name, modifier, &options).unwrap();
        let mut text = sample.as_bytes().to_vec();
        for (at, removed, byte) in edits {
            let at = at.index(text.len());
            text.splice(at..text.len().min(at + removed), [byte]);
        }
        let buffer = Bytes::from(text);
        prop_assert!(converter.convert(Cell::Null, &buffer).is_ok());
        for cell in [Cell::Text(&buffer), Cell::Text(&buffer[..buffer.len() / 2]), Cell::Null, Cell::Unchanged] {
            if let Ok(value) = converter.convert(cell, &buffer) {
                prop_assert!(validate::value(converter.schema(), &value).is_ok(), "{value:?}");
            }
        }
    }
}

#[test]
fn sample_values_convert_without_errors() {
    for (name, sample) in SAMPLES.into_iter().filter(|(_, sample)| *sample != MATRIX) {
        let converted =
            converter(name, DecimalMode::Precise).convert(Cell::Text(sample.as_bytes()), &Bytes::new());
        assert!(converted.is_ok(), "{name}: {converted:?}");
    }
}

#[test]
fn array_dimensions_are_an_error_unless_the_failure_mode_is_warn_or_skip() {
    let convert = |mode, text: &str| {
        let mut options = options(Release::DEFAULT, DecimalMode::Precise, TimeMode::Adaptive, false);
        options.modes.on_conversion_failure = mode;
        let converter = Converter::for_type("_text", -1, &options).unwrap();
        converter.convert(Cell::Text(text.as_bytes()), &Bytes::new())
    };

    for (text, flattened) in [
        ("{{a},{b}}", vec!["a".into(), "b".into()]),
        ("[0:0]={a}", vec!["a".into()]),
        (MATRIX, vec!["a\\".into(), Value::Null]),
    ] {
        assert_eq!(convert(FailureMode::Fail, text), Err(ValueError::LossyDimensions));
        for mode in [FailureMode::Warn, FailureMode::Skip] {
            assert_eq!(convert(mode, text), Ok(Value::Array(flattened.clone())));
        }
    }

    let braces = Value::Array(vec!["{a}".into()]);
    assert_eq!(convert(FailureMode::Fail, r#"{"{a}"}"#), Ok(braces));
}

#[test]
fn strings_are_slices_of_the_buffer() {
    let buffer = Bytes::from(r#"x{a,"b c"}"#.to_owned());
    let converted = converter("_text", DecimalMode::Precise).convert(Cell::Text(&buffer[1..]), &buffer);
    let Ok(Value::Array(elements)) = converted else {
        panic!("{converted:?}")
    };
    let starts: Vec<_> = elements
        .iter()
        .map(|element| element.as_str().unwrap().as_ptr())
        .collect();
    assert_eq!(starts, [buffer[2..].as_ptr(), buffer[5..].as_ptr()]);
}

#[test]
fn money_is_read_in_other_locales() {
    let converter = converter("money", DecimalMode::String);
    for (text, expected) in [
        ("($1,234.50)", "-1234.50"),
        ("-1.234.567,50 €", "-1234567.50"),
        ("1\u{202f}234,50 €", "1234.50"),
        ("kr. 0,05", "0.05"),
        ("CHF 1’234.50-", "-1234.50"),
        ("￥1,234", "1234"),
        ("BD 1,234.567", "1234.567"),
    ] {
        let converted = converter.convert(Cell::Text(text.as_bytes()), &Bytes::new());
        assert_eq!(converted, Ok(expected.into()), "{text}");
    }
}

#[test]
fn infinite_intervals_convert_to_int64_min_and_max() {
    let converter = converter("interval", DecimalMode::Precise);
    let convert = |text| converter.convert(Cell::Text(text), &Bytes::new());
    assert_eq!(convert(b"infinity"), Ok(Value::Int64(i64::MAX)));
    assert_eq!(convert(b"-infinity"), Ok(Value::Int64(i64::MIN)));
}
