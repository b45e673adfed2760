//! Chooses between a password and RDS IAM tokens.

use towpath_connect::Password;
use towpath_database::iam::{Account, IamLogin, retry_rejected};
use towpath_database::properties::{Properties, PropertyError};
use towpath_database::tls::TlsSettings;

use super::Connection;
use crate::error::{DbError, access_denied};
use crate::url::JdbcUrl;

pub(super) fn take_iam(
    properties: &mut Properties,
    url: &JdbcUrl,
    user: Option<&str>,
    password: Option<&Password>,
) -> Result<Option<IamLogin>, PropertyError> {
    let hosts: Vec<_> = url
        .hosts
        .iter()
        .map(|host| (host.name.as_str(), host.port))
        .collect();
    let account = Account {
        hosts: &hosts,
        user,
        // Ignore the password with the AWS wrapper, as the wrapper itself does. Its users often set a placeholder.
        has_password: !url.is_wrapped && password.is_some_and(|password| !password.expose().is_empty()),
    };

    match IamLogin::take(properties, account)? {
        None if url.is_wrapped => Err(PropertyError {
            property: None,
            message: "the native connector supports `jdbc:aws-wrapper:` only with `wrapperPlugins=iam`; to log in with a \
                      password, remove `aws-wrapper:` from `connection.url`"
                .to_owned(),
        }),
        login => Ok(login),
    }
}

impl Connection {
    pub fn iam(&self) -> Result<Option<&IamLogin>, PropertyError> {
        self.iam.as_ref().map(Option::as_ref).map_err(Clone::clone)
    }

    /// Returns `tls`, changed to require TLS if the login sends IAM tokens. `property` names the property that sets the
    /// TLS mode.
    pub(crate) fn secured(
        &self,
        mut tls: TlsSettings,
        property: &'static str,
    ) -> Result<TlsSettings, DbError> {
        if self.iam()?.is_some() {
            tls.mode = IamLogin::tls_mode(tls.mode, property)?;
        }
        Ok(tls)
    }

    /// Returns the password or a new token, for one new connection.
    pub(crate) async fn login_password(&self) -> Result<Option<Password>, DbError> {
        match self.iam()? {
            Some(iam) => Box::pin(iam.token()).await.map(Some).map_err(DbError::Token),
            None => Ok(self.password.clone()),
        }
    }

    /// Calls `open`, and calls it again if the server refuses an IAM login.
    pub(crate) async fn log_in<T, F>(&self, open: impl Fn() -> F) -> Result<T, DbError>
    where
        F: Future<Output = Result<T, DbError>>,
    {
        retry_rejected(
            self.iam()?,
            |error: &DbError| matches!(error, DbError::Refused { .. } | DbError::Login { .. }),
            open,
        )
        .await
    }

    /// The advice for a login that the server rejected.
    pub(crate) fn rejection_advice(&self) -> String {
        match &self.iam {
            Ok(Some(iam)) => iam.rejection_advice(),
            _ => access_denied(self.user.as_deref()),
        }
    }
}
