//! InsertHeader: adds a header whose value is the same on every record.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, HeaderConverter, Result, SchemaAndValue,
};
use towpath_connector_kit::key::DefineAll;

use crate::converters::SimpleHeaderConverter;

const HEADER: &str = "header";
const LITERAL: &str = "value.literal";

#[derive(Debug)]
pub(super) struct InsertHeader {
    header: Arc<str>,
    literal: SchemaAndValue,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        ConfigKey::string(HEADER)
            .valid(Validator::NonNull)
            .high()
            .doc("The name of the header."),
        ConfigKey::string(LITERAL).valid(Validator::NonNull).high().doc(
            "The value of the header. Its type is guessed from the text, as SimpleHeaderConverter does.",
        ),
    ])
}

impl InsertHeader {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let header = parsed.string(HEADER);
        let literal = Bytes::copy_from_slice(parsed.string(LITERAL).as_bytes());
        Ok(Self {
            header: header.into(),
            literal: SimpleHeaderConverter::new(config)?.to_connect_header("", header, Some(&literal))?,
        })
    }
}

impl Transform for InsertHeader {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let SchemaAndValue { schema, value } = self.literal.clone();
        record.headers.add(Arc::clone(&self.header), schema, value);
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
