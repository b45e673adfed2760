//! Adds the generated logins to the user's part of the access file. The nodes validate the result.

use towpath_server::hash_token;
use yaml_serde::{Mapping, Value};

pub(super) const BACKUP_USER: &str = "towpath-backup";
pub(super) const SESSION_KEY: &str = "session.key";
const ADMIN_USER: &str = "admin";

/// The user's part of the access file.
#[derive(Debug, Clone, Default)]
pub(super) struct AccessFile {
    users: Mapping,
    open: Option<Vec<Value>>,
    other_keys: Mapping,
}

/// These errors quote nothing from the file, which may hold a password by mistake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error("it must exist, and have the key `access.yaml`")]
    Missing,
    #[error("its `access.yaml` has invalid YAML or a duplicate key near line {0}")]
    Syntax(usize),
    #[error("its `access.yaml` must be a map, in which `users` is a map and `open` is a list")]
    Shape,
}

impl AccessFile {
    pub(super) fn parse(text: &str) -> Result<Self, AccessError> {
        let file = yaml_serde::from_str(text)
            .map_err(|error| AccessError::Syntax(error.location().map_or(1, |at| at.line())))?;
        let mut other_keys = into_mapping(file)?;

        let users = into_mapping(other_keys.remove("users").unwrap_or_default())?;
        let open = match other_keys.remove("open") {
            None => None,
            Some(Value::Sequence(open)) => Some(open),
            Some(_) => return Err(AccessError::Shape),
        };
        Ok(Self {
            users,
            open,
            other_keys,
        })
    }

    /// Returns the whole access file. The user's entries take precedence, so an own `admin` disables the token.
    pub(super) fn complete(self, admin_token: &str) -> String {
        let mut users = self.users;
        users
            .entry(ADMIN_USER.into())
            .or_insert_with(|| admin("token", hash_token(admin_token).into()));
        users
            .entry(BACKUP_USER.into())
            .or_insert_with(|| admin("certificate", true.into()));

        // The kubelet's probes do not log in.
        let mut open = self.open.unwrap_or_else(|| vec!["metrics".into()]);
        if !open.contains(&"health".into()) {
            open.insert(0, "health".into());
        }

        let mut file = self.other_keys;
        file.insert("open".into(), Value::Sequence(open));
        file.insert("users".into(), Value::Mapping(users));
        let sessions = file
            .entry("sessions".into())
            .or_insert_with(|| Value::Mapping(Mapping::new()));
        if let Value::Mapping(sessions) = sessions {
            sessions
                .entry("key_file".into())
                .or_insert_with(|| SESSION_KEY.into());
        }

        yaml_serde::to_string(&file).expect("values that were parsed from YAML can be written as YAML")
    }
}

fn into_mapping(value: Value) -> Result<Mapping, AccessError> {
    match value {
        Value::Null => Ok(Mapping::new()),
        Value::Mapping(mapping) => Ok(mapping),
        _ => Err(AccessError::Shape),
    }
}

fn admin(login: &str, value: Value) -> Value {
    let mut account = Mapping::new();
    account.insert(login.into(), value);
    account.insert("roles".into(), Value::Sequence(vec!["admin".into()]));
    Value::Mapping(account)
}
