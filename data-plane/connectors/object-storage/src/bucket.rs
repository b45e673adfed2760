//! The destination bucket or container, and the settings that S3, GCS and Azure have in common.

mod aws_credentials;
mod azure;
mod canned_acl;
mod gcs;
mod s3;
mod transport;
mod upload;

pub(crate) use upload::{Object, Offsets, Outcome, Upload};

use std::sync::Once;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use object_store::path::Path;
use object_store::{BackoffConfig, Error, GetOptions, ObjectStore, RetryConfig, TagSet};
use reqwest::Url;
use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigKey, ConnectorError, Finding, FindingKind, Severity, identities};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{long, text};
use towpath_http_client::{FailureKind, check_host};
use tracing::warn;

use crate::keys::Flavour;
use crate::metadata::Metadata;
use crate::settings::{Values, class_name};
use transport::{RequestError, Transport};

/// How long `object_store` retries a request. The runtime then takes over and shows the error in the task status.
const CLIENT_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const UNREADABLE: &str = "a repeated upload may create a second copy, and an existing object may be replaced";
const UNREADABLE_FIX: &str = "allow the sink to read and list the bucket";
const CLOUD_DOMAINS: [&str; 4] = [
    ".amazonaws.com",
    ".amazonaws.com.cn",
    ".googleapis.com",
    ".core.windows.net",
];

pub(crate) struct Bucket {
    name: String,
    store: Box<dyn ObjectStore>,
    part_bytes: usize,
    /// The user-defined tags, or `None` if object tagging is off.
    tags: Option<TagSet>,
    ignores_tagging_errors: bool,
    /// Ensures that the warning about missing read permission is logged only once.
    unreadable: Once,
    /// Set once the store has accepted an upload only without a condition.
    lacks_conditional_writes: AtomicBool,
}

/// The result of looking up an object by name.
pub(crate) enum Lookup {
    Missing,
    /// Access was denied. S3 also responds this way for a missing object if the sink may not list the bucket.
    Forbidden,
    Found(Metadata),
}

/// The settings that every cloud's client is built from.
struct Connection<'a> {
    bucket: &'a str,
    endpoint: Option<Url>,
    transport: Transport,
    retry: RetryConfig,
}

/// The names of the settings for the bucket, endpoint, part size, retry count and initial backoff.
fn key_names(flavour: Flavour) -> [&'static str; 5] {
    match flavour {
        Flavour::S3 => [
            "s3.bucket.name",
            "store.url",
            "s3.part.size",
            "s3.part.retries",
            "s3.retry.backoff.ms",
        ],
        Flavour::Gcs => [
            "gcs.bucket.name",
            "store.url",
            "gcs.part.size",
            "gcs.part.retries",
            "gcs.retry.backoff.ms",
        ],
        Flavour::Azure => [
            "azblob.container.name",
            "store.url",
            "azblob.block.size",
            "azblob.retry.retries",
            "azblob.retry.backoff.ms",
        ],
        Flavour::Aiven => [
            "aws.s3.bucket.name",
            "aws.s3.endpoint",
            "aws.s3.part.size.bytes",
            "aws.s3.backoff.max.retries",
            "aws.s3.backoff.delay.ms",
        ],
    }
}

pub(crate) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let [bucket, endpoint, part_size, retries, backoff] = key_names(flavour);
    let bucket = ConfigKey::string(bucket)
        .high()
        .doc("The bucket or container to write to. It must already exist.");

    let shared = vec![
        match flavour {
            Flavour::Azure => bucket.default("default"),
            // Optional, because the deprecated `aws_s3_bucket` may be set instead.
            Flavour::Aiven => bucket.default(""),
            Flavour::S3 | Flavour::Gcs => bucket,
        },
        text(endpoint, "").doc("A custom endpoint to use instead of the cloud provider's."),
        long(part_size, flavour.pick(26_214_400, 5_242_880))
            .valid(Validator::Between(5 << 20, i32::MAX.into()))
            .doc("Larger objects are uploaded in parts of this many bytes."),
        long(retries, 3)
            .valid(Validator::AtLeast(0))
            .doc("Retries of a request before the upload starts over."),
        long(backoff, 200)
            .valid(Validator::AtLeast(0))
            .doc("The initial backoff between retries of a request, in milliseconds."),
        text("storage.class", "").doc("Optional; the storage class is derived from `connector.class`."),
    ];

    let own = match flavour {
        Flavour::S3 | Flavour::Aiven => [s3::keys(flavour), aws_credentials::keys(flavour)].concat(),
        Flavour::Gcs => gcs::keys(),
        Flavour::Azure => azure::keys(),
    };
    [shared, own, transport::keys(flavour)].concat()
}

