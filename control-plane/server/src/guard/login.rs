//! Authenticates a request by web UI session, password, bearer token or client certificate.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::sync::Semaphore;
use towpath_rest::COMMAND_LINE_USER;
use towpath_transport::{BasicLogin, Reloading, Subject, unix_seconds};
use towpath_types::SettingError;

use super::access_file::Access;
use super::cookie::{Identity, PROOF};
use super::denial::Denial;
use super::roles::{Grant, User};
use super::rule::{Need, Rule};
use super::secrets::{PasswordHash, TokenHash, new_token};
use crate::tenants::{TenantSet, TenantSource};

/// How long a password check may wait for the hashing slot.
const HASHING_WAIT: Duration = Duration::from_secs(10);
/// The user name of the process that embeds this node, in events and the audit log.
const OWN_USER: &str = "towpath-server";
/// The action that needs no token in `towpath replicate`, besides the probes.
const OPEN_ACTION: &str = "connector.status";

#[derive(Debug)]
pub(super) struct Logins {
    access: Reloading<Access>,
    /// Allows one password hash at a time, so that brute-force attempts cannot use more than one core.
    hashing: Arc<Semaphore>,
    /// The token of the process that embeds this node, if it has asked for one.
    own_token: OnceLock<TokenHash>,
    /// The file of the [`OwnerToken`](crate::OwnerToken), if that is the only login.
    token_file: Option<PathBuf>,
}

impl Logins {
    pub(super) fn open(file: &Path) -> Result<Self, SettingError> {
        let file = file.to_owned();
        Ok(Self {
            access: Reloading::new(vec![file.clone()], move || Access::read(&file))?,
            hashing: Arc::new(Semaphore::new(1)),
            own_token: OnceLock::new(),
            token_file: None,
        })
    }

    pub(super) fn of_owner(token_file: &Path) -> Result<Self, SettingError> {
        let file = token_file.to_owned();
        Ok(Self {
            access: Reloading::new(Vec::new(), move || Access::of_owner(&file))?,
            hashing: Arc::new(Semaphore::new(1)),
            own_token: OnceLock::new(),
            token_file: Some(token_file.to_owned()),
        })
    }

    pub(super) fn token_file(&self) -> Option<&Path> {
        self.token_file.as_deref()
    }

    /// Generates the token of the embedding process. Returns `None` on later calls.
    pub(super) fn issue_own_token(&self) -> Option<String> {
        let (token, _) = new_token();
        self.own_token.set(TokenHash::from_token(&token)).ok()?;
        Some(token)
    }

    pub(super) fn access(&self) -> Arc<Access> {
        self.access.get()
    }

    pub(super) fn is_open(&self, need: Need) -> bool {
        need == Need::NoLogin || matches!(need, Need::Probe(probe) if self.access.get().open.contains(&probe))
    }

    /// Identifies the user. A session takes precedence over an `Authorization` header, which a browser may add on its
    /// own, and both take precedence over the client certificate, which may belong to a proxy.
    pub(super) async fn identify(
        &self,
        headers: &HeaderMap,
        subject: Option<&Subject>,
        rule: Rule,
    ) -> Result<User, Denial> {
        let access = self.access.get();
        if headers.contains_key(PROOF) {
            return resume(&access, headers);
        }

        if let Some(file) = &self.token_file {
            if subject.is_some_and(Subject::is_node) {
                return Ok(built_in_user(COMMAND_LINE_USER, "certificate", Grant::EDITOR));
            }
            if !headers.contains_key(AUTHORIZATION) {
                let anyone =
                    (rule.action == OPEN_ACTION).then(|| built_in_user("anonymous", "none", Grant::VIEWER));
                return anyone.ok_or_else(|| Denial::NeedsToken(file.clone()));
            }
        }

        let Some(header) = headers.get(AUTHORIZATION) else {
            return match subject.ok_or(Denial::NoCredentials)? {
                Subject::User(name) if access.users.get(name).is_some_and(|account| account.certificate) => {
                    account_user(&access, name, "certificate")
                }
                Subject::User(_) | Subject::Node(_) | Subject::Worker(_) => Err(Denial::UnknownCertificate),
            };
        };

        if let Some(login) = BasicLogin::from_headers(headers) {
            if self.verify_password(&access, &login).await? {
                return account_user(&access, &login.user, "password");
            }
            return Err(Denial::WrongPassword {
                user: Some(login.user).filter(|name| access.users.contains_key(name)),
            });
        }

        let parts = header
            .to_str()
            .ok()
            .and_then(|header| header.trim().split_once(' '));
        let (_, token) = parts
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .ok_or(Denial::NoCredentials)?;
        let hash = TokenHash::from_token(token.trim());
        if self.own_token.get() == Some(&hash) {
            return Ok(built_in_user(OWN_USER, "token", Grant::EDITOR));
        }

        match (access.tokens.get(&hash), &access.oidc) {
            (Some(name), _) => account_user(&access, name, "token"),
            (None, Some(oidc)) => oidc.identify(token.trim()).await,
            (None, None) => Err(Denial::Token("it is not known")),
        }
    }

