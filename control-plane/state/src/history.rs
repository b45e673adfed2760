//! The earlier configurations of a connector, so that a change can be undone. They keep no password that the connector
//! no longer has. Nothing else in the state depends on them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::secrets::{HIDDEN, passwords_in};
use towpath_types::{ConnectorConfig, Revision};

use crate::{Caller, Connector, Origin};

/// The maximum number of earlier configurations kept per connector.
const MAX_EARLIER: usize = 10;
/// The maximum total size of the keys and values of the earlier configurations.
const MAX_BYTES: usize = 256 * 1024;

/// A current or earlier configuration of a connector.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConfigRevision {
    pub revision: Revision,
    pub config: Arc<ConnectorConfig>,
    /// When and by whom the configuration was submitted. `None` if no history was being kept at the time.
    pub submission: Option<Submission>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Submission {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub by: Option<Arc<Caller>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct History {
    current: Submission,
    /// Earlier configurations, oldest first and without gaps.
    earlier: VecDeque<ConfigRevision>,
}

impl History {
    /// Returns the history after `config` has replaced `earlier`. A change without an origin clears the history,
    /// because a gap would make a rollback skip a configuration.
    pub(crate) fn after(
        earlier: Vec<ConfigRevision>,
        config: &ConnectorConfig,
        origin: Option<&Origin>,
    ) -> Option<Arc<Self>> {
        let origin = origin?;

        let mut earlier = VecDeque::from(earlier);
        for kept in &mut earlier {
            hide_replaced_passwords(&mut kept.config, config);
        }
        while earlier.len() > MAX_EARLIER || earlier.iter().map(bytes).sum::<usize>() > MAX_BYTES {
            earlier.pop_front();
        }
        let current = Submission {
            at_ms: origin.at_ms,
            by: origin.by.clone(),
        };
        Some(Arc::new(Self { current, earlier }))
    }
}

impl Connector {
    /// Returns the configuration revisions, oldest first. The last one is the current configuration.
    pub fn revisions(&self) -> Vec<ConfigRevision> {
        let current = ConfigRevision {
            revision: self.config_revision,
            config: Arc::clone(&self.config),
            submission: self.history.as_ref().map(|history| history.current.clone()),
        };
        let earlier = self.history.iter().flat_map(|history| &history.earlier);
        earlier.cloned().chain([current]).collect()
    }
}

fn hide_replaced_passwords(earlier: &mut Arc<ConnectorConfig>, current: &ConnectorConfig) {
    let in_use: BTreeSet<&str> = current
        .iter()
        .flat_map(|(key, value)| passwords_in(key, value.unwrap_or_default()))
        .collect();
    let is_replaced = |password: &str| {
        let is_reference = password.contains("${");
        !password.is_empty() && !is_reference && !in_use.contains(password)
    };

    for (key, value) in Arc::clone(earlier).iter() {
        if value.is_some_and(|value| value != HIDDEN && passwords_in(key, value).any(is_replaced)) {
            Arc::make_mut(earlier).insert(key, HIDDEN);
        }
    }
}

fn bytes(kept: &ConfigRevision) -> usize {
    let entries = kept.config.iter();
    entries
        .map(|(key, value)| key.len() + value.map_or(0, str::len))
        .sum()
}
