//! This worker's assignment, built from the incremental changes that the control plane sends during a session.

use std::sync::Arc;

use towpath_types::Epoch;
use towpath_wire::convert::{WireError, required_unit};
use towpath_wire::v1;

use super::encode::{config_map, desired};
use crate::reconcile::Wanted;

/// The assignment received so far. It is reset for each session.
#[derive(Debug, Default)]
pub(crate) struct Assigned {
    wanted: Wanted,
}

impl Assigned {
    /// Applies one part of a change. Returns the complete assignment after the last part.
    pub(super) fn change(&mut self, change: v1::AssignmentChange) -> Result<Option<Wanted>, WireError> {
        let mut connector_config = None;
        for mut unit in change.units {
            // A connector and its tasks are listed consecutively, and only the first entry carries their configuration.
            match unit.connector_config.take() {
                Some(config) => connector_config = Some(config_map(config)),
                None if connector_config.is_some() => {}
                None => {
                    return Err(WireError::Missing {
                        member: "connector_config",
                    });
                }
            }
            let desired = desired(unit, connector_config.clone().unwrap_or_default())?;
            self.wanted
                .units
                .insert(desired.spec.unit.clone(), Arc::new(desired));
        }

        for gone in change.gone {
            self.wanted.units.remove(&required_unit(Some(gone))?);
        }
        self.wanted.revision = change.revision;
        if change.more {
            return Ok(None);
        }

        self.wanted.releases.clear();
        for release in change.releases {
            let unit = required_unit(release.unit)?;
            self.wanted.releases.insert(unit, Epoch(release.epoch));
        }
        Ok(Some(self.wanted.clone()))
    }
}

#[cfg(test)]
mod tests {
    use towpath_types::{ConnectorName, UnitId};

    use super::*;

    fn task(number: u32) -> UnitId {
        UnitId::task(&ConnectorName::new("orders").unwrap(), number)
    }

    fn unit(number: u32, epoch: u64, config: Option<&str>) -> v1::DesiredUnit {
        let config = config.map(|value| v1::Config {
            entries: vec![v1::ConfigEntry {
                key: "k".to_owned(),
                value: Some(value.to_owned()),
            }],
        });
        v1::DesiredUnit {
            unit: Some((&task(number)).into()),
            epoch,
            connector_config: config,
            ..v1::DesiredUnit::default()
        }
    }

    fn shown(wanted: &Wanted) -> Vec<(u32, u64, String)> {
        let unit = |number| {
            let spec = &wanted.units.get(&task(number))?.spec;
            let config = spec.connector_config.get("k")?.to_owned();
            Some((number, spec.epoch.get(), config))
        };
        (0..4).filter_map(unit).collect()
    }

    #[test]
    fn assignment_change_applies_when_its_last_part_arrives() {
        let mut assigned = Assigned::default();
        let first = v1::AssignmentChange {
            units: vec![unit(0, 1, Some("a")), unit(1, 1, None)],
            more: true,
            ..v1::AssignmentChange::default()
        };
        assert!(assigned.change(first).unwrap().is_none());
        let second = v1::AssignmentChange {
            units: vec![unit(2, 1, Some("a"))],
            releases: vec![v1::Release {
                unit: Some((&task(9)).into()),
                epoch: 5,
            }],
            ..v1::AssignmentChange::default()
        };
        let wanted = assigned.change(second).unwrap().unwrap();
        let a = || "a".to_owned();
        assert_eq!(shown(&wanted), [(0, 1, a()), (1, 1, a()), (2, 1, a())]);
        assert_eq!(wanted.releases[&task(9)], Epoch(5));

        let third = v1::AssignmentChange {
            units: vec![unit(1, 7, Some("b"))],
            gone: vec![(&task(0)).into()],
            ..v1::AssignmentChange::default()
        };
        let wanted = assigned.change(third).unwrap().unwrap();
        assert_eq!(shown(&wanted), [(1, 7, "b".to_owned()), (2, 1, a())]);
        assert!(wanted.releases.is_empty());
    }

    #[test]
    fn assigned_unit_without_a_config_is_rejected() {
        let change = v1::AssignmentChange {
            units: vec![unit(0, 1, None)],
            ..v1::AssignmentChange::default()
        };
        assert!(Assigned::default().change(change).is_err());
    }
}
