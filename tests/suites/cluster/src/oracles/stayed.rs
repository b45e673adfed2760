//! An outage of the control plane alone causes no duplicates from a source task that stays on its worker.

use std::collections::BTreeSet;

use super::delivered::{Line, repeats};
use crate::watch::UnitRun;

/// Whether the task was restarted, and always on the same worker.
pub(crate) fn restarted_in_place(runs: &[UnitRun], task: &str) -> bool {
    let runs: Vec<&UnitRun> = runs.iter().filter(|run| run.unit == task).collect();
    let machines: BTreeSet<_> = runs.iter().map(|run| run.machine).collect();
    runs.len() > 1 && machines.len() == 1
}

/// Reports duplicates of `source`, given the output of every sink. A duplicate in the topic reaches all sinks, whereas a sink
/// that was moved repeats lines only in its own output.
pub fn check(source: &str, outputs: &[Vec<Line>]) -> Option<String> {
    let repeats_in = |lines: &Vec<Line>| {
        let own = lines.iter().filter(|line| line.source == source);
        repeats(&own.cloned().collect::<Vec<_>>())
    };
    let count = outputs.iter().map(repeats_in).min().filter(|count| *count > 0)?;
    Some(format!(
        "\"{source}\": {count} numbers were sent again after an outage of the control plane, although the task stayed on its \
         worker"
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::plan::Machine;

    #[test]
    fn duplicate_is_a_violation_only_if_every_sink_has_it() {
        let lines = |text: &str| {
            text.split(' ')
                .map(|line| Line::parse(line).unwrap())
                .collect::<Vec<_>>()
        };
        let clean = lines("a:0 a:1 b:0 b:0");
        let repeated = lines("a:0 a:1 a:1");
        assert_eq!(check("a", &[clean, repeated.clone()]), None);
        assert!(check("a", &[repeated.clone(), repeated]).is_some());
    }

    #[test]
    fn restart_in_place_requires_a_second_run_on_the_same_worker() {
        let on = |workers: &[usize]| {
            let run = |worker: &usize| UnitRun {
                unit: "s-0".to_owned(),
                epoch: "1".to_owned(),
                machine: Machine::Worker(*worker),
                from: Duration::ZERO,
                to: None,
            };
            restarted_in_place(&workers.iter().map(run).collect::<Vec<_>>(), "s-0")
        };
        assert_eq!([on(&[0, 0]), on(&[0, 1]), on(&[0])], [true, false, false]);
    }
}
