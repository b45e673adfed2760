//! DropHeaders: removes headers by their names.

use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectRecord, Result};

const HEADERS: &str = "headers";

#[derive(Debug)]
pub(super) struct DropHeaders {
    headers: Vec<String>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define(
        ConfigKey::list(HEADERS)
            .valid(Validator::SomeUniqueItems)
            .high()
            .doc("The names of the headers to remove."),
    )
}

impl DropHeaders {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            headers: parsed.list(HEADERS).to_vec(),
        })
    }
}

impl Transform for DropHeaders {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        for header in &self.headers {
            record.headers.remove(header);
        }
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
