//! Drops the fields that are listed in one of the record's headers.

use towpath_builtins::transforms::{ReplaceField, Side};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, ParsedConfig, Result, Value};

use super::config::{DROP_FIELDS_FROM_KEY, DROP_FIELDS_HEADER, DROP_FIELDS_KEEP_SCHEMA};
use super::reference::Reference;

/// The maximum number of cached `ReplaceField` transforms, one per list of fields.
const LIMIT: usize = 64;

#[derive(Debug)]
pub(super) struct DroppedFields {
    header: String,
    from_key: bool,
    /// Whether only optional fields are dropped, so that consumers of the old schema can still read the record.
    keeps_schema_compatible: bool,
    /// The cached transforms by side and field list, oldest first.
    made: Vec<(Side, String, ReplaceField)>,
}

impl DroppedFields {
    pub(super) fn from_config(config: &ParsedConfig) -> Option<Self> {
        let header = config.string(DROP_FIELDS_HEADER);
        (!header.is_empty()).then(|| Self {
            header: header.to_owned(),
            from_key: config.boolean(DROP_FIELDS_FROM_KEY),
            keeps_schema_compatible: config.boolean(DROP_FIELDS_KEEP_SCHEMA),
            made: Vec::new(),
        })
    }

    /// Drops the fields that the record's header lists, except those in `kept`.
    pub(super) fn drop_from(
        &mut self,
        record: ConnectRecord,
        kept: &[Reference],
        origin: RecordOrigin,
    ) -> Result<ConnectRecord> {
        let names = self.names(&record)?;
        let of_value: Vec<String> = names
            .iter()
            .filter(|name| kept.iter().all(|kept| kept.new_name.as_ref() != name.as_str()))
            .cloned()
            .collect();
        let record = if self.from_key {
            self.drop_from_side(Side::Key, &names, record, origin)?
        } else {
            record
        };
        self.drop_from_side(Side::Value, &of_value, record, origin)
    }

    fn names(&self, record: &ConnectRecord) -> Result<Vec<String>> {
        let header = record
            .headers
            .iter()
            .find(|header| header.key.as_ref() == self.header);
        let refused = || {
            ConnectorError::data(format!(
                "the header `{}` must be an array of strings that name the fields to drop",
                self.header
            ))
        };
        match header.map(|header| &header.value) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::Array(names)) => names
                .iter()
                .map(|name| name.as_str().map(str::to_owned).ok_or_else(refused))
                .collect(),
            Some(_) => Err(refused()),
        }
    }

    fn drop_from_side(
        &mut self,
        side: Side,
        names: &[String],
        record: ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<ConnectRecord> {
        let (schema, value) = side.get(&record);
        let (Some(schema), false) = (schema, value.is_null()) else {
            return Ok(record);
        };

        let is_dropped = |name: &&String| {
            let field = schema.field(name);
            !self.keeps_schema_compatible || field.is_some_and(|field| field.schema.is_optional())
        };
        let listed: Vec<&str> = names.iter().filter(is_dropped).map(String::as_str).collect();
        if listed.is_empty() {
            return Ok(record);
        }

        let dropped = self
            .replace_field(side, listed.join(","))?
            .apply(record, origin)?;
        dropped.ok_or_else(|| ConnectorError::bug("ReplaceField dropped a record"))
    }

    fn replace_field(&mut self, side: Side, exclude: String) -> Result<&mut ReplaceField> {
        let known = self
            .made
            .iter()
            .position(|(s, fields, _)| *s == side && *fields == exclude);
        let index = match known {
            Some(index) => index,
            None => {
                if self.made.len() >= LIMIT {
                    self.made.remove(0);
                }
                let config: ConfigMap = [("exclude", exclude.as_str())].into_iter().collect();
                let replace = ReplaceField::new(side, &config)?;
                self.made.push((side, exclude, replace));
                self.made.len() - 1
            }
        };
        Ok(&mut self.made[index].2)
    }
}
