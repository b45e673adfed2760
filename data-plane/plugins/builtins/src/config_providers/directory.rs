//! DirectoryConfigProvider reads one value per file, which is how secrets are mounted in containers.

use std::collections::{BTreeSet, HashMap};
use std::path::Component;

use towpath_config_files::text;
use towpath_connect::{ConfigMap, ConnectorError, Result};

use super::allowed_paths::AllowedPaths;
use super::{ConfigData, ConfigProvider, file};

/// Resolves a placeholder whose path is a directory and whose key is a file name. The value is the file's entire
/// contents.
#[derive(Debug)]
pub struct DirectoryConfigProvider {
    allowed: AllowedPaths,
}

impl DirectoryConfigProvider {
    /// Creates a provider. The only parameter is `allowed.paths`.
    ///
    /// # Errors
    /// `Config` if an allowed path is not absolute or does not exist.
    pub fn new(params: &ConfigMap) -> Result<Self> {
        Ok(Self {
            allowed: AllowedPaths::parse(params)?,
        })
    }
}

impl ConfigProvider for DirectoryConfigProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        let mut found = HashMap::new();
        let directory = match self.allowed.check(path) {
            Some(directory) if !path.is_empty() && directory.is_dir() => directory,
            _ => return Ok(ConfigData::default()),
        };
        for key in keys.iter().filter(|key| is_file_name(key)) {
            let file = directory.join(key);
            if !file.is_file() {
                continue;
            }
            let failed = |cause| {
                let message = format!("Could not read file {} for property {key}", file.display());
                ConnectorError::config(message).with_source(cause)
            };
            let bytes = file::read(&file).map_err(failed)?;
            let text = text::decode(&bytes).map_err(|cause| failed(cause.into()))?;
            found.insert((*key).to_owned(), text.into_owned());
        }
        Ok(found.into())
    }
}

/// Whether the key is a plain file name, which rules out path traversal.
fn is_file_name(key: &str) -> bool {
    let mut components = std::path::Path::new(key).components();
    matches!((components.next(), components.next()), (Some(Component::Normal(name)), None) if name == key)
}
