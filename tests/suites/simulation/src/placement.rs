//! The placement settings of a seed, and the model of what its tasks use.

use std::time::Duration;

use towpath_server::{Balance, PlacementSettings};
use towpath_types::UnitId;
use towpath_wire::v1;

use crate::agenda::Millis;

pub(crate) const ZONE_LABEL: &str = "zone";
/// The partitions of every sink.
pub(crate) const PARTITIONS: u32 = 6;
/// The fewest tasks that keep up with a sink's input.
pub(crate) const NEEDED_TASKS: u32 = 3;
/// The records per second that arrive for a sink, and that one task can deliver.
const INPUT: f64 = 2_100.0;
const CAPACITY: f64 = 1_000.0;

/// Whether a seed balances by load and autoscales its sinks. Few do, because they take longer to come to rest.
pub(crate) fn is_measured(seed: u64) -> bool {
    seed.is_multiple_of(8)
}

pub(crate) fn settings(seed: u64) -> PlacementSettings {
    let mut settings = PlacementSettings {
        zone_label: seed.is_multiple_of(3).then(|| ZONE_LABEL.to_owned()),
        ..PlacementSettings::default()
    };
    if is_measured(seed) {
        settings.balance = Balance::Load;
        settings.load_interval = Duration::from_millis(250);
    }
    settings
}

/// Returns the cores that a task uses. They differ by a factor of up to 100.
pub(crate) fn cores(unit: &UnitId) -> f64 {
    let sum: usize = unit.to_string().bytes().map(usize::from).sum();
    [0.005, 0.5, 0.02, 0.005, 0.15][sum % 5]
}

/// Returns the usage of one of `tasks` tasks. Too few tasks fall further and further behind.
pub(crate) fn usage(unit: &UnitId, tasks: u32, now: Millis) -> v1::TaskUsage {
    let number = unit.task_number().map_or(0, towpath_types::TaskNumber::get);
    let share = INPUT / f64::from(tasks);
    let lag_per_second = (2_100 / u64::from(tasks)).saturating_sub(1_000);
    v1::TaskUsage {
        unit: Some(unit.into()),
        cpu_cores: cores(unit),
        records_per_second: share.min(CAPACITY),
        lag: Some(lag_per_second * now / 1_000),
        partitions: PARTITIONS / tasks + u32::from(number < PARTITIONS % tasks),
        ..v1::TaskUsage::default()
    }
}
