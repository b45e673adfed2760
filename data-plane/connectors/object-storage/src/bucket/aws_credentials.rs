//! Loads AWS credentials from the configured source, optionally assumes a role with them, and renews them.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use reqsign_aws_v4 as aws;
use reqsign_core::{Context, ProvideCredentialDyn, Signer};
use towpath_aws_credentials::{Cache, DefaultChain, InstanceRole};
use towpath_connect::ConfigKey;
use towpath_connect::config_def::Validator;
use towpath_connect::error::Chain;
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{long, secret, text};

use crate::keys::Flavour;
use crate::settings::{Values, class_name};

const ID: &str = "aws.access.key.id";
const SECRET: &str = "aws.secret.access.key";
const ASSUME_ROLE: &str = "AwsAssumeRoleCredentialsProvider";
const STS_REGION: &str = "s3.credentials.provider.sts.region";

type Provider = Arc<dyn ProvideCredentialDyn<Credential = aws::Credential>>;

#[derive(Debug)]
pub(super) struct Credentials {
    provider: Provider,
    context: Context,
    cache: Cache,
}

fn class_key(flavour: Flavour) -> &'static str {
    flavour.pick("s3.credentials.provider.class", "aws.credentials.provider")
}

fn role_key(flavour: Flavour, name: &str) -> String {
    format!(
        "{}.sts.role.{name}",
        flavour.pick("s3.credentials.provider", "aws")
    )
}

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let role = |name| role_key(flavour, name);
    let mut keys = vec![
        text(ID, "").doc("The AWS access key ID. By default, the worker's credentials are used."),
        secret(SECRET).doc("The AWS secret access key."),
        text(class_key(flavour), "")
            .doc("The AWS SDK credentials provider class. By default, all standard providers are tried."),
        text(role("arn"), "").doc("A role to assume."),
        text(role("session.name"), "towpath").doc("The name of the role's session."),
        secret(role("external.id")).doc("The role's external ID."),
        long(role("session.duration"), 3600)
            .valid(Validator::Between(900, 43_200))
            .doc("The session's length in seconds."),
    ];
    if flavour == Flavour::S3 {
        keys.push(
            text(STS_REGION, "").doc("The region in which the role is assumed; by default, the bucket's."),
        );
    }
    keys
}

pub(super) fn unused_keys(values: &Values<'_>) -> Vec<String> {
    let role = |name| role_key(values.flavour, name);
    let mut unused = Vec::new();
    if values.optional(&role("arn")).is_none() {
        unused.extend(["session.name", "external.id", "session.duration"].map(role));
        unused.push(STS_REGION.to_owned());
    }
    if !is_default_class(class_name(values, class_key(values.flavour))) {
        unused.extend([ID, SECRET].map(str::to_owned));
    }
    unused
}

pub(super) fn worker_identity<'a>(values: &'a Values<'_>) -> Option<(&'static str, &'a str)> {
    let class_key = class_key(values.flavour);
    let name = values.optional(&role_key(values.flavour, "arn")).unwrap_or("aws");
    if !is_default_class(class_name(values, class_key)) {
        return Some((class_key, name));
    }
    values.optional(ID).is_none().then_some((ID, name))
}

fn is_default_class(class: &str) -> bool {
    matches!(
        class,
        "" | "DefaultAWSCredentialsProviderChain" | "DefaultCredentialsProvider" | ASSUME_ROLE
    )
}

impl Credentials {
    pub(super) fn read(values: &Values<'_>, region: &str, context: Context) -> Result<Self, SettingError> {
        let role = |name| role_key(values.flavour, name);
        let mut provider = source(values)?;
        if let Some(arn) = values.optional(&role("arn")) {
            let region = match values.optional(STS_REGION) {
                Some(_) => super::label(values, STS_REGION)?,
                None => region,
            };
            let signer = Signer::new(context.clone(), provider, aws::RequestSigner::new("sts", region));
            let seconds = values.long(&role("session.duration"));
            let mut assumed = aws::AssumeRoleCredentialProvider::new(arn.to_owned(), signer)
                .with_region(region.to_owned())
                .with_regional_sts_endpoint()
                .with_role_session_name(values.text(&role("session.name")).to_owned())
                .with_duration_seconds(seconds.try_into().expect("the range was validated"));
            if let Some(id) = values.optional(&role("external.id")) {
                assumed = assumed.with_external_id(id.to_owned());
            }
            provider = Arc::new(assumed);
        } else if class_name(values, class_key(values.flavour)) == ASSUME_ROLE {
            return Err(SettingError::new(
                &role("arn"),
                format!("must be set for `{ASSUME_ROLE}`"),
            ));
        }

        Ok(Self {
            provider,
            context,
            cache: Cache::default(),
        })
    }

    async fn find(&self) -> Result<aws::Credential, String> {
        match self.provider.provide_credential_dyn(&self.context).await {
            Ok(Some(found)) if found.access_key_id.contains(char::is_control) => {
                Err("the access key has control characters".to_owned())
            }
            Ok(Some(found)) => Ok(found),
            Ok(None) => Err(format!(
                "found no credentials; set `{ID}` and `{SECRET}`, or give the worker a role"
            )),
            Err(cause) => Err(format!("could not get credentials: {}", Chain(&cause))),
        }
    }
}

fn source(values: &Values<'_>) -> Result<Provider, SettingError> {
    let key = class_key(values.flavour);
    Ok(match class_name(values, key) {
        class if is_default_class(class) => match (values.optional(ID), values.optional(SECRET)) {
            (Some(id), Some(secret)) => Arc::new(aws::StaticCredentialProvider::new(id, secret)),
            (None, None) => Arc::new(DefaultChain::default()),
            _ => {
                return Err(SettingError::new(
                    ID,
                    format!("and `{SECRET}` must be set together"),
                ));
            }
        },
        "EnvironmentVariableCredentialsProvider" => Arc::new(aws::EnvCredentialProvider::new()),
        "ProfileCredentialsProvider" => Arc::new(aws::ProfileCredentialProvider::new()),
        "InstanceProfileCredentialsProvider" => Arc::new(InstanceRole),
        "ContainerCredentialsProvider" => Arc::new(aws::ECSCredentialProvider::new()),
        "WebIdentityTokenCredentialsProvider" | "WebIdentityTokenFileCredentialsProvider" => {
            Arc::new(aws::AssumeRoleWithWebIdentityCredentialProvider::new())
        }
        _ => {
            return Err(SettingError::unknown_class(
                key,
                "a standard provider, such as `DefaultCredentialsProvider`",
            ));
        }
    })
}

#[async_trait]
impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let unavailable = |reason: String| object_store::Error::Generic {
            store: "S3",
            source: reason.into(),
        };
        let found = self.cache.get(self.find()).await.map_err(unavailable)?;
        Ok(Arc::new(AwsCredential {
            key_id: found.access_key_id,
            secret_key: found.secret_access_key,
            token: found.session_token,
        }))
    }
}

#[cfg(test)]
mod tests;
