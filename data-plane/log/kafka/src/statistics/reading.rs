//! Parses librdkafka's statistics JSON (see its STATISTICS.md) into the metrics of Kafka's Java clients.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use serde::Deserialize;
use towpath_kafka_api::{
    Batches, ClientStatistics, ConsumerStatistics, Count, NodeStatistics, PartitionStatistics,
    ProducerStatistics, RoleStatistics, Summary, TopicStatistics, Traffic,
};
use towpath_librdkafka::{BufferUsage, TopicPartition};

use super::{ClientInfo, ReportedOutage, Unavailable};

static LIBRARY: LazyLock<Arc<str>> = LazyLock::new(|| rdkafka::util::get_rdkafka_version().1.into());

/// Parsing starts at this field. The fields before it hold user-supplied names, which librdkafka does not escape.
const BEGIN: &str = "\"ts\":";
/// Kafka's Java clients give a coordinator connection the node id `COORDINATOR - broker id`.
const COORDINATOR: i32 = i32::MAX;
/// How long a coordinator may send nothing. It normally answers a heartbeat every three to five seconds.
const MAX_SILENCE_MICROS: f64 = 6.0 * MICROS_IN_SECOND;
const MICROS_IN_MILLI: f64 = 1_000.0;
const MICROS_IN_SECOND: f64 = 1_000_000.0;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("it has no `ts`")]
    NoBegin,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

#[derive(Debug, Deserialize)]
struct Client {
    /// A monotonic clock, in microseconds.
    ts: f64,
    /// Microseconds since the client was created.
    age: f64,
    brokers: BTreeMap<String, Broker>,
    topics: BTreeMap<String, Topic>,
    cgrp: Option<Group>,
}

#[derive(Debug, Deserialize)]
struct Broker {
    nodeid: i32,
    nodename: String,
    source: String,
    state: String,
    waitresp_cnt: f64,
    tx: f64,
    txbytes: f64,
    rx: f64,
    rxbytes: f64,
    /// Microseconds since the connection last received data.
    #[serde(default)]
    rxidle: f64,
    wakeups: f64,
    disconnects: f64,
    int_latency: Window,
    rtt: Window,
    throttle: Window,
    req: Requests,
}

/// Measurements since the previous report.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
struct Window {
    max: f64,
    sum: f64,
    cnt: f64,
}

/// Request counts by type. Types that a client never sends are absent.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Requests {
    produce: f64,
    fetch: f64,
    heartbeat: f64,
    consumer_group_heartbeat: f64,
    join_group: f64,
    sync_group: f64,
    offset_commit: f64,
}

#[derive(Debug, Deserialize)]
struct Topic {
    /// The age of the topic's metadata, in milliseconds.
    metadata_age: f64,
    batchsize: Window,
    batchcnt: Window,
    partitions: BTreeMap<String, Partition>,
}

#[derive(Debug, Deserialize)]
struct Partition {
    partition: i32,
    broker: i32,
    leader: i32,
    fetch_state: String,
    app_offset: i64,
    next_offset: i64,
    lo_offset: i64,
    hi_offset: i64,
    ls_offset: i64,
    txmsgs: f64,
    txbytes: f64,
    rxmsgs: f64,
    rxbytes: f64,
}

#[derive(Debug, Deserialize)]
struct Group {
    /// `up` while the consumer is connected to its coordinator.
    state: String,
    #[serde(default)]
    join_state: String,
    /// Milliseconds since the last rebalance.
    rebalance_age: f64,
    rebalance_cnt: f64,
    assignment_size: f64,
}

/// The previous statistics, and the number of failed records by topic.
type Known<'a> = (Option<&'a ClientStatistics>, &'a HashMap<Box<str>, u64>);

impl Client {
    fn parse(json: &str) -> Result<Self, ReadError> {
        let (_, numbers) = json.split_once(BEGIN).ok_or(ReadError::NoBegin)?;
        Ok(serde_json::from_str(&format!("{{{BEGIN}{numbers}"))?)
    }

