//! Slows the sink down while the server's merges fall behind.

use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{Finding, FindingKind, Severity};

use crate::catalog::Catalog;
use crate::errors::Result;
use crate::layouts::LAYOUTS;
use crate::state::State;
use crate::storage::Storage;

/// The highest part count that a table has while merges keep up. By default, the server delays inserts at 1,000 parts
/// or more.
const HEALTHY_PARTS: u64 = 100;
/// ClickHouse advises fewer partitions than this for a table.
const HEALTHY_PARTITIONS: u64 = 1000;
const DELAY_PER_PART_MS: u64 = 10;
/// The maximum delay for merges. It keeps commits frequent enough for `towpath_copy::adoption` to detect a running
/// sink.
const MAX_MERGE_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Pace {
    delay: Duration,
}

impl Pace {
    /// The extra time between inserts that lets the server's merges catch up.
    pub(crate) fn delay(&self) -> Duration {
        self.delay
    }

    /// Applies the merge delay to a load, for which the sink ignores the commit interval.
    pub(crate) async fn await_merges(&self) {
        if !self.delay.is_zero() {
            tokio::time::sleep(self.delay).await;
        }
    }

    /// Sets the delay from the tables' part counts.
    pub(crate) async fn adapt(&mut self, state: &State, catalog: &Catalog) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        let mut fullest = None;
        for table in catalog.tables.values() {
            if let Some(parts) = table.parts.filter(|parts| *parts > HEALTHY_PARTS) {
                let partitions = count_partitions(state, &table.name).await?;
                fullest = fullest.max(Some((parts / partitions, parts, &table.name)));
                if partitions > HEALTHY_PARTITIONS {
                    let message = format!(
                        "{} has {partitions} partitions, which slow the copy and the server",
                        state.client.table(&table.name)
                    );
                    let fix = format!("choose a coarser `PARTITION BY` in `{LAYOUTS}`");
                    findings.push(Finding::new(FindingKind::Setting, Severity::Notice, message, fix));
                }
            }
        }

        let excess = fullest.map_or(0, |(per_partition, ..)| {
            per_partition.saturating_sub(HEALTHY_PARTS)
        });
        self.delay = Duration::from_millis(excess * DELAY_PER_PART_MS).min(MAX_MERGE_DELAY);
        findings.extend(fullest.filter(|_| excess > 0).map(|(_, parts, name)| {
            let table = state.client.table(name);
            let message = format!("the sink writes less often, because {table} has {parts} parts");
            Finding::new(
                FindingKind::NoProgress,
                Severity::Notice,
                message,
                "check the server's merges",
            )
        }));
        Ok(findings)
    }
}

/// Returns at least 1. Parts merge only within a partition.
async fn count_partitions(state: &State, table: &str) -> Result<u64> {
    let is_partitioned =
        |storage: &Arc<Storage>| storage.table == table && storage.layout.partitioning.is_some();
    if !state.storages().any(is_partitioned) {
        return Ok(1);
    }
    let query = format!(
        "SELECT count() FROM (SELECT count() FROM {} GROUP BY _partition_id)",
        state.client.table(table)
    );
    let (count,): (u64,) = state.client.query_one(&query).await?;
    Ok(count.max(1))
}
