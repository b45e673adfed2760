//! Starts and ends the sessions of the web UI, for single sign-on (SSO), passwords and static tokens.

use std::sync::Arc;

use towpath_transport::unix_seconds;

use super::access_file::Access;
use super::cookie::{Cookies, Identity, NewSession};
use super::denial::Denial;
use super::oidc::{Authorization, Callback, Oidc};
use super::permit::Permit;
use super::session_error::SessionError;

/// The session operations of one request.
pub(crate) struct BrowserLogin<'a> {
    permit: &'a Permit,
    /// `None` without an access file.
    access: Option<Arc<Access>>,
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
        let sso = self.oidc()?.sso()?;
        let key = self.cookies()?.key();
        sso.authorize(&key, redirect_url, unix_seconds()).await
    }

    pub(crate) async fn finish_sso(&self, callback: &Callback) -> Result<NewSession, SessionError> {
        let oidc = self.oidc()?;
        let cookies = self.cookies()?;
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
