//! Tests the parser and the evaluator of row conditions. The sources' tests compare them with real servers.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use towpath_connect::ConfigMap;
use towpath_copy::conditions::{Conditions, Dialect, Filter, Operand, OperandType};
use towpath_copy::keys::{ORDERED, WHERE};

const PIECES: [&str; 24] = [
    "t", "n", ":", ";", ".", ",", "(", ")", "=", "<>", " IN ", " NOT ", " IS ", "NULL", " AND ", "'", "\"",
    "`", "\\", "-", "7", "é", "😀", "\n",
];

/// Prints SQL that is also a valid rule.
const OWN_SYNTAX: Dialect = Dialect {
    quote_identifier: |name| format!("`{}`", name.replace('`', "``")),
    quote_literal: |text| format!("'{}'", text.replace('\'', "''")),
    exact_text: str::to_owned,
    is_null: "IS NULL",
};

fn parse(text: &str) -> Result<Conditions, String> {
    let config = ConfigMap::from_iter([(ORDERED, "true"), (WHERE, text)]);
    Conditions::from_config(&config).map_err(|error| error.message)
}

/// Binds the rule of `s.t`, whose text column has the given name.
fn bind(rules: &str, text_column: &str) -> Result<Filter, String> {
    let columns = [
        (text_column, OperandType::Text),
        ("n", OperandType::Integer),
        ("b", OperandType::Boolean),
        ("u", OperandType::Uuid),
        ("e", OperandType::Labels(vec!["draft".into(), "live".into()])),
        ("j", OperandType::Other),
        ("g", OperandType::Generated),
    ];
    let operands = (1..)
        .zip(columns)
        .map(|(id, (name, r#type))| Operand { id, name, r#type });
    let filter = parse(rules)?.filter("s", "t", operands).ok_or("no rule")?;
    match filter.problem() {
        Some(problem) => Err(problem.reason.clone()),
        None => Ok(filter),
    }
}

fn noise(random: &mut StdRng) -> String {
    (0..random.random_range(1..8))
        .map(|_| *PIECES.choose(random).unwrap())
        .collect()
}

#[test]
fn any_quoted_name_and_text_stay_one_name_and_one_value() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..2000 {
        let [name, listed, other] = [(); 3].map(|()| noise(&mut random));
        let rules = format!(
            "x: n = 1;s . t:\"{}\"in('{}');",
            name.replace('"', "\"\""),
            listed.replace('\'', "''")
        );
        let filter = bind(&rules, &name).unwrap();
        let [test] = filter.tests() else { panic!("{rules}") };
        assert!(
            test.accepts(Some(listed.as_bytes())) && !test.accepts(None),
            "{rules}"
        );
        assert_eq!(test.accepts(Some(other.as_bytes())), other == listed, "{rules}");
        let reparsed = bind(&format!("t: {}", filter.sql(&OWN_SYNTAX)), &name);
        assert_eq!(reparsed.unwrap().mark(), filter.mark(), "{rules}");
    }
}

#[test]
fn damaged_rules_never_panic_or_lose_a_comparison() {
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..5000 {
        let mut rules = "t: n NOT IN (1, -2) AND j IS NOT NULL AND v = 'a'".to_owned();
        rules.insert_str(random.random_range(0..=rules.len()), &noise(&mut random));
        if let Ok(filter) = bind(&rules, "v") {
            assert_eq!(filter.tests().len(), 3, "{rules}");
        }
    }
}

#[test]
fn errors_say_what_is_supported() {
    for (rules, expected) in [
        (
            "t: n = 1 OR n = 2",
            "at character 10, but found `OR n = 2`; write `TABLE: CONDITION`",
        ),
        ("n = 1", "expected `:`"),
        ("t:", "a column name at character 3, but found the end"),
        ("t: n >= 1", "supported operator"),
        ("t: n = 1.5", "supported value"),
        ("t: n = NULL", "`IS [NOT] NULL`"),
        ("t: v = 'a", "closing quote"),
        ("t: v = '\0'", "NUL"),
        ("s.t: n = 1; t: n = 2", "several rules"),
        ("t: N = 1", "does not exist (its columns are v, n,"),
        ("t: n = '1'", "unquoted integer"),
        ("t: v = 1", "text in single quotes"),
        ("t: b = 1", "`true` or `false`"),
        ("t: u = 'a'", "UUID"),
        ("t: e <> 'Draft'", "labels (draft, live)"),
        ("t: v <> 'a'", "only `=` and `IN`"),
        ("t: j = 'a'", "only `IS [NOT] NULL`"),
        ("t: g IS NULL", "generated"),
        (&" ".repeat(70_000), "at most 65536"),
    ] {
        let error = bind(rules, "v").unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let conditions = parse("t: n = 1; a.u: n = 1; b.u: n = 1").unwrap();
    let errors = conditions.check_tables(&[("a", "t"), ("b", "t"), ("a", "u")]);
    assert_eq!(errors.len(), 2);
    assert!(errors[0].contains("`a.t` or `b.t`") && errors[1].contains("\"b.u\", which is not"));
}

#[test]
fn stored_mark_keeps_its_value_however_the_condition_is_spelled() {
    for rules in [
        "t: n <> 1 AND v IN ('a', 'b')",
        "s.t: v in ('b','a') and n not in (01)",
    ] {
        assert_eq!(
            bind(rules, "v").unwrap().mark(),
            [453_955_339, 2_238_339_752, 1_533_784_850]
        );
    }
}
