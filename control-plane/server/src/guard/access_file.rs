//! Parses the access file: users, their credentials and roles, and tenants. An unknown key is an error.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use towpath_config_files::text;
use towpath_transport::PasswordFile;
use towpath_types::SettingError;

use super::cookie::{Cookies, SessionSettings};
use super::oidc::{Oidc, OidcSettings};
use super::roles::Grant;
use super::rule::Probe;
use super::secrets::{PasswordHash, TokenHash};
use crate::tenants::{TenantDefinitions, TenantSet};

/// The user name of whoever has the token of `towpath replicate`.
const OWNER: &str = "owner";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with `users` or `oidc`")]
struct AccessFile {
    #[serde(default)]
    users: BTreeMap<String, Account>,
    password_file: Option<PathBuf>,
    oidc: Option<OidcSettings>,
    sessions: Option<SessionSettings>,
    #[serde(default)]
    open: Vec<Probe>,
    #[serde(default)]
    tenants: TenantDefinitions,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a map with `roles` and one of `password`, `token` and `certificate`"
)]
pub(super) struct Account {
    pub(super) password: Option<PasswordHash>,
    token: Option<TokenHash>,
    #[serde(default)]
    pub(super) certificate: bool,
    pub(super) expires: Option<Expiry>,
    pub(super) roles: Vec<Grant>,
}

/// An expiry time, in seconds since the Unix epoch.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Expiry(pub(super) u64);

pub(super) struct Access {
    pub(super) users: BTreeMap<String, Account>,
    /// Maps the hash of each static token to its user.
    pub(super) tokens: HashMap<TokenHash, String>,
    pub(super) password_file: Option<PasswordFile>,
    pub(super) oidc: Option<Oidc>,
    /// `None` if the web UI has no sessions.
    pub(super) cookies: Option<Cookies>,
    pub(super) open: Vec<Probe>,
    pub(super) tenants: Arc<TenantSet>,
}

impl TryFrom<String> for Expiry {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let time = chrono::DateTime::parse_from_rfc3339(&text)
            .map_err(|_| "`expires` must be a time such as 2030-01-31T00:00:00Z")?;
        Ok(Self(time.timestamp().try_into().unwrap_or(0)))
    }
}

impl Account {
    /// Whether the account uses the password file. Only accounts without their own credentials do, so that a stale line
    /// in that file cannot unlock an account that has a certificate.
    pub(super) fn uses_password_file(&self) -> bool {
        self.password.is_none() && self.token.is_none() && !self.certificate
    }

    /// Returns the fingerprint of the account's credential for this authentication method, if the access file has it.
    pub(super) fn fingerprint(&self, login: &str) -> Option<String> {
        match login {
            "password" => self.password.as_ref().map(PasswordHash::fingerprint),
            "token" => self.token.as_ref().map(TokenHash::fingerprint),
            _ => None,
        }
    }
}

impl Access {
    pub(super) fn read(path: &Path) -> Result<Self, SettingError> {
        let text = text::read(path).map_err(|error| error.to_string());
        let access = text.and_then(|text| Self::parse(&text, path.parent().unwrap_or(path)));
        access.map_err(|problem| {
            SettingError::new(
                "--access-file",
                format!("names `{}`, which cannot be used: {problem}", path.display()),
            )
        })
    }

    /// Admits the holder of the token in this file, which also serves as the key of the web UI's sessions.
    pub(super) fn of_owner(token_file: &Path) -> Result<Self, SettingError> {
        let text = text::read(token_file).map_err(|error| {
            SettingError::new(
                &token_file.display().to_string(),
                format!("cannot be read: {error}"),
            )
        })?;
        let token = TokenHash::from_token(text.lines().next().unwrap_or_default());
        let owner = Account {
            password: None,
            token: Some(token.clone()),
            certificate: false,
            expires: None,
            // An admin could take a backup, which has the passwords.
            roles: vec![Grant::EDITOR],
        };

        let sessions = SessionSettings::with_key_file(token_file);
        Ok(Self {
            users: BTreeMap::from([(OWNER.to_owned(), owner)]),
            tokens: HashMap::from([(token, OWNER.to_owned())]),
            password_file: None,
            oidc: None,
            cookies: Some(Cookies::new(&sessions, Path::new(""))?),
            open: vec![Probe::Health, Probe::Metrics],
            tenants: Arc::default(),
        })
    }

