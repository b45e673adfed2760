//! Property tests of the parsers.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use towpath_connect::{Decimal, Value};
use uuid::Uuid;

use crate::Release;
use crate::filter::Patterns;
use crate::java_key::{self, JavaType};
use crate::metrics::parse_tags;
use crate::modes::hex;
use crate::temporal::{DAY, Reader, iso};
use crate::text::Digits;

fn key() -> impl Strategy<Value = (Vec<JavaType>, Vec<String>)> {
    let column = prop_oneof![
        any::<i32>().prop_map(|number| (JavaType::Integer, number.to_string())),
        any::<i64>().prop_map(|number| (JavaType::Long, number.to_string())),
        any::<u128>().prop_map(|bits| (JavaType::Uuid, Uuid::from_u128(bits).to_string())),
        "[ -~é€]{0,9}".prop_map(|text| (JavaType::String, text)),
    ];
    vec(column, 1..5).prop_map(|columns| columns.into_iter().unzip())
}

proptest! {
    #[test]
    fn signal_record_is_accepted_only_if_it_is_complete(id in "[ -~é]{0,9}", length in 0..80_usize) {
        let text = serde_json::json!({"id": id, "type": "log", "data": {"message": id}}).to_string();
        let part = &text.as_bytes()[..length.min(text.len())];
        let signal = crate::signals::topic::parse(part, String::new());
        prop_assert_eq!(signal.ok().map(|signal| signal.id), (length >= text.len()).then_some(id));
    }

    #[test]
    fn java_key_round_trips((types, values) in key()) {
        let encoded = java_key::encode(&types, &values).unwrap();
        prop_assert_eq!(java_key::decode(&encoded), Some(values));
    }

    #[test]
    fn damaged_java_key_causes_no_panic((types, values) in key(), at in 0..999_usize, byte in any::<u8>()) {
        let mut encoded = java_key::encode(&types, &values).unwrap();
        let at = at * 2 % encoded.len();
        encoded.replace_range(at..at + 2, &hex(&[byte]));
        java_key::decode(&encoded);
    }

    #[test]
    fn arbitrary_text_causes_no_panic(text in r"[-+.,:=\\(){}\[\]*?| 0-9aQEé😀]{0,12}") {
        drop((Patterns::parse("k", &text), Release::parse(&text), parse_tags(&text)));
        java_key::decode(&text);
        Digits::parse(text.as_bytes());
        Reader(text.as_bytes()).seconds();
    }

    #[test]
    fn pattern_list_finds_the_first_equal_entry(names in vec("[ab,]{1,3}", 1..4)) {
        let escaped: Vec<_> = names.iter().map(|name| name.replace(',', r"\,")).collect();
        let patterns = Patterns::parse("k", &escaped.join(" , ")).unwrap();
        for name in &names {
            let first = names.iter().position(|other| other == name);
            prop_assert_eq!(patterns.position(&name.to_uppercase()), first);
        }
    }

    #[test]
    fn blocking_snapshot_patterns_match_exactly_their_names(names in vec(r"s\.[ -~é\\]{1,3}", 1..4)) {
        let patterns = Patterns::of_names(&names).unwrap();
        for name in &names {
            for candidate in [name.clone(), name.to_uppercase(), name.replace('.', "_")] {
                prop_assert_eq!(patterns.matches(&candidate), names.contains(&candidate), "{}", candidate);
            }
        }
    }

    #[test]
    fn metric_tags_round_trip(tags in btree_map("[a-z]{1,4}", "[a-z0-9]{1,4}", 0..4)) {
        let entries: Vec<_> = tags.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        prop_assert_eq!(parse_tags(&entries.join(",")).unwrap(), tags);
    }

    #[test]
    fn decimal_keeps_its_digits(whole in "-?[0-9]{1,22}", fraction in "[0-9]{1,8}", scale in 8..12_usize) {
        let unscaled: i128 = format!("{whole}{fraction:0<scale$}").parse().unwrap();
        let text = format!("{whole}.{fraction}");
        let parsed = Digits::parse(text.as_bytes()).unwrap().trimmed(0).to_decimal(scale);
        prop_assert_eq!(parsed, Some(Decimal::new(unscaled, scale.try_into().unwrap())));
    }

    #[test]
    fn iso_time_round_trips(micros in 0..DAY, zeros in 0..7_u32) {
        let micros = micros - micros % 10_i64.pow(zeros);
        let Value::String(text) = iso(None, Some(micros), 0) else { panic!("not a string") };
        let mut reader = Reader(text.as_bytes());
        let minutes = reader.number(2).unwrap() * 60 + i64::from(reader.pair(b':').unwrap());
        prop_assert_eq!(minutes * 60_000_000 + reader.seconds().unwrap(), micros);
        prop_assert_eq!(reader.0, b"Z");
    }
}
