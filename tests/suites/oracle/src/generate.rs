//! Generates cases from a seed. The same seed gives the same cases on every machine.

mod json_bytes;
mod schemas;
mod texts;
mod transforms;
mod values;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value as Json, json};

use self::schemas::{Shape, shape};
use self::texts::{HEADER_NAMES, HEADER_TEXTS};
use crate::records::{Case, Way};

/// How many records go through each configuration.
const RECORDS_EACH: usize = 10;
/// Record timestamps are around 2019, so that they can be told apart from the current time.
const TIMESTAMPS: std::ops::Range<i64> = 1_500_000_000_000..1_600_000_000_000;

/// The converters that generated cases use.
const CONVERTERS: [&str; 9] = [
    "json.JsonConverter",
    "storage.StringConverter",
    "converters.ByteArrayConverter",
    "converters.BooleanConverter",
    "converters.ShortConverter",
    "converters.IntegerConverter",
    "converters.LongConverter",
    "converters.FloatConverter",
    "converters.DoubleConverter",
];

/// Generates enough cases for `records` records, half of them for sources and half for sinks.
pub(crate) fn cases(seed: u64, records: usize) -> Vec<Case> {
    (0..records.div_ceil(RECORDS_EACH))
        .map(|number| case(seed, number))
        .collect()
}

/// Generates enough cases for `records` struct records, for a converter that needs one schema per topic.
pub(crate) fn structured(seed: u64, records: usize, config: &BTreeMap<String, String>) -> Vec<Case> {
    let mut rng = StdRng::seed_from_u64(seed);
    let make = |number| {
        let schema = schemas::for_avro(&mut rng);
        let record = |_| {
            let value = values::not_null(&mut rng, &schema);
            json!({ "topic": "orders", "valueSchema": schema, "value": value, "timestamp": TIMESTAMPS.start })
        };
        Case {
            way: Way::Source,
            note: format!("seed {seed}, case {number}"),
            config: config.clone(),
            records: (0..RECORDS_EACH).map(record).collect(),
        }
    };
    (0..records.div_ceil(RECORDS_EACH)).map(make).collect()
}

fn case(seed: u64, number: usize) -> Case {
    let mixed = seed
        .wrapping_mul(0x9E37_79B9_7F4A_7C15)
        .wrapping_add(u64::try_from(number).unwrap_or_default());
    let mut rng = StdRng::seed_from_u64(mixed);
    let way = if number.is_multiple_of(2) {
        Way::Source
    } else {
        Way::Sink
    };
    let rng = &mut rng;

    // Cycle through the converters and transforms, so that all are covered regardless of the seed.
    let turn = number / 2;
    let converter = if turn.is_multiple_of(4) {
        CONVERTERS[turn / 4 % CONVERTERS.len()]
    } else {
        CONVERTERS[0]
    };

    let mut config = BTreeMap::new();
    set_converter(rng, &mut config, "value", converter);
    let key_converter = if rng.random_bool(0.7) {
        CONVERTERS[rng.random_range(0..2)]
    } else {
        pick(rng, &CONVERTERS)
    };
    set_converter(rng, &mut config, "key", key_converter);

    if rng.random_bool(0.4) {
        let converter = pick(
            rng,
            &[
                CONVERTERS[0],
                CONVERTERS[1],
                CONVERTERS[2],
                "storage.SimpleHeaderConverter",
            ],
        );
        set_converter(rng, &mut config, "header", converter);
    }

    transforms::add_chain(rng, &mut config, turn);
    let shapes = [shape(rng, key_converter), shape(rng, converter)];
    let records = (0..RECORDS_EACH).map(|_| match way {
        Way::Source => source_record(rng, &shapes),
        Way::Sink => sink_record(rng, &shapes, [key_converter, converter].map(is_json), &config),
    });
    let records = records.collect();
    Case {
        way,
        note: format!("seed {seed}, case {number}"),
        config,
        records,
    }
}

fn is_json(converter: &str) -> bool {
    converter == CONVERTERS[0]
}

