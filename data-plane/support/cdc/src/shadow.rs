//! The configuration with which a shadow reads the changes of a running connector.

use towpath_connect::source::Shadowing;
use towpath_connect::{ConfigMap, ConnectorError, Result};

use crate::{CommonSettings, auto_backfill};

/// The keys that make a task write to its database, take requests from the running connector, or wait.
const REMOVED: [&str; 7] = [
    "database.initial.statements",
    "driver.initial.statements",
    "heartbeat.action.query",
    "heartbeat.interval.ms",
    "notification.enabled.channels",
    "snapshot.delay.ms",
    "streaming.delay.ms",
];

/// The settings with which a task only streams the changes from now on.
const REPLACED: [(&str, &str); 4] = [
    ("snapshot.mode", "no_data"),
    ("snapshot.locking.mode", "none"),
    // No client can write to this channel.
    ("signal.enabled.channels", "in-process"),
    (auto_backfill::KEY, "false"),
];

/// Returns the configuration of a shadow, without the changes that the database's own log reader needs.
///
/// # Errors
/// If the connector emits no change events.
pub fn shadowing(config: &ConfigMap, settings: &CommonSettings) -> Result<Shadowing> {
    if config.is_ordered_copy() || !settings.snapshot.mode.streams {
        return Err(ConnectorError::config(
            "a shadow compares change events, and this configuration streams none; check `snapshot.mode` and \
             `copy.ordered`",
        ));
    }

    let mut config = config.clone();
    for key in REMOVED {
        config.remove(key);
    }
    for (key, value) in REPLACED {
        config.insert(key, value);
    }
    Ok(Shadowing {
        config,
        resumes: false,
    })
}

/// Returns a random number that identifies a shadow to its database. It is above 2^30, because people choose smaller
/// numbers for replicas.
pub fn reader_id() -> u32 {
    let (random, ..) = uuid::Uuid::new_v4().as_fields();
    (random >> 2) | (1 << 30)
}
