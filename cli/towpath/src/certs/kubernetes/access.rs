//! Adds the generated logins to the user's part of the access file, and checks the result with the nodes' parser.

use std::fmt;

use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize as _, Deserializer};
use towpath_config_files::text::{self, DecodeError};
use towpath_server::{check_access_file, hash_token};
use yaml_serde::{Mapping, Value};

pub(super) const BACKUP_USER: &str = "towpath-backup";
pub(super) const SESSION_KEY: &str = "session.key";
const ADMIN_USER: &str = "admin";

/// The user's part of the access file.
#[derive(Debug, Clone, Default)]
pub(super) struct AccessFile {
    pub(super) text: String,
    users: Mapping,
    open: Option<Vec<Value>>,
    other_keys: Mapping,
}

/// Reads a document for the second time, given the value from the first. The nodes take a name such as `1.10` or `True`
/// as it is written, whereas a [`Value`] would be written back as `1.1` or `true`.
struct AsWritten<'a>(&'a Value);

/// These errors quote no credential from the file, which may hold a password by mistake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error("it must exist, and have the key `access.yaml`")]
    Missing,
    #[error("its `access.yaml` cannot be read")]
    Decode(#[from] DecodeError),
    #[error(
        "its `access.yaml` has invalid YAML or a duplicate key near line {0}; if a long number is there, quote it"
    )]
    Syntax(usize),
    #[error("its `access.yaml` must be a map, in which `users` is a map and `open` is a list")]
    Shape,
    #[error("the nodes would reject its `access.yaml`: {0}")]
    Rejected(String),
}

impl AccessFile {
    pub(super) fn parse(text: &str) -> Result<Self, AccessError> {
        let text = text::decode(text.as_bytes())?;
        let syntax =
            |error: yaml_serde::Error| AccessError::Syntax(error.location().map_or(1, |at| at.line()));
        let mut file: Value = yaml_serde::from_str(&text).map_err(syntax)?;
        if file.is_mapping() {
            let document = yaml_serde::Deserializer::from_str(&text);
            file = AsWritten(&file).deserialize(document).map_err(syntax)?;
        }
        let mut other_keys = into_mapping(file)?;

        let users = into_mapping(other_keys.remove("users").unwrap_or_default())?;
        let open = match other_keys.remove("open") {
            None => None,
            Some(Value::Sequence(open)) => Some(open),
            Some(_) => return Err(AccessError::Shape),
        };
        let access = Self {
            text: text.into_owned(),
            users,
            open,
            other_keys,
        };

        check_access_file(&access.clone().complete("")).map_err(|problem| {
            // The line is that of the merged file, which the user has not seen.
            let (problem, _) = problem.rsplit_once(" at line ").unwrap_or((&problem, ""));
            AccessError::Rejected(problem.to_owned())
        })?;
        Ok(access)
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

impl<'de> DeserializeSeed<'de> for AsWritten<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self.0 {
            Value::Mapping(_) => deserializer.deserialize_map(self),
            Value::Sequence(_) => deserializer.deserialize_seq(self),
            Value::Number(number) => {
                let text = String::deserialize(deserializer)?;
                if text == number.to_string() {
                    return Ok(self.0.clone());
                }
                Ok(text.into())
            }
            _ => Value::deserialize(deserializer),
        }
    }
}

impl<'de> Visitor<'de> for AsWritten<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut mapping = Mapping::new();
        for value in self.0.as_mapping().into_iter().flat_map(Mapping::values) {
            let entry = entries.next_entry_seed(std::marker::PhantomData::<String>, AsWritten(value))?;
            let (key, value) = entry.ok_or_else(|| A::Error::custom("the map has become shorter"))?;
            mapping.insert(key.into(), value);
        }
        Ok(Value::Mapping(mapping))
    }

    /// Every list of the access file is a list of texts.
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut sequence = Vec::new();
        for item in self.0.as_sequence().into_iter().flatten() {
            sequence.extend(match item {
                Value::Bool(_) | Value::Null => items.next_element::<String>()?.map(Value::String),
                _ => items.next_element_seed(AsWritten(item))?,
            });
        }
        Ok(Value::Sequence(sequence))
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
