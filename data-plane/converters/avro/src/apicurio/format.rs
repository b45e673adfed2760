//! Determines the wire format that a configuration selects, and rejects the formats that only the Java converters write.
//!
//! Apicurio 2 and 3 have the same class names but different defaults. Each converter works only with its own version of
//! the REST API, so the URL's path tells them apart. A URL without an API path is ambiguous, and is rejected in a new
//! connector. A stored connector with such a URL has Apicurio 3's Avro format.

use towpath_connect::config_def::{ConfigWarning, UnsupportedKey};
use towpath_connect::{ConfigDef, ConfigMap, ConnectorError, Result};
use towpath_connector_kit::key::{DefineAll, flag, optional, text};
use towpath_schema_registry::{ApicurioFormat, IdKind, IdSize};

use super::{URL, VERSION_2_API};

pub(super) const HEADERS: &str = "apicurio.registry.headers.enabled";
pub(super) const USE_ID: &str = "apicurio.registry.use-id";
pub(super) const ID_HANDLER: &str = "apicurio.registry.id-handler";
pub(super) const AS_CONFLUENT: &str = "apicurio.registry.as-confluent";
pub(super) const DEREFERENCE: &str = "apicurio.registry.dereference-schema";
pub(super) const ENCODING: &str = "apicurio.registry.avro.encoding";
pub(super) const RESOLVER: &str = "apicurio.registry.schema-resolver";

const EIGHT_BYTES_IN_2: &str = "io.apicurio.registry.serde.DefaultIdHandler";
const FOUR_BYTES_IN_2: &str = "io.apicurio.registry.serde.Legacy4ByteIdHandler";
const FOUR_BYTES_IN_3: &str = "io.apicurio.registry.serde.Default4ByteIdHandler";
const DEFAULT_RESOLVER: &str = "io.apicurio.registry.resolver.DefaultSchemaResolver";