    /// Parses the file's text. Relative paths are resolved against `folder`.
    fn parse(text: &str, folder: &Path) -> Result<Self, String> {
        let file = AccessFile::parse(text)?;
        let tokens = file.tokens()?;

        let password_file = file
            .password_file
            .map(|path| PasswordFile::open("password_file", &folder.join(path)));
        let oidc = file.oidc.map(|settings| Oidc::new(settings, folder));
        let oidc = oidc.transpose().map_err(|error| error.to_string())?;
        let cookies = file.sessions.map(|settings| Cookies::new(&settings, folder));

        Ok(Self {
            users: file.users,
            tokens,
            password_file: password_file.transpose().map_err(|error| error.to_string())?,
            oidc,
            cookies: cookies.transpose().map_err(|error| error.to_string())?,
            open: file.open,
            tenants: Arc::new(TenantSet::new(file.tenants)?),
        })
    }
}

impl AccessFile {
    fn parse(text: &str) -> Result<Self, String> {
        // Parse as untyped YAML first, because only that pass detects a user that is listed twice.
        yaml_serde::from_str::<yaml_serde::Value>(text).map_err(without_value)?;
        let file: Self = yaml_serde::from_str(text).map_err(without_value)?;

        if file.users.is_empty() && file.oidc.is_none() {
            return Err("nobody could log in: add `users` or `oidc`".to_owned());
        }
        for (name, account) in &file.users {
            if account.uses_password_file() && file.password_file.is_none() {
                return Err(format!(
                    "user \"{name}\" cannot log in: add `password`, `token` or `certificate: true`"
                ));
            }
        }
        if file.sessions.is_none() && file.oidc.as_ref().is_some_and(OidcSettings::has_sso) {
            return Err("`oidc.sso` needs a key for session cookies: add `sessions.key_file`".to_owned());
        }
        Ok(file)
    }

    /// Maps the hash of each static token to its user.
    fn tokens(&self) -> Result<HashMap<TokenHash, String>, String> {
        let mut tokens = HashMap::new();
        for (name, account) in &self.users {
            if let Some(token) = &account.token
                && let Some(other) = tokens.insert(token.clone(), name.clone())
            {
                return Err(format!(
                    "users \"{other}\" and \"{name}\" have the same token: give each their own"
                ));
            }
        }
        Ok(tokens)
    }
}

/// Checks an access file's text as a node does, and returns what is wrong. It opens none of the files that the text
/// names, because they may exist only on the nodes.
pub fn check_access_file(text: &str) -> Result<(), String> {
    let file = AccessFile::parse(text)?;
    file.tokens()?;
    if let Some(oidc) = file.oidc {
        Oidc::new(oidc.without_files(), Path::new("")).map_err(|error| error.to_string())?;
    }
    if let Some(sessions) = file.sessions {
        sessions.minutes().map_err(|error| error.to_string())?;
    }
    TenantSet::new(file.tenants).map(drop)
}

