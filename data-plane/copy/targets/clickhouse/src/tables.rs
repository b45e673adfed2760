//! Creates storages, and plans which ones become visible under which names. Readers notice nothing before the commit.

pub(crate) mod additions;
pub(crate) mod alterations;
pub(crate) mod switches;
pub(crate) mod widening;

use std::sync::Arc;

use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, Publication, Role};

use crate::catalog::{Catalog, loss};
use crate::client::Client;
use crate::errors::{ForTable, Result, diverged};
use crate::history::Histories;
use crate::history::hiding::restrict_history;
use crate::history::reloads::keep_replaced_rows;
use crate::names::{stem, unused_name, view_name};
use crate::state::State;
use crate::storage::{STORAGE_COMMENT, Storage};
use crate::writer::Writer;

/// Decides the storages' names within a transaction.
#[derive(Default)]
pub(crate) struct Tables {
    /// The catalog, if the open transaction has read it.
    catalog: Option<Arc<Catalog>>,
}

impl Tables {
    pub(crate) fn begin(&mut self) {
        self.catalog = None;
    }

    /// Gives a table an empty storage, for a load or a truncation.
    pub(crate) async fn create(&mut self, state: &mut State, place: &Place) -> Result<()> {
        let serial = state.next_version();
        let replaced = state.storage(visible(place).mark()).cloned();
        let mut storage = Storage::new(&place.definition, serial, replaced.as_deref());
        let statement = storage.create_table_sql(&state.client, &place.definition);
        state.client.execute(statement).await.for_table(place)?;
        if let Some(replaced) = &replaced {
            storage.lost_additions = additions::carry_over(&state.client, place, replaced, &storage).await?;
        }
        if place.role == Role::Visible {
            self.choose_destination(state, place, &mut storage).await?;
        }
        state.set_storage(place.mark(), Some(storage));
        Ok(())
    }

    pub(crate) async fn publish(
        &mut self,
        writer: &mut Writer,
        histories: &mut Histories,
        publication: &Publication,
    ) -> Result<()> {
        let staging = &publication.staging;
        let place = visible(staging);
        let mut storage = Storage::clone(&*writer.state.require_storage(staging)?);
        let catalog = self.catalog(&writer.client).await?;
        if let Some(reason) = loss(&storage, &catalog) {
            return Err(diverged(staging, reason).into());
        }
        view_name(&place.definition).clone_into(&mut storage.view);
        self.require_free_name(&writer.client, &place, &storage.view)
            .await?;
        self.choose_destination(&writer.state, &place, &mut storage)
            .await?;

        let replaced = writer.state.storage(place.mark()).cloned();
        let replaced = replaced.as_deref().filter(|old| catalog.find(old).is_some());
        if let Some(old) = replaced {
            // Carry the additions over again, because the user may have made more during the load.
            storage.lost_additions = additions::carry_over(&writer.client, &place, old, &storage).await?;
        }

        let earlier = &**publication.visible.as_ref().unwrap_or(&place.definition);
        let omitted = restrict_history(
            &writer.state,
            &place,
            &storage,
            replaced.map(|old| (earlier, old)),
        )
        .await?;
        if let Some(old) = replaced {
            let gap =
                keep_replaced_rows(writer, histories, &place, (earlier, old), &storage, &omitted).await?;
            storage.history_gap = gap.map(str::to_owned);
        }

        writer.state.set_storage(staging.mark(), None);
        writer.state.set_storage(place.mark(), Some(storage));
        Ok(())
    }

    pub(crate) async fn rename(&mut self, state: &mut State, place: &Place, name: &str) -> Result<()> {
        self.require_free_name(&state.client, place, name).await?;
        state.update(place.mark(), |storage| name.clone_into(&mut storage.view));
        Ok(())
    }

    /// Chooses the name that a storage gets at the commit. It takes the name of the storage that it replaces, because
    /// materialized views follow that name.
    async fn choose_destination(
        &mut self,
        state: &State,
        place: &Place,
        storage: &mut Storage,
    ) -> Result<()> {
        let catalog = self.catalog(&state.client).await?;
        // A storage that the state does not list is left from a lost state or a dropped table, and can be replaced.
        let is_taken = |name: &str| {
            state.storages().any(|other| other.final_name() == name)
                || catalog
                    .tables
                    .get(name)
                    .is_some_and(|table| table.comment != STORAGE_COMMENT)
        };
        let destination = match state.storage(place.mark()) {
            Some(replaced) => replaced.final_name().to_owned(),
            None => unused_name(&storage.view, is_taken),
        };
        storage.missed_by = catalog.dependents(&state.client, &destination).await?;
        storage.destination = Some(destination);
        Ok(())
    }

    async fn require_free_name(&mut self, client: &Client, place: &Place, name: &str) -> Result<()> {
        if !self.catalog(client).await?.is_foreign(client, name) {
            return Ok(());
        }
        let reason = format!("the target already has \"{name}\", which this sink did not create");
        let problem = Problem::new(reason, "rename or drop that table or view");
        Err(place.fault(FaultKind::Rejected, problem).into())
    }

    async fn catalog(&mut self, client: &Client) -> Result<Arc<Catalog>> {
        let catalog = match self.catalog.take() {
            Some(catalog) => catalog,
            None => Arc::new(Catalog::read(client).await?),
        };
        Ok(Arc::clone(self.catalog.insert(catalog)))
    }
}

pub(crate) async fn drop_table(writer: &mut Writer, histories: &mut Histories, place: &Place) -> Result<()> {
    histories.keep_dropped_rows(writer, place).await?;
    writer.state.set_storage(place.mark(), None);
    Ok(())
}

pub(crate) fn set_aside(state: &mut State, place: &Place) {
    state.update(place.mark(), |storage| {
        storage.view = format!("{}_dropped_{:x}", stem(&storage.view), storage.serial);
        storage.destination = Some(storage.view.clone());
    });
    state.set_aside(place.number);
}

fn visible(place: &Place) -> Place {
    Place {
        role: Role::Visible,
        ..place.clone()
    }
}
