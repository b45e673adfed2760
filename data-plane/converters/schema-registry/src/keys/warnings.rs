//! Keys of Confluent's registry client that have no effect here, and combinations in which a key is ignored.

use towpath_connect::config_def::{ConfigWarning, UnsupportedKey};
use towpath_connect::{ConfigDef, ConfigMap};

use super::{CLIENT_PREFIX, USER_INFO, without_prefixes};

pub(super) const NO_RULES: &str =
    "rules of data contracts are not run, and schemas that have them are refused";
const NO_CLAIMS: &str = "tokens are passed to the registry without a check of their claims";
const NEGATIVE_CACHE: &str = "a refusal of the registry is cached for 5 seconds";

/// An ignored key: its name, an explanation of the actual behavior, and the values that match that behavior.
type Ignored = (&'static str, &'static str, &'static [&'static str]);

/// Ignored keys that are also accepted with [`CLIENT_PREFIX`].
const CLIENT_KEYS: [Ignored; 6] = [
    ("bearer.auth.scope.claim.name", NO_CLAIMS, &["scope"]),
    ("bearer.auth.sub.claim.name", NO_CLAIMS, &["sub"]),
    (
        "bearer.auth.custom.provider.class",
        "use STATIC_TOKEN or OAUTHBEARER",
        &[],
    ),
    ("bearer.auth.uami.*", "use STATIC_TOKEN or OAUTHBEARER", &[]),
    (
        "use.apache.http.client",
        "there is only one HTTP client",
        &["false"],
    ),
    ("missing.*", NEGATIVE_CACHE, &[]),
];

const SERIALIZER_KEYS: [Ignored; 8] = [
    (
        "propagate.schema.tags",
        "a new schema version does not inherit the tags of the previous one",
        &["false"],
    ),
    (
        "schema.format",
        "schemas are registered and looked up in the registry's default format",
        &[],
    ),
    ("schema.reflection", "it applies to Java classes only", &["false"]),
    (
        "schemas.enable",
        "it belongs to JsonConverter; here every message has a schema id",
        &["true"],
    ),
    ("url.randomize", "use `schema.registry.url.randomize`", &["false"]),
    ("execution.environment", NO_RULES, &[]),
    ("validation.rules.executor.class", NO_RULES, &[]),
    ("validation.rules.fail.fast", NO_RULES, &["false"]),
];

pub(super) fn declare(def: ConfigDef) -> ConfigDef {
    let ignored = |prefix: &str, (name, advice, equivalent): Ignored| {
        UnsupportedKey::ignored(format!("{prefix}{name}"), advice).unless(equivalent)
    };
    let plain = CLIENT_KEYS
        .into_iter()
        .chain(SERIALIZER_KEYS)
        .map(|key| ignored("", key));
    let prefixed = CLIENT_KEYS.map(|key| ignored(CLIENT_PREFIX, key));
    let validation = UnsupportedKey::blocking(
        "validation.rules.execution",
        "records would be written without the validation rules of their schema; remove it",
    );
    plain
        .chain(prefixed)
        .fold(def, ConfigDef::unsupported)
        .unsupported(validation.unless(&["DISABLED"]))
        .warn_with(ignored_while_registering)
        .warn_with(credentials_without_source)
}

fn filled<'c>(config: &'c ConfigMap, key: &str) -> Option<&'c str> {
    config.get(key).map(str::trim).filter(|value| !value.is_empty())
}

/// Warns that `use.latest.*` and `use.schema.*` are ignored unless `auto.register.schemas=false`. With
/// auto-registration on, the converter always writes with the record's own schema, as Confluent's converter does.
fn ignored_while_registering(config: &ConfigMap) -> Vec<ConfigWarning> {
    let is =
        |key, expected: &str| filled(config, key).is_some_and(|value| value.eq_ignore_ascii_case(expected));
    if is("auto.register.schemas", "false") {
        return Vec::new();
    }

    // `ConfigSchemaIdDeserializer` uses `use.schema.id` or `use.schema.guid` for reading, so do not warn about them.
    let reads_by_id = ["key.schema.id.deserializer", "value.schema.id.deserializer"]
        .iter()
        .any(|key| filled(config, key).is_some_and(|class| class.ends_with("ConfigSchemaIdDeserializer")));
    let is_set = |key| filled(config, key).is_some();
    let keys = [
        ("use.latest.version", is("use.latest.version", "true")),
        ("use.latest.with.metadata", is_set("use.latest.with.metadata")),
        (
            "use.schema.id",
            is_set("use.schema.id") && !is("use.schema.id", "-1") && !reads_by_id,
        ),
        ("use.schema.guid", is_set("use.schema.guid") && !reads_by_id),
    ];

    let message = "this key has no effect on writing while the converter registers schemas; set \
                   `auto.register.schemas=false` too, which changes nothing in a sink";
    let ignored = keys.into_iter().filter(|(_, is_ignored)| *is_ignored);
    ignored.map(|(key, _)| ConfigWarning::new(key, message)).collect()
}

/// Warns about credentials that are not sent because `*.credentials.source` does not select them, as in Confluent's
/// client.
fn credentials_without_source(config: &ConfigMap) -> Vec<ConfigWarning> {
    const BASIC: &str = "basic.auth.credentials.source";
    const BEARER: &str = "bearer.auth.credentials.source";
    const NEEDS: [(&str, &str, &[&str]); 3] = [
        (USER_INFO, BASIC, &["USER_INFO"]),
        ("bearer.auth.token", BEARER, &["STATIC_TOKEN"]),
        (
            "bearer.auth.client.secret",
            BEARER,
            &["OAUTHBEARER", "SASL_OAUTHBEARER_INHERIT"],
        ),
    ];

    let plain = without_prefixes(config);
    let mut warnings = Vec::new();
    for (name, source, values) in NEEDS {
        // Do not warn about a config provider placeholder (`${…}`), whose value is not known yet.
        if filled(&plain, source).is_some_and(|value| values.contains(&value) || value.contains("${")) {
            continue;
        }
        let message = format!("these credentials are not sent; set `{source}={}` too", values[0]);
        let keys = [name.to_owned(), format!("{CLIENT_PREFIX}{name}")].into_iter();
        let given = keys.filter(|key| filled(config, key).is_some());
        warnings.extend(given.map(|key| ConfigWarning::new(key, &message)));
    }
    warnings
}
