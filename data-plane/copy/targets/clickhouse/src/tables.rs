//! Creates storages, and plans which ones become visible under which names. Readers notice nothing before the commit.

pub(crate) mod additions;
mod alterations;
mod switches;

use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, Publication, Role};

use crate::dialect::{stem, unused_name, view_name};
use crate::errors::{ForTable, Result, diverged};
use crate::inspection::loss;
use crate::session::Session;
use crate::storage::{STORAGE_COMMENT, Storage};

impl Session {
    /// Gives a table an empty storage, for a load or a truncation.
    pub(crate) async fn create(&mut self, place: &Place) -> Result<()> {
        let serial = self.state.next_version();
        let replaced = self.state.storage(visible(place).mark()).cloned();
        let mut storage = Storage::new(&place.definition, serial, replaced.as_deref());
        let statement = storage.create_table_sql(&self.client, &place.definition);
        self.client.execute(statement).await.for_table(place)?;
        if let Some(replaced) = &replaced {
            storage.lost_additions = additions::carry_over(&self.client, place, replaced, &storage).await?;
        }
        if place.role == Role::Visible {
            self.choose_destination(place, &mut storage).await?;
        }
        self.state.set_storage(place.mark(), Some(storage));
        Ok(())
    }

    pub(crate) async fn publish(&mut self, publication: &Publication) -> Result<()> {
        let staging = &publication.staging;
        let place = visible(staging);
        let mut storage = Storage::clone(&*self.storage(staging)?);
        let catalog = self.catalog().await?;
        if let Some(reason) = loss(&storage, &catalog) {
            return Err(diverged(staging, reason).into());
        }
        view_name(&place.definition).clone_into(&mut storage.view);
        self.require_free_name(&place, &storage.view).await?;
        self.choose_destination(&place, &mut storage).await?;

        let replaced = self.state.storage(place.mark()).cloned();
        let replaced = replaced.as_deref().filter(|old| catalog.find(old).is_some());
        if let Some(old) = replaced {
            // Carry the additions over again, because the user may have made more during the load.
            storage.lost_additions = additions::carry_over(&self.client, &place, old, &storage).await?;
        }

        let earlier = &**publication.visible.as_ref().unwrap_or(&place.definition);
        let omitted = self
            .restrict_history(&place, &storage, replaced.map(|old| (earlier, old)))
            .await?;
        if let Some(old) = replaced {
            let gap = self
                .keep_replaced_rows(&place, earlier, old, &storage, &omitted)
                .await?;
            storage.history_gap = gap.map(str::to_owned);
        }

        self.state.set_storage(staging.mark(), None);
        self.state.set_storage(place.mark(), Some(storage));
        Ok(())
    }

    pub(crate) async fn rename(&mut self, place: &Place, name: &str) -> Result<()> {
        self.require_free_name(place, name).await?;
        self.state
            .update(place.mark(), |storage| name.clone_into(&mut storage.view));
        Ok(())
    }

    pub(crate) async fn drop_table(&mut self, place: &Place) -> Result<()> {
        self.keep_dropped_rows(place).await?;
        self.state.set_storage(place.mark(), None);
        Ok(())
    }

    pub(crate) fn set_aside(&mut self, place: &Place) {
        self.state.update(place.mark(), |storage| {
            storage.view = format!("{}_dropped_{:x}", stem(&storage.view), storage.serial);
            storage.destination = Some(storage.view.clone());
        });
        self.state.set_aside(place.number);
    }

    /// Chooses the name that a storage gets at the commit. It takes the name of the storage that it replaces, because
    /// materialized views follow that name.
    async fn choose_destination(&mut self, place: &Place, storage: &mut Storage) -> Result<()> {
        let catalog = self.catalog().await?;
        // A storage that the state does not list is left from a lost state or a dropped table, and can be replaced.
        let is_taken = |name: &str| {
            self.state.storages().any(|other| other.final_name() == name)
                || catalog
                    .tables
                    .get(name)
                    .is_some_and(|table| table.comment != STORAGE_COMMENT)
        };
        let destination = match self.state.storage(place.mark()) {
            Some(replaced) => replaced.final_name().to_owned(),
            None => unused_name(&storage.view, is_taken),
        };
        storage.missed_by = catalog.dependents(&self.client, &destination).await?;
        storage.destination = Some(destination);
        Ok(())
    }

    async fn require_free_name(&mut self, place: &Place, name: &str) -> Result<()> {
        if !self.catalog().await?.is_foreign(&self.client, name) {
            return Ok(());
        }
        let reason = format!("the target already has \"{name}\", which this sink did not create");
        let problem = Problem::new(reason, "rename or drop that table or view");
        Err(place.fault(FaultKind::Rejected, problem).into())
    }
}

fn visible(place: &Place) -> Place {
    Place {
        role: Role::Visible,
        ..place.clone()
    }
}
