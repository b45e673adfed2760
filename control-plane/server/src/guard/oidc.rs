//! OpenID Connect: validates the claims of bearer tokens and of single sign-on logins, and maps their groups to roles.

mod client;
mod discovery;
mod key_set;
mod sso;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use towpath_transport::unix_seconds;
use towpath_types::SettingError;

use self::key_set::KeySet;
use self::sso::{Sso, SsoSettings, Tokens};
use super::cookie::{Identity, SessionKey};
use super::denial::Denial;
use super::jwt::{Jwt, MAX_TOKEN_BYTES};
use super::roles::{Grant, User};
use super::session_error::SessionError;

pub(crate) use sso::{Authorization, Callback};

const CLOCK_SKEW_SECONDS: f64 = 30.0;
/// How many groups or claims an error message lists.
const MAX_LISTED: usize = 30;
/// Values of `typ`, in the header or the claims, and of `token_use` that mark an ID token.
const ID_TOKEN_TYPES: [&str; 2] = ["id", "id_token+jwt"];
/// Token types other than access and ID tokens that a provider signs with the same keys.
const OTHER_TOKEN_TYPES: [&str; 5] = ["refresh", "offline", "logout", "logout+jwt", "secevent+jwt"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OidcSettings {
    issuer: OneOrMore,
    /// `None` if only single sign-on is used, and no bearer tokens.
    audience: Option<OneOrMore>,
    jwks_url: String,
    ca_file: Option<PathBuf>,
    user_claim: Option<OneOrMore>,
    groups_claim: Option<OneOrMore>,
    #[serde(default)]
    accept_id_tokens: bool,
    groups: BTreeMap<String, Vec<Grant>>,
    sso: Option<SsoSettings>,
}

impl OidcSettings {
    /// Returns the settings without those that name a file.
    pub(super) fn without_files(mut self) -> Self {
        self.ca_file = None;
        if let Some(sso) = &mut self.sso {
            sso.client_secret_file = None;
        }
        self
    }

    pub(super) fn has_sso(&self) -> bool {
        self.sso.is_some()
    }
}

/// A setting that is a string or a list of strings.
#[derive(Deserialize)]
#[serde(try_from = "yaml_serde::Value")]
struct OneOrMore(Vec<String>);

impl TryFrom<yaml_serde::Value> for OneOrMore {
    type Error = &'static str;

    fn try_from(value: yaml_serde::Value) -> Result<Self, Self::Error> {
        let text = |item: &yaml_serde::Value| match item {
            // Some providers have numeric client ids.
            yaml_serde::Value::Number(number) => Some(number.to_string()),
            other => other.as_str().map(str::to_owned),
        };
        let items = value
            .as_sequence()
            .map_or(std::slice::from_ref(&value), Vec::as_slice);
        let texts: Option<Vec<String>> = items.iter().map(text).collect();
        let texts = texts.filter(|texts| !texts.is_empty());
        texts.map(Self).ok_or(
            "`issuer`, `audience`, `user_claim`, `groups_claim`, `redirect_url` and `scopes` must each be a text or a list of at least one text",
        )
    }
}

impl OneOrMore {
    fn contains(&self, text: &str) -> bool {
        self.0.iter().any(|known| known == text)
    }
}

pub(super) struct Oidc {
    settings: OidcSettings,
    keys: KeySet,
    sso: Option<Sso>,
}

impl Oidc {
    /// Creates the token verifier. Does not fetch the keys yet, because a node must be able to start while the provider
    /// is down.
    pub(super) fn new(settings: OidcSettings, folder: &Path) -> Result<Self, SettingError> {
        let ca_file = settings.ca_file.as_ref().map(|file| folder.join(file));
        if settings.audience.is_none() && settings.sso.is_none() {
            return Err(SettingError::new(
                "oidc",
                "needs `audience` for bearer tokens, or `sso` for single sign-on",
            ));
        }
        let keys = KeySet::new(&settings.jwks_url, ca_file.clone())?;
        let sso = settings.sso.as_ref();
        let sso = sso
            .map(|sso| Sso::new(sso, &settings.issuer.0[0], ca_file, folder))
            .transpose()?;
        Ok(Self { settings, keys, sso })
    }

    pub(super) fn sso(&self) -> Result<&Sso, SessionError> {
        self.sso
            .as_ref()
            .ok_or(SessionError::Disabled("Single sign-on", "oidc.sso"))
    }

    /// Finishes a single sign-on login: redeems the code and verifies the ID token.
    pub(super) async fn log_in(
        &self,
        key: &SessionKey,
        callback: &Callback,
    ) -> Result<Identity, SessionError> {
        let sso = self.sso()?;
        let tokens = sso.redeem(key, callback, unix_seconds()).await?;
        let identity = async {
            let claims = self.verify_id_token(&tokens.id).await?;
            sso.check_recipient(&claims, key, callback)?;
            self.identity(sso, &tokens, claims).await
        };
        // Logging here is safe: only the provider's users get this far, so anonymous clients cannot flood the log.
        let log = |error: &SessionError| tracing::warn!(%error, "a single sign-on login failed");
        identity.await.inspect_err(log)
    }

    async fn verify_id_token(&self, token: &str) -> Result<Value, SessionError> {
        let jwt = Jwt::parse(token).ok_or(SessionError::IdToken("it is not a signed JWT"))?;
        let claims = self.keys.verify(&jwt).await?;
        self.check_issuer(&claims)?;
        // The provider has only just issued the token, so a time error points to a wrong clock.
        check_time(&claims).map_err(|_| {
            SessionError::IdToken(
                "it has expired or is not valid yet; check the clocks of the node and the identity provider",
            )
        })?;
        Ok(claims)
    }

    /// Builds the identity from the claims of an ID token, and from the UserInfo endpoint if those grant no role.
    async fn identity(
        &self,
        sso: &Sso,
        tokens: &Tokens,
        mut claims: Value,
    ) -> Result<Identity, SessionError> {
        let has_role = |claims: &Value| !self.grants(&self.groups(claims)).is_empty();
        let is_complete = has_role(&claims) || sso.add_userinfo(tokens, &mut claims).await;
        let user = self.user(&claims)?.name;
        if !has_role(&claims) {
            let mut cause = self.explain_no_role(&claims);
            if !is_complete {
                cause.push_str(". The UserInfo request failed too; the node's log has the details");
            }
            return Err(SessionError::NoRole { user, cause });
        }
        Ok(Identity {
            user,
            fingerprint: sso.fingerprint.clone(),
            groups: Some(self.groups(&claims)),
        })
    }

    /// Explains why a login has no role. The text says what the provider sent, because neither the user nor the
    /// administrator can see the ID token.
    fn explain_no_role(&self, claims: &Value) -> String {
        let groups: Vec<&str> = self.claimed_groups(claims).collect();
        if !groups.is_empty() {
            return format!(
                "`oidc.groups` gives no role to their groups, which are {}",
                list(&groups)
            );
        }
        let expected: Vec<&str> = self.groups_claims().collect();
        let sent: Vec<&str> = claims
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, _)| name.as_str())
            .collect();
        format!(
            "the identity provider sent no groups in {}. Ask an administrator to check the user's groups, `oidc.groups_claim` and `oidc.sso.scopes`. The claims are {}",
            list(&expected),
            list(&sent)
        )
    }

    /// Returns the user of a single sign-on session, unless the provider or the client has changed since the login, or
    /// the session's groups no longer have a role.
    pub(super) fn resume(&self, identity: &Identity) -> Option<User> {
        let user = self.member(identity.user.clone(), identity.groups.as_ref()?);
        (self.sso.as_ref()?.fingerprint == identity.fingerprint && !user.grants.is_empty()).then_some(user)
    }

    pub(super) async fn identify(&self, token: &str) -> Result<User, Denial> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Denial::Token("it is longer than 16 KB"));
        }
        let jwt = Jwt::parse(token).ok_or(Denial::Token("it is neither a known token nor a JWT"))?;
        let claims = self.keys.verify(&jwt).await?;
        self.check_issuer(&claims)?;
        check_time(&claims)?;
        let mut audiences = names(self.settings.audience.as_ref());
        if !audiences.any(|known| texts(&claims["aud"]).any(|audience| audience == known)) {
            return Err(Denial::Token("it is for another audience"));
        }
        self.check_type(jwt.media_type(), &claims)?;
        self.user(&claims)
    }

    fn check_issuer(&self, claims: &Value) -> Result<(), Denial> {
        let issuer = claims["iss"].as_str();
        if issuer.is_some_and(|issuer| self.settings.issuer.contains(issuer)) {
            return Ok(());
        }
        Err(Denial::Token("it is from another issuer"))
    }

    /// Refuses tokens that declare another purpose. Many providers declare none, so a token without a type is accepted.
    fn check_type(&self, media_type: Option<&str>, claims: &Value) -> Result<(), Denial> {
        let declared = [media_type, claims["typ"].as_str(), claims["token_use"].as_str()];
        let is_one_of = |types: &[&str]| {
            let mut declared = declared.iter().flatten().map(|name| name.to_ascii_lowercase());
            declared.any(|name| types.contains(&name.trim_start_matches("application/")))
        };
        if !claims["cnf"].is_null() {
            return Err(Denial::Token(
                "it is bound to a key (`cnf`, as with DPoP), which Towpath cannot check; send a plain bearer token",
            ));
        }
        if is_one_of(&ID_TOKEN_TYPES) && !self.settings.accept_id_tokens {
            return Err(Denial::Token(
                "it is an ID token; send the access token, or set `oidc.accept_id_tokens` in the access file",
            ));
        }
        if is_one_of(&OTHER_TOKEN_TYPES) {
            return Err(Denial::Token("its `typ` says that it is not an access token"));
        }
        Ok(())
    }

    fn user(&self, claims: &Value) -> Result<User, Denial> {
        let settings = &self.settings;
        // Fall back to other claims, because tokens of service accounts often lack those that name a person.
        let name = names(settings.user_claim.as_ref())
            .chain(["sub"])
            .find_map(|name| claim(claims, name)?.as_str())
            .ok_or(Denial::Token("it lacks the claim with the user's name"))?
            .to_owned();
        let user = self.member(name, &self.groups(claims));
        // Entra ID replaces a long list of groups with one of these claims.
        let has_overage = !claims["_claim_names"]["groups"].is_null() || claims["hasgroups"] == true;
        if user.grants.is_empty() && has_overage {
            return Err(Denial::GroupOverage { user: user.name });
        }
        Ok(user)
    }

    fn groups_claims(&self) -> impl Iterator<Item = &str> {
        let setting = self.settings.groups_claim.as_ref();
        names(setting).chain(setting.is_none().then_some("groups"))
    }

    fn claimed_groups<'a>(&'a self, claims: &'a Value) -> impl Iterator<Item = &'a str> {
        self.groups_claims()
            .filter_map(|name| claim(claims, name))
            .flat_map(texts)
    }

    /// Returns the groups in the token that the access file lists.
    fn groups(&self, claims: &Value) -> Vec<String> {
        self.claimed_groups(claims)
            .filter(|group| self.settings.groups.contains_key(*group))
            .map(str::to_owned)
            .collect()
    }

    fn grants(&self, groups: &[String]) -> Vec<Grant> {
        let roles = groups.iter().filter_map(|group| self.settings.groups.get(group));
        roles.flatten().cloned().collect()
    }

    fn member(&self, name: String, groups: &[String]) -> User {
        User {
            name,
            login: "oidc",
            grants: self.grants(groups),
            fingerprint: None,
        }
    }
}

