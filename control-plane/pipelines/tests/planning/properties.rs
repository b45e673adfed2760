//! Seeded properties of URLs and globs.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use crate::memory::{Memory, SINK, actions};

const NAMES: [&str; 9] = [
    "a.a", "a.b", "a.aa", "a.ab", "a.ba", "a.aba", "b.a", "b.ab", "b.bb",
];

fn matches(glob: &[u8], name: &[u8]) -> bool {
    match (glob, name) {
        ([b'*', rest @ ..], _) => (0..=name.len()).any(|start| matches(rest, &name[start..])),
        ([first, rest @ ..], [next, after @ ..]) => (first == next || *first == b'?') && matches(rest, after),
        _ => glob.is_empty() && name.is_empty(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn passwords_survive_encoding_and_are_never_shown(password in "[1a/?#@:&=%ü]{0,4}hunter[1a/?#@:&=%ü]{0,4}") {
        let cluster = Memory::new();
        cluster.check(json!({"source_url": format!("postgres://u:{password}@db/shop")}));
        cluster.check(json!({"target_urls": [format!("opensearch://u:{password}@es")]}));
        let encoded = utf8_percent_encode(&password, NON_ALPHANUMERIC);
        cluster.create(json!({"target_urls": [format!("opensearch://u:{encoded}@es")]}));
        prop_assert_eq!(&cluster.config(SINK)["connection.password"], &password);
    }

    #[test]
    fn escaped_names_can_be_removed_and_added(name in r"[a.,*?\\ |()${}:ü]{1,5}") {
        let table = format!("public.{name}");
        let cluster = Memory::with_tables(&["public.z", &table]).with_pipeline(json!({"ordered": true}));
        let glob = String::from_iter(name.chars().flat_map(|character| ['\\', character]));
        prop_assert_eq!(cluster.change(json!({"remove_tables": [glob]})).tables, ["public.z"]);
        prop_assert_eq!(cluster.change(json!({"add_tables": [glob]})).tables, ["public.z", &table]);
    }

    #[test]
    fn last_matching_glob_wins_and_repeating_it_changes_nothing(
        edits in prop::collection::vec((any::<bool>(), r"[ab*]\.[ab*?]{1,3}"), 1..7),
    ) {
        let (cluster, mut expected) = (Memory::with_tables(&NAMES), NAMES[..6].to_vec());
        cluster.create(json!({"tables": ["a.*"]}));
        for (adds, glob) in edits {
            let field = if adds { "add_tables" } else { "remove_tables" };
            let is_matched = |name: &&str| matches(glob.as_bytes(), name.as_bytes());
            let is_selected = |name: &&str| if is_matched(name) { adds } else { expected.contains(name) };
            let next = Vec::from_iter(NAMES.into_iter().filter(is_selected));
            let plan = cluster.change(json!({field: [glob]}));
            prop_assert_eq!(plan.is_valid, if adds { NAMES.iter().any(is_matched) } else { !next.is_empty() });
            if plan.is_valid {
                prop_assert_eq!(&plan.tables, &next);
                expected = next;
                let repeated = cluster.change(json!({field: [glob]}));
                prop_assert_eq!(actions(&repeated), ["KEEP"; 2]);
            }
        }
    }
}
