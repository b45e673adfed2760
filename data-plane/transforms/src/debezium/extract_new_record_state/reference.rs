//! Parses the references to envelope fields in `add.fields` and `add.headers`, such as `op` or `source.ts_ms:time`.

use std::sync::Arc;

use towpath_connect::{ConnectorError, Result};

use crate::debezium::envelope::{OPERATION, SOURCE, TIMESTAMP, TRANSACTION};

/// An envelope field and its name in the output record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reference {
    /// The struct that contains the field, or `None` for the envelope itself.
    pub(super) parent: Option<String>,
    pub(super) field: String,
    pub(super) new_name: Arc<str>,
}

impl Reference {
    pub(super) fn list(key: &str, items: &[String], prefix: &str) -> Result<Vec<Self>> {
        items
            .iter()
            .map(|item| {
                Self::parse(item, prefix).ok_or_else(|| {
                    ConnectorError::config(format!(
                        "Invalid value {item} for configuration {key}: write a field of the change event, as in `op` \
                         or `source.ts_ms`, optionally followed by a colon and a new name"
                    ))
                })
            })
            .collect()
    }

    fn parse(item: &str, prefix: &str) -> Option<Self> {
        let (path, alias) = match item.split_once(':') {
            Some((path, alias)) => (path, Some(alias).filter(|alias| !alias.is_empty())),
            None => (item, None),
        };
        if alias.is_some_and(|alias| alias.contains(':')) {
            return None;
        }

        let (parent, field) = match path.split_once('.') {
            // As in Debezium, further path segments are ignored.
            Some((parent, rest)) => (Some(parent), rest.split('.').next().unwrap_or(rest)),
            None => (parent_of(path), path),
        };
        let new_name = match (alias, path.contains('.'), parent) {
            (Some(alias), _, _) => format!("{prefix}{alias}"),
            (None, true, Some(parent)) => format!("{prefix}{parent}_{field}"),
            (None, _, _) => format!("{prefix}{field}"),
        };

        Some(Self {
            parent: parent.map(str::to_owned),
            field: field.to_owned(),
            new_name: new_name.into(),
        })
    }

    /// Whether this refers to `op`, the only field for which a tombstone has a value.
    pub(super) fn is_operation(&self) -> bool {
        self.field == OPERATION
    }
}

/// Returns the struct that an unqualified field name belongs to.
fn parent_of(field: &str) -> Option<&'static str> {
    match field {
        "id" | "total_order" | "data_collection_order" => Some(TRANSACTION),
        OPERATION | TIMESTAMP | "ts_us" | "ts_ns" => None,
        _ => Some(SOURCE),
    }
}
