//! Collects a session's changes into a whole assignment, for simulated workers. A real worker converts each unit once,
//! as it arrives.

use std::collections::BTreeMap;

use crate::v1;

/// The units that a worker should run, and those that it should release.
#[derive(Debug, Clone, Default)]
pub struct Assignment {
    units: BTreeMap<(String, Option<u32>), v1::DesiredUnit>,
    pub releases: Vec<v1::Release>,
}

impl Assignment {
    /// Applies one part of a change. Returns whether the change is complete.
    pub fn apply(&mut self, change: v1::AssignmentChange) -> bool {
        let mut connector_config = None;
        for mut desired in change.units {
            connector_config = desired.connector_config.or(connector_config);
            desired.connector_config = connector_config.clone();
            let unit = desired.unit.clone().unwrap_or_default();
            self.units.insert((unit.connector, unit.task), desired);
        }

        for unit in change.gone {
            self.units.remove(&(unit.connector, unit.task));
        }
        self.releases = change.releases;
        !change.more
    }

    pub fn units(&self) -> impl Iterator<Item = &v1::DesiredUnit> {
        self.units.values()
    }
}
