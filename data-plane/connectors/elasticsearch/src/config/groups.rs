//! Configuration keys that Confluent's and Aiven's connectors share, grouped by subject.

use towpath_connect::ConfigDef;
use towpath_connect::config_def::Validator;
use towpath_connector_kit::change_events::UNCHANGED;
use towpath_connector_kit::key::{DefineAll, flag, int, list, optional, secret, text};
use towpath_search_client::login;

const DETECTED_STORE_TYPE: &str = "JKS, PKCS#12 and PEM stores are recognized by their content";
const STORE_TYPES: [&str; 3] = ["JKS", "PKCS12", "PEM"];

pub(super) fn conversion(def: ConfigDef, null_values: &str) -> ConfigDef {
    def.define_all([
        flag("key.ignore", false)
            .high()
            .doc("Build document ids from the topic, partition and offset instead of the record's key."),
        list("topic.key.ignore", "")
            .low()
            .doc("Topics for which `key.ignore` is true."),
        flag("schema.ignore", false)
            .low()
            .doc("Write values unchanged, without deriving index mappings from their schemas."),
        list("topic.schema.ignore", "")
            .low()
            .doc("Topics for which `schema.ignore` is true."),
        flag("compact.map.entries", true)
            .low()
            .doc("Write a map with string keys as an object, instead of a list of keys and values."),
        flag("drop.invalid.message", false)
            .low()
            .doc("Skip records that cannot be converted to a document."),
        text("behavior.on.null.values", null_values)
            .valid(Validator::OneOfIgnoreCase(&["IGNORE", "DELETE", "FAIL"]))
            .low()
            .doc(
                "How to handle a record with a null value: ignore it, delete the document, or fail the task.",
            ),
        text("unavailable.value.placeholder", UNCHANGED).low().doc(
            "The value that Debezium sends for a large value that an update did not change. The document keeps its stored \
             value for such a field. If empty, the placeholder is written.",
        ),
    ])
}

/// Defines the supported subset of the standard Kafka client `ssl.*` keys.
pub(super) fn tls(def: ConfigDef, prefix: &str) -> ConfigDef {
    let key = |name: &str| format!("{prefix}ssl.{name}");

    def.define_all([
        optional(key("truststore.location"))
            .low()
            .doc("The path of the trust store with the CA certificates: JKS, PKCS#12 or PEM."),
        secret(key("truststore.password"))
            .low()
            .doc("The password of the store; PEM and the certificates of JKS need none."),
        text(key("truststore.type"), "JKS")
            .low()
            .without_effect(DETECTED_STORE_TYPE, &STORE_TYPES),
        secret(key("truststore.certificates"))
            .low()
            .doc("The trusted CA certificates, in PEM."),
        optional(key("keystore.location")).low().doc(
            "The path of the key store with the client's private key and certificates: JKS, PKCS#12 or PEM.",
        ),
        secret(key("keystore.password"))
            .low()
            .doc("The password of the store; PEM and the certificates of JKS need none."),
        text(key("keystore.type"), "JKS")
            .low()
            .without_effect(DETECTED_STORE_TYPE, &STORE_TYPES),
        secret(key("keystore.key"))
            .low()
            .doc("This client's private key in PEM."),
        secret(key("keystore.certificate.chain"))
            .low()
            .doc("This client's certificates in PEM."),
        secret(key("key.password"))
            .low()
            .doc("The password of the private key, if it has a separate one."),
        text(key("endpoint.identification.algorithm"), "https")
            .low()
            .doc("Set to an empty string to disable verification of the server's host name."),
    ])
}

pub(super) fn external(def: ConfigDef) -> ConfigDef {
    const USAGES: &[&str] = &[
        "INDEX",
        "DATASTREAM",
        "ALIAS_INDEX",
        "ALIAS_DATASTREAM",
        "DISABLED",
    ];
    def.define_all([
        text("external.resource.usage", "DISABLED")
            .valid(Validator::OneOfIgnoreCase(USAGES))
            .low()
            .doc(
                "The type of existing resource to write to. When set, the connector creates no indexes or data \
                 streams.",
            ),
        list("topic.to.external.resource.mapping", "")
            .low()
            .doc("`topic:resource` for each topic."),
        int("max.external.resource.mappings", 15)
            .valid(Validator::AtLeast(1))
            .low()
            .doc("The maximum number of entries in `topic.to.external.resource.mapping`."),
    ])
}

/// Defines keys that later releases of the Java connectors removed but existing configurations still contain.
pub(super) fn legacy(def: ConfigDef) -> ConfigDef {
    def.define_all([
        text("type.name", "")
            .low()
            .without_effect("search engines no longer have mapping types", &["_doc"]),
        list("topic.index.map", "")
            .low()
            .doc("`topic:index` for topics whose index has another name."),
        flag("auto.create.indices.at.start", true)
            .low()
            .without_effect("an index is created for its first record", &["false"]),
    ])
}

pub(super) fn aws(def: ConfigDef) -> ConfigDef {
    def.define_all([
        optional(login::REGION)
            .low()
            .doc("The AWS region. If set, requests are signed with SigV4."),
        optional(login::SERVICE)
            .low()
            .doc("`es`, or `aoss` for OpenSearch Serverless. By default, the host name decides."),
        optional(login::KEY_ID)
            .low()
            .doc("The ID of an access key. By default, the worker's credentials are used."),
        secret(login::SECRET_KEY)
            .low()
            .doc("The secret of the access key."),
        optional(login::ROLE).low().doc("An IAM role to assume."),
        secret(login::EXTERNAL_ID)
            .low()
            .doc("The external ID that the role requires."),
        optional(login::SESSION_NAME)
            .low()
            .doc("The name of the role's session."),
        text(login::SESSION_SECONDS, "3600")
            .low()
            .doc("The lifetime of the role's sessions, in seconds."),
    ])
}