    fn unavailable(&self) -> Unavailable {
        let leaderless = self.topics.iter().find_map(|(name, topic)| {
            let mut partitions = topic.partitions.values();
            let found = partitions.find(|partition| partition.is_assigned() && partition.leader < 0)?;
            Some(TopicPartition {
                topic: name.as_str().into(),
                partition: found.partition,
            })
        });

        let is_disconnected = self.cgrp.as_ref().is_some_and(|group| group.state != "up");
        let lasted_us = self.coordinator_silence_us().or(is_disconnected.then_some(0.0));
        Unavailable {
            leaderless,
            coordinator: is_disconnected,
            outage: lasted_us.map(|lasted_us| ReportedOutage {
                began_at_us: self.ts - lasted_us,
                reported_at_us: self.ts,
                received_at: Instant::now(),
            }),
        }
    }

    /// Returns the time since the coordinator's last response, if the next one is overdue.
    fn coordinator_silence_us(&self) -> Option<f64> {
        // In a rebalance, the coordinator responds only when the other members are ready.
        if matches!(self.cgrp.as_ref()?.join_state.as_str(), "wait-join" | "wait-sync") {
            return None;
        }
        let broker = self.brokers.get("GroupCoordinator")?;
        (broker.waitresp_cnt > 0.0 && broker.rxidle > MAX_SILENCE_MICROS).then_some(broker.rxidle)
    }

    /// Adds the connections and partitions of a producer's additional client, under keys of their own.
    fn absorb(&mut self, number: usize, other: Self) {
        let brokers = other.brokers.into_iter().filter(|(_, broker)| broker.nodeid >= 0);
        self.brokers
            .extend(brokers.map(|(key, broker)| (format!("{key}#{number}"), broker)));
        for (name, other) in other.topics {
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.batchsize = topic.batchsize.merge(other.batchsize);
                topic.batchcnt = topic.batchcnt.merge(other.batchcnt);
                let partitions = other.partitions.into_iter();
                topic
                    .partitions
                    .extend(partitions.map(|(key, partition)| (format!("{key}#{number}"), partition)));
            }
        }
    }
}

impl Window {
    fn merge(self, other: Self) -> Self {
        Self {
            max: self.max.max(other.max),
            sum: self.sum + other.sum,
            cnt: self.cnt + other.cnt,
        }
    }
}

pub(super) fn read(
    json: &str,
    additional: &[String],
    buffer: Option<BufferUsage>,
    info: &ClientInfo,
    (before, failures): Known<'_>,
) -> Result<(ClientStatistics, Unavailable), ReadError> {
    let mut client = Client::parse(json)?;
    for (number, json) in additional.iter().enumerate() {
        client.absorb(number, Client::parse(json)?);
    }

    let now = towpath_clock::now_ms();
    let reader = Reader {
        client: &client,
        info,
        before,
        seconds: before.map_or(client.age, |before| client.ts - before.reported_at_us) / MICROS_IN_SECOND,
    };

    let brokers = || client.brokers.values();
    let is_up = |broker: &&Broker| broker.state == "UP";
    let connections = count(brokers().filter(is_up).count());
    let closed: f64 = brokers().map(|broker| broker.disconnects).sum();
    let known = |of: fn(&ClientStatistics) -> Count| before.map(of);

    let statistics = ClientStatistics {
        client_id: Arc::clone(&info.client_id),
        task: info.task.clone(),
        library: Arc::clone(&LIBRARY),
        reported_at_us: client.ts,
        started_at_s: seconds_of(now) - client.age / MICROS_IN_SECOND,
        connections,
        connections_opened: reader.count(connections + closed, known(|c| c.connections_opened)),
        connections_closed: reader.count(closed, known(|c| c.connections_closed)),
        traffic: reader.traffic(brokers(), before.map(|before| &before.traffic)),
        io_polls: reader.count(
            brokers().map(|broker| broker.wakeups).sum(),
            known(|c| c.io_polls),
        ),
        in_flight: brokers().map(|broker| broker.waitresp_cnt).sum(),
        batches: batches(client.topics.values()),
        nodes: reader.nodes(),
        topics: reader.topics(failures),
        role: if let Some(buffer) = buffer {
            RoleStatistics::Producer(reader.producer(buffer))
        } else {
            RoleStatistics::Consumer(reader.consumer())
        },
    };
    Ok((statistics, client.unavailable()))
}

struct Reader<'a> {
    client: &'a Client,
    info: &'a ClientInfo,
    before: Option<&'a ClientStatistics>,
    /// Seconds since the previous report.
    seconds: f64,
}

