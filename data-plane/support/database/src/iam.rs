//! IAM database authentication for Amazon RDS and Aurora: each connection sends a newly signed token as its password.
//! The property names are those of the AWS Advanced JDBC Wrapper, MariaDB's driver and Debezium.

use std::time::Duration;

use towpath_connect::{Password, hosts};
use towpath_token_logins::aws::{self, Identity, IdentityError, Timestamp};

use crate::properties::{Properties, PropertyError};
use crate::tls::TlsMode;

pub use towpath_token_logins::LoginError as TokenError;

/// The pauses after rejected tokens. They are short, because a validation waits for them too.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
const PLUGINS: &str = "wrapperPlugins";
/// The properties that enable IAM authentication, each with the value that enables it.
const SWITCHES: [(&str, &str); 3] = [
    (PLUGINS, "iam"),
    ("credentialType", "AWS-IAM"),
    (
        "connection.factory.class",
        "io.debezium.connector.postgresql.connection.PostgresAwsIamConnectionFactory",
    ),
];

/// Where and as whom a client logs in.
#[derive(Clone, Copy, Debug)]
pub struct Account<'a> {
    pub hosts: &'a [(&'a str, u16)],
    pub user: Option<&'a str>,
    /// A password takes precedence over the IAM properties.
    pub has_password: bool,
}

/// Signs tokens for one user of one database server.
#[derive(Clone, Debug)]
pub struct IamLogin {
    identity: Identity,
    /// The `HOST:PORT` by which RDS knows the server.
    endpoint: String,
    user: String,
}

impl IamLogin {
    /// Returns the login if the properties ask for one, and removes the properties that it uses.
    pub fn take(properties: &mut Properties, account: Account<'_>) -> Result<Option<Self>, PropertyError> {
        let switch = SWITCHES.into_iter().find(|(name, on)| {
            let mut values = properties.get(name).unwrap_or_default().split(',');
            values.any(|value| value.trim().eq_ignore_ascii_case(on))
        });
        let Some((switch, _)) = switch.filter(|_| !account.has_password) else {
            return Ok(None);
        };

        let mut take =
            |name: &str| Some(properties.take(name)?.trim().to_owned()).filter(|value| !value.is_empty());
        let settings = aws::Settings {
            region: take("iamRegion").or_else(|| take("region")),
            access_key_id: take("accessKeyId"),
            secret_access_key: take("secretKey").map(Password::new),
            role_arn: take("iamRoleArn"),
            external_id: take("iamExternalId").map(Password::new),
            ..aws::Settings::default()
        };
        let signed_host = take("iamHost");
        let signed_port = take("iamDefaultPort");

        if take(switch).is_some_and(|list| list.contains(',')) {
            return Err(PropertyError::new(
                switch,
                "lists plugins that need the Java connector; keep only `iam`",
            ));
        }
        // Reject `awsProfile`, because ignoring it would log in with another identity.
        if take("awsProfile").is_some() {
            return Err(PropertyError::new(
                "awsProfile",
                "is not supported; use `iamRoleArn`, or set `AWS_PROFILE` for the worker",
            ));
        }

        let (&[(host, port)], Some(user)) = (account.hosts, account.user) else {
            return Err(PropertyError::new(
                switch,
                "turns on IAM authentication, which needs a user name and exactly one host",
            ));
        };
        let host = signed_host.as_deref().unwrap_or(host);
        let port = signed_port.map_or(Ok(port), |text| text.parse::<u16>());
        let port = port.map_err(|_| PropertyError::new("iamDefaultPort", "must be a port number"))?;
        // Check the signed endpoint against the allowlist too, because the server that receives a token could use it at
        // that endpoint.
        hosts::check(Some(host), Some(port)).map_err(|error| PropertyError::new("iamHost", error))?;

        let identity = Identity::new(settings, host).map_err(|error| match error {
            IdentityError::Region => PropertyError::new("iamRegion", error),
            IdentityError::IncompleteKey => {
                PropertyError::new("accessKeyId", "and `secretKey` must be set together")
            }
            IdentityError::Forbidden(_) => PropertyError::new(switch, error),
        })?;
        Ok(Some(Self {
            identity,
            endpoint: format!("{host}:{port}"),
            user: user.to_owned(),
        }))
    }

    /// Returns a TLS mode that never sends a token unencrypted. `property` is the name of the property that set the
    /// `configured` mode.
    pub fn tls_mode(configured: TlsMode, property: &'static str) -> Result<TlsMode, PropertyError> {
        match configured {
            TlsMode::Off => Err(PropertyError::new(
                property,
                "must turn TLS on, because IAM tokens are only sent encrypted; set it to `verify-full`, or \
                 `verify_identity` for MySQL",
            )),
            TlsMode::Prefer => Ok(TlsMode::Require),
            TlsMode::Require | TlsMode::VerifyAuthority | TlsMode::VerifyHost => Ok(configured),
        }
    }

    /// Signs the password for one new connection.
    pub async fn token(&self) -> Result<Password, TokenError> {
        let region = self.identity.region().await?;
        let credential = self.identity.credential().await?;
        let token = aws::rds_token(&credential, region, Timestamp::now(), &self.endpoint, &self.user);
        Ok(Password::new(token))
    }

    /// The advice for a rejected login. RDS does not tell the client the reason.
    pub fn rejection_advice(&self) -> String {
        let Self { endpoint, user, .. } = self;
        format!(
            "the IAM token of user \"{user}\" was rejected; check that the AWS credentials are valid and allow \
             `rds-db:connect`, that IAM authentication is enabled for the database and the user, and that `{endpoint}` \
             is the RDS endpoint (otherwise set `iamHost`, `iamDefaultPort` and `iamRegion`)"
        )
    }
}

/// Repeats a rejected IAM login with new credentials, because an overloaded RDS also rejects valid tokens. A login with a
/// password is attempted once.
pub async fn retry_rejected<T, E, F: Future<Output = Result<T, E>>>(
    iam: Option<&IamLogin>,
    is_rejection: fn(&E) -> bool,
    log_in: impl Fn() -> F,
) -> Result<T, E> {
    if let Some(iam) = iam {
        for pause in RETRY_PAUSES {
            match Box::pin(log_in()).await {
                Err(error) if is_rejection(&error) => {}
                outcome => return outcome,
            }
            tracing::warn!(endpoint = %iam.endpoint, "the IAM login was rejected; retrying with a new token");
            iam.identity.discard_credential().await;
            tokio::time::sleep(pause).await;
        }
    }
    Box::pin(log_in()).await
}

/// Explains why a property or key that can turn IAM authentication on has no effect. `None` for other names.
pub fn unused_reason(name: &str) -> Option<String> {
    let (switch, on) = SWITCHES.into_iter().find(|(switch, _)| name.ends_with(switch))?;
    Some(format!(
        "`{switch}` is ignored unless it is `{on}` and no password is set"
    ))
}

#[cfg(test)]
mod tests;
