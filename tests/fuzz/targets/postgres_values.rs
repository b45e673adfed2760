//! Fuzzes the parsers of PostgreSQL's text format. An input is a byte that selects the modes, a type's name, a space,
//! and a value.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use towpath_cdc::Release;
use towpath_cdc::modes::{BinaryMode, DecimalMode, FailureMode, TimeMode, ValueModes};
use towpath_connect::SchemaAndValue;
use towpath_connect::data::validate;
use towpath_postgres_types::{Converter, TypeOptions};
use towpath_postgres_wire::Cell;

fuzz_target!(|input: &[u8]| {
    let Some(([bits, name @ ..], [_, text @ ..])) = input
        .iter()
        .position(|&byte| byte == b' ')
        .map(|at| input.split_at(at))
    else {
        return;
    };
    let is_set = |bit: u8| bits >> bit & 1 == 1;
    let options = TypeOptions {
        modes: ValueModes {
            release: if is_set(4) {
                Release::new(2, 7)
            } else {
                Release::DEFAULT
            },
            decimal: [DecimalMode::Precise, DecimalMode::Double, DecimalMode::String]
                [usize::from(bits & 3) % 3],
            time: [
                TimeMode::Adaptive,
                TimeMode::Connect,
                TimeMode::IsoString,
                TimeMode::Nanoseconds,
            ][usize::from(bits >> 2 & 3)],
            binary: if is_set(5) {
                BinaryMode::Hex
            } else {
                BinaryMode::Bytes
            },
            placeholder: Bytes::new(),
            on_conversion_failure: FailureMode::Fail,
            keeps_lossy_as_text: is_set(6),
        },
        hstore_as_map: is_set(5),
        interval_as_string: is_set(5),
        unknown_types: towpath_postgres_types::UnknownTypes::Binary,
        money_scale: if is_set(5) { 0 } else { 2 },
    };
    // The modifier 6 gives `numeric` a scale of 2.
    let modifier = if is_set(7) { 6 } else { -1 };
    let Some(converter) = Converter::for_type(&String::from_utf8_lossy(name), modifier, &options) else {
        return;
    };
    let buffer = Bytes::copy_from_slice(text);
    if let Ok(value) = converter.convert(Cell::Text(&buffer), &buffer) {
        validate::value(converter.schema(), &value).expect("the value fits the column's schema");
        let schema = Some(converter.schema().clone());
        towpath_fuzz::use_it(Ok(SchemaAndValue { schema, value }));
    }
});