impl Reader<'_> {
    fn count(&self, total: f64, before: Option<Count>) -> Count {
        // Clamp the increase at 0, because a total can shrink when librdkafka forgets brokers that have left the
        // cluster.
        let recent = (total - before.map_or(0.0, |before| before.total)).max(0.0);
        let per_second = if self.seconds > 0.0 {
            recent / self.seconds
        } else {
            0.0
        };
        Count {
            total,
            recent,
            per_second,
        }
    }

    fn traffic<'b>(
        &self,
        brokers: impl Iterator<Item = &'b Broker> + Clone,
        before: Option<&Traffic>,
    ) -> Traffic {
        let sum = |of: fn(&Broker) -> f64| brokers.clone().map(of).sum::<f64>();
        Traffic {
            requests: self.count(sum(|b| b.tx), before.map(|b| b.requests)),
            responses: self.count(sum(|b| b.rx), before.map(|b| b.responses)),
            bytes_sent: self.count(sum(|b| b.txbytes), before.map(|b| b.bytes_sent)),
            bytes_received: self.count(sum(|b| b.rxbytes), before.map(|b| b.bytes_received)),
            latency: summary(brokers.map(|broker| broker.rtt), MICROS_IN_MILLI),
        }
    }

    fn nodes(&self) -> Vec<NodeStatistics> {
        let mut servers = 0;
        let mut connections = BTreeMap::<i32, Vec<&Broker>>::new();
        for broker in self.client.brokers.values() {
            let id = match broker.source.as_str() {
                "logical" => match self.node_at(&broker.nodename) {
                    Some(node) => COORDINATOR - node,
                    None => continue,
                },
                // librdkafka's pseudo-broker for partitions that have no broker yet.
                "internal" => continue,
                _ if broker.nodeid < 0 => {
                    servers += 1;
                    -servers
                }
                _ => broker.nodeid,
            };
            connections.entry(id).or_default().push(broker);
        }

        let nodes = connections.into_iter().map(|(id, brokers)| {
            let mut before = self.before.into_iter().flat_map(|before| &before.nodes);
            let before = before.find(|node| node.id == id).map(|node| &node.traffic);
            let traffic = self.traffic(brokers.into_iter(), before);
            NodeStatistics { id, traffic }
        });
        nodes.collect()
    }

    /// The id of the node that has this address.
    fn node_at(&self, name: &str) -> Option<i32> {
        let mut nodes = self.client.brokers.values();
        let found = nodes.find(|broker| broker.nodeid >= 0 && broker.nodename == name);
        found.map(|broker| broker.nodeid)
    }

    fn topics(&self, failures: &HashMap<Box<str>, u64>) -> Vec<TopicStatistics> {
        let topics = self.client.topics.iter();
        let topics = topics.map(|(name, topic)| {
            // A binary search works, because the topics are sorted by name.
            let before = self.before.and_then(|before| {
                let found = before
                    .topics
                    .binary_search_by_key(&name.as_str(), |known| &*known.topic);
                before.topics.get(found.ok()?)
            });

            let known = |of: fn(&TopicStatistics) -> Count| before.map(of);
            let sum = |of: fn(&Partition) -> f64| topic.partitions.values().map(of).sum::<f64>();
            // A client either sends or receives, so one term of each sum is 0.
            let records = sum(|p| p.txmsgs + p.rxmsgs);
            let bytes = sum(|p| p.txbytes + p.rxbytes);
            let failures = failures.get(name.as_str()).copied().unwrap_or_default();
            TopicStatistics {
                topic: before.map_or_else(|| name.as_str().into(), |before| Arc::clone(&before.topic)),
                records: self.count(records, known(|t| t.records)),
                bytes: self.count(bytes, known(|t| t.bytes)),
                failures: self.count(as_number(failures), known(|t| t.failures)),
                batches: batches(std::iter::once(topic)),
                partitions: self.partitions(name, topic, before),
            }
        });
        topics.collect()
    }

    fn partitions(
        &self,
        name: &str,
        topic: &Topic,
        before: Option<&TopicStatistics>,
    ) -> Vec<PartitionStatistics> {
        if self.client.cgrp.is_none() {
            return Vec::new();
        }

        let assigned = topic.partitions.values().filter(|p| p.is_assigned());
        let name = Arc::<str>::from(name);
        let ends = self.info.ends();
        let positions = self.info.positions();
        let mut partitions: Vec<_> = assigned
            .map(|partition| {
                let mut before = before.into_iter().flat_map(|before| &before.partitions);
                let before = before.find(|known| known.partition == partition.partition);
                let end = if self.info.reads_committed {
                    partition.ls_offset
                } else {
                    partition.hi_offset
                };

                let key = TopicPartition {
                    topic: Arc::clone(&name),
                    partition: partition.partition,
                };
                let end = ends.get(&key).map_or(end, |&asked| asked.max(end));
                let position = partition.position(positions.get(&key).copied());
                PartitionStatistics {
                    partition: partition.partition,
                    lag: distance(position, end),
                    previous_lag: before.and_then(|before| before.lag),
                    lead: distance(partition.lo_offset, position),
                    previous_lead: before.and_then(|before| before.lead),
                    read_replica: Some(partition.broker).filter(|&id| id >= 0 && id != partition.leader),
                    open_transaction: (end < partition.hi_offset && distance(position, end) == Some(0))
                        .then_some(end),
                }
            })
            .collect();

        partitions.sort_unstable_by_key(|partition| partition.partition);
        partitions
    }

    fn requests(&self, of: fn(&Requests) -> f64) -> f64 {
        self.client.brokers.values().map(|broker| of(&broker.req)).sum()
    }

    fn producer(&self, buffer: BufferUsage) -> ProducerStatistics {
        let before = self.before.and_then(|before| match &before.role {
            RoleStatistics::Producer(producer) => Some(producer),
            RoleStatistics::Consumer(_) => None,
        });
        let brokers = self.client.brokers.values();
        let topics = self.client.topics.values();
        let ages = topics.map(|topic| topic.metadata_age / MICROS_IN_MILLI);
        ProducerStatistics {
            buffer_bytes: count(buffer.total_bytes),
            buffered_bytes: count(buffer.used_bytes),
            produce_requests: self.count(self.requests(|r| r.produce), before.map(|b| b.produce_requests)),
            queue_time: summary(brokers.clone().map(|broker| broker.int_latency), MICROS_IN_MILLI),
            throttle_time: throttled(brokers),
            metadata_age: ages.reduce(f64::min),
        }
    }

    fn consumer(&self) -> ConsumerStatistics {
        let before = self.before.and_then(|before| match &before.role {
            RoleStatistics::Consumer(consumer) => Some(consumer),
            RoleStatistics::Producer(_) => None,
        });
        let counted = |of: fn(&Requests) -> f64, known: fn(&ConsumerStatistics) -> Count| {
            self.count(self.requests(of), before.map(known))
        };
        let group = self.client.cgrp.as_ref();
        let rebalances = group.map_or(0.0, |group| group.rebalance_cnt);
        // Nearly all requests to partition leaders are fetches, so their round-trip time approximates the fetch
        // latency.
        let leaders = self
            .client
            .brokers
            .values()
            .filter(|broker| broker.req.fetch > 0.0);
        ConsumerStatistics {
            fetches: counted(|r| r.fetch, |c| c.fetches),
            heartbeats: counted(|r| r.heartbeat + r.consumer_group_heartbeat, |c| c.heartbeats),
            joins: counted(|r| r.join_group, |c| c.joins),
            syncs: counted(|r| r.sync_group, |c| c.syncs),
            commits: counted(|r| r.offset_commit, |c| c.commits),
            rebalances: self.count(rebalances, before.map(|before| before.rebalances)),
            fetch_latency: summary(leaders.clone().map(|broker| broker.rtt), MICROS_IN_MILLI),
            throttle_time: throttled(leaders),
            coordinator_responses: self
                .client
                .brokers
                .values()
                .filter(|broker| broker.source == "logical")
                .map(|broker| broker.rx)
                .sum(),
            assigned_partitions: group.map_or(0.0, |group| group.assignment_size),
            rebalance_age: group
                .filter(|group| group.rebalance_cnt > 0.0)
                .map(|group| group.rebalance_age / MICROS_IN_MILLI),
        }
    }
}

