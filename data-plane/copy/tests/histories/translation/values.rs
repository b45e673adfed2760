//! The conversions of single values, and their canonical texts.

use towpath_copy::messages::TypeKind;
use towpath_copy::translation::{Converted, canonical};
use towpath_copy_conformance::model::Dice;

use super::{ENGINE, advised, table, translator};

/// A type, rules, a value, and its replacement.
const CHANGED: [(&str, &str, &str, Option<&str>); 14] = [
    ("date", "date=replace", "0000-00-00", None),
    ("date", "t.c=replace", "0000-01-01", None),
    ("timestamp", "t.c=replace", "1900-02-29 00:00:00", None),
    ("instant", "t.c=null", "2024-00-10 00:00:00+00", None),
    ("text", "text=replace", "a\0b", Some("a\u{fffd}b")),
    (
        "json",
        "json=replace",
        r#"{"\u0000": ["\u0000"]}"#,
        Some("{\"\u{fffd}\":[\"\u{fffd}\"]}"),
    ),
    ("blob", "blob=text,blob=replace", r"\x61ff", Some("a\u{fffd}")),
    ("int", "int=boolean", "-2", Some("t")),
    ("int[]", "int[]=replace", "[0:1]={1,2}", Some("[1,2]")),
    ("float64", "float=null", "NaN", None),
    ("numeric", "decimal=decimal(5,2)", "-99.995", Some("-100")),
    ("numeric", "decimal=decimal(5,0)", "-0.4", Some("0")),
    ("float64", "float=decimal(5,2)", "5e-3", Some("0.01")),
    ("numeric", "decimal=float", "0.10000000000000000001", Some("0.1")),
];

/// Returns the outcome, and the rule that a rejection would advise.
fn convert<'a>(spelling: &str, rules: &str, key: &[u32], value: &'a str) -> (Converted<'a>, String) {
    let mut source = table("t", &[("c", spelling)]);
    source.key = key.to_vec();
    let (target, translation) = translator(rules).translate(ENGINE, &source);
    let translation = translation.unwrap();
    let converted = translation.conversions[&1].convert(value.as_bytes());
    assert!(
        target.columns[0].is_nullable || converted != Converted::Changed(None),
        "{value}"
    );
    (converted, advised(&translation.rejection(1).fix))
}