/// A key and its supported values.
type Supported = (&'static str, &'static [&'static str]);

/// The keys that select an artifact, each with its default.
const ARTIFACT_KEYS: [Supported; 2] = [
    (
        "apicurio.registry.artifact-resolver-strategy",
        &["io.apicurio.registry.serde.strategy.TopicIdStrategy"],
    ),
    ("apicurio.registry.artifact.group-id", &["default"]),
];

const AVRO_2: [Supported; 4] = [
    (ENCODING, &["BINARY"]),
    (ID_HANDLER, &[EIGHT_BYTES_IN_2, FOUR_BYTES_IN_2]),
    (USE_ID, &["globalId", "contentId"]),
    (HEADERS, &["true", "false"]),
];

/// Schema lookup keys for Apicurio 2's Avro format, with their supported values. Other values are rejected only in a
/// new connector, because a stored connector may already run with them.
const AVRO_2_LOOKUP: [Supported; 2] = [(DEREFERENCE, &["true"]), (RESOLVER, &[DEFAULT_RESOLVER])];

const AVRO_3: [Supported; 4] = [
    (ENCODING, &["BINARY"]),
    (ID_HANDLER, &[FOUR_BYTES_IN_3, FOUR_BYTES_IN_2]),
    (USE_ID, &["contentId"]),
    (HEADERS, &["false"]),
];

const TOPIC_ARTIFACTS: &str = "schemas are always looked up as `TOPIC-key` and `TOPIC-value`";
const JAVA_CLASS: &str = "the native converter cannot run this class";
const HEADER_NAMES: &str = "the headers always have their default names";
const FIXED_PATH: &str = "the API's path is always appended to the registry's address";

/// An unsupported key: its name, the explanation, and the values that are accepted because they are the default.
type Unsupported = (&'static str, &'static str, &'static [&'static str]);

const REJECTED_KEYS: [Unsupported; 3] = [
    ("apicurio.registry.artifact.artifact-id", TOPIC_ARTIFACTS, &[]),
    ("apicurio.registry.artifact.version", TOPIC_ARTIFACTS, &[]),
    ("apicurio.registry.artifact.schema.location", TOPIC_ARTIFACTS, &[]),
];

const REQUEST_KEYS: [Unsupported; 3] = [
    (
        "apicurio.registry.auto-register.if-exists",
        "a schema becomes a new version unless the artifact already has it",
        &["RETURN_OR_UPDATE", "FIND_OR_CREATE_VERSION"],
    ),
    (
        "apicurio.registry.client.disable-auto-basepath-append",
        FIXED_PATH,
        &["false"],
    ),
    ("apicurio.registry.rest.client.auto-base-path", FIXED_PATH, &[]),
];

const REJECTED_AVRO_KEYS: [Unsupported; 3] = [
    (
        "apicurio.registry.converter.serializer",
        JAVA_CLASS,
        &["io.apicurio.registry.serde.avro.AvroKafkaSerializer"],
    ),
    (
        "apicurio.registry.converter.deserializer",
        JAVA_CLASS,
        &["io.apicurio.registry.serde.avro.AvroKafkaDeserializer"],
    ),
    (
        "apicurio.registry.avro-datum-provider",
        JAVA_CLASS,
        &["io.apicurio.registry.serde.avro.DefaultAvroDatumProvider"],
    ),
];

/// Keys that are rejected only if AvroConverter's format has headers.
const HEADER_KEYS: [Unsupported; 3] = [
    (
        "apicurio.registry.headers.handler",
        JAVA_CLASS,
        &["io.apicurio.registry.serde.headers.DefaultHeadersHandler"],
    ),
    ("apicurio.registry.headers.key.*", HEADER_NAMES, &[]),
    ("apicurio.registry.headers.value.*", HEADER_NAMES, &[]),
];

const FALLBACK_KEYS: Unsupported = (
    "apicurio.registry.fallback.*",
    "a message without a known schema ID is a bad record",
    &[],
);

/// Confluent's mapping keys that Apicurio 2.6 and 3.0 do not have, each with its default.
pub(super) const CONFLUENT_KEYS: [(&str, &str); 5] = [
    ("allow.optional.map.keys", "false"),
    ("discard.type.doc.default", "false"),
    ("flatten.singleton.unions", "true"),
    ("generalized.sum.type.support", "false"),
    ("scrub.invalid.names", "false"),
];

/// The URL paths with which Apicurio 2's converters cannot work.
const OTHER_THAN_VERSION_2: [&str; 2] = ["/apis/registry/v3", "/apis/ccompat/"];

/// The release of Apicurio's converter that a configuration is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Release {
    Two,
    /// The URL has no known API path.
    Ambiguous,
    Three,
    /// The URL is missing or is an unresolved reference, which happens only during validation.
    Unknown,
}

impl Release {
    fn from_config(config: &ConfigMap) -> Self {
        let url = value(config, URL).unwrap_or_default();
        if OTHER_THAN_VERSION_2.iter().any(|path| url.contains(path))
            || is(config, ID_HANDLER, FOUR_BYTES_IN_3)
        {
            Self::Three
        } else if url.contains(VERSION_2_API) {
            Self::Two
        } else if url.is_empty() || url.contains("${") {
            Self::Unknown
        } else {
            Self::Ambiguous
        }
    }

    /// Determines the release that AvroConverter imitates. Keys that select Confluent's format take precedence over the
    /// URL. Users set these keys to keep their records unchanged, so the keys also select release 3's schemas, which
    /// differ for an optional top-level struct.
    fn for_avro(config: &ConfigMap) -> Self {
        let format = avro_2(config);
        let is_confluent = !format.uses_headers
            && format.id_kind == IdKind::Content
            && format.id_size == IdSize::FourBytes
            && !is(config, ID_HANDLER, EIGHT_BYTES_IN_2);
        match is_confluent {
            true => Self::Three,
            false => Self::from_config(config),
        }
    }
}

