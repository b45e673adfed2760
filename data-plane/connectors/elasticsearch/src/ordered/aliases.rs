//! Makes the aliases follow a commit, and deletes the indexes that it has replaced. Both can be repeated after a crash.

use serde_json::{Value as Json, json};
use towpath_connect::ConnectorError;

use super::Session;
use super::cluster::{Aliases, add_alias, object, remove_alias};
use super::errors::Result;
use super::state::{Index, Switch};
use crate::events::index::identity;
use crate::requests::refresh;

impl Session {
    /// Moves the aliases of all tables of the last commit in one atomic request.
    pub(super) async fn switch_aliases(&mut self) -> Result<()> {
        if self.state.switches().is_empty() {
            return Ok(());
        }
        let unfinished =
            |cause| ConnectorError::retriable("cannot move the tables' aliases").with_source(cause);
        self.apply_switches().await.map_err(unfinished)?;
        self.state.clear_switches().await
    }

    /// Returns the last error, if any. Each inspection tries again, and reports it.
    pub(super) async fn delete_unused(&self, indexes: &Aliases) -> Option<ConnectorError> {
        let mut error = None;
        for (name, aliases) in indexes {
            // If the state was lost, an index serves its readers until a load replaces it.
            if aliases.is_empty() && self.state.is_stray(name) {
                error = self.cluster.delete(name).await.err().or(error);
            }
        }
        error
    }

    async fn apply_switches(&self) -> Result<(), ConnectorError> {
        let before = self.cluster.aliases().await?;
        let (mut after, mut hidden, mut changes) = (before.clone(), Vec::new(), Vec::new());
        for switch in self.state.switches() {
            if let Some(new) = &switch.new {
                // The next inspection has a table reloaded if its new index has vanished.
                if !before.contains_key(&new.name) {
                    continue;
                }
                refresh(&self.cluster.admin, &new.name).await?;
                hidden.extend(new.is_hidden.then_some(&new.name));
                changes.extend(self.plan_takeover(new, &mut after).await?);
            }
            self.plan(switch, &mut after);
        }
        changes.extend(actions(&before, &after));
        self.cluster.change_aliases(changes).await?;
        self.delete_unused(&after).await;
        for name in hidden {
            self.cluster
                .update(name, "/_settings", json!({ "index.hidden": false }))
                .await?;
        }
        Ok(())
    }

    /// Gives `new` the aliases of the predecessor's index, and returns the action that deletes that index.
    async fn plan_takeover(
        &self,
        new: &Index,
        indexes: &mut Aliases,
    ) -> Result<Option<Json>, ConnectorError> {
        let Some(replaced) = &new.replaces else {
            return Ok(None);
        };
        let found = self.cluster.list(&new.alias, "").await?.remove(&new.alias);
        Ok(found.filter(|old| identity(old) == *replaced).map(|old| {
            indexes.insert(new.name.clone(), object(&old["aliases"]));
            json!({ "remove_index": { "index": new.alias } })
        }))
    }

    /// Gives the new index the table's alias, and the other aliases of the indexes that it replaces.
    fn plan(&self, Switch { old, new }: &Switch, indexes: &mut Aliases) {
        let mut aliases = serde_json::Map::new();
        if let Some(old) = old
            && let Some(found) = indexes.get_mut(&old.name)
        {
            aliases.append(found);
            aliases.remove(&old.alias);
        }
        let Some(new) = new else {
            return;
        };
        let is_switched = |name: &str| {
            self.state
                .switches()
                .iter()
                .flat_map(|switch| &switch.old)
                .any(|old| old.name == name)
        };
        for (name, found) in indexes.iter_mut() {
            if *name == new.name
                || (found.contains_key(&new.alias) && self.state.is_stray(name) && !is_switched(name))
            {
                aliases.append(found);
            }
        }
        let mut own = json!({});
        if self.cluster.predecessor.is_some() {
            // This rejects the predecessor's late writes. The sink itself writes to the index.
            own["is_write_index"] = false.into();
        }
        for (alias, definition) in new.template_aliases.iter().chain([(&new.alias, &own)]) {
            aliases.entry(alias).or_insert_with(|| definition.clone());
        }
        indexes.insert(new.name.clone(), aliases);
    }
}

fn actions(before: &Aliases, after: &Aliases) -> Vec<Json> {
    let mut actions = Vec::new();
    for ((index, old), new) in before.iter().zip(after.values()) {
        let removed = old.keys().filter(|alias| !new.contains_key(*alias));
        actions.extend(removed.map(|alias| remove_alias(index, alias)));
        let added = new.iter().filter(|(alias, _)| !old.contains_key(*alias));
        actions.extend(added.map(|(alias, definition)| add_alias(index, alias, definition)));
    }
    actions
}
