//! Lists the connectors of a backup, so that an operator knows what a restore would start.

use std::path::Path;

use towpath_state::{ClusterState, Connector};
use towpath_types::TargetState;

use crate::runs::has_schedule;
use crate::startup::RestoreError;

/// Verifies a backup, and returns a table of its connectors.
pub(crate) fn list_backup(backup: &Path) -> Result<String, RestoreError> {
    let file = std::fs::read(backup).map_err(|source| RestoreError::Read {
        backup: backup.to_owned(),
        source,
    })?;
    let state = ClusterState::from_backup(&file).map_err(|source| RestoreError::Backup {
        backup: backup.to_owned(),
        source,
    })?;
    Ok(table(&state))
}

/// Returns a connector's target state, or says that a schedule sets it.
pub(super) fn state_of(connector: &Connector) -> String {
    if has_schedule(&connector.config) && connector.target != TargetState::Paused {
        return "SCHEDULED".to_owned();
    }
    connector.target.to_string()
}

fn table(state: &ClusterState) -> String {
    let mut rows = vec![["NAME", "STATE", "CLASS"].map(str::to_owned)];
    for name in state.list() {
        let connector = state.connector(name.as_str()).expect("a listed connector exists");
        let class = connector.config.get("connector.class").unwrap_or_default();
        rows.push([
            name.to_string(),
            state_of(connector),
            class.escape_debug().to_string(),
        ]);
    }

    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let name_width = width(0);
    let state_width = width(1);
    let lines = rows
        .iter()
        .map(|[name, state, class]| format!("{name:name_width$}   {state:state_width$}   {class}"));
    lines.collect::<Vec<_>>().join("\n")
}