#[test]
fn values_that_fit_are_only_respelled() {
    for (spelling, rules, value, expected) in [
        ("int", "", "100", "100"),
        ("numeric", "", "-999.9900", "-999.99"),
        ("numeric:2:-3", "", "99000", "99000"),
        ("numeric:2:5", "", "0.00099", "0.00099"),
        ("float32", "", "1e+30", "1e30"),
        ("tinyint:1", "", "0", "f"),
        (
            "numeric",
            "numeric=decimal(30,4)",
            "123456789.1230",
            "123456789.123",
        ),
        ("numeric", "numeric=float", "2500.50", "2500.5"),
        ("int", "int=decimal(5,2)", "-7", "-7"),
        ("money", "money=decimal(19,2)", "-$1,234.50", "-1234.5"),
        (
            "instant",
            "",
            "2000-02-29 10:00:00.000+00",
            "2000-02-29 10:00:00+00",
        ),
        ("duration", "", "-838:59:50.50", "-838:59:50.5"),
        (
            "json",
            "",
            r#"{"b": 1.50, "a": "\\u0000"}"#,
            r#"{"b": 1.50, "a": "\\u0000"}"#,
        ),
        ("blob", "blob=text", r"\xc3a9", "é"),
        ("text", "text=binary", "\0é", r"\x00c3a9"),
        (
            "text[]",
            "",
            r#"{{NULL,"NULL"},{"a\"},\\",1}}"#,
            r#"[[null,"NULL"],["a\"},\\","1"]]"#,
        ),
        ("float64[]", "", "{1.5,NaN}", r#"[1.5,"NaN"]"#),
        ("boolean[]", "", "{t,f}", "[true,false]"),
        ("json[]", "", r#"{"{\"a\": 1}",null}"#, r#"[{"a": 1},null]"#),
        (
            "box[]",
            "",
            "{(1,1),(0,0);(2,2),(0,0)}",
            "{(1,1),(0,0);(2,2),(0,0)}",
        ),
    ] {
        assert_eq!(
            convert(spelling, rules, &[], value).0,
            Converted::Exact(expected.as_bytes().into()),
            "{value}"
        );
    }
}

#[test]
fn values_are_replaced_except_in_keys_where_the_advised_rule_keeps_them() {
    for (spelling, rules, value, expected) in CHANGED {
        assert_eq!(
            convert(spelling, rules, &[], value).0,
            Converted::Changed(expected.map(Vec::from)),
            "{value}"
        );
        let (converted, rule) = convert(spelling, rules, &[1], value);
        assert_eq!(converted, Converted::Rejected, "{value}");
        let (converted, _) = convert(spelling, &format!("{rules},{rule}"), &[1], value);
        assert!(matches!(converted, Converted::Exact(_)), "{value} with {rule}");
    }
}

#[test]
fn no_value_is_changed_without_a_rule_and_each_advised_rule_works() {
    for (spelling, rules, value) in [
        ("date", "", "0000-00-00"),
        ("timestamp", "", "2024-02-30 00:00:00"),
        ("text", "", "a\0b"),
        ("json", "", r#"["\u0000"]"#),
        ("blob", "blob=text", r"\x61ff"),
        ("tinyint:1", "", "5"),
        ("int[]", "", "[0:1]={1,2}"),
    ] {
        let (converted, rule) = convert(spelling, rules, &[], value);
        assert_eq!(converted, Converted::Rejected, "{value}");
        let with = |rule: &str| convert(spelling, &format!("{rules},{rule}"), &[], value).0;
        assert!(matches!(with(&rule), Converted::Exact(_)), "{value} with {rule}");

        let (_, translation) = translator(rules).translate(ENGINE, &table("t", &[("c", spelling)]));
        let fix = translation.unwrap().rejection(1).fix;
        let selector = fix.rsplit('`').nth(1).unwrap();
        assert_eq!(
            with(&format!("{selector}null")),
            Converted::Changed(None),
            "{fix}"
        );
        assert!(
            matches!(with(&format!("{selector}replace")), Converted::Changed(_)),
            "{fix}"
        );
    }
}

#[test]
fn values_without_a_substitute_are_rejected_until_an_advised_rule_is_added() {
    for (spelling, value) in [
        ("float32", "-Infinity"),
        ("numeric", "NaN"),
        ("numeric", "1000"),
        ("numeric", "0.001"),
        ("date", "infinity"),
        ("date", "10000-01-01"),
        ("instant", "0044-03-15 00:00:00+00 BC"),
        ("json", "[[[[1]]]]"),
        ("json", "0.12345678901234567890"),
        ("json", r#""\ud800""#),
        ("json", r#"{"\u0000": 1, "\ufffd": 2}"#),
    ] {
        let (converted, rule) = convert(spelling, "t.c=replace", &[], value);
        assert_eq!(converted, Converted::Rejected, "{value}");
        assert_eq!(
            convert(spelling, &rule, &[], value).0,
            Converted::Exact(value.as_bytes().into())
        );
        assert_eq!(
            convert(spelling, &rule.replace("=text", "=null"), &[], value).0,
            Converted::Changed(None)
        );
    }
}

#[test]
fn canonical_texts_are_equal_only_for_equal_values() {
    for (kind, texts) in [
        (TypeKind::Boolean, ["t", "1", "2"]),
        (TypeKind::Decimal, ["0", "-0.00", "1e-999999999"]),
        (TypeKind::Float32, ["0.1", "0.10000000149011612", "0.10000001"]),
        (
            TypeKind::Instant,
            [
                "2024-01-01 00:00:10+00",
                "2024-01-01T00:00:10.000Z",
                "2024-01-01 00:00:10+01",
            ],
        ),
        (
            TypeKind::Json,
            [
                r#"{"b":[1e2],"a":"é"}"#,
                r#"{"a": "\u00e9", "b": [100.0]}"#,
                r#"{"b":["100"],"a":"é"}"#,
            ],
        ),
    ] {
        let [one, same, other] = texts.map(|text| canonical(kind, text.as_bytes()));
        assert!(one == same && one != other, "{texts:?}");
    }
    let mut dice = Dice(1);
    for _ in 0..2000 {
        let [sign, exponent_sign] = [(); 2].map(|()| dice.pick(&["", "-"]));
        let text = format!(
            "{sign}{:02}.{:03}e{exponent_sign}{}",
            dice.below(200),
            dice.below(200),
            dice.below(9)
        );
        let expected = (text.parse::<f64>().unwrap() + 0.0).to_string();
        assert_eq!(
            canonical(TypeKind::Decimal, text.as_bytes()),
            expected.as_bytes(),
            "{text}"
        );
    }
}

#[test]
fn number_casts_reject_overflows_and_other_types() {
    for value in ["999.995", "1000", "NaN"] {
        assert_eq!(
            convert("numeric", "numeric=decimal(5,2)", &[], value).0,
            Converted::Rejected,
            "{value}"
        );
    }
    assert_eq!(
        convert("numeric", "numeric=float", &[], "1e400").0,
        Converted::Rejected
    );
    for (spelling, rule) in [("text", "t.c=float"), ("int[]", "t.c=decimal(5,2)")] {
        let (target, _) = translator(rule).translate(ENGINE, &table("t", &[("c", spelling)]));
        assert!(target.withheld.unwrap().reason.contains("no number"), "{rule}");
    }
}

#[test]
fn only_padded_text_loses_its_trailing_spaces() {
    for (spelling, key, value, expected) in [
        ("bpchar:4", &[][..], "ab  ", "ab"),
        ("bpchar:4", &[1], " a\t ", " a\t"),
        ("bpchar:4", &[], "    ", ""),
        ("varchar:4", &[], "ab  ", "ab  "),
        ("bpchar:4[]", &[], r#"{"ab  "}"#, r#"["ab  "]"#),
    ] {
        let (converted, _) = convert(spelling, "", key, value);
        assert_eq!(
            converted,
            Converted::Exact(expected.as_bytes().into()),
            "{spelling}"
        );
    }
}
