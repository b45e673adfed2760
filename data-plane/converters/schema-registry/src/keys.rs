//! The schema registry configuration keys, with the same types and defaults as Confluent's serializers.

mod warnings;

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap};
use towpath_connector_kit::key::{DefineAll, flag, int, list, optional, secret, text};

use self::warnings::NO_RULES;

/// The prefix that TLS keys must have, and that the other HTTP client keys may have.
pub(crate) const CLIENT_PREFIX: &str = "schema.registry.";
/// The only key for which the form with [`CLIENT_PREFIX`] overrides the plain form, as in Confluent's client.
const USER_INFO: &str = "basic.auth.user.info";

const SUBJECTS: &str = "io.confluent.kafka.serializers.subject.AssociatedNameStrategy";
const ID_WRITER: &str = "io.confluent.kafka.serializers.schema.id.PrefixSchemaIdSerializer";
const ID_READER: &str = "io.confluent.kafka.serializers.schema.id.DualSchemaIdDeserializer";
pub(crate) const NO_CONTEXT: &str = "io.confluent.kafka.serializers.context.NullContextNameStrategy";

/// Adds the keys shared by all registry converters.
pub fn config_keys(def: ConfigDef) -> ConfigDef {
    let parts = [
        connection(),
        client_keys(),
        prefixed(),
        writing(),
        naming(),
        rules(),
        tls(),
    ];
    let def = def.pass_through("request.header.");
    warnings::declare(def.define_all(parts.concat()))
}

/// Adds only the timeout, proxy and TLS keys, for a converter that has its own names for the other registry keys.
pub fn transport_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([proxy(), timeouts(), tls()].concat())
}

/// The keys that are accepted with and without [`CLIENT_PREFIX`].
fn client_keys() -> Vec<ConfigKey> {
    [proxy(), timeouts(), retries(), basic_login(), bearer_login()].concat()
}

fn prefixed() -> Vec<ConfigKey> {
    let with_prefix = |mut key: ConfigKey| {
        let doc = format!("Another name for `{}`.", key.name);
        key.name.insert_str(0, CLIENT_PREFIX);
        key.display_name.clone_from(&key.name);
        key.low().doc(doc)
    };
    client_keys().into_iter().map(with_prefix).collect()
}

/// Returns the configuration with each prefixed client key copied to its unprefixed name.
pub(crate) fn without_prefixes(config: &ConfigMap) -> ConfigMap {
    let filled = |key: &str| config.get(key).filter(|value| !value.trim().is_empty());
    let mut plain = config.clone();
    for key in client_keys() {
        if let Some(value) = filled(&format!("{CLIENT_PREFIX}{}", key.name))
            && (key.name == USER_INFO || filled(&key.name).is_none())
        {
            plain.insert(key.name, value);
        }
    }
    plain
}

fn connection() -> Vec<ConfigKey> {
    vec![
        ConfigKey::list("schema.registry.url")
            .valid(Validator::Custom(urls))
            .high()
            .doc("The addresses of the schema registry. If one is unreachable, the next one is tried."),
        flag("schema.registry.url.randomize", false)
            .low()
            .doc("Start with a random address instead of the first one."),
    ]
}

fn proxy() -> Vec<ConfigKey> {
    vec![
        text("proxy.host", "")
            .low()
            .doc("The host name of the HTTP proxy."),
        int("proxy.port", -1).low().doc("The port of the proxy."),
    ]
}

fn timeouts() -> Vec<ConfigKey> {
    vec![
        int("http.connect.timeout.ms", 60_000)
            .low()
            .valid(Validator::AtLeast(0))
            .doc("The connection timeout, in milliseconds."),
        int("http.read.timeout.ms", 60_000)
            .low()
            .valid(Validator::AtLeast(0))
            .doc("The response timeout, in milliseconds."),
    ]
}

fn retries() -> Vec<ConfigKey> {
    vec![
        int("max.retries", 3)
            .low()
            .valid(Validator::AtLeast(0))
            .doc(
                "How many times a request is retried when the registry is unavailable or busy. After that, the record \
                 is retried according to `errors.retry.timeout`.",
            ),
        int("retries.wait.ms", 1000)
            .low()
            .valid(Validator::AtLeast(0))
            .doc("The maximum backoff before the first retry, in milliseconds. It doubles with each retry."),
        int("retries.max.wait.ms", 20_000)
            .low()
            .valid(Validator::AtLeast(0))
            .doc("The maximum backoff between retries, in milliseconds."),
    ]
}

