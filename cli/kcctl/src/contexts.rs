//! The contexts file, `~/.kcctl`. Unknown JSON fields are preserved when it is written.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::files;

pub(crate) const DEFAULT_CLUSTER: &str = "http://localhost:8083";
const CURRENT: &str = "currentContext";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ContextsError {
    #[error("cannot locate the contexts file: the home directory is unknown")]
    NoHome,
    #[error("the contexts file `{}` cannot be read", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("the contexts file `{}` is not a JSON object", .path.display())]
    Parse {
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("the contexts file `{}` cannot be written", .path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("there is no context \"{name}\" in `{}`", .path.display())]
    Unknown { name: String, path: PathBuf },
    #[error("no context is in use: `{}` has no `{CURRENT}`", .path.display())]
    NoneInUse { path: PathBuf },
}

impl ContextsError {
    pub(crate) fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Unknown { .. } => Some("`kcctl config get-contexts` lists the available contexts"),
            Self::NoneInUse { .. } => {
                Some("choose one with `kcctl config use-context NAME` or `--context NAME`")
            }
            Self::Parse { .. } => Some(
                "rename the file and create a new one with `kcctl config set-context NAME --cluster URL`",
            ),
            Self::NoHome => Some("name a file with `--config FILE`"),
            Self::Read { .. } | Self::Write { .. } => None,
        }
    }
}

/// One context. Does not implement `Debug` because it may hold a password.
#[derive(Clone, Default)]
pub(crate) struct Context {
    pub(crate) cluster: String,
    pub(crate) bootstrap_servers: Option<String>,
    pub(crate) offset_topic: Option<String>,
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) token_file: Option<String>,
    pub(crate) ca_cert: Option<String>,
    pub(crate) client_cert: Option<String>,
    pub(crate) client_key: Option<String>,
    pub(crate) client_config: Vec<(String, String)>,
}

/// The contents of the file. Does not implement `Debug` because it may hold passwords.
pub(crate) struct Contexts {
    path: PathBuf,
    /// The fields of the file's top-level JSON object. `None` if the file does not exist yet.
    members: Option<Map<String, Value>>,
}