pub(super) fn define_avro(def: ConfigDef) -> ConfigDef {
    let def = define_artifact_keys(def).define_all([
        optional(HEADERS).low().doc(
            "Whether the schema ID is in a header instead of before the payload. The default is `true` with \
             Apicurio 2. With Apicurio 3, only `false` is supported.",
        ),
        optional(USE_ID).low().doc(
            "The kind of schema ID: `globalId` (the default with Apicurio 2) or `contentId`. With Apicurio 3, only \
             `contentId` is supported.",
        ),
        optional(ID_HANDLER).low().doc(format!(
            "The size of an ID before the payload: 8 bytes with `{EIGHT_BYTES_IN_2}` (the default with Apicurio 2), \
             or 4 bytes with `{FOUR_BYTES_IN_2}` or Apicurio 3's `{FOUR_BYTES_IN_3}`."
        )),
        flag(AS_CONFLUENT, false)
            .low()
            .doc("Whether an ID before the payload has 4 bytes, regardless of the ID handler."),
        text(ENCODING, "BINARY").low().doc("Only `BINARY` is supported."),
        text(DEREFERENCE, "true")
            .low()
            .doc("Only `true` is supported: nested records are registered as part of their schema."),
    ]);

    let resolver = UnsupportedKey::ignored(
        RESOLVER,
        "the native converter looks up schemas itself, and may write other schema IDs than this class",
    );
    let ignored = HEADER_KEYS.iter().chain([&FALLBACK_KEYS]);
    let def = ignored.fold(def, |def, &(key, advice, defaults)| {
        def.unsupported(UnsupportedKey::ignored(key, advice).unless(defaults))
    });
    reject(def, &REJECTED_AVRO_KEYS)
        .unsupported(resolver.unless(&[DEFAULT_RESOLVER]))
        .warn_with(unsupported_avro)
        .warn_with(rejected_in_new_connector)
        .warn_with(|config| ambiguous_url(Release::for_avro(config)))
        .warn_with(differences_from_java)
}

pub(super) fn define_json(def: ConfigDef) -> ConfigDef {
    reject(
        define_artifact_keys(def),
        &[(RESOLVER, JAVA_CLASS, &[DEFAULT_RESOLVER])],
    )
    .warn_with(|config| unsupported_warnings(config, &ARTIFACT_KEYS, ""))
    .warn_with(|config| ambiguous_url(Release::from_config(config)))
}

fn define_artifact_keys(def: ConfigDef) -> ConfigDef {
    let keys = ARTIFACT_KEYS.map(|(key, supported)| {
        text(key, supported[0])
            .low()
            .doc(format!("Only `{}` is supported.", supported[0]))
    });
    reject(reject(def.define_all(keys), &REJECTED_KEYS), &REQUEST_KEYS)
}

fn reject(def: ConfigDef, keys: &[Unsupported]) -> ConfigDef {
    keys.iter().fold(def, |def, &(key, advice, defaults)| {
        def.unsupported(UnsupportedKey::blocking(key, advice).unless(defaults))
    })
}

/// Returns AvroConverter's format, or `None` for Apicurio 3's format, which is the same as Confluent's.
///
/// # Errors
/// `Config` if a key selects an unsupported format.
pub(super) fn of_avro(config: &ConfigMap) -> Result<Option<ApicurioFormat>> {
    fail_on_first(&unsupported_avro(config))?;
    Ok((Release::for_avro(config) == Release::Two).then(|| avro_2(config)))
}

fn avro_2(config: &ConfigMap) -> ApicurioFormat {
    ApicurioFormat {
        artifact_type: "AVRO",
        id_kind: match is(config, USE_ID, "contentId") {
            true => IdKind::Content,
            false => IdKind::Global,
        },
        id_size: match is(config, AS_CONFLUENT, "true") || is(config, ID_HANDLER, FOUR_BYTES_IN_2) {
            true => IdSize::FourBytes,
            false => IdSize::EightBytes,
        },
        uses_headers: !is(config, HEADERS, "false"),
    }
}

/// Returns ExtJsonConverter's format. No key changes the format, and the schema ID is in neither a prefix nor a header.
///
/// # Errors
/// `Config` if a key selects another artifact.
pub(super) fn of_json(config: &ConfigMap) -> Result<ApicurioFormat> {
    fail_on_first(&unsupported_warnings(config, &ARTIFACT_KEYS, ""))?;
    Ok(ApicurioFormat {
        artifact_type: "KCONNECT",
        id_kind: match Release::from_config(config) {
            Release::Three => IdKind::Content,
            Release::Two | Release::Ambiguous | Release::Unknown => IdKind::Global,
        },
        id_size: IdSize::EightBytes,
        uses_headers: false,
    })
}

