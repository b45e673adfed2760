//! Roles (RBAC), and the connectors to which a user's roles apply.

use std::fmt;

use serde::Deserialize;
use towpath_types::matches_pattern;

/// Each role includes the permissions of the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Viewer,
    Operator,
    Editor,
    Admin,
}

/// A role with an optional connector pattern: `editor` or `editor:orders-*`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Grant {
    role: Role,
    /// The pattern of connector names to which the role applies. `None` means the whole cluster.
    pattern: Option<String>,
}

#[derive(Debug)]
pub(super) struct User {
    pub(super) name: String,
    /// The authentication method, for the audit log.
    pub(super) login: &'static str,
    pub(super) grants: Vec<Grant>,
    /// Identifies the password or static token of the login. `None` if the login cannot be exchanged for a session.
    pub(super) fingerprint: Option<String>,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Editor => "editor",
            Self::Admin => "admin",
        })
    }
}

impl Grant {
    pub(super) const VIEWER: Self = Self {
        role: Role::Viewer,
        pattern: None,
    };
    pub(super) const EDITOR: Self = Self {
        role: Role::Editor,
        pattern: None,
    };
}

impl TryFrom<String> for Grant {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (name, pattern) = text
            .split_once(':')
            .map_or((text.as_str(), None), |(name, pattern)| (name, Some(pattern)));
        let mut roles = [Role::Viewer, Role::Operator, Role::Editor, Role::Admin].into_iter();
        match (roles.find(|role| role.to_string() == name), pattern) {
            (None, _) => Err(format!(
                "`{name}` is not a role: use viewer, operator, editor or admin"
            )),
            (Some(Role::Admin), Some(_)) => Err(format!(
                "`{text}`: an admin cannot be limited to connectors; use editor"
            )),
            (_, Some("")) => Err(format!(
                "`{text}` needs a pattern after the colon, such as `orders-*`"
            )),
            (Some(role), _) => Ok(Self {
                role,
                pattern: pattern.map(str::to_owned),
            }),
        }
    }
}

impl User {
    pub(super) fn has_anywhere(&self, role: Role) -> bool {
        self.grants.iter().any(|grant| grant.role >= role)
    }

    /// Returns the connector patterns for which the user has the role.
    pub(super) fn patterns(&self, role: Role) -> impl Iterator<Item = &str> {
        let grants = self.grants.iter().filter(move |grant| grant.role >= role);
        grants.filter_map(|grant| grant.pattern.as_deref())
    }

    /// Whether the user has the role for this connector or, with `None`, for the whole cluster.
    pub(super) fn has(&self, role: Role, connector: Option<&str>) -> bool {
        let covers = |pattern: &str| connector.is_some_and(|name| matches_pattern(pattern, name));
        self.grants
            .iter()
            .any(|grant| grant.role >= role && grant.pattern.as_deref().is_none_or(covers))
    }
}
