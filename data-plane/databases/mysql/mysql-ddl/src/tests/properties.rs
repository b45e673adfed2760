//! Tests that arbitrary and damaged statements never panic or leave a wrong definition.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::{Effect, classify, mentioned_tables};

const TABLES: &str = "CREATE TABLE t (a INT PRIMARY KEY, b TEXT, c DATE); CREATE TABLE bystander (x INT)";

/// Valid clauses, with a space between all tokens. Each can be combined with all others.
const CLAUSES: [&str; 8] = [
    "ADD COLUMN d DECIMAL ( 9 , 2 ) UNSIGNED NOT NULL DEFAULT 1.5 AFTER a",
    "ADD ( e ENUM ( 'x' , 'y' ) , f BIT )",
    "CHANGE b `g` VARCHAR ( 9 ) CHARACTER SET latin1 COMMENT 'é' FIRST",
    "DROP COLUMN c",
    "ALTER a SET DEFAULT 7",
    "ADD UNIQUE KEY u ( a ) COMMENT 'u'",
    "DROP PRIMARY KEY",
    "DEFAULT CHARSET = ascii",
];

const FRAGMENTS: &str = "CREATE ALTER DROP RENAME TRUNCATE SET STATEMENT FOR USE TABLE DATABASE UNIQUE INDEX VIEW ON TO \
    ADD CHANGE MODIFY AFTER FIRST PRIMARY KEY LIKE IF NOT EXISTS NULL DEFAULT COLLATE CHARSET PARTITION BY CONVERT \
    UPDATE DELETE JOIN WITH INT ENUM DECIMAL t a b é 1 .5e 0x x' N' ( ) ( ) , , . ; = @ ' \" ` \\ /* /*! /*M!100100 */ -- #";

fn clauses() -> impl Strategy<Value = Vec<&'static str>> {
    proptest::sample::subsequence(CLAUSES.to_vec(), 1..=CLAUSES.len()).prop_shuffle()
}

fn alter(is_mariadb: bool, clauses: &str) -> Catalog {
    after(is_mariadb, &format!("{TABLES}; ALTER TABLE t {clauses}"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    #[test]
    fn arbitrary_sql_does_not_change_unrelated_tables(
        start in select(vec!["", "ALTER TABLE t ", "CREATE TABLE u (a ", "RENAME TABLE ", "DROP TABLE ", "SET "]),
        words in prop::collection::vec((select(FRAGMENTS.split(' ').collect::<Vec<_>>()), select(vec![" ", " ", ""])), 0..24),
        sql_mode: u64,
        is_mariadb: bool,
    ) {
        let sql: String = [start].into_iter().chain(words.into_iter().flat_map(<[&str; 2]>::from)).collect();
        let session = Session { sql_mode, ..SESSION };
        let mut catalog = after(is_mariadb, TABLES);
        let bystander = table(&catalog, "bystander");
        classify(&sql);
        mentioned_tables(&sql, session);
        catalog.apply(&sql, session);
        prop_assert_eq!(table(&catalog, "bystander"), bystander);
    }

    #[test]
    fn a_garbled_alteration_is_not_applied(
        clauses in clauses(),
        position: Index,
        junk in select(vec!["?", "]", "!!", "{ }"]),
        is_mariadb: bool,
    ) {
        let valid = clauses.join(" , ");
        prop_assert!(!is_unknown(&alter(is_mariadb, &valid), "t"));
        let mut tokens: Vec<_> = valid.split(' ').collect();
        tokens.insert(position.index(tokens.len() + 1), junk);
        prop_assert!(is_unknown(&alter(is_mariadb, &tokens.join(" ")), "t"));
    }

    /// Many prefixes are valid statements, so the cut is placed inside quotes or parentheses, or after a comma.
    #[test]
    fn a_truncated_alteration_is_not_applied(clauses in clauses(), is_mariadb: bool, position: Index) {
        let valid = format!("{} , ENGINE = 'x'", clauses.join(" , "));
        let is_open = |prefix: &&str| {
            let count = |char| prefix.matches(char).count();
            count('(') > count(')') || count('\'') % 2 == 1 || count('`') % 2 == 1 || prefix.ends_with(',')
        };
        let prefixes: Vec<_> = (0..valid.len()).filter_map(|end| valid.get(..end)).filter(is_open).collect();
        let prefix: &&str = position.get(&prefixes);
        prop_assert!(is_unknown(&alter(is_mariadb, prefix), "t"));
    }
}

#[test]
fn deeply_nested_and_long_statements_do_not_overflow_the_stack() {
    let nested = format!("{}1{}", "(".repeat(100_000), ")".repeat(100_000));
    let catalog = after(false, &format!("CREATE TABLE t (a INT DEFAULT {nested})"));
    assert_eq!(table(&catalog, "t").columns.len(), 1);

    let columns: Vec<_> = (0..5000).map(|index| format!("c{index} INT")).collect();
    let effects = after(false, "").apply(&format!("CREATE TABLE t ({})", columns.join(",")), SESSION);
    assert!(matches!(&effects[..], [Effect::Lost { reason, .. }] if reason.len() < 1100));
}