/// Formats the error without the offending value. serde quotes a value of the wrong type, and in `alice: s3cret` that
/// value is a password.
fn without_value(error: yaml_serde::Error) -> String {
    let text = error.to_string();
    match (text.split_once("invalid type: "), text.rsplit_once(", expected ")) {
        // Untyped YAML has a type for everything but an integer of more than 64 bits.
        (Some((key, _)), Some((_, expected))) if expected.starts_with("any YAML value") => {
            let place = expected.trim_start_matches("any YAML value");
            format!("{key}the number{place} is too long: quote it")
        }
        (Some((key, _)), Some((_, expected))) => format!("{key}expected {expected}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_tenants(tenants: &str) -> Result<Access, String> {
        let text = format!("{{users: {{a: {{certificate: true, roles: []}}}}, tenants: {{{tenants}}}}}");
        Access::parse(&text, Path::new(""))
    }

    #[test]
    fn invalid_tenant_error_names_the_setting() {
        for (tenants, named) in [
            ("a: {}", "missing field `connectors`"),
            ("a: {connectors: []}", "`tenants.a.connectors` needs"),
            ("a b: {connectors: [x]}", "needs a name"),
            (
                "a: {connectors: [x], quotas: {record_rate: 0}}",
                "tenants.a.quotas.record_rate",
            ),
            (
                "a: {connectors: [x], allow: {topic: []}}",
                "unknown field `topic`",
            ),
            (
                "a: {connectors: [x], allow: {topics: ['a|b']}}",
                "not a regular expression",
            ),
            (
                "a: {connectors: [x], allow: {hosts: ['*.a.b:1', '10.0.0.0/8', '[::1]:2', 'https://db']}}",
                "`tenants.a.allow.hosts` lists `https://db`",
            ),
            (
                "a: {connectors: ['x-*']}, b: {connectors: ['*-y']}",
                "both tenants \"a\" and \"b\"",
            ),
        ] {
            let error = with_tenants(tenants).err().expect(tenants);
            assert!(error.contains(named), "{tenants}: {error}");
        }
    }

    #[test]
    fn tenant_is_restricted_by_an_empty_allow_key_but_not_by_a_missing_one() {
        let access = with_tenants("a: {connectors: [a], allow: null}, b: {connectors: [b]}").unwrap();
        let is_restricted = |name| access.tenants.owner_of(name).unwrap().rules().is_some();
        assert!(is_restricted("a") && !is_restricted("b"));
    }

    #[test]
    fn invalid_session_or_sso_error_names_the_setting() {
        let folder = tempfile::tempdir().unwrap();
        for (name, content) in [
            ("key", "k".repeat(32)),
            ("short", "s3cret".into()),
            ("empty", "\n".into()),
        ] {
            std::fs::write(folder.path().join(name), content).unwrap();
        }

        let valid = "{sessions: {key_file: key}, oidc: {issuer: 'https://idp.invalid', groups: {}, \
            jwks_url: 'https://idp.invalid/keys', sso: {client_id: 123, redirect_url: 'https://a.invalid/ui'}}}";
        assert_eq!(Access::parse(valid, folder.path()).err(), None);

        for (right, wrong, named) in [
            ("sessions: {key_file: key},", "", "add `sessions.key_file`"),
            ("{key_file: key}", "s3cret", "sessions: expected a map"),
            ("key}", "absent}", "absent`, which cannot be read"),
            ("key}", "short}", "fewer than 32 characters"),
            ("key}", "key, minutes: 0}", "`sessions.minutes` must be"),
            ("issuer: 'https", "issuer: 'http", "`oidc.issuer` must be"),
            ("123", "''", "`oidc.sso.client_id` must not"),
            ("123", "a, client_secret: s3cret", "`client_secret_file`"),
            ("123", "a, client_secret_file: empty", "which is empty"),
            ("https://a.", "http://a.", "redirect_url` must be an https"),
            ("/ui'", "/'", "end in `/ui`"),
            ("/ui'", "/ui#/'", "end in `/ui`"),
        ] {
            let text = valid.replace(right, wrong);
            let error = Access::parse(&text, folder.path()).err().expect(&text);
            assert!(
                error.contains(named) && !error.contains("s3cret"),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn access_file_errors_name_the_problem_without_leaking_secrets() {
        for (text, named) in [
            ("", "nobody could log in"),
            ("ldap: {}", "unknown field `ldap`"),
            ("open: [connectors]", "`health` or `metrics`"),
            ("users: {a: s3cret}", "users.a: expected a map"),
            ("users: {a: {password: s3cret, roles: []}}", "must be a hash"),
            ("users: {a: {token: s3cret, roles: []}}", "must be a hash"),
            ("users: {a: {roles: [admin]}}", "cannot log in"),
            ("users: {a: {roles: [root]}}", "`root` is not a role"),
            ("users: {a: {roles: ['admin:x']}}", "cannot be limited"),
            ("users: {a: {roles: ['editor:']}}", "needs a pattern"),
            ("users: {a: {roles: [], expires: soon}}", "`expires` must be"),
            ("users: {a: {roles: []}, a: {roles: []}}", "duplicate"),
            ("oidc: {issuer: i, groups: {}, jwks_url: x}", "`audience`"),
            (
                "oidc: {issuer: i, audience: a, groups: {}, jwks_url: 'http://idp.invalid'}",
                "`oidc.jwks_url` must",
            ),
        ] {
            let error = Access::parse(text, Path::new("")).err().expect(text);
            assert!(
                error.contains(named) && !error.contains("s3cret"),
                "{text}: {error}"
            );
        }
    }
}
