//! Zones: which zone each worker is in, and how many tasks of each connector a zone has.

use std::collections::BTreeMap;

use crate::Worker;

/// The workers' zones and the task counts in each. If no zone label is configured, all workers are in one zone.
/// Otherwise the workers that lack the label form one zone.
#[derive(Debug)]
pub(super) struct Zones<'a> {
    names: Vec<&'a str>,
    /// The zone of each worker on the board.
    of_worker: Vec<usize>,
    /// Task counts, indexed by `rank * zones + zone`.
    tasks: Vec<u32>,
}

impl<'a> Zones<'a> {
    pub(super) fn new(label: Option<&str>, workers: &[&'a Worker], connectors: usize) -> Self {
        let mut names = Vec::new();
        let mut numbers = BTreeMap::new();
        let mut of_worker = Vec::new();
        for worker in workers {
            let name = label.and_then(|label| worker.labels.get(label));
            let name = name.map_or("", String::as_str);
            of_worker.push(*numbers.entry(name).or_insert_with(|| {
                names.push(name);
                names.len() - 1
            }));
        }

        Self {
            tasks: vec![0; connectors * names.len()],
            names,
            of_worker,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.names.len()
    }

    pub(super) fn name(&self, zone: usize) -> &str {
        self.names[zone]
    }

    pub(super) fn of_worker(&self, worker: usize) -> usize {
        self.of_worker[worker]
    }

    /// Returns the number of this connector's tasks in each zone.
    pub(super) fn tasks(&self, rank: usize) -> &[u32] {
        &self.tasks[rank * self.count()..(rank + 1) * self.count()]
    }

    pub(super) fn tasks_mut(&mut self, rank: usize, worker: usize) -> &mut u32 {
        &mut self.tasks[rank * self.names.len() + self.of_worker[worker]]
    }

    /// Whether moving a task between these zones leaves its connector at least as evenly spread. Rebalancing makes no
    /// other move, so it never undoes the spreading.
    pub(super) fn keeps_spread(&self, rank: usize, from: usize, to: usize) -> bool {
        from == to || self.tasks(rank)[to] < self.tasks(rank)[from]
    }
}
