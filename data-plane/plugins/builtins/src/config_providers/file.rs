//! FileConfigProvider: values from Java properties files.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use towpath_connect::{ConfigMap, ConnectorError, Result, properties};

use super::allowed_paths::AllowedPaths;
use super::{ConfigData, ConfigProvider, MAX_FILE_BYTES};

/// Resolves a placeholder whose path is a properties file and whose key is a key in that file.
#[derive(Debug)]
pub struct FileConfigProvider {
    allowed: AllowedPaths,
}

impl FileConfigProvider {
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

impl ConfigProvider for FileConfigProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        if path.is_empty() {
            return Ok(ConfigData::default());
        }
        let Some(file) = self.allowed.check(path) else {
            return Ok(ConfigData::default());
        };
        let failed = || ConnectorError::config(format!("Could not read properties from file {path}"));
        let bytes = read(&file).map_err(|cause| failed().with_source(cause))?;
        let found = properties::parse_bytes(&bytes).map_err(|cause| failed().with_source(cause))?;
        let value = |key: &&str| Some(((*key).to_owned(), found.get(key)?.to_owned()));
        let values: HashMap<_, _> = keys.iter().filter_map(value).collect();
        Ok(values.into())
    }
}

/// Reads a file, or fails if it is larger than `MAX_FILE_BYTES`.
pub(super) fn read(file: &Path) -> std::io::Result<Vec<u8>> {
    let length = std::fs::metadata(file)?.len();
    if length > MAX_FILE_BYTES {
        return Err(std::io::Error::other(format!(
            "the file has {length} bytes, but at most {MAX_FILE_BYTES} are read"
        )));
    }
    std::fs::read(file)
}
