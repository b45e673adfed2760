//! Keeps searches from finding a table that the source no longer copies. Its index is *withdrawn*: it is hidden, and
//! loses its aliases. The state remembers them, because the table or a successor can return and use the index again.

use std::collections::BTreeMap;

use serde_json::json;
use towpath_connect::error::Chain;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::Departure;
use towpath_copy::sink::{Mark, Role, TableCopy, TargetError};

use crate::cluster::{Cluster, add_alias, remove_alias};
use crate::errors::{Result, is_transient};
use crate::state::{Index, State};

/// The steps that committed table states still need, by table number.
#[derive(Default)]
pub(crate) struct Withdrawals(BTreeMap<u64, Step>);

#[derive(Clone, Copy)]
enum Step {
    Withdraw,
    Restore,
}

impl Withdrawals {
    pub(crate) fn plan(&mut self, tables: &[TableCopy]) {
        for table in tables {
            let progress = &table.progress;
            // A table without an ID is from an earlier source database, and stays readable until a reload replaces it.
            if progress.departure() == Departure::Released && progress.id.is_some() {
                self.0.insert(progress.number, Step::Withdraw);
            } else if table.wanted.is_some() {
                self.0.insert(progress.number, Step::Restore);
            }
        }
    }

    /// Takes the planned steps. One that the server rejects must not stop the other tables, so it is reported, and
    /// stays planned.
    pub(crate) async fn apply(&mut self, cluster: &Cluster, state: &mut State) -> Result<Option<Finding>> {
        let mut finding = None;
        for (number, step) in self.0.clone() {
            let visible = Mark {
                number,
                role: Role::Visible,
            };
            let outcome = match (state.index(visible).cloned(), step) {
                (Some(index), Step::Withdraw) => withdraw(cluster, state, &index).await,
                (Some(index), Step::Restore) => restore(cluster, state, &index.name).await,
                (None, _) => Ok(()),
            };
            match outcome {
                Ok(()) => {
                    self.0.remove(&number);
                }
                Err(TargetError::Target(error)) if !is_transient(&error) => {
                    let problem = match step {
                        Step::Withdraw => "a table that is no longer copied stays searchable",
                        Step::Restore => "a table that is copied again is not searchable yet",
                    };
                    let message = format!("{problem}: {}", Chain(&error));
                    let fix = "remove the index's block, and grant the user `manage` on it";
                    finding = Some(Finding::new(
                        FindingKind::Setting,
                        Severity::Degraded,
                        message,
                        fix,
                    ));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(finding)
    }
}

async fn withdraw(cluster: &Cluster, state: &mut State, index: &Index) -> Result<()> {
    // Without its own alias, the index is withdrawn already, and the user has added any other alias since.
    let found = cluster.aliases().await?.remove(&index.name);
    let Some(aliases) = found.filter(|aliases| aliases.contains_key(&index.alias)) else {
        return Ok(());
    };

    let removals = Vec::from_iter(aliases.keys().map(|alias| remove_alias(&index.name, alias)));
    state.set_withdrawn(&index.name, Some(aliases)).await?;
    set_hidden(cluster, &index.name, true).await?;
    Ok(cluster.change_aliases(removals).await?)
}

async fn restore(cluster: &Cluster, state: &mut State, index: &str) -> Result<()> {
    let Some(aliases) = state.withdrawn_aliases(index) else {
        return Ok(());
    };

    // Keep the aliases of a deleted index for its replacement.
    if cluster.aliases().await?.contains_key(index) {
        let additions = aliases
            .iter()
            .map(|(alias, definition)| add_alias(index, alias, definition));
        cluster.change_aliases(additions.collect()).await?;
        set_hidden(cluster, index, false).await?;
        state.set_withdrawn(index, None).await?;
    }
    Ok(())
}

async fn set_hidden(cluster: &Cluster, index: &str, is_hidden: bool) -> Result<()> {
    let settings = json!({ "index.hidden": is_hidden });
    Ok(cluster.update(index, "/_settings", settings).await?)
}
