//! The syntax and the precedence of cast rules.

use towpath_copy::messages::TypeKind::{Binary, Boolean, Int32, Json, Text};
use towpath_copy::translation::Rules;
use towpath_copy_conformance::model::Dice;

use super::{ENGINE, advised, table, translator};

fn noise(dice: &mut Dice) -> String {
    let pieces = [
        "a", "é", " ", ".", ",", "=", "(", ")", "\"", "'", ":", "\n", "=text", "=rename:", "a.b",
    ];
    (0..=dice.below(6)).map(|_| dice.pick(&pieces)).collect()
}

#[test]
fn rules_can_name_any_column_and_survive_printing() {
    let mut accepted = 0;
    for seed in 0..3000 {
        let mut dice = Dice(seed);
        let source = table(&noise(&mut dice), &[(&format!("_{}", noise(&mut dice)), "int")]);
        let rule = advised(&translator("").translate(ENGINE, &source).0.withheld.unwrap().fix);
        let (target, _) = translator(&format!("blob=text, {rule} ,json=null")).translate(ENGINE, &source);
        assert_eq!(target.withheld, None, "seed {seed}: {rule}");

        let text =
            noise(&mut dice) + dice.pick(&["", "=null", "=Decimal(9, 2)", "=float", "=rename-table:\"x.y\""]);
        if let Ok(rules) = text.parse::<Rules>() {
            assert_eq!(
                rules.to_string().parse::<Rules>().unwrap(),
                rules,
                "seed {seed}: {text}"
            );
            accepted += 1;
        }
    }
    assert!(accepted > 100, "only {accepted} texts were rules");
}

#[test]
fn malformed_rules_are_named_in_the_error() {
    for rule in [
        "blob",
        "blob=txt",
        "=text",
        "a=decimal",
        "a=decimal(5)",
        "a=decimal(0,0)",
        "a=decimal(5,6)",
        "a..b=text",
        "a.b.c.d=text",
        "\"a=text",
        "a\"b\"=text",
        "int(1=text",
        "a=rename:b",
        "a.b=rename:",
        "a.b.c=rename-table:d",
        "a.b=rename-schema:c",
    ] {
        let error = format!("json=text,{rule}")
            .parse::<Rules>()
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(&format!("rule `{rule}` ")), "{error}");
    }
}

#[test]
fn most_specific_rule_wins_and_then_the_last() {
    for (rules, spelling, is_key, expected) in [
        ("binary=text", "blob", false, Text),
        ("BLOB=keep,binary=text", "blob", false, Binary),
        ("blob=keep,blob=text,blob=null", "blob", false, Text),
        ("varbinary(16)=keep,varbinary=text", "varbinary:16", false, Binary),
        ("varbinary(16)=keep,varbinary=text", "varbinary:160", false, Text),
        (
            "shop.t.c=text,t.c=binary,numeric(5, 2)=keep",
            "numeric:5:2",
            false,
            Text,
        ),
        ("numeric(5, 2)=text", "numeric:5:2", false, Text),
        ("other.t.c=text,u.c=text,int unsigned=text", "int", false, Int32),
        ("int=text", "int unsigned", false, Text),
        ("int=text", "int[]", false, Json),
        ("int[]=text", "int[]", false, Text),
        ("", "tinyint:1", false, Boolean),
        ("", "tinyint:1", true, Int32),
        ("integer=keep", "tinyint:1", false, Int32),
    ] {
        let mut source = table("t", &[("c", spelling)]);
        source.key.extend(is_key.then_some(1));
        let (target, _) = translator(rules).translate(ENGINE, &source);
        assert_eq!(
            target.columns[0].r#type.as_ref().unwrap().kind(),
            expected,
            "{rules} for {spelling}"
        );
    }
}