impl Bucket {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        if let Some((key, name)) = worker_identity(values) {
            identities::check(name)
                .map_err(|denial| SettingError::new(key, format!("selects a login that {denial}")))?;
        }

        let [bucket, endpoint, part_size, retries, backoff] = key_names(values.flavour);
        let bucket = label(values, bucket)?;
        let endpoint = values
            .optional(endpoint)
            .map(|text| server(endpoint, text))
            .transpose()?;

        let init_backoff =
            Duration::from_millis(values.long(backoff).max(1).unsigned_abs()).min(CLIENT_RETRY_TIMEOUT);
        let connection = Connection {
            bucket,
            transport: Transport::read(values, endpoint.as_ref())?,
            endpoint,
            retry: RetryConfig {
                backoff: BackoffConfig {
                    init_backoff,
                    max_backoff: CLIENT_RETRY_TIMEOUT,
                    base: 2.0,
                },
                max_retries: values.count(retries),
                retry_timeout: CLIENT_RETRY_TIMEOUT,
            },
        };

        let (class, store) = match values.flavour {
            Flavour::S3 | Flavour::Aiven => ("S3Storage", s3::store(values, connection)?),
            Flavour::Gcs => ("GcsStorage", gcs::store(values, connection)?),
            Flavour::Azure => ("AzureBlobStorage", azure::store(values, connection)?),
        };
        if !["", class].contains(&class_name(values, "storage.class")) {
            return Err(SettingError::unknown_class(
                "storage.class",
                &format!("`{class}`"),
            ));
        }

        Ok(Self {
            name: bucket.to_owned(),
            store,
            part_bytes: values.count(part_size),
            tags: s3::tags(values)?,
            ignores_tagging_errors: values.word(s3::ON_TAGGING_ERROR) != "fail",
            unreadable: Once::new(),
            lacks_conditional_writes: AtomicBool::new(false),
        })
    }

    pub(crate) fn upload<'a>(&'a self, object: &'a Object) -> Upload<'a> {
        let tags = self.tags.clone().map(|mut tags| {
            tags.push("startOffset", &object.offsets.first.to_string());
            tags.push("endOffset", &object.offsets.last.to_string());
            tags.push("recordCount", &object.offsets.count.to_string());
            tags
        });
        Upload::new(self, object, tags)
    }

    /// Reports that a lookup has been forbidden since the task started.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let fix = format!("{UNREADABLE_FIX}, and restart the task");
        let is_unreadable = self.unreadable.is_completed();
        is_unreadable.then(|| Finding::new(FindingKind::Setting, Severity::Notice, UNREADABLE, fix))
    }

    pub(crate) async fn look_up(&self, path: &Path) -> Result<Lookup, ConnectorError> {
        match self.store.get_opts(path, GetOptions::new().with_head(true)).await {
            Ok(found) => Ok(Lookup::Found(Metadata::from_attributes(&found.attributes))),
            Err(Error::NotFound { .. }) => Ok(Lookup::Missing),
            Err(Error::PermissionDenied { .. }) => {
                self.unreadable
                    .call_once(|| warn!("{UNREADABLE}; {UNREADABLE_FIX}"));
                Ok(Lookup::Forbidden)
            }
            Err(cause) => Err(self.error(&cause)),
        }
    }

    fn attempt(&self) -> String {
        format!("could not upload to \"{}\"", self.name)
    }

    /// Converts an `object_store` error to a fatal or retriable one. Its message already includes its causes.
    fn error(&self, cause: &Error) -> ConnectorError {
        let attempt = self.attempt();
        let permanent = |advice| ConnectorError::external(format!("{attempt}; {advice}"));
        let error = match (cause, RequestError::find(cause)) {
            (_, Some(RequestError::Certificate(_))) => {
                permanent("check the server's certificate, or add its authority to `ssl.truststore.location`")
            }
            (_, Some(RequestError::NotTls(_))) => ConnectorError::retriable(format!(
                "{attempt}; the server {}",
                FailureKind::NotTls.description()
            )),
            (_, Some(RequestError::ClockSkew(_))) => {
                ConnectorError::retriable(format!("{attempt}; correct the worker's clock"))
            }
            (_, Some(RequestError::Tagging(_))) => ConnectorError::retriable(format!(
                "{attempt}; check that the store accepts the object's tags"
            )),
            (_, Some(RequestError::Conditional(_))) => {
                permanent("the store has no conditional writes; set `enable.conditional.writes` to `false`")
            }
            (_, Some(RequestError::MissingChecksum(_))) => permanent(
                "the bucket requires a checksum, as with Object Lock; set `s3.send.digest` to `true`",
            ),
            (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, None) => {
                permanent("check the credentials and their permissions")
            }
            (Error::NotFound { .. }, None) => {
                permanent("create the bucket or container, or correct its name")
            }
            (_, None) => ConnectorError::retriable(&attempt),
        };
        error.with_source(cause.to_string())
    }
}

