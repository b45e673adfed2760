//! Filter: drops every record that it is applied to. Use a predicate to select the records.

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConnectRecord, Result};

#[derive(Debug)]
pub(super) struct Filter;

impl Transform for Filter {
    fn apply(&mut self, _record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        Ok(None)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