pub(crate) fn pick<T: Copy>(rng: &mut StdRng, from: &[T]) -> T {
    *from.choose(rng).expect("a table that is picked from has entries")
}

fn set_converter(rng: &mut StdRng, config: &mut BTreeMap<String, String>, role: &str, class: &str) {
    let prefix = format!("{role}.converter");
    let mut set = |key: &str, text: &str| config.insert(format!("{prefix}{key}"), text.to_owned());
    set("", &format!("org.apache.kafka.connect.{class}"));
    if is_json(class) {
        if rng.random_bool(0.4) {
            set(".schemas.enable", "false");
        }
        if rng.random_bool(0.2) {
            set(".decimal.format", "numeric");
        }
        if rng.random_bool(0.2) {
            set(".replace.null.with.default", "false");
        }
    } else if class == CONVERTERS[1] && rng.random_bool(0.2) {
        set(".converter.encoding", pick(rng, &["ISO-8859-1", "US-ASCII"]));
    }
}

fn source_record(rng: &mut StdRng, [key, value]: &[Shape; 2]) -> Json {
    let (key_schema, key) = key.value(rng);
    let (value_schema, value) = value.value(rng);
    let mut headers = Vec::new();
    while rng.random_bool(0.4) {
        let schema = schemas::plain(rng);
        let value = values::generate(rng, &schema);
        headers.push(json!([pick(rng, &HEADER_NAMES), schema, value]));
    }
    let timestamp = rng.random_bool(0.7).then(|| rng.random_range(TIMESTAMPS));
    json!({
        "topic": "orders", "keySchema": key_schema, "key": key, "valueSchema": value_schema, "value": value,
        "timestamp": timestamp, "headers": headers,
    })
}

fn sink_record(
    rng: &mut StdRng,
    [key, value]: &[Shape; 2],
    [key_is_json, value_is_json]: [bool; 2],
    config: &BTreeMap<String, String>,
) -> Json {
    let mut bytes = |shape: &Shape, is_json: bool, role: &str| {
        let (schema, value) = shape.value(rng);
        if !is_json {
            return texts::bytes(rng, &value);
        }
        let has_schemas = !config.contains_key(&format!("{role}.converter.schemas.enable"));
        json_bytes::generate(rng, &schema, &value, has_schemas)
    };

    let key = bytes(key, key_is_json, "key");
    let value = bytes(value, value_is_json, "value");

    let mut headers = Vec::new();
    while rng.random_bool(0.5) {
        headers.push(json!([pick(rng, &HEADER_NAMES), pick(rng, &HEADER_TEXTS)]));
    }
    json!({ "key": key, "value": value, "timestamp": rng.random_range(TIMESTAMPS), "headers": headers })
}

#[cfg(test)]
mod tests {
    use crate::notation::{read_schema, read_value};

    use super::*;

    #[test]
    fn generated_cases_are_deterministic_and_cover_every_plugin() {
        let made = cases(7, 2000);
        assert_eq!(
            serde_json::to_string(&made).unwrap(),
            serde_json::to_string(&cases(7, 2000)).unwrap()
        );
        let text = serde_json::to_string(&made).unwrap();
        let known = towpath_worker::plugins().into_iter().map(|plugin| plugin.class);
        let missing: Vec<&str> = known
            .filter(|class| class.starts_with("org.apache.kafka.connect.") && !class.contains(".file."))
            .filter(|class| !text.contains(class))
            .collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn generated_source_records_use_valid_value_notation() {
        for case in cases(1, 5000).iter().filter(|case| case.way == Way::Source) {
            for record in &case.records {
                for (schema, value) in [("keySchema", "key"), ("valueSchema", "value")] {
                    let schema =
                        read_schema(&record[schema]).unwrap_or_else(|error| panic!("{error}: {record}"));
                    read_value(schema.as_ref(), &record[value])
                        .unwrap_or_else(|error| panic!("{error}: {record}"));
                }
            }
        }
    }
}
