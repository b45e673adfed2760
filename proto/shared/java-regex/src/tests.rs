//! Tests `Pattern` against results recorded from Java.

use super::{Pattern, SearchPattern};

const VECTORS: &str = include_str!("../testdata/java_patterns.tsv");

fn vectors(kind: &'static str) -> impl Iterator<Item = Vec<String>> {
    VECTORS
        .lines()
        .filter_map(move |line| line.strip_prefix(kind)?.strip_prefix('\t'))
        .map(|line| line.split('\t').map(unescaped).collect())
}

/// Decodes the control characters that are escaped in the vector file.
fn unescaped(text: &str) -> String {
    let mut out = text
        .replace("\\n", "\n")
        .replace("\\t", "\t")
        .replace("\\r", "\r");
    for code in (1..0x20).chain([0x7f]) {
        out = out.replace(&format!("\\u{code:04x}"), &char::from(code).to_string());
    }
    out
}

#[test]
fn full_match_results_are_the_same_as_in_java() {
    let mut wrong = Vec::new();
    for vector in vectors("M") {
        let got = Pattern::compile(&vector[0]).map(|pattern| pattern.is_full_match(&vector[1]).to_string());
        if got.as_ref() != Ok(&vector[2]) {
            wrong.push(format!("{vector:?}: {got:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn replacements_are_made_as_in_java() {
    for vector in vectors("R") {
        let got = match Pattern::compile(&vector[0])
            .unwrap()
            .replace_full_match(&vector[2], &vector[1])
        {
            Ok(Some(text)) => format!("= {text}"),
            Ok(None) => "no match".to_owned(),
            Err(problem) => format!("! {problem}"),
        };
        assert_eq!(got, vector[3], "{vector:?}");
    }
}

#[test]
fn invalid_patterns_are_rejected_with_java_error_messages() {
    let mut wrong = Vec::new();
    for vector in vectors("E") {
        let got = match Pattern::compile(&vector[0]) {
            Ok(_) => "ok".to_owned(),
            Err(problem) => problem.to_string(),
        };
        if got != vector[1] {
            wrong.push(format!("{:?}: {got:?}, Java: {:?}", vector[0], vector[1]));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn unsupported_java_regex_features_are_rejected() {
    for pattern in [
        r"\1",
        r"\X",
        r"\b{g}a",
        r"\p{InGreek}",
        r"\N{LATIN SMALL LETTER A}",
    ] {
        assert!(Pattern::compile(pattern).is_err(), "{pattern}");
    }
}

#[test]
fn excessive_backtracking_yields_no_match_or_an_error() {
    let pattern = Pattern::compile(r"(?:(a+)+\1)+b").unwrap();
    let topic = "a".repeat(60);
    assert!(!pattern.is_full_match(&topic));
    let problem = pattern.full_match(&topic).unwrap_err().to_string();
    assert!(problem.contains(r"`(?:(a+)+\1)+b` takes too long"), "{problem}");
}

#[test]
fn search_error_does_not_quote_the_input() {
    let pattern = SearchPattern::compile(r"(?:(a+)+\1)+b").unwrap();
    let replacement = pattern.replacement("", &[]).unwrap();
    let outcome = pattern.replace_all(&"a".repeat(60), &replacement, str::to_owned);
    assert!(!outcome.unwrap_err().to_string().contains("aaa"));
}
