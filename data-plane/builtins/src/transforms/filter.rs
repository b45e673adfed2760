//! Filter: drops every record that it is applied to. Use a predicate to select the records.

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigMap, ConnectRecord, Result};

/// Drops records.
#[derive(Debug)]
pub struct Filter;

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
}

impl Filter {
    /// Creates the transform, which has no configuration keys.
    ///
    /// # Errors
    /// Never fails. The `Result` matches the other transforms' constructors.
    pub fn new(_config: &ConfigMap) -> Result<Self> {
        Ok(Self)
    }
}

impl Transform for Filter {
    fn apply(&mut self, _record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        Ok(None)
    }
}
