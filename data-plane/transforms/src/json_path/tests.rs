//! Tests paths against results from Jayway, the library that Confluent's transform uses, and fuzzes the parser.

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::tests::Text;

const PATHS: &str = include_str!("../../testdata/json_path.tsv");

fn outcome(path: &str, document: &Value) -> &'static str {
    match JsonPath::parse(path).map(|path| (path.find(document).unwrap(), path.is_definite())) {
        Err(_) => "invalid",
        Ok((Found::Missing, _)) => "missing",
        Ok((Found::One(Value::Null), true)) => "null",
        Ok((Found::One(_), true)) => "match",
        Ok((Found::Several(found), false)) if found.is_empty() => "none",
        Ok((Found::Several(_), false)) => "match",
        Ok((found, _)) => panic!("{path}: {found:?}"),
    }
}

#[test]
fn json_path_results_match_java() {
    let mut lines = PATHS.lines().filter(|line| !line.starts_with('#'));
    let document: Json = serde_json::from_str(lines.next().unwrap()).unwrap();
    let document = Text::new(Json::Null).read(&json!([null, document])).value;
    for line in lines {
        let (path, expected) = line.split_once('\t').unwrap();
        let expected = if expected == "unsupported" {
            "invalid"
        } else {
            expected
        };
        assert_eq!(outcome(path, &document), expected, "{path}");
    }
}

#[test]
fn unsupported_json_path_syntax_gets_a_specific_error() {
    for (path, problem) in [
        (
            "$.a[b]",
            "`b` in brackets is not an index; put quotes around a name in brackets",
        ),
        (
            "$['a','b']",
            "several names or indexes in one pair of brackets are not supported",
        ),
        ("$.a.length()", "functions are not supported"),
        ("$[?(@.a.length() > 1)]", "functions are not supported"),
        (
            "$[?(@.a = 'x')]",
            "`=` is not a valid operator; use one of == != <= >= < > in nin contains size empty anyof noneof subsetof \
             and =~",
        ),
        (
            "$.a == 'x'",
            "` == 'x'` is not valid in a path; conditions are written `$[?(@.field == 'text')]`",
        ),
        (
            "$[?(@.a =~ /(/)]",
            "`(` is not a valid regular expression: Unclosed group near index 1\n(",
        ),
        ("$..a..b", "`..` may appear only once in a path"),
    ] {
        assert_eq!(JsonPath::parse(path).unwrap_err(), problem, "{path}");
    }

    let deep = format!("$[?({}@.a{})]", "(".repeat(100_000), ")".repeat(100_000));
    assert_eq!(
        JsonPath::parse(&deep).unwrap_err(),
        "conditions may be nested at most 32 levels deep"
    );
}

proptest! {
    #[test]
    fn json_path_does_not_panic_on_arbitrary_input(text in r#"\$?([.\[\]()?@'"=~/&|!<>* ,a1-]|\[\?\(@|in|&&){0,24}"#) {
        if let Ok(path) = JsonPath::parse(&text) {
            let map = Value::Map([("a".into(), Value::Array(vec![Value::Int64(1), "a".into()]))].into_iter().collect());
            let _found = path.find(&map);
        }
    }
}
