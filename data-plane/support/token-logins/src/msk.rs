//! The IAM login of Amazon MSK, with the JAAS options of `aws-msk-iam-auth`.

mod presign;
mod transport;

use reqsign_aws_v4 as aws;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, ProvideCredential, Signer};
use serde::{Deserialize, Serialize};
use towpath_aws_credentials::{DefaultChain, LocalSystem};
use towpath_connect::error::Chain;

use crate::options::{Finding, Options};
use crate::{LoginError, Source, Token};
use transport::Transport;

pub(crate) use presign::{region_in, token};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Msk {
    profile: Option<String>,
    role: Option<Role>,
    /// The region in the names of the bootstrap servers.
    broker_region: Option<String>,
    /// Whether `broker_region` takes precedence over the worker's region, as it does for `AWS_MSK_IAM`.
    prefers_broker_region: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Role {
    arn: String,
    session_name: String,
    external_id: Option<String>,
    sts_region: Option<String>,
    /// The access key ID and the secret that assume the role, instead of the default chain.
    key: Option<(String, String)>,
    session_token: Option<String>,
}

/// Which credentials a login uses. Like the Java library, it falls back to the default chain if its profile or role is
/// unusable. The first choice is final, because brokers reject a re-authentication as another principal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Identity {
    #[default]
    Undecided,
    Configured,
    DefaultChain,
}

pub(crate) fn read(options: &mut Options<'_>, prefers_broker_region: bool) -> Result<Source, Finding> {
    const FIPS: &str = "awsShouldUseFips";
    if options.option(FIPS).as_deref() == Some("true") {
        let rest = "is not supported: remove it, and set `AWS_ENDPOINT_URL_STS` to the FIPS endpoint";
        return Err(Finding::option(FIPS, rest));
    }
    let profile = options.option("awsProfileName");
    let role = options.option("awsRoleArn").map(|arn| {
        let key = options.option("awsRoleAccessKeyId");
        Role {
            arn,
            session_name: options
                .option("awsRoleSessionName")
                .unwrap_or_else(|| "aws-msk-iam-auth".to_owned()),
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
        options.warn(Finding::option("awsRoleArn", rest));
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
        let transport = Transport::new(environment);
        let context = environment
            .clone()
            .with_file_read(LocalSystem)
            .with_command_execute(LocalSystem)
            .with_http_send(transport.clone());
        let region = self.region(&context, &transport).await?;
        let lookup = Lookup { context, transport };
        let credential = self.credential(&lookup, identity).await?;
        Ok(token(&credential, &region, Timestamp::now()))
    }

    async fn region(&self, context: &Context, transport: &Transport) -> Result<String, LoginError> {
        if let Some(region) = self.broker_region.clone().filter(|_| self.prefers_broker_region) {
            return Ok(region);
        }
        let config = aws::SharedConfig::new().with_imds(aws::IMDSv2RegionProvider::new());
        let found = config.resolve_region(context).await;
        let is_transient = found.is_err();
        transport.take_failure();
        let region = found.ok().flatten().or_else(|| self.broker_region.clone());
        region.ok_or_else(|| LoginError::new("found no AWS region; set `AWS_REGION`", is_transient))
    }

    async fn credential(
        &self,
        lookup: &Lookup,
        identity: &mut Identity,
    ) -> Result<aws::Credential, LoginError> {
        let mut rejected = None;
        if *identity != Identity::DefaultChain {
            match self.configured(lookup).await {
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
    async fn configured(&self, lookup: &Lookup) -> Option<Result<aws::Credential, LoginError>> {
        if let Some(name) = &self.profile {
            let chain = aws::DefaultCredentialProvider::builder().with_profile(name);
            let provider = chain.no_env().no_web_identity().no_ecs().no_imds().build();
            let found = lookup.find("`awsProfileName`", provider).await;
            if self.role.is_none() || !found.as_ref().is_err_and(|error| !error.is_transient) {
                return Some(found);
            }
        }
        let provider = self.role.as_ref()?.provider(&lookup.context);
        Some(lookup.find("`awsRoleArn`", provider).await)
    }
}

impl Role {
    fn provider(&self, context: &Context) -> aws::AssumeRoleCredentialProvider {
        // Requests to the global STS endpoint are signed for us-east-1.
        let signer = aws::RequestSigner::new("sts", self.sts_region.as_deref().unwrap_or("us-east-1"));
        let signer = match &self.key {
            Some((id, secret)) => {
                let mut key = aws::StaticCredentialProvider::new(id, secret);
                if let Some(token) = &self.session_token {
                    key = key.with_session_token(token);
                }
                Signer::new(context.clone(), key, signer)
            }
            None => Signer::new(context.clone(), DefaultChain::default(), signer),
        };
        let mut provider = aws::AssumeRoleCredentialProvider::new(self.arn.clone(), signer)
            .with_role_session_name(self.session_name.clone());
        if let Some(region) = &self.sts_region {
            provider = provider.with_region(region.clone()).with_regional_sts_endpoint();
        }
        if let Some(id) = &self.external_id {
            provider = provider.with_external_id(id.clone());
        }
        provider
    }
}

/// Runs credential providers. `context` sends its requests through `transport`.
struct Lookup {
    context: Context,
    transport: Transport,
}

impl Lookup {
    /// `source` names the provider in errors.
    async fn find(
        &self,
        source: &str,
        provider: impl ProvideCredential<Credential = aws::Credential>,
    ) -> Result<aws::Credential, LoginError> {
        let found = provider.provide_credential(&self.context).await;
        let cause = match (found, self.transport.take_failure()) {
            // A chain skips a provider whose service is down, and the next provider may have another identity.
            (Ok(Some(_)), Some(failure)) if failure.is_transient => failure,
            (Ok(Some(credential)), _) => return Ok(credential),
            (_, Some(failure)) => failure,
            (Ok(None), None) => LoginError::permanent("none are configured"),
            (Err(cause), None) => LoginError::permanent(Chain(&cause).to_string()),
        };
        let message = format!("got no AWS credentials from {source}: {cause}");
        Err(LoginError::new(message, cause.is_transient))
    }
}
