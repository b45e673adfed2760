//! Determines which cluster runs a connector. The clusters' live state takes precedence over the journal, because an
//! operator may have moved the connector manually.

use towpath_types::debezium::DEBEZIUM_VERSION;
use towpath_types::secrets::HIDDEN;
use towpath_types::{ConnectorConfig, TargetState};

use super::journal::{Entry, checksum};
use super::sides::Sides;
use crate::api::{ApiError, ConnectorStatus, if_found};
use crate::failure::{CommandError, MigrateError, Side};

/// The configuration to move, and the configuration of the stopped copy on the other side.
pub(super) struct Configs {
    pub(super) current: ConnectorConfig,
    pub(super) other: Option<ConnectorConfig>,
}

pub(super) async fn locate(
    sides: &Sides<'_>,
    name: &str,
    recorded: Option<Entry>,
) -> Result<Entry, CommandError> {
    let connect = if_found(sides.connect.cluster.status(name).await)?;
    let towpath = if_found(sides.towpath.cluster.status(name).await)?;
    let owner = match [&connect, &towpath].map(|status| status.as_ref().is_some_and(is_active)) {
        [true, true] => return Err(MigrateError::ActiveTwice.into()),
        [true, false] => Side::Connect,
        [false, true] => Side::Towpath,
        [false, false] if config(sides, Side::Towpath, name).await?.is_none() => {
            if recorded.is_some_and(|entry| entry.owner == Side::Towpath) {
                return Err(MigrateError::Deleted.into());
            }
            Side::Connect
        }
        [false, false] => recorded.ok_or(MigrateError::NoOwner)?.owner,
    };

    let status = match owner {
        Side::Connect => connect,
        Side::Towpath => towpath,
    };
    let is_paused = status
        .as_ref()
        .is_some_and(|status| status.connector.state == "PAUSED");
    let is_moving = !is_paused && recorded.is_some_and(|entry| !entry.is_finished);

    // During a move, or while the connector is unassigned, its status does not reflect the intended state. Use the
    // journal instead.
    let Some(status) = status.filter(|status| !is_moving && status.connector.state != "UNASSIGNED") else {
        return Ok(Entry {
            owner,
            ..recorded.ok_or(MigrateError::Unassigned(owner))?
        });
    };
    Ok(Entry {
        owner,
        state: status.connector.state.parse().unwrap_or(TargetState::Running),
        had_tasks: !status.tasks.is_empty(),
        had_failed: owner == Side::Connect && has_failed(&status),
        is_finished: true,
        config: recorded.and_then(|entry| entry.config),
        offsets: recorded.and_then(|entry| entry.offsets),
    })
}

/// Fetches the connector's configuration from both clusters. Fails if the owning cluster masks values, or if copying
/// its configuration would overwrite an unrelated connector or an edit.
pub(super) async fn configs(
    sides: &Sides<'_>,
    name: &str,
    owner: Side,
    recorded: Option<Entry>,
) -> Result<Configs, CommandError> {
    let mut current = sides.session(owner).cluster.connector(name).await?.config;
    if current.iter().any(|(_, value)| value == Some(HIDDEN)) {
        return Err(MigrateError::Hidden(owner).into());
    }

    let stored = config(sides, owner.other(), name).await?;
    // Compare and copy the configurations without the key that the move to Towpath adds.
    let mut other = stored.clone();
    if let Some(other) = &mut other {
        let (in_connect, in_towpath) = match owner {
            Side::Connect => (&current, other),
            Side::Towpath => (&*other, &mut current),
        };
        if !in_connect.contains_key(DEBEZIUM_VERSION) {
            in_towpath.remove(DEBEZIUM_VERSION);
        }
    }

    if recorded.is_none() && other.as_ref().is_some_and(|other| *other != current) {
        return Err(MigrateError::NameConflict.into());
    }
    if let (Some(shared), Some(other)) = (recorded.and_then(|entry| entry.config), &other)
        && *other != current
        && checksum(other.iter()) != shared
    {
        return Err(MigrateError::Edited(owner.other()).into());
    }

    Ok(Configs {
        current,
        other: stored,
    })
}

async fn config(sides: &Sides<'_>, side: Side, name: &str) -> Result<Option<ConnectorConfig>, ApiError> {
    Ok(if_found(sides.session(side).cluster.connector(name).await)?.map(|connector| connector.config))
}

fn is_active(status: &ConnectorStatus) -> bool {
    !status.tasks.is_empty()
        || matches!(
            status.connector.state.as_str(),
            "RUNNING" | "PAUSED" | "RESTARTING"
        )
}

fn has_failed(status: &ConnectorStatus) -> bool {
    status.connector.state == "FAILED" || status.tasks.iter().any(|task| task.status.state == "FAILED")
}
