//! Statistics that Kafka clients report every few seconds, used for metrics. Values are as of the latest report.

use std::sync::Arc;

/// A monotonic counter.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Count {
    /// The total since the client was created.
    pub total: f64,
    /// The increase since the previous report.
    pub recent: f64,
    /// `recent` as a rate per second.
    pub per_second: f64,
}

/// The average and maximum of the samples since the previous report. Both are `None` if there were no samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Summary {
    pub average: Option<f64>,
    pub max: Option<f64>,
}

/// The statistics of one client.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientStatistics {
    /// `client.id`
    pub client_id: Arc<str>,
    /// The connector name and task number that own the client. `None` if several tasks share the client.
    pub task: Option<(Arc<str>, u32)>,
    /// Version of the client library.
    pub library: Arc<str>,
    /// The time of this report, in microseconds on the client's own clock.
    pub reported_at_us: f64,
    /// The time when the client was created, in seconds since the Unix epoch.
    pub started_at_s: f64,
    /// The number of open connections.
    pub connections: f64,
    pub connections_opened: Count,
    pub connections_closed: Count,
    /// The total traffic to and from all brokers.
    pub traffic: Traffic,
    /// How often the client polled its connections for I/O.
    pub io_polls: Count,
    /// The number of requests awaiting a response.
    pub in_flight: f64,
    pub batches: Batches,
    pub nodes: Vec<NodeStatistics>,
    pub topics: Vec<TopicStatistics>,
    pub role: RoleStatistics,
}

/// Network traffic of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    pub requests: Count,
    pub responses: Count,
    pub bytes_sent: Count,
    pub bytes_received: Count,
    /// Request latency in milliseconds.
    pub latency: Summary,
}

/// The sizes of the per-partition record batches in requests or responses.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Batches {
    pub bytes: Summary,
    pub records: Summary,
}

/// A client's statistics for one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeStatistics {
    /// The node id, numbered as in Kafka's Java clients: negative for a bootstrap server, and 2147483647 minus the
    /// broker id for the connection to a group coordinator.
    pub id: i32,
    pub traffic: Traffic,
}

/// Statistics on the records produced to or consumed from one topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicStatistics {
    pub topic: Arc<str>,
    pub records: Count,
    /// The total size of keys and values.
    pub bytes: Count,
    /// Records that could not be written.
    pub failures: Count,
    pub batches: Batches,
    /// The partitions assigned to the consumer.
    pub partitions: Vec<PartitionStatistics>,
}

/// A partition that is assigned to a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PartitionStatistics {
    pub partition: i32,
    /// The number of records between the consumer's position and the end of the partition, or the first open
    /// transaction with `read_committed`. `None` until the first fetch.
    pub lag: Option<u64>,
    /// `lag` in the previous report.
    pub previous_lag: Option<u64>,
    /// The number of records between the start of the partition and the consumer's position.
    pub lead: Option<u64>,
    /// `lead` in the previous report.
    pub previous_lead: Option<u64>,
    /// The replica that the consumer fetches from, if it is not the leader.
    pub read_replica: Option<i32>,
    /// The offset of the open transaction at which a `read_committed` consumer waits.
    pub open_transaction: Option<i64>,
}

/// Statistics specific to producers or to consumers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RoleStatistics {
    Producer(ProducerStatistics),
    Consumer(ConsumerStatistics),
}

/// Producer statistics. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProducerStatistics {
    /// `buffer.memory`
    pub buffer_bytes: f64,
    /// The part of the buffer that is in use.
    pub buffered_bytes: f64,
    pub produce_requests: Count,
    /// How long records waited to be sent.
    pub queue_time: Summary,
    pub throttle_time: Summary,
    /// The age of the client's cluster metadata, in seconds.
    pub metadata_age: Option<f64>,
}

/// Consumer statistics. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ConsumerStatistics {
    pub fetches: Count,
    pub heartbeats: Count,
    pub joins: Count,
    pub syncs: Count,
    pub commits: Count,
    pub rebalances: Count,
    pub fetch_latency: Summary,
    pub throttle_time: Summary,
    /// The responses of the group's coordinator so far, including those that open a connection.
    pub coordinator_responses: f64,
    pub assigned_partitions: f64,
    /// Seconds since the last rebalance.
    pub rebalance_age: Option<f64>,
}

impl ClientStatistics {
    /// Returns a consumer's total lag. Returns `None` for a producer, or if the lag of any partition is unknown.
    pub fn lag(&self) -> Option<u64> {
        if matches!(self.role, RoleStatistics::Producer(_)) {
            return None;
        }
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.lag).sum()
    }
}

/// The space that a local log uses, and the state of its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogUsage {
    /// The size of the log's files.
    pub bytes: u64,
    /// The current limit, which is below the configured one if the disk is short of space.
    pub limit_bytes: u64,
    pub disk_free_bytes: u64,
    /// Whether the disk is down to the space that the log keeps in reserve. Writes may still succeed.
    pub is_disk_full: bool,
    /// Whether unread records fill half of the limit.
    pub is_filling: bool,
    /// Whether the last write failed.
    pub is_stalled: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer(lags: &[Option<u64>]) -> ClientStatistics {
        let partition = |&lag: &Option<u64>| PartitionStatistics {
            lag,
            ..PartitionStatistics::default()
        };
        ClientStatistics {
            client_id: "c".into(),
            task: None,
            library: "".into(),
            reported_at_us: 0.0,
            started_at_s: 0.0,
            connections: 0.0,
            connections_opened: Count::default(),
            connections_closed: Count::default(),
            traffic: Traffic::default(),
            io_polls: Count::default(),
            in_flight: 0.0,
            batches: Batches::default(),
            nodes: Vec::new(),
            topics: vec![TopicStatistics {
                partitions: lags.iter().map(partition).collect(),
                ..TopicStatistics::default()
            }],
            role: RoleStatistics::Consumer(ConsumerStatistics::default()),
        }
    }

    #[test]
    fn task_lag_is_the_sum_of_partition_lags_if_all_are_known() {
        assert_eq!(consumer(&[Some(3), Some(4)]).lag(), Some(7));
        assert_eq!(consumer(&[Some(3), None]).lag(), None);
        assert_eq!(consumer(&[]).lag(), Some(0));
    }
}
