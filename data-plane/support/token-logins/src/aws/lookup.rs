//! Looks up AWS credentials and regions, with errors that name the service that failed.

use reqsign_aws_v4 as aws;
use reqsign_core::{Context, ProvideCredential, Signer};
use serde::{Deserialize, Serialize};
use towpath_aws_credentials::DefaultChain;
use towpath_connect::error::Chain;

use super::transport::Transport;
use crate::LoginError;

const AREAS: [&str; 11] = ["af", "ap", "ca", "cn", "eu", "eusc", "il", "me", "mx", "sa", "us"];
const DIRECTIONS: [&str; 5] = ["central", "east", "north", "south", "west"];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Role {
    pub(crate) arn: String,
    pub(crate) session_name: String,
    pub(crate) session_seconds: Option<u32>,
    pub(crate) external_id: Option<String>,
    pub(crate) sts_region: Option<String>,
    /// The access key ID and secret with which the role is assumed, instead of the default credential chain.
    pub(crate) key: Option<(String, String)>,
    pub(crate) session_token: Option<String>,
}

impl Role {
    pub(crate) fn provider(&self, lookup: &Lookup) -> aws::AssumeRoleCredentialProvider {
        let context = &lookup.context;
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
        if let Some(seconds) = self.session_seconds {
            provider = provider.with_duration_seconds(seconds);
        }
        if let Some(id) = &self.external_id {
            provider = provider.with_external_id(id.clone());
        }
        provider
    }
}

/// Runs credential providers. `context` sends its requests through `transport`.
pub(crate) struct Lookup {
    context: Context,
    transport: Transport,
}

impl Lookup {
    /// Creates a lookup. `environment` supplies the variables and the home directory.
    pub(crate) fn new(environment: &Context) -> Self {
        let transport = Transport::new(environment);
        let context = towpath_aws_credentials::context(environment.clone(), transport.clone());
        Self { context, transport }
    }

    /// Returns the worker's region.
    pub(crate) async fn region(&self) -> Result<String, LoginError> {
        let config = aws::SharedConfig::new().with_imds(aws::IMDSv2RegionProvider::new());
        let found = config.resolve_region(&self.context).await;
        let is_transient = found.is_err();
        self.transport.take_failure();
        let region = found.ok().flatten();
        region.ok_or_else(|| LoginError::new("found no AWS region; set `AWS_REGION`", is_transient))
    }

    /// Returns the credentials from `provider`. `source` names the provider in errors.
    pub(crate) async fn find(
        &self,
        source: &str,
        provider: impl ProvideCredential<Credential = aws::Credential>,
    ) -> Result<aws::Credential, LoginError> {
        let found = provider.provide_credential(&self.context).await;
        let cause = match (found, self.transport.take_failure()) {
            (Ok(Some(credential)), _) => return Ok(credential),
            (_, Some(failure)) => failure,
            (Ok(None), None) => LoginError::permanent("none are configured"),
            (Err(cause), None) => LoginError::permanent(Chain(&cause).to_string()),
        };
        let message = format!("got no AWS credentials from {source}: {cause}");
        Err(LoginError::new(message, cause.is_transient))
    }
}

/// Finds a region such as `eu-west-1` or `us-gov-east-1` in the first host name that has one.
pub(crate) fn region_in(servers: &str) -> Option<String> {
    let is_region = |words: &&[&str]| match words {
        [area, .., direction, number] => {
            AREAS.contains(area)
                && DIRECTIONS.iter().any(|start| direction.starts_with(start))
                && number.parse::<u8>().is_ok()
        }
        _ => false,
    };
    // Search from the right, because the labels on the left contain the cluster's name.
    let mut labels = servers
        .split(',')
        .flat_map(|server| server.trim().rsplit(['.', ':']));
    labels.find_map(|label| {
        let words: Vec<_> = label.split('-').collect();
        let region = words.windows(3).chain(words.windows(4)).find(is_region)?;
        Some(region.join("-"))
    })
}
