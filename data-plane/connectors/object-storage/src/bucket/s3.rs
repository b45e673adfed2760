//! The client for S3 and S3-compatible servers.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::{ObjectStore, TagSet};
use reqsign_core::{Context, OsEnv};
use reqwest::Url;
use towpath_connect::ConfigKey;
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{choice, flag, list, secret, text};

use super::aws_credentials::Credentials;
use super::canned_acl::{self, CannedAcl};
use super::{Connection, allowed, label};
use crate::keys::Flavour;
use crate::settings::Values;

const PATH_STYLE: &str = "s3.path.style.access.enabled";
const TAGS: &str = "s3.object.tagging.key.value.pairs";
pub(super) const ON_TAGGING_ERROR: &str = "s3.object.behavior.on.tagging.error";
const DIGEST: &str = "s3.send.digest";
const ACL: &str = "s3.acl.canned";
const CUSTOMER_KEY: &str = "s3.sse.customer.key";
const KMS_KEY: &str = "s3.sse.kms.key.id";
const ALGORITHMS: &str = "`AES256`, `aws:kms` or `aws:kms:dsse`";

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    vec![
        text(
            flavour.pick("s3.region", "aws.s3.region"),
            flavour.pick("us-west-2", "us-east-1"),
        )
        .doc("The bucket's region."),
        flag(PATH_STYLE, true).doc("Put the bucket in the path, not the host name."),
        flag("s3.wan.mode", false).doc("Use Amazon's Transfer Acceleration."),
        flag(DIGEST, false)
            .doc("Store a SHA-256 checksum, which Object Lock requires. If unset, only Amazon gets one."),
        text(flavour.pick("s3.ssea.name", "aws.s3.sse.algorithm"), "")
            .doc(format!("Server-side encryption: {ALGORITHMS}.")),
        secret(CUSTOMER_KEY).doc("The customer-provided key (SSE-C) for `AES256`, in Base64."),
        text(KMS_KEY, "").doc("The key for `aws:kms` and `aws:kms:dsse`."),
        flag("s3.object.tagging", false).doc("Tag objects with their offsets."),
        list(TAGS, "").doc("More tags for `s3.object.tagging`, as `key:value`."),
        choice(ON_TAGGING_ERROR, &["ignore", "fail"])
            .doc("With `ignore`, an object whose tags the store refuses is stored without them."),
        text(ACL, "").doc("A canned ACL for each object, such as `bucket-owner-full-control`."),
    ]
}

pub(super) fn unused_keys(values: &Values<'_>) -> Vec<String> {
    let mut unused = Vec::new();
    if !values.flag("s3.object.tagging") {
        unused.extend([TAGS, ON_TAGGING_ERROR]);
    }
    if values
        .optional(values.flavour.pick("store.url", "aws.s3.endpoint"))
        .is_some()
    {
        unused.push("s3.wan.mode");
    } else if values.flag("s3.wan.mode") {
        unused.push(PATH_STYLE);
    }
    unused.into_iter().map(str::to_owned).collect()
}

pub(super) fn store(
    values: &Values<'_>,
    connection: Connection<'_>,
) -> Result<Box<dyn ObjectStore>, SettingError> {
    let region = label(values, values.flavour.pick("s3.region", "aws.s3.region"))?;
    let environment = Context::new().with_env(OsEnv);
    let context = towpath_aws_credentials::context(environment, connection.transport.clone());
    let credentials = Arc::new(Credentials::read(values, region, context)?);

    let has_digest = sends_digest(values, connection.endpoint.as_ref());

    let mut builder = AmazonS3Builder::new()
        .with_region(region)
        .with_bucket_name(connection.bucket)
        // In this mode, `object_store` uses the endpoint unchanged instead of appending the bucket name.
        .with_virtual_hosted_style_request(true)
        .with_endpoint(allowed(values, &bucket_url(values, &connection, region))?)
        .with_credentials(credentials.clone())
        .with_retry(connection.retry);
    builder = match acl(values)? {
        Some(name) => builder.with_http_connector(CannedAcl {
            name,
            region: region.to_owned(),
            credentials,
            transport: connection.transport,
        }),
        None => builder.with_http_connector(connection.transport),
    };
    if has_digest {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }

    // The encryption keys are the only settings that `object_store` can still reject here.
    let store = encrypted(builder, values)?
        .build()
        .map_err(|_| match values.optional(CUSTOMER_KEY) {
            Some(_) => SettingError::new(CUSTOMER_KEY, "must be Base64"),
            None => SettingError::new(KMS_KEY, "must be a key's ID or ARN"),
        })?;
    Ok(Box::new(store))
}

