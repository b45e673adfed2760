//! The reasons for which a web UI login fails, and their HTTP statuses.

use http::StatusCode;

use super::denial::Denial;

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

impl SessionError {
    /// Returns the HTTP status. It is never 401, because a browser may respond to that with its own password dialog.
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
