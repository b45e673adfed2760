//! Finds the worker's memory budget, and runs a loop that reports the process's resident memory to the budget until the
//! worker stops. The loop runs on a dedicated thread, so that busy tasks cannot delay it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_runtime::limits::Limits;
use tracing::{info, warn};

use crate::answers::memory_bytes;

const INTERVAL: Duration = Duration::from_millis(200);
/// Freed memory is returned to the system at once when the resident memory exceeds the budget divided by this value.
/// The threshold is low, because many sinks that resume together can double the resident memory within one interval.
const RELEASE_DIVISOR: u64 = 3;
/// cgroup v1 shows "no limit" as a number close to 2^63.
const NO_LIMIT: u64 = 1 << 62;

/// Returns the configured budget, or else the memory limit of the process's cgroup.
pub(crate) fn budget(configured: Option<u64>) -> Option<u64> {
    let of_cgroup = || {
        let membership = std::fs::read_to_string("/proc/self/cgroup").ok()?;
        cgroup_limit(&membership, |file| std::fs::read_to_string(file).ok())
    };
    configured.or_else(of_cgroup).filter(|bytes| *bytes > 0)
}

/// Returns the lowest limit of the cgroup and its ancestors. In a container, only some of them are visible.
fn cgroup_limit(membership: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::new();
    for line in membership.lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };

        let (mount, files): (_, &[&str]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };

        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let texts = files
                .iter()
                .filter_map(|file| read(&Path::new(mount).join(group).join(file)));
            limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
        }

        // Also read `memory.stat`, where cgroup v1 shows the limits of ancestors that a container cannot see, such as
        // an ECS task's.
        let statistics = read(&Path::new(mount).join("memory.stat")).unwrap_or_default();
        limits.extend(statistics.lines().find_map(|line| {
            let bytes = line.strip_prefix("hierarchical_memory_limit ")?;
            bytes.parse::<u64>().ok()
        }));
    }
    limits.into_iter().filter(|limit| *limit < NO_LIMIT).min()
}

pub(crate) async fn follow(limits: Arc<Limits>, stop: CancellationToken) {
    let memory = &limits.memory;
    let Some(budget) = memory.bytes() else { return };
    info!(bytes = budget, "tasks share a memory budget");

    while stop
        .run_until_cancelled(tokio::time::sleep(INTERVAL))
        .await
        .is_some()
    {
        let was_under_pressure = memory.is_under_pressure();
        let resident = memory_bytes(std::process::id()).unwrap_or(0);
        memory.adjust(resident);
        towpath_allocator::release_at_once(resident > budget / RELEASE_DIVISOR);

        match (was_under_pressure, memory.is_under_pressure()) {
            (false, true) => warn!(
                resident,
                budget, "the worker is close to its memory budget: add memory or workers"
            ),
            (true, false) => info!(resident, budget, "the worker has enough memory again"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(membership: &str, files: &[(&str, &str)]) -> Option<u64> {
        cgroup_limit(membership, |wanted| {
            let file = files
                .iter()
                .find(|(file, _)| Path::new("/sys/fs/cgroup").join(file) == wanted)?;
            Some(format!("{}\n", file.1))
        })
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let nested = [
            ("pod/app/memory.max", "max"),
            ("pod/memory.max", "900"),
            ("pod/memory.high", "800"),
        ];
        assert_eq!(limit("0::/pod/app\n", &nested), Some(800));
        assert_eq!(limit("0::/\n", &[("memory.max", "512")]), Some(512));
        assert_eq!(limit("0::/\n", &[("memory.max", "max")]), None);
    }

    #[test]
    fn cgroup_v1_container_limit_is_read_from_the_mount_root() {
        let membership = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        let root = "memory/memory.limit_in_bytes";
        assert_eq!(limit(membership, &[(root, "512")]), Some(512));
        assert_eq!(limit(membership, &[(root, "9223372036854771712")]), None);
        let parent = ("memory/memory.stat", "rss 9\nhierarchical_memory_limit 256");
        assert_eq!(limit(membership, &[(root, "512"), parent]), Some(256));
    }
}
