//! Starts, resumes and ends the sessions of the web UI, for single sign-on (SSO), passwords and static tokens.

use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use towpath_transport::unix_seconds;

use super::access_file::Access;
use super::cookie::{Cookies, Identity, NewSession};
use super::denial::Denial;
use super::login::account_user;
use super::oidc::{Authorization, Callback, Oidc};
use super::permit::Permit;
use super::roles::User;

#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("{0} is not enabled: add `{1}` to the access file")]
    Disabled(&'static str, &'static str),
    #[error("A session needs the `password` or `token` of a user in the access file, or single sign-on")]
    UnsupportedLogin,
    #[error(
        "Single sign-on is not configured for this address: open {0}, or add this address to `oidc.sso.redirect_url`"
    )]
    UnknownRedirect(String),
    #[error("The login took too long: log in again")]
    ExpiredAttempt,
    #[error(
        "The login was not started with this node's session key: log in again. If this repeats, check that all nodes have the same `sessions.key_file`"
    )]
    UnknownAttempt,
    #[error("The identity provider cannot be used: {0}")]
    Provider(String),
    #[error("The identity provider rejected the login: {0}")]
    Rejected(String),
    #[error("The ID token is not accepted: {0}")]
    IdToken(&'static str),
    #[error("User \"{user}\" has no role: {cause}")]
    NoRole { user: String, cause: String },
    #[error("The user's name and groups do not fit into a cookie: list fewer of the groups in `oidc.groups`")]
    TooLarge,
    #[error("Too many logins are in progress: try again")]
    Busy,
    #[error(transparent)]
    Denied(Denial),
}

/// The session operations of one request.
pub(crate) struct BrowserLogin<'a> {
    permit: &'a Permit,
    /// `None` without an access file.
    access: Option<Arc<Access>>,
}

impl SessionError {
    /// Never 401, because a browser may respond to that with its own password dialog.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Disabled(..) => StatusCode::NOT_FOUND,
            Self::UnsupportedLogin
            | Self::UnknownRedirect(_)
            | Self::ExpiredAttempt
            | Self::UnknownAttempt
            | Self::TooLarge => StatusCode::BAD_REQUEST,
            Self::Rejected(_) | Self::IdToken(_) | Self::NoRole { .. } => StatusCode::FORBIDDEN,
            Self::Provider(_) => StatusCode::BAD_GATEWAY,
            Self::Busy | Self::Denied(Denial::Unchecked(_)) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Denied(_) => StatusCode::FORBIDDEN,
        }
    }
}

impl From<Denial> for SessionError {
    fn from(denial: Denial) -> Self {
        if let Denial::Token(problem) = denial {
            Self::IdToken(problem)
        } else {
            Self::Denied(denial)
        }
    }
}

impl<'a> BrowserLogin<'a> {
    pub(crate) fn new(permit: &'a Permit) -> Self {
        let access = permit.logins.as_ref().map(|logins| logins.access());
        Self { permit, access }
    }

    pub(crate) fn has_sessions(&self) -> bool {
        self.cookies().is_ok()
    }

    pub(crate) fn has_sso(&self) -> bool {
        self.oidc().and_then(Oidc::sso).is_ok()
    }

    /// Creates a session for the password or static token with which the request was authenticated.
    pub(crate) fn create_session(&self) -> Result<NewSession, SessionError> {
        let cookies = self.cookies()?;
        let identity = self.permit.user.as_ref().and_then(|user| {
            Some(Identity {
                user: user.name.clone(),
                fingerprint: user.fingerprint.clone()?,
                groups: None,
            })
        });
        let identity = identity.ok_or(SessionError::UnsupportedLogin)?;
        cookies
            .issue(identity, unix_seconds())
            .ok_or(SessionError::TooLarge)
    }

    /// Returns the `Set-Cookie` value that deletes the session's cookie.
    pub(crate) fn cookie_removal(&self) -> Result<String, SessionError> {
        Ok(self.cookies()?.removal())
    }

    pub(crate) async fn start_sso(&self, redirect_url: &str) -> Result<Authorization, SessionError> {
        let (sso, key) = (self.oidc()?.sso()?, self.cookies()?.key());
        sso.authorize(&key, redirect_url, unix_seconds()).await
    }

    pub(crate) async fn finish_sso(&self, callback: &Callback) -> Result<NewSession, SessionError> {
        let (oidc, cookies) = (self.oidc()?, self.cookies()?);
        let identity = oidc.log_in(&cookies.key(), callback).await;
        if let Ok(Identity { user, .. })
        | Err(SessionError::NoRole { user, .. } | SessionError::Denied(Denial::GroupOverage { user })) =
            &identity
        {
            self.permit.note_sso_user(user.clone());
        }
        let identity = identity?;
        cookies
            .issue(identity, unix_seconds())
            .ok_or(SessionError::TooLarge)
    }

    fn cookies(&self) -> Result<&Cookies, SessionError> {
        let cookies = self.access.as_ref().and_then(|access| access.cookies.as_ref());
        cookies.ok_or(SessionError::Disabled("Staying logged in", "sessions"))
    }

    fn oidc(&self) -> Result<&Oidc, SessionError> {
        let oidc = self.access.as_ref().and_then(|access| access.oidc.as_ref());
        oidc.ok_or(SessionError::Disabled("Single sign-on", "oidc.sso"))
    }
}

/// Authenticates a request by its session, with the roles that the access file grants now.
pub(super) fn resume(access: &Access, headers: &HeaderMap) -> Result<User, Denial> {
    let cookies = access.cookies.as_ref().ok_or(Denial::SessionEnded)?;
    let identity = cookies.verify(headers, unix_seconds())?;
    let user = if identity.groups.is_some() {
        access.oidc.as_ref().and_then(|oidc| oidc.resume(&identity))
    } else {
        resume_account(access, &identity)
    };
    user.ok_or(Denial::SessionEnded)
}

fn resume_account(access: &Access, identity: &Identity) -> Option<User> {
    let users = ["password", "token"].map(|login| account_user(access, &identity.user, login));
    let mut users = users.into_iter().flatten();
    let user = users.find(|user| user.fingerprint.as_ref() == Some(&identity.fingerprint))?;
    // Without a fingerprint, the session cannot be exchanged for a new one that expires later.
    Some(User {
        fingerprint: None,
        ..user
    })
}
