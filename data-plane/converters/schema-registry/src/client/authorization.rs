//! Builds the `Authorization` header.

use reqwest::header::HeaderValue;
use towpath_connect::Password;
use towpath_http_client::oauth::TokenError;
use url::Url;

use super::RegistryError;
use crate::settings::Login;

impl Login {
    /// Returns the header for a request to the URL at index `url`.
    pub(super) async fn header(
        &self,
        url: usize,
        http: &reqwest::Client,
    ) -> Result<Option<HeaderValue>, RegistryError> {
        match self {
            Self::Urls(users) => users.get(url).and_then(Option::as_ref).map(sensitive).transpose(),
            Self::Fixed(header) => sensitive(header).map(Some),
            Self::OAuth(oauth) if let Some(kafka) = &oauth.kafka => match kafka.tokens().token().await {
                Ok(token) => sensitive(&Password::new(format!("Bearer {}", token.value.expose()))).map(Some),
                Err(error) if error.is_transient => Err(RegistryError::Unavailable {
                    address: "login".to_owned(),
                    problem: format!("failed: {error}"),
                    source: None,
                }),
                Err(error) => Err(RegistryError::Unusable(format!("login failed: {error}"))),
            },
            Self::OAuth(oauth) => match oauth.tokens.token(http).await {
                Ok(token) => Ok(Some(token.header)),
                Err(error) => Err(login_error(&oauth.tokens.request().url, error)),
            },
        }
    }

    /// Whether a rejected token can be replaced with a new one.
    pub(super) fn is_renewable(&self) -> bool {
        matches!(self, Self::OAuth(_))
    }

    /// Discards the cached token after the registry rejects it.
    pub(super) async fn forget_token(&self) {
        if let Self::OAuth(oauth) = self {
            match &oauth.kafka {
                Some(kafka) => kafka.tokens().refresh().await,
                None => oauth.tokens.invalidate().await,
            }
        }
    }
}

fn sensitive(header: &Password) -> Result<HeaderValue, RegistryError> {
    let mut value = HeaderValue::from_str(header.expose()).map_err(|_| {
        RegistryError::Unusable("login failed: the token contains invalid characters".to_owned())
    })?;
    value.set_sensitive(true);
    Ok(value)
}

fn login_error(endpoint: &Url, error: TokenError) -> RegistryError {
    match error {
        TokenError::NoResponse(cause) => RegistryError::from_reqwest(endpoint, cause),
        TokenError::Refused { status, body } => match RegistryError::from_response(endpoint, status, &body) {
            RegistryError::Refused { detail, .. } => {
                RegistryError::Unusable(format!("login failed: {endpoint} responded with {detail}"))
            }
            unavailable => unavailable,
        },
        TokenError::NoToken => RegistryError::Unusable(format!("login failed: {endpoint} returned no token")),
    }
}
