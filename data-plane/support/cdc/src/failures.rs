//! Handles values and rows that cannot be converted.

use std::fmt::Display;

use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind, Result, Value};
use towpath_connector_kit::Values;

use crate::modes::FailureMode;
use crate::{Layout, Table};

impl FailureMode {
    pub fn read<F>(values: &Values<'_, F>, key: &str) -> Self {
        match values.word(key).as_str() {
            "warn" => Self::Warn,
            "skip" | "ignore" => Self::Skip,
            _ => Self::Fail,
        }
    }

    /// Applies `event.converting.failure.handling.mode` to a value that could not be converted.
    ///
    /// # Errors
    /// `Data` if the value may not be replaced by null.
    #[cold]
    pub fn replace_value(
        self,
        table: &Table,
        layout: &Layout,
        index: usize,
        error: &dyn Display,
    ) -> Result<Value> {
        let column = &table.columns[index];
        let table = &table.id;
        let name = &column.name;
        let kind = &column.type_name;
        let schema = column.schema.as_ref();
        let may_be_null =
            schema.is_none_or(|schema| schema.is_optional() || schema.default_value().is_some());
        // Never replace a key column's value, because a null or a default in the key would make the record overwrite
        // another row.
        if self == Self::Fail || !may_be_null || layout.is_key_column(index) {
            return Err(ConnectorError::data(format!(
                "a value of the column {table}.{name} ({kind}) cannot be converted: {error}; if that does not help, \
                 exclude the column, or skip such rows with `event.processing.failure.handling.mode=warn`"
            )));
        }

        if self == Self::Warn {
            tracing::warn!(%table, column = name, %error, "a value cannot be converted, so it becomes null");
        }
        Ok(Value::Null)
    }

    /// Applies `event.processing.failure.handling.mode` to a row that could not be converted. `place` names the row, as
    /// in `a row of the snapshot`.
    ///
    /// # Errors
    /// If the row may not be skipped.
    #[cold]
    pub fn tolerate(self, error: ConnectorError, place: &str) -> Result<()> {
        if error.kind() != ErrorKind::Data || self == Self::Fail {
            let message = format!("{} (while processing {place})", Chain(&error));
            return Err(ConnectorError::new(error.kind(), message));
        }
        if self == Self::Warn {
            tracing::warn!(%error, "skipped {place}");
        } else {
            tracing::debug!(%error, "skipped {place}");
        }
        Ok(())
    }
}
