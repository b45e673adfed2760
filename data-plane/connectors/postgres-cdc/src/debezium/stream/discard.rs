//! Removes the [discarded columns](discarded_columns) from a table's announcement and changes, so that the rest of the
//! stream sees what the server would send without `publish_generated_columns`.

use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::Described;
use towpath_postgres_wire::{Relation, Tuple};

use crate::catalog::publication::discarded_columns;
use crate::server::database::Database;

/// The positions of the discarded columns in the tuples that the server sends.
pub(super) struct Discarded(Vec<usize>);

impl Discarded {
    /// Removes the discarded columns from `relation`. Columns in the record key stay, because without them different
    /// rows would share a key.
    pub(super) async fn take_from(
        relation: &mut Relation,
        described: &Described,
        xid: Option<i64>,
        database: &mut Database,
    ) -> Result<Option<Self>> {
        let names =
            discarded_columns(&mut database.connection, &database.settings, relation.oid, xid).await?;
        if names.is_empty() {
            return Ok(None);
        }

        let key = database.settings.common.filters.key_of(&described.table);
        let is_discarded =
            |index: &usize| names.contains(&relation.columns[*index].name) && !key.contains(index);
        let positions: Vec<_> = (0..relation.columns.len()).filter(is_discarded).collect();
        for &position in positions.iter().rev() {
            relation.columns.remove(position);
        }
        Ok((!positions.is_empty()).then_some(Self(positions)))
    }

    pub(super) fn remove_from(&self, tuple: &mut Tuple) -> Result<()> {
        let kept = tuple
            .cells()
            .enumerate()
            .filter(|(index, _)| !self.0.contains(index));
        let cells: Vec<_> = kept.map(|(_, cell)| cell).collect();
        *tuple = Tuple::from_cells(&cells)
            .ok_or_else(|| ConnectorError::bug("a row grew when columns were removed"))?;
        Ok(())
    }
}