fn basic_login() -> Vec<ConfigKey> {
    vec![
        text("basic.auth.credentials.source", "URL").doc(
            "Where the user and password come from: URL (`http://user:password@host`), USER_INFO or \
             SASL_INHERIT.",
        ),
        ConfigKey::password(USER_INFO)
            .default("")
            .doc("`user:password`, for `basic.auth.credentials.source=USER_INFO`."),
        secret("sasl.jaas.config").low().doc(
            "The Kafka login that SASL_INHERIT and SASL_OAUTHBEARER_INHERIT take their credentials from.",
        ),
    ]
}

fn bearer_login() -> Vec<ConfigKey> {
    vec![
        text("bearer.auth.credentials.source", "STATIC_TOKEN")
            .doc("Where the token comes from: STATIC_TOKEN, OAUTHBEARER or SASL_OAUTHBEARER_INHERIT."),
        ConfigKey::password("bearer.auth.token")
            .default("")
            .doc("The bearer token for STATIC_TOKEN."),
        optional("bearer.auth.issuer.endpoint.url").doc("The token endpoint URL for OAUTHBEARER."),
        optional("sasl.oauthbearer.token.endpoint.url")
            .low()
            .doc("The token endpoint URL for SASL_OAUTHBEARER_INHERIT."),
        optional("bearer.auth.client.id").doc("The OAuth client id."),
        secret("bearer.auth.client.secret").doc("The OAuth client secret."),
        optional("bearer.auth.scope").doc("The scope of the tokens."),
        optional("bearer.auth.logical.cluster").doc("The logical cluster of the registry."),
        optional("bearer.auth.identity.pool.id").doc("The identity pool to act for."),
        optional("bearer.auth.custom.provider.class").doc("Not supported."),
        ConfigKey::short("bearer.auth.cache.expiry.buffer.seconds")
            .default("300")
            .valid(Validator::Between(0, 3600))
            .low()
            .doc("How many seconds before its expiry a token is refreshed."),
    ]
}

fn writing() -> Vec<ConfigKey> {
    vec![
        int("max.schemas.per.subject", 1000)
            .low()
            .valid(Validator::AtLeast(1))
            .doc("How many schemas are cached per subject."),
        flag("normalize.schemas", false)
            .doc("Have the registry normalize schemas, so that insignificant differences in order are ignored."),
        flag("auto.register.schemas", true).doc("Register schemas that the registry does not have."),
        int("use.schema.id", -1)
            .low()
            .doc("Write with the schema of this id. Needs `auto.register.schemas=false`."),
        optional("use.schema.guid")
            .low()
            .doc("Write with the schema of this GUID. Needs `auto.register.schemas=false`."),
        flag("id.compatibility.strict", true)
            .low()
            .doc(
                "Fail if the schema from `use.schema.id` or `use.schema.guid` cannot read data written with the \
                 record's schema.",
            ),
        flag("use.latest.version", false)
            .low()
            .doc("Write and read with the subject's latest schema. Writing also needs `auto.register.schemas=false`."),
        flag("latest.compatibility.strict", true)
            .low()
            .doc("Fail if the schema from `use.latest.version` cannot read data written with the record's schema."),
        optional("use.latest.with.metadata")
            .low()
            .doc(
                "Like `use.latest.version`, but only among the schemas that have this `name=value` in their \
                 metadata.",
            ),
        int("latest.cache.size", 1000)
            .low()
            .valid(Validator::AtLeast(1))
            .doc("How many latest schemas are cached."),
        int("latest.cache.ttl.sec", -1)
            .low()
            .doc("How many seconds a subject's latest schema is cached. -1 caches it until the task restarts."),
    ]
}

