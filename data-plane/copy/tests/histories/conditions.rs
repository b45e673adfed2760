//! Tests the parser and the evaluator of row conditions. The sources' tests compare them with real servers.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use towpath_connect::ConfigMap;
use towpath_copy::conditions::{Collation, Conditions, Dialect, Filter, Operand, OperandType};
use towpath_copy::keys::{ORDERED, WHERE};

const PIECES: [&str; 28] = [
    "t",
    "n",
    ":",
    ";",
    ".",
    ",",
    "(",
    ")",
    "=",
    "<>",
    " IN ",
    " NOT ",
    " IS ",
    "NULL",
    " AND ",
    "'",
    "\"",
    "`",
    "\\",
    "-",
    "7",
    "é",
    "😀",
    "\n",
    " OR ",
    "<",
    ">=",
    " BETWEEN ",
];

/// Prints SQL that is also a valid rule.
const OWN_SYNTAX: Dialect = Dialect {
    quote_identifier: |name| format!("`{}`", name.replace('`', "``")),
    quote_literal: |text| format!("'{}'", text.replace('\'', "''")),
    exact_text: str::to_owned,
    is_null: "IS NULL",
    exact_times: (str::to_owned, |time| format!("'{time}'")),
    has_backslash_escapes: false,
};

fn parse(text: &str) -> Result<Conditions, String> {
    let config = ConfigMap::from_iter([(ORDERED, "true"), (WHERE, text)]);
    Conditions::from_config(&config).map_err(|error| error.to_string())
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
        ("x", OperandType::Decimal),
        ("d", OperandType::Date),
        ("ts", OperandType::Timestamp),
        ("at", OperandType::Instant),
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
            test.accepts(Some(listed.as_bytes())) == Some(true) && test.accepts(None) == Some(false),
            "{rules}"
        );
        assert_eq!(
            test.accepts(Some(other.as_bytes())),
            Some(other == listed),
            "{rules}"
        );
        let reparsed = bind(&format!("t: {}", filter.sql(&OWN_SYNTAX)), &name);
        assert_eq!(reparsed.unwrap().mark(), filter.mark(), "{rules}");
    }
}

#[test]
fn damaged_rules_never_panic_or_lose_a_comparison() {
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..5000 {
        let mut rules = "t: n NOT IN (1, -2) AND (j IS NOT NULL OR x <= -1.5) AND v = 'a'".to_owned();
        rules.insert_str(random.random_range(0..=rules.len()), &noise(&mut random));
        if let Ok(filter) = bind(&rules, "v") {
            assert_eq!(filter.tests().len(), 4, "{rules}");
        }
    }
}

