//! Tests of Java's properties syntax. The expected values come from Java's own parser.

use proptest::prelude::*;
use towpath_connect::ConfigMap;
use towpath_connect::properties::{PropertiesError, parse, parse_bytes};

fn entries(config: &ConfigMap) -> Vec<(&str, &str)> {
    config.iter().map(|(key, value)| (key, value.unwrap())).collect()
}

#[test]
fn keys_and_values_are_split_as_in_java() {
    for (text, expected) in [
        ("a=b", ("a", "b")),
        ("a = b ", ("a", "b ")),
        ("a:b", ("a", "b")),
        ("a b", ("a", "b")),
        ("a\tb", ("a", "b")),
        ("a\u{c}b", ("a", "b")),
        ("a", ("a", "")),
        ("  a  =  b", ("a", "b")),
        ("a==b", ("a", "=b")),
        ("a=:b", ("a", ":b")),
        ("a =: b", ("a", ": b")),
        ("k :  = v", ("k", "= v")),
        ("k =", ("k", "")),
        ("=v", ("", "v")),
        (":v", ("", "v")),
        ("a.b=c#d", ("a.b", "c#d")),
    ] {
        assert_eq!(entries(&parse(text).unwrap()), [expected], "{text:?}");
    }
}

#[test]
fn escapes_are_read_as_in_java() {
    for (text, expected) in [
        (r"a\ b=c", ("a b", "c")),
        (r"a\=b=c", ("a=b", "c")),
        (r"a\:b:c", ("a:b", "c")),
        (r"k=\u00fc\ud83d\ude00", ("k", "ü😀")),
        (r"\u0061=1", ("a", "1")),
        (r"k=\t\n\r\f\q\\", ("k", "\t\n\r\u{c}q\\")),
        (r"k=\U0041", ("k", "U0041")),
        (r"k=v\", ("k", "v")),
        (r"k=\", ("k", "")),
    ] {
        assert_eq!(entries(&parse(text).unwrap()), [expected], "{text:?}");
    }
}

#[test]
fn trailing_backslash_continues_the_line() {
    for (text, expected) in [
        ("k=a\\\n   b", vec![("k", "ab")]),
        ("k=a\\\r\n  b", vec![("k", "ab")]),
        ("k=a\\\\\nb=1", vec![("k", "a\\"), ("b", "1")]),
        ("k=a\\\n#b\nc=1", vec![("k", "a#b"), ("c", "1")]),
        ("a\\\n=b", vec![("a", "b")]),
        ("k=a\\\n\n b", vec![("k", "a"), ("b", "")]),
        ("k=a\\\n\\\nb", vec![("k", "ab")]),
        ("k=a\\\n  ", vec![("k", "a")]),
    ] {
        assert_eq!(entries(&parse(text).unwrap()), expected, "{text:?}");
    }
}

/// The input is 250 KB, to catch parsing time that is quadratic in the number of continuation lines.
#[test]
fn value_can_span_60000_continuation_lines() {
    let text = format!("k={}end", "\\\\\\\n".repeat(60_000));
    let expected = "\\".repeat(60_000) + "end";
    assert_eq!(entries(&parse(&text).unwrap()), [("k", expected.as_str())]);
}

#[test]
fn comments_and_blank_lines_are_skipped() {
    for (text, expected) in [
        ("#c\\\nd=1", vec![("d", "1")]),
        ("# \\\nk=1", vec![("k", "1")]),
        ("!x=1\n y=2", vec![("y", "2")]),
        ("  #no", vec![]),
        ("", vec![]),
        ("\n\n", vec![]),
        ("a\r\nb=1\rc=2", vec![("a", ""), ("b", "1"), ("c", "2")]),
    ] {
        assert_eq!(entries(&parse(text).unwrap()), expected, "{text:?}");
    }
}

#[test]
fn duplicate_key_keeps_the_last_value() {
    assert_eq!(
        entries(&parse("a=1\nb=2\na=3").unwrap()),
        [("a", "3"), ("b", "2")]
    );
}

#[test]
fn malformed_unicode_escape_is_rejected_with_its_line_number() {
    for text in ["a=1\nk=\\u12", "a=1\nk=\\u12g4", "a=1\n\\u=2"] {
        let error = parse(text).unwrap_err();
        assert_eq!(error, PropertiesError::Unicode { line: 2 });
        assert!(
            error.to_string().starts_with("Malformed \\uxxxx encoding"),
            "{error}"
        );
    }
}

#[test]
fn bytes_are_decoded_as_utf_8_with_a_latin_1_fallback() {
    assert_eq!(entries(&parse_bytes("k=ü".as_bytes()).unwrap()), [("k", "ü")]);
    assert_eq!(entries(&parse_bytes(b"k=\xfc").unwrap()), [("k", "ü")]);
}

/// Escapes every character, so that none is read as syntax.
fn escaped(text: &str) -> String {
    let unit = |unit: &u16| format!("\\u{unit:04x}");
    let units: Vec<u16> = text.encode_utf16().collect();
    units.iter().map(unit).collect()
}

proptest! {
    #[test]
    fn escaped_keys_and_values_round_trip(key in ".*", value in ".*") {
        let text = format!("# comment\n{} = {}\n", escaped(&key), escaped(&value));
        let read = parse(&text).unwrap();
        prop_assert_eq!(entries(&read), [(key.as_str(), value.as_str())]);
    }

    #[test]
    fn plain_words_need_no_escapes(key in "[a-z.]{1,20}", value in "[!-\\[\\]-~][ -\\[\\]-~]{0,40}") {
        prop_assume!(!value.starts_with(['=', ':']));
        let read = parse(&format!("{key}={value}")).unwrap();
        prop_assert_eq!(entries(&read), [(key.as_str(), value.as_str())]);
    }

    #[test]
    fn parser_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
        if let Err(error) = parse_bytes(&bytes) {
            let has_cause = match error {
                PropertiesError::Unicode { line } => line > 0,
                PropertiesError::Encoding(_) => bytes.contains(&0) || matches!(bytes[0], 0xef | 0xfe | 0xff),
            };
            prop_assert!(has_cause);
        }
    }
}

/// Returns the text in each of the encodings that editors save in.
pub(crate) fn saved(text: &str) -> Vec<Vec<u8>> {
    let little = |text: &str| {
        text.encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>()
    };
    let big = |text: &str| {
        text.encode_utf16()
            .flat_map(u16::to_be_bytes)
            .collect::<Vec<u8>>()
    };
    let marked = format!("\u{feff}{text}");
    vec![
        text.into(),
        marked.clone().into_bytes(),
        little(&marked),
        big(&marked),
    ]
}

#[test]
fn properties_are_read_in_any_editor_encoding() {
    for bytes in saved("name=größe €\r\nb=2\r\n") {
        let config = parse_bytes(&bytes).unwrap();
        assert_eq!(entries(&config), [("name", "größe €"), ("b", "2")], "{bytes:?}");
    }
    assert_eq!(
        entries(&parse_bytes(b"a=gr\xfcn").unwrap()),
        [("a", "grün")],
        "Latin-1"
    );
    assert_eq!(parse_bytes(b"").unwrap(), ConfigMap::new());
}

#[test]
fn utf_16_without_a_bom_and_damaged_unicode_are_not_read_as_latin_1() {
    for (bytes, cause) in [
        (&b"a\0=\0\xfc\0"[..], "UTF-16 without a byte order mark"),
        (b"\xff\xfea\0=\0x", "nor valid UTF-16"),
        (b"\xef\xbb\xbfa=\xfc", "neither valid UTF-8"),
    ] {
        let message = parse_bytes(bytes).unwrap_err().to_string();
        assert!(
            message.contains(cause) && message.ends_with("save it as UTF-8"),
            "{message}"
        );
    }
}