fn naming() -> Vec<ConfigKey> {
    let mut keys = Vec::new();
    for side in ["key", "value"] {
        keys.push(
            ConfigKey::class(format!("{side}.subject.name.strategy"))
                .default(SUBJECTS)
                .doc(
                    "How the subject of a schema is named: after the topic, the record, both, or as the registry \
                     associates it.",
                ),
        );
        keys.push(
            ConfigKey::class(format!("{side}.schema.id.serializer"))
                .default(ID_WRITER)
                .doc("Whether the schema's id is written before the payload or into a header."),
        );
        keys.push(
            ConfigKey::class(format!("{side}.schema.id.deserializer"))
                .default(ID_READER)
                .doc("Where the schema id is read from."),
        );
    }
    keys.extend([
        ConfigKey::class("context.name.strategy")
            .default(NO_CONTEXT)
            .doc("Contexts are not supported."),
        optional("subject.name.strategy.fallback.type").low().doc(
            "How `AssociatedNameStrategy` names subjects of topics without an association: TOPIC, RECORD, \
             TOPIC_RECORD or NONE.",
        ),
        optional("subject.name.strategy.kafka.cluster.id")
            .low()
            .doc("The id of the Kafka cluster whose associations are used."),
        optional("use.message.indexes")
            .low()
            .doc("The Protobuf message indexes that `ConfigSchemaIdDeserializer` uses."),
    ]);
    keys
}

fn rules() -> Vec<ConfigKey> {
    vec![
        list("rule.executors", "")
            .low()
            .doc("Not supported; schemas with rules are refused."),
        list("rule.actions", "").low().without_effect(NO_RULES, &[]),
        flag("rule.service.loader.enable", true)
            .low()
            .without_effect(NO_RULES, &["false"]),
        flag("rule.metrics.enable", true)
            .low()
            .without_effect(NO_RULES, &["false"]),
    ]
}

/// Java TLS keys that have no effect in Towpath, with their defaults.
const TLS_WITHOUT_EFFECT: [(&str, Option<&str>); 9] = [
    ("ssl.protocol", Some("TLSv1.3")),
    ("ssl.provider", None),
    ("ssl.cipher.suites", None),
    ("ssl.enabled.protocols", Some("TLSv1.2,TLSv1.3")),
    ("ssl.keymanager.algorithm", Some("SunX509")),
    ("ssl.trustmanager.algorithm", Some("PKIX")),
    ("ssl.secure.random.implementation", None),
    ("ssl.engine.factory.class", None),
    ("ssl.client.auth", None),
];

fn tls() -> Vec<ConfigKey> {
    let key = |name: &str| format!("{CLIENT_PREFIX}{name}");

    let kind = |name: &str| {
        text(key(name), "JKS").without_effect(
            "JKS, PKCS#12 and PEM stores are recognized by their content",
            &["JKS", "PKCS12", "PEM"],
        )
    };
    let mut keys = vec![
        optional(key("ssl.truststore.location"))
            .doc("The path of the trust store with the CA certificates: JKS, PKCS#12 or PEM."),
        secret(key("ssl.truststore.password")).doc("The password of the store."),
        kind("ssl.truststore.type"),
        secret(key("ssl.truststore.certificates")).doc("The trusted CA certificates, in PEM."),
        optional(key("ssl.keystore.location")).doc(
            "The path of the key store with the client's private key and certificates: JKS, PKCS#12 or PEM.",
        ),
        secret(key("ssl.keystore.password")).doc("The password of the store."),
        kind("ssl.keystore.type"),
        secret(key("ssl.keystore.key")).doc("This client's private key in PEM."),
        secret(key("ssl.keystore.certificate.chain")).doc("This client's certificates in PEM."),
        secret(key("ssl.key.password")).doc("The password of the private key, if it has a separate one."),
        text(key("ssl.endpoint.identification.algorithm"), "https")
            .low()
            .doc("Set to an empty string to disable verification of the server's host name."),
    ];
    keys.extend(TLS_WITHOUT_EFFECT.map(|(name, default)| {
        let reason = "TLS 1.2 and 1.3 are used, with a fixed set of cipher suites";
        let key = ConfigKey::string(key(name))
            .low()
            .without_effect(reason, default.as_slice());
        match default {
            Some(default) => key.default(default),
            None => key.default_null(),
        }
    }));
    keys
}

fn urls(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(urls) = value else {
        return Ok(());
    };
    let is_good = |url: &String| {
        url::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
    };
    if !urls.is_empty() && urls.iter().all(is_good) {
        return Ok(());
    }
    // Hide the value in the error, because a URL may contain a password.
    let hidden = ConfigValue::String("[hidden]".to_owned());
    let hint = "each URL must look like http://host:8081 or https://host:8081";
    Err(invalid(key, &hidden, hint))
}
