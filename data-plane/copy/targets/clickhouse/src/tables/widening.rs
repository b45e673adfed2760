//! Gives a table's views more decimal places before its rows need them. See [`crate::storage::scales`].

use bytes::Bytes;
use towpath_copy::sink::{Place, Role};

use super::switches::apply_switches;
use crate::catalog::{Catalog, Columns};
use crate::errors::Result;
use crate::history::views::check_history;
use crate::state::State;
use crate::storage::history;
use crate::storage::scales::measure;
use crate::writer::Writer;

/// Prepares a table's views for these rows. It may store the state, so call it before planning any insert.
pub(crate) async fn make_room(writer: &mut Writer, place: &Place, rows: &[&Bytes]) -> Result<()> {
    let needed = writer.state.require_storage(place)?.excess(rows);
    if needed.is_empty() {
        return Ok(());
    }

    writer.widen(place, &needed).await?;
    apply_switches(&mut writer.state).await?;

    if history::is_kept(place)
        && let Some(storage) = writer.state.committed_storage(place.mark())
    {
        let catalog = Catalog::read(&writer.client).await?;
        let columns = Columns::read(&writer.client, &writer.client.storage_database).await?;
        // The next inspection reports a failure.
        check_history(&writer.state, place, storage, &catalog, &columns).await?;
    }
    Ok(())
}

/// Measures the fields whose digits are unknown, because the storage was written without tracking them.
pub(crate) async fn measure_unknown_digits(state: &mut State, tables: &[Place]) -> Result<()> {
    for place in tables.iter().filter(|place| place.role == Role::Visible) {
        let Some(storage) = state.storage(place.mark()) else {
            continue;
        };
        let unknown = storage.fields.iter().filter(|field| field.digits.is_none());
        let values = unknown.map(|field| (field, field.quoted())).collect();
        let needed = measure(&state.client, &storage.table, values).await?;
        if !needed.is_empty() {
            state.widen(place.mark(), &needed).await?;
            apply_switches(state).await?;
        }
    }
    Ok(())
}
