//! The syntax of `clickhouse.layouts`.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{Layouts, Rule};

const FULL: &str = "shop . \"a;b\" : keep history TTL at + INTERVAL 2 days ORDER BY ( `x y` , at ) PARTITION BY toyyyymm ( at ) ;";

#[test]
fn clauses_can_have_any_order_and_letter_case() {
    let expected = Rule {
        schema: Some("shop".to_owned()),
        table: "a;b".to_owned(),
        order: vec!["x y".to_owned(), "at".to_owned()],
        partitioning: Some(("at".to_owned(), "toYYYYMM")),
        expiry: Some(("at".to_owned(), 172_800)),
        keeps_history: true,
    };
    assert_eq!(Layouts::parse(FULL).unwrap().0, [expected]);
}

#[test]
fn errors_say_what_was_expected() {
    for (text, expected) in [
        ("t", "`:`"),
        ("t:", "`ORDER BY`"),
        ("t: ORDER BY a ORDER BY b", "at most once"),
        ("t: ORDER BY lower(a)", "only column names"),
        ("t: ORDER BY a DESC", "only column names"),
        ("t: PARTITION BY sleep(a)", "`toYYYYMM`"),
        ("t: TTL a + INTERVAL 0 DAY", "1 minute to 100 years"),
        ("t: TTL a + INTERVAL 4000000000 YEAR", "1 minute to 100 years"),
        ("t: KEEP HISTORY; t: ORDER BY a", "has no rule yet"),
    ] {
        let error = Layouts::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn mutated_rules_are_refused_or_have_only_known_functions() {
    let words: Vec<_> = FULL.split(' ').collect();
    let mut random = SmallRng::seed_from_u64(0);
    let mut accepted = 0;
    for _ in 0..3000 {
        let mut text = words.clone();
        let at = random.random_range(0..text.len());
        let end = at + random.random_range(0..2);
        text.splice(at..end, words.choose(&mut random).copied());

        for rule in Layouts::parse(&text.join(" ")).unwrap_or_default().0 {
            accepted += 1;
            assert!(
                rule.partitioning
                    .is_none_or(|(_, function)| ["", "toYYYYMM"].contains(&function))
            );
        }
    }
    assert!(accepted > 100, "{accepted}");
}
