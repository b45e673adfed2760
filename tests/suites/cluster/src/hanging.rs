//! Finds and aborts transactions that Kafka itself has left hanging: still open in a partition, but complete according
//! to the coordinator. They block `read_committed` consumers forever.
//!
//! This can happen when a broker is killed after deciding a transaction but before writing its markers. If startup is
//! slow, the coordinator may look up the partitions before they are known, assume that they were deleted, and mark the
//! transaction complete without markers (it logs "likely deleted already and hence can be skipped"). Kafka's remedy is
//! `kafka-transactions.sh abort`, which this module uses too. The rest of the run is checked as usual.

use std::collections::BTreeSet;

use crate::broker::Broker;
use crate::shell::ShellError;

const TOOL: &str = "TransactionsCommand";

/// An open transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hanging {
    pub topic: String,
    pub partition: u32,
    pub producer: u64,
    pub start: u64,
}

/// Finds the hanging transactions in `partitions`, excluding those that the coordinator is still processing.
///
/// # Errors
/// If Kafka's tool fails.
pub async fn find(broker: &Broker, partitions: &[(String, u32)]) -> Result<BTreeSet<Hanging>, ShellError> {
    let before = open(broker, partitions).await?;
    if before.is_empty() {
        return Ok(before);
    }
    let unfinished = unfinished(&broker.tool(&[TOOL, "list"]).await?);
    // List the open transactions again. A transaction that is open both times was also open when the coordinator's list
    // was taken.
    let after = open(broker, partitions).await?;
    let both = before.intersection(&after).cloned();
    Ok(both
        .filter(|found| !unfinished.contains(&found.producer))
        .collect())
}

/// Aborts the transaction, as an operator would.
///
/// # Errors
/// If Kafka's tool fails.
pub async fn abort(broker: &Broker, hanging: &Hanging) -> Result<(), ShellError> {
    let partition = hanging.partition.to_string();
    let start = hanging.start.to_string();
    let words = [
        TOOL,
        "abort",
        "--topic",
        &hanging.topic,
        "--partition",
        &partition,
        "--start-offset",
        &start,
    ];
    broker.tool(&words).await.map(drop)
}

async fn open(broker: &Broker, partitions: &[(String, u32)]) -> Result<BTreeSet<Hanging>, ShellError> {
    let mut found = BTreeSet::new();
    for (topic, partition) in partitions {
        let number = partition.to_string();
        let words = [
            TOOL,
            "describe-producers",
            "--topic",
            topic,
            "--partition",
            &number,
        ];
        let producers = broker.tool(&words).await?;
        found.extend(open_of(&producers).map(|(producer, start)| Hanging {
            topic: topic.clone(),
            partition: *partition,
            producer,
            start,
        }));
    }
    Ok(found)
}

/// Parses the producers of a partition that have an open transaction, each with the transaction's start offset.
fn open_of(table: &str) -> impl Iterator<Item = (u64, u64)> {
    table.lines().filter_map(|line| {
        let cells: Vec<&str> = line.split_whitespace().collect();
        Some((cells.first()?.parse().ok()?, cells.get(5)?.parse().ok()?))
    })
}

/// The producers whose transaction the coordinator has not ended yet.
fn unfinished(table: &str) -> BTreeSet<u64> {
    let producers = table.lines().filter_map(|line| {
        let cells: Vec<&str> = line.split_whitespace().collect();
        let is_over = matches!(
            *cells.get(3)?,
            "Empty" | "CompleteCommit" | "CompleteAbort" | "Dead"
        );
        let producer: u64 = cells.get(2)?.parse().ok()?;
        (!is_over).then_some(producer)
    });
    producers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_transactions_tool_output_is_parsed() {
        let producers = "ProducerId\tProducerEpoch\tLatestCoordinatorEpoch\tLastSequence\tLastTimestamp\tCurrentTransactionStartOffset\t\n\
                         3         \t1            \t0                     \t18          \t1796038909017\t36                           \t\n\
                         1         \t2            \t4                     \t-1          \t1796038982961\tNone                         \t\n";
        assert_eq!(open_of(producers).collect::<Vec<_>>(), [(3, 36)]);
        let transactions = "TransactionalId      \tCoordinator\tProducerId\tTransactionState\t\n\
                            cluster-source-0-0   \t1          \t1         \tOngoing         \t\n\
                            cluster-source-1-0   \t1          \t3         \tEmpty           \t\n\
                            cluster-steady-0-0   \t1          \t4         \tPrepareAbort    \t\n";
        assert_eq!(unfinished(transactions), [1, 4].into());
    }
}