/// Only Amazon gets a checksum by default, because some other stores refuse its header.
fn sends_digest(values: &Values<'_>, endpoint: Option<&Url>) -> bool {
    if values.untrimmed(DIGEST).is_some() {
        return values.flag(DIGEST);
    }
    endpoint.is_none_or(|url| {
        let host = url.host_str().unwrap_or_default();
        host.trim_end_matches(".cn").ends_with(".amazonaws.com")
    })
}

fn acl(values: &Values<'_>) -> Result<Option<&'static str>, SettingError> {
    let known = |given: &str| {
        let name = canned_acl::NAMES
            .into_iter()
            .find(|name| name.eq_ignore_ascii_case(given));
        name.ok_or_else(|| SettingError::new(ACL, format!("must be one of {}", canned_acl::NAMES.join(", "))))
    };
    values.optional(ACL).map(known).transpose()
}

fn bucket_url(values: &Values<'_>, connection: &Connection<'_>, region: &str) -> String {
    let bucket = connection.bucket;
    let server = match &connection.endpoint {
        Some(url) => url.as_str().trim_end_matches('/').to_owned(),
        None if values.flag("s3.wan.mode") => return format!("https://{bucket}.s3-accelerate.amazonaws.com"),
        None if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
        None => format!("https://s3.{region}.amazonaws.com"),
    };
    let is_ip_address = connection
        .endpoint
        .as_ref()
        .is_some_and(|url| url.domain().is_none());
    if values.flag(PATH_STYLE) || is_ip_address {
        format!("{server}/{bucket}")
    } else {
        server.replacen("://", &format!("://{bucket}."), 1)
    }
}

fn encrypted(builder: AmazonS3Builder, values: &Values<'_>) -> Result<AmazonS3Builder, SettingError> {
    let key = values.flavour.pick("s3.ssea.name", "aws.s3.sse.algorithm");
    Ok(
        match (
            values.text(key),
            values.optional(CUSTOMER_KEY),
            values.optional(KMS_KEY),
        ) {
            ("", None, None) => builder,
            ("AES256", Some(own), None) => builder.with_ssec_encryption(own),
            ("aws:kms", None, Some(id)) => builder.with_sse_kms_encryption(id),
            ("aws:kms:dsse", None, Some(id)) => builder.with_dsse_kms_encryption(id),
            (name @ ("AES256" | "aws:kms" | "aws:kms:dsse"), None, None) => builder.with_config(
                "aws_server_side_encryption"
                    .parse()
                    .expect("the library has this key"),
                name,
            ),
            _ => {
                return Err(SettingError::new(
                    key,
                    format!(
                        "must be {ALGORITHMS}: the first for `{CUSTOMER_KEY}`, the others for `{KMS_KEY}`"
                    ),
                ));
            }
        },
    )
}

pub(super) fn tags(values: &Values<'_>) -> Result<Option<TagSet>, SettingError> {
    if !values.flag("s3.object.tagging") {
        return Ok(None);
    }
    let mut tags = TagSet::default();
    for pair in values.list(TAGS) {
        let (key, value) = pair
            .split_once(':')
            .ok_or_else(|| SettingError::new(TAGS, "must have each tag as `key:value`"))?;
        tags.push(key, value);
    }
    Ok(Some(tags))
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigMap;

    use super::*;

    #[test]
    fn only_amazon_gets_a_checksum_unless_the_key_is_set() {
        for (endpoint, setting, expected) in [
            (None, None, true),
            (None, Some("false"), false),
            (Some("https://s3.cn-north-1.amazonaws.com.cn"), None, true),
            (Some("https://minio.invalid"), None, false),
            (Some("https://minio.invalid"), Some("true"), true),
        ] {
            let config = ConfigMap::from_iter(setting.map(|value| (DIGEST, value)));
            let values = Values::parse(Flavour::Aiven, &config).unwrap();
            let url = endpoint.map(|url| Url::parse(url).unwrap());
            assert_eq!(
                sends_digest(&values, url.as_ref()),
                expected,
                "{endpoint:?} {setting:?}"
            );
        }
    }
}
