//! Tests of secret masking. The list of secrets is global, so each test uses its own values.

use proptest::prelude::*;

use super::*;

const REFERENCE: &str = "${file:/s:p}";

fn resolved(entries: &[(&str, &str)], provided: &str) -> Resolved {
    let provided = provided.to_owned();
    let resolve = move |config: &ConfigMap| {
        let entries = config.iter();
        Ok(entries
            .map(|(key, value)| (key, value.unwrap().replace(REFERENCE, &provided)))
            .collect::<ConfigMap>()
            .into())
    };
    let plugins = InstalledPlugins::of(towpath_builtins::plugins());
    Resolved::new(&entries.iter().copied().collect(), &resolve, &plugins).unwrap()
}

#[test]
fn provided_values_and_passwords_inside_other_values_are_masked() {
    let resolved = resolved(
        &[
            ("greeting", "${topic} ${file:/s:p}!"),
            ("url", "mysql://ann:marmot-1@db/x?password=marmot-2&ssl=true"),
            (
                "consumer.override.sasl.jaas.config",
                "M required password=\"marmot 3\";",
            ),
            ("driver.password", "mar\"mot-4"),
        ],
        "marmot-0",
    );
    assert_eq!(resolved.config.get("greeting"), Some("${topic} marmot-0!"));
    assert_eq!(resolved.config.len(), 4);
    assert_eq!(
        masked(r#"marmot-0, marmot-1, marmot-2, marmot 3, mar\"mot-4, marmot-10"#),
        "${file:/s:p}, [hidden], [hidden], [hidden], [hidden], marmot-10"
    );
}

#[test]
fn only_unused_secrets_are_evicted_from_the_mask_list() {
    let _in_use = resolved(&[("password", "lapwing-kept")], "");
    for number in 0..1000 {
        resolved(&[("password", &format!("lapwing-{number}"))], "");
    }
    assert_eq!(masked("lapwing-kept lapwing-0"), "[hidden] lapwing-0");
}

#[test]
fn a_connectors_secret_is_not_masked_in_the_messages_of_another() {
    let orders = SecretScope::connector("orders");
    let billing = SecretScope::connector("billing");
    let _workers = resolved(&[("password", "wagtail-0")], "");
    let _orders = orders
        .clone()
        .enter(|| resolved(&[("password", "wagtail-1")], ""));
    let _billing = billing
        .clone()
        .enter(|| resolved(&[("db", REFERENCE)], "wagtail-2"));

    let text = "wagtail-0 wagtail-1 wagtail-2";
    assert_eq!(orders.enter(|| masked(text)), "[hidden] [hidden] wagtail-2");
    assert_eq!(billing.enter(|| masked(text)), "[hidden] wagtail-1 ${file:/s:p}");
    assert_eq!(
        SecretScope::request().enter(|| masked(text)),
        "[hidden] wagtail-1 wagtail-2"
    );
    assert_eq!(masked(text), "[hidden] [hidden] ${file:/s:p}");
}

#[test]
fn password_equal_to_a_package_name_is_not_masked_in_class_names() {
    let _in_use = resolved(&[("password", "nuthatch")], "");
    assert_eq!(
        masked("io.nuthatch.connect.Filter refused nuthatch. Try again"),
        "io.nuthatch.connect.Filter refused [hidden]. Try again"
    );
}

#[test]
fn only_placeholders_with_a_provider_are_references() {
    let found: Vec<_> = references("${topic}-${env:HOME} {a:b} ${file:/p:k} ${unclosed:").collect();
    assert_eq!(found, ["${env:HOME}", "${file:/p:k}"]);
}

proptest! {
    #[test]
    fn secret_in_a_derived_value_round_trips_through_its_reference(
        secret in r#"[aé"\\:@=]{12,16}"#,
        around in r#"(a|é|"|://|@|password=){0,6}"#,
    ) {
        let derived = format!("{around}{secret}{around}");
        let first = resolved(&[("key", REFERENCE)], &secret);
        prop_assert!(!masked(&derived).contains(&secret));
        let stored = with_references(&derived, &first.provided);
        prop_assert!(!stored.contains(&secret));
        let again = resolved(&[("other", &stored)], &secret);
        prop_assert_eq!(again.config.get("other"), Some(&*derived));
    }
}

#[test]
fn only_a_declared_providers_missing_value_is_an_error() {
    let worker = ConfigMap::from_iter([
        ("config.providers", "file"),
        ("config.providers.file.class", "File"),
    ]);
    let check = |value| {
        let entries = [("topic", value)];
        check_provided(
            &entries.into_iter().collect(),
            &resolved(&entries, "vole-0").provided,
            &worker,
        )
    };

    for value in [REFERENCE, "${topic}", "${files:/s:q}", "pa${ssw:o}rd"] {
        assert!(check(value).is_ok(), "{value}");
    }
    let error = check("${file:/s:p}-${file:/s:q}").unwrap_err();
    assert!(
        error.message().starts_with("`topic` needs `${file:/s:q}`"),
        "{error}"
    );
}