fn fail_on_first(rejected: &[ConfigWarning]) -> Result<()> {
    match rejected.first() {
        Some(found) => Err(ConnectorError::config(format!(
            "`{}`: {}",
            found.key, found.message
        ))),
        None => Ok(()),
    }
}

fn value<'c>(config: &'c ConfigMap, key: &str) -> Option<&'c str> {
    config.get(key).map(str::trim).filter(|value| !value.is_empty())
}

fn is(config: &ConfigMap, key: &str, expected: &str) -> bool {
    value(config, key).is_some_and(|value| value.eq_ignore_ascii_case(expected))
}

fn unsupported_avro(config: &ConfigMap) -> Vec<ConfigWarning> {
    let mut found = match Release::for_avro(config) {
        Release::Two => unsupported_warnings(config, &AVRO_2, " with Apicurio 2"),
        Release::Ambiguous => unsupported_warnings(config, &AVRO_3, " with a URL that has no API path"),
        Release::Three => unsupported_warnings(config, &AVRO_3, " with Apicurio 3"),
        // Reject only what neither release supports. The task checks again with the resolved URL.
        Release::Unknown if unsupported_warnings(config, &AVRO_3, "").is_empty() => Vec::new(),
        Release::Unknown => unsupported_warnings(config, &AVRO_2, ""),
    };
    found.extend(unsupported_warnings(config, &ARTIFACT_KEYS, ""));
    found
}

/// Returns a blocking warning for each of `keys` that has an unsupported value. `scope` is appended to the message.
fn unsupported_warnings(config: &ConfigMap, keys: &[Supported], scope: &str) -> Vec<ConfigWarning> {
    let check = |&(key, supported): &Supported| {
        let value = value(config, key)?;
        let is_supported = supported.iter().any(|known| known.eq_ignore_ascii_case(value));
        let message = format!(
            "the native converter supports only `{}`{scope}",
            supported.join("` or `")
        );
        (!is_supported).then(|| ConfigWarning::blocking(key, message))
    };
    keys.iter().filter_map(check).collect()
}

/// Returns the warnings that reject a new connector, but do not stop a stored one.
fn rejected_in_new_connector(config: &ConfigMap) -> Vec<ConfigWarning> {
    if Release::for_avro(config) != Release::Two {
        return Vec::new();
    }
    let mut found = unsupported_warnings(config, &AVRO_2_LOOKUP, " with Apicurio 2");
    if avro_2(config).uses_headers {
        found.extend(reject(ConfigDef::new(), &HEADER_KEYS).warnings(config));
    }
    found
}

fn ambiguous_url(release: Release) -> Vec<ConfigWarning> {
    let message = format!(
        "this URL has no API path, so it may be for Apicurio 2 or 3, whose formats differ; end it with \
         `{VERSION_2_API}` or `/apis/registry/v3`"
    );
    Vec::from_iter((release == Release::Ambiguous).then(|| ConfigWarning::blocking(URL, message)))
}

/// Warns about accepted settings with which the Java converter may write something else.
fn differences_from_java(config: &ConfigMap) -> Vec<ConfigWarning> {
    let release = Release::for_avro(config);
    let message = match release {
        Release::Two => "this key has no effect with Apicurio 2",
        Release::Three | Release::Ambiguous | Release::Unknown => {
            "Apicurio 3.0's converter ignores this key and the native one applies it, so records can differ; remove it \
             to keep Apicurio's records"
        }
    };
    let is_changed =
        |(key, default): &(&str, &str)| value(config, key).is_some() && !is(config, key, default);
    let changed = CONFLUENT_KEYS.into_iter().filter(is_changed);
    let mut found: Vec<_> = changed.map(|(key, _)| ConfigWarning::new(key, message)).collect();
    if release != Release::Two && is(config, DEREFERENCE, "false") {
        let message = "this key has no effect: nested records are registered as part of their schema";
        found.push(ConfigWarning::new(DEREFERENCE, message));
    }
    found
}
