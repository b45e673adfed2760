//! After a commit, moves aliases to the new indexes and deletes the old ones. Both steps are safe to repeat.

use serde_json::{Value as Json, json};
use towpath_connect::ConnectorError;
use towpath_search_client::index::identity;
use towpath_search_client::requests::refresh;

use crate::cluster::{Aliases, Cluster, add_alias, object, remove_alias};
use crate::errors::Result;
use crate::state::{Index, State, Switch};

/// Moves the aliases of all tables of the last commit in one atomic request.
pub(crate) async fn switch_aliases(cluster: &Cluster, state: &mut State) -> Result<()> {
    if state.switches().is_empty() {
        return Ok(());
    }
    let unfinished = |cause| ConnectorError::retriable("cannot move the tables' aliases").with_source(cause);
    apply_switches(cluster, state).await.map_err(unfinished)?;
    state.clear_switches().await
}

/// Deletes the sink's unused indexes, and returns the last error. Each inspection retries failed deletions.
pub(crate) async fn delete_unused(
    cluster: &Cluster,
    state: &State,
    indexes: &Aliases,
) -> Option<ConnectorError> {
    let mut error = None;
    for (name, aliases) in indexes {
        // Keep indexes that have an alias: after the state was lost, applications still query them until a reload.
        if aliases.is_empty() && state.is_unused(name) {
            error = cluster.delete(name).await.err().or(error);
        }
    }
    error
}

async fn apply_switches(cluster: &Cluster, state: &State) -> Result<(), ConnectorError> {
    let before = cluster.aliases().await?;
    let mut after = before.clone();

    let mut hidden = Vec::new();
    let mut changes = Vec::new();
    for switch in state.switches() {
        if let Some(new) = &switch.new {
            // Skip a new index that was deleted. The next inspection notices that, and reloads the table.
            if !before.contains_key(&new.name) {
                continue;
            }
            refresh(&cluster.admin, &new.name).await?;
            let is_hidden = new.is_hidden || state.withdrawn_aliases(&new.name).is_some();
            hidden.extend(is_hidden.then_some(&new.name));
            changes.extend(plan_takeover(cluster, new, &mut after).await?);
        }
        plan_switch(cluster, state, switch, &mut after);
    }

    changes.extend(alias_actions(&before, &after));
    cluster.change_aliases(changes).await?;

    delete_unused(cluster, state, &after).await;
    for name in hidden {
        cluster
            .update(name, "/_settings", json!({ "index.hidden": false }))
            .await?;
    }
    Ok(())
}

/// If `new` replaces an index of the sink in `copy.replaces`, plans to move that index's aliases to `new`, and
/// returns the `_aliases` action that deletes it.
async fn plan_takeover(
    cluster: &Cluster,
    new: &Index,
    indexes: &mut Aliases,
) -> Result<Option<Json>, ConnectorError> {
    let Some(replaced) = &new.replaces else {
        return Ok(None);
    };
    let found = cluster.list(&new.alias, "").await?.remove(&new.alias);
    Ok(found.filter(|old| identity(old) == *replaced).map(|old| {
        indexes.insert(new.name.clone(), object(&old["aliases"]));
        json!({ "remove_index": { "index": new.alias } })
    }))
}

/// Updates `indexes` so that the new index has the table's alias and all aliases of the indexes it replaces.
fn plan_switch(cluster: &Cluster, state: &State, Switch { old, new }: &Switch, indexes: &mut Aliases) {
    let mut aliases = serde_json::Map::new();
    if let Some(old) = old {
        aliases.extend(state.withdrawn_aliases(&old.name).cloned().unwrap_or_default());
        if let Some(found) = indexes.get_mut(&old.name) {
            aliases.append(found);
        }
        aliases.remove(&old.alias);
    }

    let Some(new) = new else {
        return;
    };
    let is_switched = |name: &str| {
        state
            .switches()
            .iter()
            .flat_map(|switch| &switch.old)
            .any(|old| old.name == name)
    };
    for (name, found) in indexes.iter_mut() {
        if *name == new.name
            || (found.contains_key(&new.alias) && state.is_unused(name) && !is_switched(name))
        {
            aliases.append(found);
        }
    }

    if new.is_private {
        indexes.insert(new.name.clone(), serde_json::Map::new());
        return;
    }

    // Use a template's alias definition only if the template has changed, so that manual edits survive a reload.
    for (alias, definition) in &new.template_aliases {
        if old
            .as_ref()
            .is_some_and(|old| old.template_aliases.get(alias) != Some(definition))
        {
            aliases.insert(alias.clone(), definition.clone());
        }
    }

    let mut own = json!({});
    if cluster.replaced_sink.is_some() {
        // Make the alias read-only, so that it rejects late writes from the replaced sink. This sink writes directly to
        // the index.
        own["is_write_index"] = false.into();
    }
    for (alias, definition) in new.template_aliases.iter().chain([(&new.alias, &own)]) {
        aliases.entry(alias).or_insert_with(|| definition.clone());
    }
    indexes.insert(new.name.clone(), aliases);
}

fn alias_actions(before: &Aliases, after: &Aliases) -> Vec<Json> {
    let mut actions = Vec::new();
    for ((index, old), new) in before.iter().zip(after.values()) {
        let removed = old.keys().filter(|alias| !new.contains_key(*alias));
        actions.extend(removed.map(|alias| remove_alias(index, alias)));
        let added = new.iter().filter(|(alias, _)| !old.contains_key(*alias));
        actions.extend(added.map(|(alias, definition)| add_alias(index, alias, definition)));
    }
    actions
}
