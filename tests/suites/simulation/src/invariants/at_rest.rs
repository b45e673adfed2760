//! Under a steady load, a cluster that balances by load and autoscales comes to rest. By then the leader has made every
//! move that the true loads call for, and each autoscaled sink has the tasks that it needs and no more.

use towpath_state::{Change, ClusterState, Loads, Policy, Tolerance, Unit, Usage, plan_with};
use towpath_types::UnitState;

use super::Check;
use crate::placement::{NEEDED_TASKS, cores};

pub(crate) fn at_rest(state: &ClusterState, zone_label: Option<&str>) -> Check {
    let mut loads = Loads::default();
    for _ in 0..3 {
        let units = state.workers().keys().flat_map(|worker| state.units_of(worker));
        let measured = units.filter(|unit| {
            state
                .unit(unit)
                .is_some_and(|unit| !is_in(unit, UnitState::Failed))
        });
        let usage = |cpu_cores| Usage {
            cpu_cores,
            ..Usage::default()
        };
        loads.record(state, measured.map(|unit| (unit.clone(), usage(cores(unit)))));
    }

    let policy = Policy {
        zone_label,
        loads: Some(&loads),
        tolerance: Some(Tolerance::Wide),
    };
    let changes: Vec<Change> = plan_with(state, &state.workers().keys().cloned().collect(), policy);
    if !changes.is_empty() {
        return Err(format!("the load is not balanced: {changes:?}"));
    }

    for name in state.list() {
        let connector = state.connector(name.as_str()).expect("it is listed");
        let mut units = connector
            .tasks
            .iter()
            .map(|task| &task.unit)
            .chain([&connector.unit]);
        if let Some(settings) = connector.autoscaling()
            && units.all(|unit| is_in(unit, UnitState::Running))
            && connector.tasks.len() != NEEDED_TASKS.min(settings.max_tasks) as usize
        {
            return Err(format!(
                "{name} has {} tasks with {settings:?}",
                connector.tasks.len()
            ));
        }
    }
    Ok(())
}

fn is_in(unit: &Unit, state: UnitState) -> bool {
    unit.status.as_ref().is_some_and(|status| status.state == state)
}