impl Contexts {
    /// Loads the contexts file.
    ///
    /// # Errors
    /// When the file exists but cannot be read or is not a JSON object.
    pub(crate) fn load(path: Option<PathBuf>) -> Result<Self, ContextsError> {
        let path = path
            .or_else(crate::config::default_contexts_file)
            .ok_or(ContextsError::NoHome)?;
        let text = match towpath_config_files::text::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self { path, members: None }),
            Err(source) => return Err(ContextsError::Read { path, source }),
        };
        match serde_json::from_str(&text) {
            Ok(members) => Ok(Self {
                path,
                members: Some(members),
            }),
            Err(source) => Err(ContextsError::Parse { path, source }),
        }
    }

    pub(crate) fn file_exists(&self) -> bool {
        self.members.is_some()
    }

    pub(crate) fn current_name(&self) -> Option<&str> {
        self.members.as_ref()?.get(CURRENT)?.as_str()
    }

    /// Returns the name and cluster URL of each context, in file order.
    pub(crate) fn list(&self) -> Vec<(&str, &str)> {
        let members = self.members.iter().flatten();
        members
            .filter_map(|(name, value)| Some((name.as_str(), text(value.as_object()?, "cluster")?)))
            .collect()
    }

    /// Returns the context called `name`.
    ///
    /// # Errors
    /// When there is no context with this name.
    pub(crate) fn get(&self, name: &str) -> Result<Context, ContextsError> {
        let found = self
            .members
            .as_ref()
            .and_then(|members| members.get(name)?.as_object());
        let members = found.ok_or_else(|| ContextsError::Unknown {
            name: name.to_owned(),
            path: self.path.clone(),
        })?;

        let owned = |key| text(members, key).map(str::to_owned);
        let entry = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
        let client_config = members.get("clientConfig").and_then(Value::as_object);
        Ok(Context {
            cluster: owned("cluster").unwrap_or_else(|| DEFAULT_CLUSTER.to_owned()),
            bootstrap_servers: owned("bootstrapServers"),
            offset_topic: owned("offsetTopic"),
            username: owned("username"),
            password: owned("password"),
            token: owned("token"),
            token_file: owned("tokenFile"),
            ca_cert: owned("caCert"),
            client_cert: owned("clientCert"),
            client_key: owned("clientKey"),
            client_config: client_config.into_iter().flatten().filter_map(entry).collect(),
        })
    }

    /// Returns the name of the context to use: the requested one, or else the current one.
    ///
    /// # Errors
    /// When none is requested and the file has no current context.
    pub(crate) fn name_in_use<'a>(&'a self, asked_for: Option<&'a str>) -> Result<&'a str, ContextsError> {
        asked_for
            .or_else(|| self.current_name())
            .ok_or_else(|| ContextsError::NoneInUse {
                path: self.path.clone(),
            })
    }

    /// Adds or replaces a context, preserving unknown fields. The first context becomes the current one.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn set(&mut self, name: &str, context: &Context) -> Result<(), ContextsError> {
        let members = self.members.get_or_insert_default();
        if !members.contains_key(CURRENT) {
            members.insert(CURRENT.to_owned(), name.into());
        }
        let entry = members.entry(name).or_insert_with(|| Value::Object(Map::new()));
        if !entry.is_object() {
            *entry = Value::Object(Map::new());
        }
        if let Value::Object(members) = entry {
            write_context(members, context);
        }
        self.save()
    }

    /// Makes `name` the current context. Returns `false` if it does not exist.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn use_context(&mut self, name: &str) -> Result<bool, ContextsError> {
        let Some(members) = self.members_if_present(name) else {
            return Ok(false);
        };
        members.insert(CURRENT.to_owned(), name.into());
        self.save()?;
        Ok(true)
    }

    /// Removes a context. Returns `false` if it does not exist.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn remove(&mut self, name: &str) -> Result<bool, ContextsError> {
        let Some(members) = self.members_if_present(name) else {
            return Ok(false);
        };
        members.shift_remove(name);
        self.save()?;
        Ok(true)
    }

    /// Returns the file's contents if they include the context `name`.
    fn members_if_present(&mut self, name: &str) -> Option<&mut Map<String, Value>> {
        let members = self.members.as_mut()?;
        members.get(name)?.is_object().then_some(members)
    }

    /// Replaces the file atomically, so that a crash leaves the old version. Symbolic links are followed, not replaced.
    fn save(&self) -> Result<(), ContextsError> {
        let members = self.members.clone().unwrap_or_default();
        let text = crate::output::pretty_json(&Value::Object(members));
        let target = std::fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        replace(&target, &text).map_err(|source| ContextsError::Write {
            path: self.path.clone(),
            source,
        })
    }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut file = files::temp_file_next_to(path)?;
    file.write_all(text.as_bytes())?;
    if let Ok(metadata) = std::fs::metadata(path) {
        file.as_file().set_permissions(metadata.permissions())?;
    }
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn write_context(members: &mut Map<String, Value>, context: &Context) {
    let optional = [
        ("cluster", Some(&context.cluster)),
        ("bootstrapServers", context.bootstrap_servers.as_ref()),
        ("offsetTopic", context.offset_topic.as_ref()),
        ("username", context.username.as_ref()),
        ("password", context.password.as_ref()),
        ("token", context.token.as_ref()),
        ("tokenFile", context.token_file.as_ref()),
        ("caCert", context.ca_cert.as_ref()),
        ("clientCert", context.client_cert.as_ref()),
        ("clientKey", context.client_key.as_ref()),
    ];
    for (key, value) in optional {
        match value {
            Some(value) => members.insert(key.to_owned(), value.as_str().into()),
            None => members.shift_remove(key),
        };
    }

    let client_config = context
        .client_config
        .iter()
        .map(|(key, value)| (key.clone(), value.as_str().into()));
    members.insert("clientConfig".to_owned(), Value::Object(client_config.collect()));
}

fn text<'a>(members: &'a Map<String, Value>, key: &str) -> Option<&'a str> {
    members.get(key)?.as_str()
}
