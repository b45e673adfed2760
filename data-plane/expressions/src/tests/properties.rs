//! Seeded property tests. `PROPTEST_RNG_SEED` selects other cases.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

const OPERANDS: &[&str] = &[
    "value.id",
    "value.net",
    "value.name",
    "value.at",
    "value.tags",
    "value",
    "value.absent",
    "key",
    "headers",
    "topic",
    "0",
    "-1",
    "9223372036854775807",
    "1u",
    "2.5",
    "1e308",
    "'é'",
    "''",
    "b'a'",
    "null",
    "true",
    "duration('1h')",
];
const FORMS: &[&str] = &[
    "(A + B)",
    "(A - B)",
    "(A * B)",
    "(A / B)",
    "(A % B)",
    "(A == B)",
    "(A < B)",
    "(A in B)",
    "(A || B)",
    "(A)[B]",
    "(A ? B : A)",
    "[A, B]",
    "{A: B}",
    "coalesce(A, B)",
    "string(A)",
    "int(A)",
    "decimal(A)",
    "double(A)",
    "toJson(A)",
    "timestamp(A)",
    "decimals.round(A, B)",
    "(A).substring(B)",
    "(A).split(B)",
    "(A).lastIndexOf(A, B)",
    "size(A)",
    "(A).map(x, [x, B])",
    "(A).getHours(B)",
    "has((A).id)",
    "-(A)",
];
const TYPES: &[&str] = &[
    "int8",
    "int64",
    "float32",
    "string",
    "decimal(2)",
    "date",
    "timestamp",
    "boolean not null",
];

fn expression() -> impl Strategy<Value = String> {
    select(OPERANDS)
        .prop_map(str::to_owned)
        .prop_recursive(2, 6, 2, |inner| {
            let fill = |(form, a, b): (&str, String, String)| {
                form.replace('B', "\0").replace('A', &a).replace('\0', &b)
            };
            (select(FORMS), inner.clone(), inner).prop_map(fill)
        })
}

fn row() -> impl Strategy<Value = Json> {
    let parts = (
        any::<Option<i32>>(),
        any::<Option<i16>>(),
        any::<Option<String>>(),
        any::<Option<i64>>(),
        any::<Option<String>>(),
    );
    parts.prop_map(|(id, net, name, at, tag)| {
        json!({"id": id, "net": net.map(|net| f64::from(net) / 4.0), "name": name, "at": at, "tags": Vec::from_iter(tag)})
    })
}

proptest! {
    #[test]
    fn any_text_is_compiled_or_rejected(tokens in prop::collection::vec(prop_oneof![select(OPERANDS), select(FORMS)], 0..6), cut in ".{0,3}") {
        let config = ConfigMap::from_iter([("keep.if", tokens.join(&cut))]);

        let is_valid = crate::compute::config_def().warnings(&config).is_empty();

        prop_assert_eq!(crate::compute::new(&config).is_ok(), is_valid);
    }

    #[test]
    fn values_never_change_the_output_schema(
        target in select(&["x", "id", "net", "name", "at", "tags"][..]),
        expression in expression(),
        declared in prop::option::of(select(TYPES)),
        rows in prop::collection::vec(row(), 6),
    ) {
        let mut rules = format!("set.value.{target}={expression}\nnull.operands=propagate");
        rules.extend(declared.map(|declared| format!("\nschema.value.{target}={declared}")));
        if crate::compute::new(&config(&rules)).is_err() {
            return Ok(());
        }
        let schema = fields("id? int32, net? decimal, name? string, at? MicroTimestamp, tags strings");

        // A new transform for each row, so that no cache hides a difference.
        let outputs = Vec::from_iter(rows.iter().filter_map(|row| apply(&rules, record(&schema, row)).ok().flatten()));

        for output in &outputs {
            prop_assert_eq!(&output.value_schema, &outputs[0].value_schema);
            let checked = towpath_connect::data::validate::value(output.value_schema.as_ref().unwrap(), &output.value);
            prop_assert!(checked.is_ok(), "{rules}: {checked:?}");
        }
    }
}