impl Partition {
    fn is_assigned(&self) -> bool {
        !matches!(self.fetch_state.as_str(), "none" | "stopping" | "stopped")
    }

    /// Returns the next offset to consume. librdkafka's position takes precedence over `own`, because it accounts for
    /// transaction markers. librdkafka's `next_offset` is the prefetch position, so it is only a fallback for a
    /// consumer that starts at the end of the log.
    fn position(&self, own: Option<i64>) -> i64 {
        match own {
            _ if self.app_offset >= 0 => self.app_offset.max(self.lo_offset),
            Some(own) => own.max(self.lo_offset),
            None => self.next_offset,
        }
    }
}

/// Returns the broker throttle time in milliseconds, averaged over all responses. librdkafka's own average covers only
/// throttled responses.
fn throttled<'a>(brokers: impl Iterator<Item = &'a Broker> + Clone) -> Summary {
    let answers: f64 = brokers.clone().map(|broker| broker.rtt.cnt).sum();
    let throttled = brokers.map(|broker| broker.throttle);
    let (sum, max) = throttled.fold((0.0, 0.0), |(sum, max): (f64, f64), window| {
        (sum + window.sum, max.max(window.max))
    });
    Summary {
        average: (answers > 0.0).then(|| sum / answers),
        max: (answers > 0.0).then_some(max),
    }
}

