//! Settings of the Java connectors that have no effect in Towpath, and the warnings about them.

use towpath_connect::config_def::{ConfigWarning, UnsupportedKey};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap};

use crate::addresses::AddressFilter;
use crate::keys::Flavour;
use crate::settings::Values;

/// Space-separated keys, the reason why they have no effect, and the values that need no warning.
type Group = (&'static str, &'static str, &'static [&'static str]);

/// Unsupported keys that are common in existing configurations, and so are included in the plugin's `ConfigDef`.
const CONFLUENT_LISTED: &[Group] = &[
    (
        "confluent.license confluent.topic confluent.topic.bootstrap.servers confluent.topic.replication.factor",
        "no license is needed",
        &[],
    ),
    (
        "reporter.result.topic.partitions reporter.result.topic.replication.factor \
         reporter.error.topic.partitions reporter.error.topic.replication.factor",
        "a missing topic is created with the broker's defaults",
        &[],
    ),
    (
        "https.ssl.truststore.type https.ssl.keystore.type",
        "the type of a store is detected",
        &["JKS", "PKCS12", "PEM"],
    ),
    (
        "ssl.enabled https.ssl.protocol https.ssl.enabled.protocols",
        "an https URL always uses TLS 1.2 or 1.3",
        &["true", "TLS", "TLSv1.2,TLSv1.3"],
    ),
];

const CONFLUENT_UNLISTED: &[Group] = &[
    ("confluent.topic.*", "no license is needed", &[]),
    (
        "reporter.admin.* reporter.producer.*",
        "reports are written with the worker's producer settings; use `producer.override.*`",
        &[],
    ),
    (
        "reporter.result.topic.key.format.* reporter.result.topic.value.format.* \
         reporter.error.topic.key.format.* reporter.error.topic.value.format.*",
        "a report is a string without a schema",
        &["false"],
    ),
    (
        "https.ssl.cipher.suites https.ssl.provider https.ssl.keymanager.algorithm \
         https.ssl.trustmanager.algorithm https.ssl.secure.random.implementation",
        "the TLS library's own algorithms and cipher suites are used",
        &[],
    ),
    (
        "oauth2.jwt.keystore.* oauth2.jwt.claimset oauth2.jwt.signature.algorithm",
        "token requests have no JWT assertion",
        &[],
    ),
    (
        "deletes.send.in.order",
        "DELETE requests are always sent in order",
        &["true"],
    ),
];

const AIVEN_LISTED: &[Group] = &[(
    "kafka.retry.backoff.ms",
    "`retry.backoff.ms` sets the wait between attempts",
    &[],
)];

/// Space-separated keys, then the key and value that enable them (`auth.type`, `BASIC`). The value is never a default.
type Switch = (&'static str, &'static str, &'static str);

const CONFLUENT_SWITCHES: &[Switch] = &[
    ("connection.user connection.password", "auth.type", "BASIC"),
    ("bearer.token", "auth.type", "BEARER"),
    (
        "oauth2.token.url oauth2.client.id oauth2.client.secret",
        "auth.type",
        "OAUTH2",
    ),
];

const AIVEN_SWITCHES: &[Switch] = &[
    ("http.headers.authorization", "http.authorization.type", "static"),
    (
        "oauth2.access.token.url oauth2.client.id oauth2.client.secret",
        "http.authorization.type",
        "oauth2",
    ),
    (
        "batch.max.size batch.prefix batch.separator batch.suffix",
        "batching.enabled",
        "true",
    ),
];

pub(crate) fn declare(mut def: ConfigDef, flavour: Flavour) -> ConfigDef {
    for (names, reason, harmless) in flavour.pick(CONFLUENT_LISTED, AIVEN_LISTED) {
        for name in names.split(' ') {
            let key = ConfigKey::string(name).default("").low();
            def = def.define(key.without_effect(reason, harmless));
        }
    }
    for (names, reason, harmless) in flavour.pick(CONFLUENT_UNLISTED, &[]) {
        for name in names.split(' ') {
            def = def.unsupported(UnsupportedKey::ignored(name, *reason).unless(harmless));
        }
    }

    if flavour == Flavour::Aiven {
        return def.warn_with(|config| switched_off(Flavour::Aiven, config));
    }
    let encryption = "encrypted fields would be sent without being decrypted; use Confluent's jar";
    def.unsupported(UnsupportedKey::blocking("csfle.enabled", encryption).unless(&["false"]))
        .unsupported(UnsupportedKey::blocking(
            "https.ssl.engine.factory.class",
            "use `https.ssl.truststore.*` and `https.ssl.keystore.*`",
        ))
        .warn_with(confluent_warnings)
        .warn_with(|config| switched_off(Flavour::Confluent, config))
}

/// Warns about keys that are set but not enabled, such as `bearer.token` without `auth.type=BEARER`.
fn switched_off(flavour: Flavour, config: &ConfigMap) -> Vec<ConfigWarning> {
    let given = |key| config.get(key).map_or("", str::trim);
    let mut warnings = Vec::new();
    for &(names, switch, value) in flavour.pick(CONFLUENT_SWITCHES, AIVEN_SWITCHES) {
        if !given(switch).eq_ignore_ascii_case(value) {
            let message = format!("this key has no effect without `{switch}={value}`");
            let set = names.split(' ').filter(|name| !given(name).is_empty());
            warnings.extend(set.map(|name| ConfigWarning::new(name, &message)));
        }
    }
    warnings
}

fn confluent_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let Ok(values) = Values::parse(Flavour::Confluent, config) else {
        return Vec::new();
    };

    let checks = [
        (
            "regex.patterns",
            values.is("request.body.format", "json"),
            "this key has no effect without `request.body.format=string`",
        ),
        (
            "reporter.bootstrap.servers",
            true,
            "reports go to the worker's Kafka cluster, whichever cluster this key names",
        ),
        (
            "http.proxy.host",
            AddressFilter::read(&values).is_ok_and(|filter| filter.is_active()),
            "`connection.disallow.*` cannot check host names that the proxy resolves; restrict them at the proxy",
        ),
    ];

    let found = checks
        .into_iter()
        .filter(|(key, applies, _)| *applies && values.optional(key).is_some());
    found
        .map(|(key, _, message)| ConfigWarning::new(key, message))
        .collect()
}
