//! The tables that prepared XA transactions have changed. Their rows are emitted, but can still be rolled back.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use towpath_connect::{OffsetMap, OffsetValue, Result};

use crate::stored;

const FIELD: &str = "towpath_prepared_transactions";

#[derive(Default)]
pub(crate) struct Prepared {
    /// The names of the tables, by the transaction's id.
    tables: BTreeMap<String, BTreeSet<String>>,
    field: Option<OffsetValue>,
}

impl Prepared {
    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let tables = stored::parse(offset, FIELD, |text| serde_json::from_str(text).ok())?;
        Ok(Self {
            tables: tables.unwrap_or_default(),
            field: offset.get(FIELD).cloned(),
        })
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        if let Some(value) = &self.field {
            offset.insert_static(FIELD, value.clone());
        }
    }

    pub(crate) fn insert(&mut self, id: String, tables: BTreeSet<String>) {
        if !tables.is_empty() {
            self.tables.insert(id, tables);
            self.refresh();
        }
    }

    pub(crate) fn remove(&mut self, id: &str) -> BTreeSet<String> {
        let tables = self.tables.remove(id);
        self.refresh();
        tables.unwrap_or_default()
    }

    fn refresh(&mut self) {
        self.field = (!self.tables.is_empty()).then(|| json!(self.tables).to_string().as_str().into());
    }
}