/// Whether a custom endpoint outside the cloud providers' domains is configured, such as MinIO.
pub(crate) fn is_third_party(values: &Values<'_>) -> bool {
    let [_, key, ..] = key_names(values.flavour);
    let url = values.optional(key).and_then(|text| server(key, text).ok());
    url.is_some_and(|url| {
        let host = url.host_str().unwrap_or_default();
        !CLOUD_DOMAINS.iter().any(|domain| host.ends_with(domain))
    })
}

/// If the sink logs in with the worker's credentials, returns the key that decides this, and the identity's name.
fn worker_identity<'a>(values: &'a Values<'_>) -> Option<(&'static str, &'a str)> {
    match values.flavour {
        Flavour::S3 | Flavour::Aiven => aws_credentials::worker_identity(values),
        Flavour::Gcs => gcs::worker_identity(values),
        Flavour::Azure => azure::worker_identity(values),
    }
}

/// Returns the bucket settings that have no effect because of other settings.
pub(crate) fn unused_keys(values: &Values<'_>) -> Vec<String> {
    let own = match values.flavour {
        Flavour::S3 | Flavour::Aiven => {
            [s3::unused_keys(values), aws_credentials::unused_keys(values)].concat()
        }
        Flavour::Gcs => gcs::unused_keys(values),
        Flavour::Azure => azure::unused_keys(values),
    };
    [own, transport::unused_keys(values)].concat()
}

/// Reads a name that becomes part of a URL, rejecting characters that could change the URL's target.
fn label<'a>(values: &'a Values<'_>, key: &str) -> Result<&'a str, SettingError> {
    Some(values.text(key))
        .filter(|name| name.starts_with(char::is_alphanumeric) && name.len() <= 255)
        .filter(|name| {
            name.chars()
                .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        })
        .ok_or_else(|| SettingError::new(key, "must be a name of letters, digits, `-`, `.` and `_`"))
}

fn server(key: &str, text: &str) -> Result<Url, SettingError> {
    let scheme = if text.contains("://") { "" } else { "https://" };
    Url::parse(&format!("{scheme}{text}"))
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https") && !text.contains(['@', '?', '#']))
        .filter(|url| url.as_str().parse::<http::Uri>().is_ok())
        .ok_or_else(|| SettingError::new(key, "must be an http or https URL without a login or query"))
}

/// Checks the store's URL against `connector.allowed.hosts` and returns it without a trailing slash.
fn allowed(values: &Values<'_>, url: &str) -> Result<String, SettingError> {
    let [bucket, endpoint, ..] = key_names(values.flavour);
    let key = values.optional(endpoint).map_or(bucket, |_| endpoint);
    check_host(key, &server(key, url)?)?;
    Ok(url.trim_end_matches('/').to_owned())
}

/// The error for a configuration that could send the worker's own credentials to a third party. Google and Azure use
/// bearer tokens, so those credentials must go only to the cloud provider.
fn credentials_required_error(key: &str) -> SettingError {
    SettingError::new(
        key,
        "must be set with `store.url`, or a proxy and a trust store: the worker's own credentials go only to the cloud",
    )
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigMap;

    use super::*;

    #[test]
    fn sink_without_its_own_credentials_uses_the_workers_identity() {
        let key = ("aws.access.key.id", "own");
        let role = ("aws.sts.role.arn", "arn:r");
        let profile = (
            "aws.credentials.provider",
            "com.amazonaws.auth.profile.ProfileCredentialsProvider",
        );

        for (flavour, settings, expected) in [
            (Flavour::S3, vec![], Some("aws")),
            (Flavour::S3, vec![key], None),
            (Flavour::Aiven, vec![role], Some("arn:r")),
            (Flavour::Aiven, vec![key, role], None),
            (Flavour::Aiven, vec![key, profile], Some("aws")),
            (Flavour::Gcs, vec![], Some("google")),
            (Flavour::Gcs, vec![("gcs.credentials.path", "own")], None),
            (Flavour::Azure, vec![], Some("azure")),
            (Flavour::Azure, vec![("azblob.sas.token", "own")], None),
        ] {
            let required = [
                (key_names(flavour)[0], "b"),
                ("azblob.account.name", "a"),
                ("format.class", "JsonFormat"),
                ("flush.size", "1"),
            ];
            let config = ConfigMap::from_iter(required.into_iter().chain(settings));
            let values = Values::parse(flavour, &config).unwrap();
            assert_eq!(
                worker_identity(&values).map(|(_, name)| name),
                expected,
                "{config:?}"
            );
        }
    }
}