    async fn verify_password(&self, access: &Arc<Access>, login: &BasicLogin) -> Result<bool, Denial> {
        let is_known = || match hash_of(access, &login.user) {
            Some(hash) => hash.has_seen(&login.password),
            None if access
                .users
                .get(&login.user)
                .is_some_and(|account| !account.uses_password_file()) =>
            {
                false
            }
            None => access
                .password_file
                .as_ref()
                .is_some_and(|file| file.accepts(login)),
        };
        if is_known() {
            return Ok(true);
        }

        let Ok(Ok(turn)) =
            tokio::time::timeout(HASHING_WAIT, Arc::clone(&self.hashing).acquire_owned()).await
        else {
            return Err(Denial::Unchecked("too many passwords are waiting to be checked"));
        };
        // A concurrent request from the same client may have verified the password in the meantime.
        if is_known() {
            return Ok(true);
        }

        let access = Arc::clone(access);
        let login = login.clone();
        let verified = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let own = hash_of(&access, &login.user);
            // Hash for an unknown user too, so that timing does not reveal which users exist.
            let any = own.or_else(|| {
                access
                    .users
                    .values()
                    .find_map(|account| account.password.as_ref())
            });
            any.is_some_and(|hash| hash.verify(&login.password)) && own.is_some()
        });
        Ok(verified.await.unwrap_or(false))
    }
}

impl TenantSource for Logins {
    fn tenants(&self) -> Arc<TenantSet> {
        Arc::clone(&self.access.get().tenants)
    }
}

fn built_in_user(name: &str, login: &'static str, grant: Grant) -> User {
    User {
        name: name.to_owned(),
        login,
        grants: vec![grant],
        fingerprint: None,
    }
}

fn hash_of<'a>(access: &'a Access, user: &str) -> Option<&'a PasswordHash> {
    access.users.get(user)?.password.as_ref()
}

/// Builds an authenticated user, unless the account has expired. A user who is only in the password file has no role.
fn account_user(access: &Access, name: &str, login: &'static str) -> Result<User, Denial> {
    let account = access.users.get(name);
    if account
        .and_then(|account| account.expires)
        .is_some_and(|expiry| expiry.0 <= unix_seconds())
    {
        return Err(Denial::Expired {
            user: name.to_owned(),
        });
    }
    Ok(User {
        name: name.to_owned(),
        login,
        grants: account.map(|account| account.roles.clone()).unwrap_or_default(),
        fingerprint: account.and_then(|account| account.fingerprint(login)),
    })
}

/// Authenticates a request by its session, with the roles that the access file grants now.
fn resume(access: &Access, headers: &HeaderMap) -> Result<User, Denial> {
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
    // Omit the fingerprint, so that the session cannot be exchanged for a new one that expires later.
    Some(User {
        fingerprint: None,
        ..user
    })
}
