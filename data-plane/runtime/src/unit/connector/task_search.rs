//! Chooses the `max_tasks` with which a connector is asked for its task configurations. Performs no I/O.
//!
//! Many connectors copy their configuration `max_tasks` times, so a large `tasks.max` could exhaust the worker's memory.
//! The search starts with a safe number, and doubles it until the connector makes no more tasks or exceeds a limit.

use towpath_connect::{ConfigMap, ConnectorError, Result};

/// The maximum number of tasks of one connector.
const MAX_TASKS: usize = 10_000;
/// The memory of task configurations at which the search gives up. It is twice what the control plane stores.
const MAX_BYTES: usize = 64 * 1024 * 1024;
/// The memory of an entry besides its text: its slots in the map, and the padding of two allocations.
const ENTRY_BYTES: usize = 88;

pub(super) struct TaskSearch {
    wanted: usize,
    max_tasks: usize,
    /// The number of tasks in the previous answer.
    previous: Option<usize>,
}

impl TaskSearch {
    pub(super) fn new(wanted: usize, config: &ConfigMap) -> Self {
        let safe = MAX_TASKS.min(MAX_BYTES / bytes_of(config).max(1)) + 1;
        Self {
            wanted,
            max_tasks: wanted.min(safe),
            previous: None,
        }
    }

    pub(super) fn max_tasks(&self) -> usize {
        self.max_tasks
    }

    /// Returns whether `configs`, the answer for [`Self::max_tasks`], is final. Otherwise raises that number.
    ///
    /// # Errors
    /// When the tasks exceed a limit.
    pub(super) fn accept(&mut self, configs: &[ConfigMap]) -> Result<bool> {
        let count = configs.len();
        if count > MAX_TASKS {
            return Err(ConnectorError::config(format!(
                "the connector would run more than {MAX_TASKS} tasks, which is the limit: lower `tasks.max`. A sink \
                 can use at most one task for each partition of its topics"
            )));
        }
        if self.max_tasks == self.wanted || self.previous == Some(count) {
            return Ok(true);
        }

        let bytes: usize = configs.iter().map(bytes_of).sum();
        if bytes > MAX_BYTES {
            return Err(ConnectorError::config(format!(
                "the configurations of only {count} tasks already take {} MiB of memory, which is the limit: \
                 lower `tasks.max`, or shorten the connector's configuration",
                bytes >> 20
            )));
        }

        self.previous = Some(count);
        self.max_tasks = self.wanted.min(self.max_tasks * 2);
        Ok(false)
    }
}

fn bytes_of(config: &ConfigMap) -> usize {
    let entries = config.iter();
    entries
        .map(|(key, value)| ENTRY_BYTES + key.len() + value.map_or(0, str::len))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: usize = i32::MAX as usize;

    fn large_config() -> ConfigMap {
        [("tables", "x".repeat(8 << 20))].into_iter().collect()
    }

    /// Returns the number of tasks. `tasks` is the number that the connector makes for a `max_tasks`.
    fn search(wanted: usize, task_config: &ConfigMap, tasks: fn(usize) -> usize) -> Result<usize> {
        let mut search = TaskSearch::new(wanted, &large_config());
        loop {
            let configs = vec![task_config.clone(); tasks(search.max_tasks())];
            if search.accept(&configs)? {
                return Ok(configs.len());
            }
        }
    }

    #[test]
    fn large_configuration_does_not_reduce_the_number_of_small_tasks() {
        let small = ConfigMap::new();

        assert_eq!(search(100, &small, |max| max).unwrap(), 100);
        assert_eq!(search(100, &small, |max| max / 2).unwrap(), 50);
        assert_eq!(search(UNLIMITED, &small, |max| max.min(300)).unwrap(), 300);
        assert_eq!(
            search(UNLIMITED, &small, |max| max.min(MAX_TASKS)).unwrap(),
            MAX_TASKS
        );
    }

    #[test]
    fn connector_with_one_task_accepts_any_maximum() {
        assert_eq!(search(UNLIMITED, &large_config(), |_| 1).unwrap(), 1);
    }

    #[test]
    fn many_short_keys_count_with_their_overhead() {
        let config: ConfigMap = (0..2000).map(|key| (key.to_string(), "x")).collect();
        let mut search = TaskSearch::new(100_000, &config);

        let entries = search.max_tasks() * config.len();
        assert!(entries * 2 * size_of::<String>() < MAX_BYTES, "{entries}");
        assert!(search.accept(&vec![config; search.max_tasks()]).is_err());
    }

    #[test]
    fn error_names_the_exceeded_limit() {
        let too_large = search(UNLIMITED, &large_config(), |max| max).unwrap_err();
        assert!(too_large.message().contains("already take 64 MiB"), "{too_large}");

        let too_many = search(UNLIMITED, &ConfigMap::new(), |max| max).unwrap_err();
        assert!(too_many.message().contains("more than 10000 tasks"), "{too_many}");
    }
}
