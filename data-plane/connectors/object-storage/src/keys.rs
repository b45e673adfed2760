//! The four connector classes and their configuration keys. Supported keys are defined in the module that reads them.

use towpath_connect::config_def::UnsupportedKey;
use towpath_connect::{ConfigDef, ConfigKey};
use towpath_connector_kit::ConnectorClass;
use towpath_connector_kit::key::{DefineAll, secret, text};

use crate::{bucket, format, naming, rotation, warnings};

/// The connector whose keys and defaults apply: one of Confluent's three sinks, or Aiven's S3 sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavour {
    S3,
    Gcs,
    Azure,
    Aiven,
}

/// Space-separated key names, and the reason why they have no effect in Towpath.
type Inert = (&'static str, &'static str);

const RETRIES: &str = "a failed upload is retried with the worker's backoff until it succeeds";
const INERT_IN_CONFLUENT: &[Inert] = &[
    (
        "confluent.license confluent.topic confluent.topic.bootstrap.servers confluent.topic.replication.factor",
        "no license is needed",
    ),
    ("schema.generator.class hive.integration", "it is obsolete"),
    (
        "schemas.cache.config schemas.cache.size shutdown.timeout.ms max.write.duration.ms max.files.scan.limit",
        "it tunes the Java connector",
    ),
    ("retry.backoff.ms", RETRIES),
];
/// Pairs of a deprecated Aiven key and its replacement. The replacement takes precedence if both are set.
const AIVEN_ALIASES: &[(&str, &str)] = &[
    ("aws_access_key_id", "aws.access.key.id"),
    ("aws_secret_access_key", "aws.secret.access.key"),
    ("aws_s3_bucket", "aws.s3.bucket.name"),
    ("aws_s3_region", "aws.s3.region"),
    ("aws_s3_endpoint", "aws.s3.endpoint"),
    ("aws_s3_prefix", "aws.s3.prefix"),
    ("output_compression", "file.compression.type"),
    ("output_fields", "format.output.fields"),
];

impl ConnectorClass for Flavour {
    fn keys(self) -> ConfigDef {
        let parts = [bucket::keys, format::keys, naming::keys, rotation::keys];
        let mut keys: Vec<ConfigKey> = parts.iter().flat_map(|keys| keys(self)).collect();
        for (alias, name) in self.aliases() {
            let key = keys.iter().find(|key| key.name == *name);
            let mut key = key.expect("an alias stands for a defined key").clone();
            key.name = (*alias).to_owned();
            key.display_name = (*alias).to_owned();
            keys.push(key.low().doc(format!("The deprecated name of `{name}`.")));
        }

        for (name, advice) in self.refused() {
            keys.push(secret(*name).doc(format!("Not supported: {advice}.")).low());
        }
        for (names, reason) in self.pick(INERT_IN_CONFLUENT, &[]).iter().chain(self.inert()) {
            for name in names.split(' ') {
                keys.push(text(name, "").without_effect(reason, &[]).low());
            }
        }

        // The shared reader of TLS settings also asks for a key store, which no class has.
        let definition = ConfigDef::new()
            .define_all(keys)
            .read_as_null(|key| key.starts_with("ssl.") || is_key_of_any_class(key));
        self.credentials_providers()
            .into_iter()
            .fold(definition, ConfigDef::unsupported)
            .warn_with(warnings::check(self))
    }

    fn aliases(self) -> &'static [(&'static str, &'static str)] {
        self.pick(&[], AIVEN_ALIASES)
    }
}

/// Whether any class defines the key. The classes share the code that reads their settings.
fn is_key_of_any_class(key: &str) -> bool {
    let flavours = [Flavour::S3, Flavour::Gcs, Flavour::Azure, Flavour::Aiven];
    flavours
        .into_iter()
        .any(|flavour| flavour.keys().key(key).is_some())
}

impl Flavour {
    fn inert(self) -> &'static [Inert] {
        match self {
            Self::S3 => &[
                (
                    "s3.elastic.buffer.enable s3.elastic.buffer.init.capacity",
                    "buffers always grow on demand",
                ),
                ("s3.http.send.expect.continue", "a request is sent in one step"),
            ],
            Self::Gcs => &[("gcs.parts.prefix", "parts are not stored as objects")],
            Self::Azure => &[
                ("azblob.retry.type azblob.retry.max.backoff.ms", RETRIES),
                (
                    "azblob.write.timeout.ms",
                    "`azblob.connection.timeout.ms` limits each request",
                ),
                (
                    "azblob.retry.secondary.host",
                    "all requests go to the primary host",
                ),
                ("connect.azblob.useragent", "the user agent cannot be changed"),
            ],
            Self::Aiven => &[
                ("kafka.retry.backoff.ms aws.s3.backoff.max.delay.ms", RETRIES),
                (
                    "aws.s3.fetch.page.size aws.s3.fetch.buffer.size file.prefix.template",
                    "it belongs to Aiven's source connector",
                ),
            ],
        }
    }

    /// Rejects custom credentials provider classes. Ignoring one would make the sink write with the worker's own
    /// identity.
    fn credentials_providers(self) -> Vec<UnsupportedKey> {
        let provider = |prefix: &str, defaults: &[&str], keys: &str| {
            let advice = format!("set {keys} instead, or use the Java connector on `plugin.path`");
            vec![
                UnsupportedKey::blocking(format!("{prefix}.class"), advice).unless(defaults),
                UnsupportedKey::ignored(format!("{prefix}.*"), "provider classes are not run"),
            ]
        };
        match self {
            Self::Gcs => provider(
                "gcs.credentials.provider",
                &["io.confluent.connect.gcs.auth.DefaultSinkCredentialsProvider"],
                "`gcs.credentials.json` or `gcs.credentials.path`",
            ),
            Self::Azure => provider(
                "credentials.provider",
                &[],
                "`azblob.account.key` or `azblob.sas.token`",
            ),
            Self::S3 | Self::Aiven => Vec::new(),
        }
    }

    /// Keys that must not be set, each with what to do instead.
    pub(crate) fn refused(self) -> &'static [(&'static str, &'static str)] {
        self.pick(
            &[],
            &[(
                "aws.sts.config.endpoint",
                "remove it to use the region's endpoint",
            )],
        )
    }

    /// Returns `aiven` for Aiven's connector and `confluent` for the other three.
    pub(crate) fn pick<T>(self, confluent: T, aiven: T) -> T {
        if self == Self::Aiven { aiven } else { confluent }
    }
}