/// Returns `to - from`, or `None` if either offset is unknown.
fn distance(from: i64, to: i64) -> Option<u64> {
    (from >= 0 && to >= 0).then(|| u64::try_from(to - from).unwrap_or_default())
}

fn batches<'a>(topics: impl Iterator<Item = &'a Topic> + Clone) -> Batches {
    Batches {
        bytes: summary(topics.clone().map(|topic| topic.batchsize), 1.0),
        records: summary(topics.map(|topic| topic.batchcnt), 1.0),
    }
}

/// Merges several windows and divides the result by `unit`.
fn summary(windows: impl Iterator<Item = Window>, unit: f64) -> Summary {
    let all = windows.filter(|window| window.cnt > 0.0).reduce(Window::merge);
    Summary {
        average: all.map(|all| all.sum / all.cnt / unit),
        max: all.map(|all| all.max / unit),
    }
}

fn count(things: usize) -> f64 {
    f64::from(u32::try_from(things).unwrap_or(u32::MAX))
}

#[expect(clippy::cast_precision_loss, reason = "a count beyond 2^53 need not be exact")]
fn as_number(count: u64) -> f64 {
    count as f64
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds since 1970 fit")]
fn seconds_of(millis: i64) -> f64 {
    millis as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A report at `seconds`, from a consumer that has waited for its coordinator for `silent` seconds.
    fn report(seconds: f64, (state, join_state): (&str, &str), silent: f64) -> Unavailable {
        let window = json!({"max": 0, "sum": 0, "cnt": 0});
        let client = json!({
            "ts": seconds * MICROS_IN_SECOND, "age": 0, "topics": {},
            "brokers": {"GroupCoordinator": {
                "nodeid": -1, "nodename": "", "source": "logical", "state": "UP", "waitresp_cnt": 1,
                "tx": 0, "txbytes": 0, "rx": 0, "rxbytes": 0, "rxidle": silent * MICROS_IN_SECOND,
                "wakeups": 0, "disconnects": 0, "int_latency": window, "rtt": window, "throttle": window, "req": {},
            }},
            "cgrp": {
                "state": state, "join_state": join_state, "rebalance_age": 0, "rebalance_cnt": 0, "assignment_size": 1,
            },
        });
        serde_json::from_value::<Client>(client).unwrap().unavailable()
    }

    #[test]
    fn coordinator_outage_lasts_from_its_last_response_until_it_recovers() {
        let mut known = report(100.0, ("up", "steady"), 8.0);
        known.update(report(110.0, ("query-coord", "steady"), 0.0));
        assert!(known.outage.unwrap().elapsed().as_secs() >= 18);

        known.update(report(120.0, ("up", "steady"), 1.0));
        assert!(known.outage.is_none());
    }

    #[test]
    fn slow_rebalance_is_not_a_coordinator_outage() {
        assert!(report(100.0, ("up", "wait-join"), 40.0).outage.is_none());
    }
}
