//! The IAM login of Amazon MSK, with the JAAS options of `aws-msk-iam-auth`.

mod presign;

use reqsign_aws_v4 as aws;
use reqsign_core::Context;
use reqsign_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use towpath_aws_credentials::DefaultChain;
use towpath_connect::SettingError;

use crate::aws::lookup::{Lookup, Role};
use crate::options::{Options, invalid_option};
use crate::{LoginError, Source, Token};

pub(crate) use crate::aws::lookup::region_in;
pub(crate) use presign::token;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Msk {
    profile: Option<String>,
    role: Option<Role>,
    /// The region in the names of the bootstrap servers.
    broker_region: Option<String>,
    /// Whether `broker_region` takes precedence over the worker's region, as it does for `AWS_MSK_IAM`.
    prefers_broker_region: bool,
}

/// Which credentials a login uses. Like the Java library, a login falls back to the default chain if its profile or
/// role is unusable. Once chosen, the identity never changes, because brokers reject a re-authentication as another
/// principal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Identity {
    #[default]
    Undecided,
    Configured,
    DefaultChain,
}

pub(crate) fn read(options: &mut Options<'_>, prefers_broker_region: bool) -> Result<Source, SettingError> {
    const FIPS: &str = "awsShouldUseFips";
    if options.option(FIPS).as_deref() == Some("true") {
        let rest = "is not supported: remove it, and set `AWS_ENDPOINT_URL_STS` to the FIPS endpoint";
        return Err(invalid_option(FIPS, rest));
    }

    let profile = options.option("awsProfileName");
    let role = options.option("awsRoleArn").map(|arn| {
        let key = options.option("awsRoleAccessKeyId");
        Role {
            arn,
            session_name: options
                .option("awsRoleSessionName")
                .unwrap_or_else(|| "aws-msk-iam-auth".to_owned()),
            session_seconds: None,
            external_id: options.option("awsRoleExternalId"),
            sts_region: options
                .option("awsStsRegion")
                .filter(|region| region != "aws-global"),
            key: key.and_then(|id| Some((id, options.option("awsRoleSecretAccessKey")?))),
            session_token: options.option("awsRoleSessionToken"),
        }
    });

    if profile.is_some() && role.is_some() {
        let rest = "is used only if the profile of `awsProfileName` has no credentials";
        options.warn(invalid_option("awsRoleArn", rest));
    }
    Ok(Source::Msk(Msk {
        profile,
        role,
        broker_region: options.setting("bootstrap.servers").and_then(region_in),
        prefers_broker_region,
    }))
}

impl Msk {
    pub(crate) async fn fetch(
        &self,
        environment: &Context,
        identity: &mut Identity,
    ) -> Result<Token, LoginError> {
        let lookup = Lookup::new(environment);
        let region = match self.broker_region.clone() {
            Some(region) if self.prefers_broker_region => region,
            fallback => lookup.region().await.or_else(|error| fallback.ok_or(error))?,
        };
        let credential = self.credential(&lookup, identity).await?;
        Ok(token(&credential, &region, Timestamp::now()))
    }

    async fn credential(
        &self,
        lookup: &Lookup,
        identity: &mut Identity,
    ) -> Result<aws::Credential, LoginError> {
        let mut rejected = None;
        if *identity != Identity::DefaultChain {
            match self.configured_credentials(lookup).await {
                Some(Ok(credential)) => {
                    *identity = Identity::Configured;
                    return Ok(credential);
                }
                Some(Err(error)) if error.is_transient || *identity == Identity::Configured => {
                    return Err(error);
                }
                Some(Err(error)) => rejected = Some(error),
                None => {}
            }
        }

        let found = lookup.find("the default chain", DefaultChain::default()).await;
        let credential = found.map_err(|error| rejected.clone().unwrap_or(error))?;
        if let Some(error) = rejected {
            tracing::warn!(%error, "the MSK login uses the worker's default AWS credentials instead");
        }
        *identity = Identity::DefaultChain;
        Ok(credential)
    }

    /// Returns the credentials of the profile or the role, or `None` if neither is configured.
    async fn configured_credentials(&self, lookup: &Lookup) -> Option<Result<aws::Credential, LoginError>> {
        if let Some(name) = &self.profile {
            let chain = aws::DefaultCredentialProvider::builder().with_profile(name);
            let provider = chain.no_env().no_web_identity().no_ecs().no_imds().build();
            let found = lookup.find("`awsProfileName`", provider).await;
            if self.role.is_none() || !found.as_ref().is_err_and(|error| !error.is_transient) {
                return Some(found);
            }
        }
        let provider = self.role.as_ref()?.provider(lookup);
        Some(lookup.find("`awsRoleArn`", provider).await)
    }
}