#[test]
fn errors_say_what_is_supported() {
    for (rules, expected) in [
        (
            "t: n = 1 XOR n = 2",
            "at character 10, but found `XOR n = 2`; write `TABLE: CONDITION`",
        ),
        ("n = 1", "expected `:`"),
        ("t:", "a column name at character 3, but found the end"),
        ("t: v LIKE 'a%'", "supported operator"),
        ("t: x = 1e5", "supported value"),
        ("t: n = 1.5", "unquoted integer"),
        ("t: (n = 1 OR n = 2", "expected `)`"),
        ("t: n BETWEEN 1 OR 2", "expected `AND`"),
        (&format!("t: {}", "(".repeat(60_000)), "more than 20 levels"),
        ("t: at <= now()", "copy-targets.md#published-before-now"),
        ("t: NOW() > at", "cannot use `now`"),
        (
            "t: d BETWEEN '2020-01-01' AND CURRENT_DATE",
            "cannot use `current_date`",
        ),
        ("t: d > 'today'", "a date such as"),
        ("t: d > '2026-02-30'", "a date such as"),
        ("t: d > '26-1-1'", "a date such as"),
        ("t: d > '2026-01-01 12:00'", "a date such as"),
        ("t: ts > '2026-01-01 12:00Z'", "without a zone"),
        ("t: ts > '2026-01-01 12:00:00.1234567'", "without a zone"),
        ("t: ts > '2026-01-01 23:59:60'", "without a zone"),
        ("t: at > '2026-01-01'", "with a zone"),
        ("t: at > '0001-01-01 00:00+01'", "with a zone"),
        (&format!("t: x > 0.{}", "1".repeat(31)), "30 after it"),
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
        ("t: v < 'a'", "allows no range"),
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
    assert!(errors[1].contains("`--remove-where b.u`"), "{errors:?}");
}

#[test]
fn advice_for_a_renamed_table_removes_its_old_condition() {
    let conditions = parse("t: n = 1").unwrap();
    let mut mark = conditions
        .filter("a", "t", std::iter::empty())
        .map(|filter| filter.mark());
    let problem = conditions.update_mark(&mut mark, None, "a", "u").unwrap();
    assert!(problem.fix.contains("`--remove-where t`"), "{problem:?}");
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

/// Whether a row matches, in which every column has this value.
fn matches(condition: &str, value: Option<&str>) -> bool {
    let filter = bind(&format!("t: {condition}"), "v").unwrap();
    filter
        .matches(|_, test| test.accepts(value.map(str::as_bytes)))
        .unwrap()
}

#[test]
fn ranges_order_values_as_the_sources_do() {
    // A column, a constant, and printed values below, at and above it.
    let cases: [(&str, &str, [&[&str]; 3]); 7] = [
        (
            "n",
            "-10",
            [&["-11", "-100"], &["-10"], &["-9", "0", "18446744073709551615"]],
        ),
        (
            "x",
            "-0.0",
            [
                &["-0.01", "-Infinity"],
                &["0", "0.00"],
                &["0.001", "Infinity", "NaN"],
            ],
        ),
        (
            "x",
            "09.50",
            [&["9.499", "-10"], &["9.5", "9.500"], &["9.51", "10"]],
        ),
        (
            "d",
            "'2026-01-31'",
            [
                &["0000-00-00", "2026-01-00", "3000-01-01 BC", "-infinity"],
                &["2026-01-31"],
                &["2026-02-00", "10000-01-01", "infinity"],
            ],
        ),
        (
            "ts",
            "'2026-01-31'",
            [
                &["2026-01-30 23:59:59.999999"],
                &["2026-01-31 00:00:00", "2026-01-31 00:00:00.000"],
                &["2026-01-31 00:00:00.000001"],
            ],
        ),
        (
            "at",
            "'2026-01-01T01:00:00.25+05:30'",
            [
                &["2025-12-31 19:30:00.2+00", "3000-01-01 00:00:00+00 BC"],
                &["2025-12-31 19:30:00.250000+00"],
                &["2025-12-31 19:30:00.3+00"],
            ],
        ),
        (
            "at",
            "'2026-01-01 22:00-03'",
            [&[], &["2026-01-02 01:00:00+00"], &[]],
        ),
    ];
    let operators = [
        ("<", [true, false, false]),
        ("<=", [true, true, false]),
        ("=", [false, true, false]),
        ("<>", [true, false, true]),
        (">=", [false, true, true]),
        (">", [false, false, true]),
    ];

    for (column, constant, groups) in cases {
        for (operator, outcomes) in operators {
            let condition = format!("{column} {operator} {constant}");
            assert!(!matches(&condition, None), "{condition}");
            for (values, expected) in groups.iter().zip(outcomes) {
                for value in *values {
                    assert_eq!(matches(&condition, Some(value)), expected, "{value}: {condition}");
                }
            }
        }
    }
}

/// Returns a random condition on `n` and `x`, and its value in SQL's three-valued logic for this row.
fn expression(random: &mut StdRng, row: [Option<i32>; 2], depth: u32) -> (String, Option<bool>) {
    if depth == 0 || random.random_bool(0.3) {
        let index = random.random_range(0..2);
        let value = row[index];
        let [low, high] = [(); 2].map(|()| random.random_range(-2..3));
        let (test, truth) = match random.random_range(0..7) {
            0 => ("IS NULL".to_owned(), Some(value.is_none())),
            1 => (format!("<{low}"), value.map(|value| value < low)),
            2 => (format!(">= {low}"), value.map(|value| value >= low)),
            3 => (format!("!= {low}"), value.map(|value| value != low)),
            4 => (
                format!("NOT IN ({low}, {high})"),
                value.map(|value| value != low && value != high),
            ),
            5 => (
                format!("BETWEEN {low} AND {high}"),
                value.map(|value| low <= value && value <= high),
            ),
            _ => (
                format!("not between {low} and {high}"),
                value.map(|value| value < low || high < value),
            ),
        };
        return (format!("{} {test}", ["n", "x"][index]), truth);
    }

    // With false < unknown < true, `AND` is the minimum, and `OR` is the maximum.
    let rank = |truth: &Option<bool>| truth.map_or(1, |truth| 2 * u8::from(truth));
    let [(a, p), (b, q), (c, r)] = [(); 3].map(|()| expression(random, row, depth - 1));
    let and = |p, q| std::cmp::min_by_key(p, q, rank);
    let or = |p, q| std::cmp::max_by_key(p, q, rank);
    match random.random_range(0..3) {
        0 => (format!("({a} OR {b} AND {c})"), or(p, and(q, r))),
        1 => (format!("({a} and {b} or {c})"), or(and(p, q), r)),
        _ => (format!("(({a} OR {b}) AND {c})"), and(or(p, q), r)),
    }
}

#[test]
fn random_conditions_follow_three_valued_logic() {
    let mut random = StdRng::seed_from_u64(3);
    for _ in 0..2000 {
        let row = [(); 2].map(|()| random.random_bool(0.7).then(|| random.random_range(-2..3)));
        let (condition, truth) = expression(&mut random, row, 3);
        let filter = bind(&format!("t: {condition}"), "v").unwrap();

        let texts = row.map(|value| value.map(|value| value.to_string()));
        let evaluate = |filter: &Filter, hidden: Option<usize>| {
            filter.matches(|_, test| {
                let index = usize::from(test.column != 2);
                (hidden != Some(index)).then(|| test.accepts(texts[index].as_deref().map(str::as_bytes)))?
            })
        };
        let expected = truth == Some(true);
        assert_eq!(evaluate(&filter, None), Some(expected), "{row:?}: {condition}");
        assert_ne!(
            evaluate(&filter, Some(0)),
            Some(!expected),
            "{row:?}: {condition}"
        );
    }
}

#[test]
fn mark_changes_with_the_meaning_of_a_condition() {
    let mark = |condition: &str| bind(&format!("t: {condition}"), "v").unwrap().mark();
    let distinct = [
        "n = 1",
        "n < 1",
        "n <= 1",
        "n > 1",
        "n >= 1",
        "n = 1 AND x = 1 AND b = true",
        "n = 1 OR x = 1 OR b = true",
        "n = 1 AND x = 1 OR b = true",
        "n = 1 AND (x = 1 OR b = true)",
    ];
    let marks = std::collections::BTreeSet::from(distinct.map(mark));
    assert_eq!(marks.len(), distinct.len());
    assert_eq!(
        mark("x BETWEEN 1 AND 2.50 OR n = 1"),
        mark("((n = 1) OR (x <= 2.5 AND x >= 1.0))")
    );
}

fn collated(condition: &str, distinguishes_ascii: bool) -> Filter {
    let collation = Collation {
        sql: ["ci(".to_owned(), ")".to_owned()],
        distinguishes_ascii,
    };
    let operand = Operand {
        id: 1,
        name: "v",
        r#type: OperandType::Text,
    };
    let conditions = parse(&format!("t: {condition}")).unwrap();
    let conditions = conditions.with_collations("t", |_| Some(collation.clone()));
    conditions.filter("s", "t", [operand].into_iter()).unwrap()
}

#[test]
fn source_is_asked_once_about_each_value_that_its_collation_could_equate() {
    for (value, distinguishes_ascii, known) in [
        ("draft", false, Some(false)),
        ("live", false, None),
        ("live", true, Some(true)),
        ("drafts", true, Some(true)),
        ("dra", true, Some(true)),
        ("lïve", true, Some(true)),
        ("Draft", true, None),
        ("draft  ", true, None),
        ("dräft", true, None),
        ("\u{1}draft", true, None),
        ("draft\u{301}", true, None),
    ] {
        let filter = collated("v <> 'draft'", distinguishes_ascii);
        let outcome = || filter.tests()[0].accepts(Some(value.as_bytes()));
        let ask = || {
            let mut questions = filter.questions().unwrap();
            questions.add(0, value.as_bytes());
            questions.add(0, value.as_bytes());
            questions.finish(OWN_SYNTAX.quote_literal)
        };
        assert_eq!(outcome(), known, "{value}");

        let questions = ask();
        assert_eq!(questions.len(), usize::from(known.is_none()), "{value}");
        for question in questions {
            question.answer(true);
            assert_eq!(outcome(), Some(false), "{value}");
            assert!(ask().is_empty(), "{value}");
        }
    }
}

#[test]
fn collation_changes_the_mark_only_of_a_condition_that_compares_text() {
    for (condition, is_same) in [("v = 'a'", false), ("v IS NULL", true)] {
        let exact = bind(&format!("t: {condition}"), "v").unwrap();
        assert_eq!(
            collated(condition, true).mark() == exact.mark(),
            is_same,
            "{condition}"
        );
    }
}