fn check_time(claims: &Value) -> Result<(), Denial> {
    let now = unix_seconds() as f64;
    if claims["exp"]
        .as_f64()
        .is_none_or(|end| end + CLOCK_SKEW_SECONDS <= now)
    {
        return Err(Denial::Token("it has expired, or has no `exp`"));
    }
    let has_begun = |begin: &Value| {
        begin
            .as_f64()
            .is_some_and(|begin| begin <= now + CLOCK_SKEW_SECONDS)
    };
    if !claims.get("nbf").is_none_or(has_begun) {
        return Err(Denial::Token("it is not valid yet"));
    }
    Ok(())
}

/// Formats names for an error message.
fn list(names: &[&str]) -> String {
    let listed: Vec<String> = names
        .iter()
        .take(MAX_LISTED)
        .map(|name| format!("`{name}`"))
        .collect();
    match names.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

fn names(setting: Option<&OneOrMore>) -> impl Iterator<Item = &str> {
    setting.into_iter().flat_map(|names| &names.0).map(String::as_str)
}

/// Looks up a claim by name, or by a path such as `realm_access.roles`. Path segments may themselves contain dots.
fn claim<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        claims.as_object()?.iter().find_map(|(name, value)| {
            let rest = path.strip_prefix(name.as_str())?.strip_prefix('.')?;
            claim(value, rest)
        })
    })
}

/// The items of a claim that is a string or a list of strings.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
        .iter()
        .filter_map(Value::as_str)
}
