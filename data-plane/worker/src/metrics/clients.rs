//! The metric groups of Kafka clients, derived from librdkafka's statistics.

use std::borrow::Cow;
use std::sync::Arc;

use towpath_kafka_api::{
    Batches, ClientStatistics, ConsumerStatistics, Count, PartitionStatistics, ProducerStatistics,
    RoleStatistics, Summary, TopicStatistics, Traffic,
};
use towpath_telemetry::metrics::{Kind, Label, Samples, number};

use super::names::{Attribute, Group, Names, PARTITION, Row, TOPIC, both, full, jmx, measured, write};

/// The metric groups of one client type.
struct Groups {
    domain: &'static str,
    client: Group,
    node: Group,
}

const PRODUCERS: Groups = Groups {
    domain: "producer",
    client: group("producer", "producer"),
    node: group("producer", "producer-node"),
};
const CONSUMERS: Groups = Groups {
    domain: "consumer",
    client: group("consumer", "consumer"),
    node: group("consumer", "consumer-node"),
};
const PRODUCER_TOPIC: Group = group("producer", "producer-topic");
const COORDINATOR: Group = group("consumer", "consumer-coordinator");
const FETCHES: Group = group("consumer", "consumer-fetch-manager");
const SECONDS_IN_HOUR: f64 = 3_600.0;
/// The client type label in Confluent's naming scheme.
const CLIENT_TYPE: &str = "client_type";

const fn group(domain: &'static str, name: &'static str) -> Group {
    Group { domain, name }
}

/// The subject of a fetch manager metric: a whole consumer, a topic or a partition.
enum Fetched<'a> {
    All(&'a ClientStatistics, &'a ConsumerStatistics, Totals),
    Topic(&'a TopicStatistics),
    Partition(&'a PartitionStatistics),
}

/// Totals over all topics of a client.
#[derive(Clone, Copy, Default)]
struct Totals {
    records: Count,
    bytes: Count,
    failures: Count,
}

pub(super) fn write_clients(out: &mut dyn Samples, names: Names, clients: &[Arc<ClientStatistics>]) {
    let mut producers = Vec::new();
    let mut consumers = Vec::new();
    for client in clients {
        match &client.role {
            RoleStatistics::Producer(role) => producers.push((&**client, role)),
            RoleStatistics::Consumer(role) => consumers.push((&**client, role)),
        }
    }

    let all: Vec<_> = producers.iter().map(|(client, _)| *client).collect();
    write_common(out, names, &PRODUCERS, &all);
    write_producers(out, names, &producers);

    let all: Vec<_> = consumers.iter().map(|(client, _)| *client).collect();
    write_common(out, names, &CONSUMERS, &all);
    write_consumers(out, names, &consumers);
}

fn write_common(out: &mut dyn Samples, names: Names, groups: &Groups, clients: &[&ClientStatistics]) {
    let rows: Vec<_> = clients
        .iter()
        .map(|&client| Row {
            labels: labels(names, groups.domain, client, Vec::new()),
            subject: client,
        })
        .collect();
    write(out, names, groups.client, &connections(), &rows);

    let nodes = clients.iter().flat_map(|client| {
        client.nodes.iter().map(|node| Row {
            labels: labels(
                names,
                groups.domain,
                client,
                vec![(names.client_keys().1, Cow::Owned(format!("node-{}", node.id)))],
            ),
            subject: &node.traffic,
        })
    });
    let nodes: Vec<_> = nodes.collect();
    write(out, names, groups.node, &traffic(), &nodes);
    write_application(out, names, groups.domain, &rows);
}

/// Writes each client's version and start time.
fn write_application(
    out: &mut dyn Samples,
    names: Names,
    domain: &str,
    clients: &[Row<'_, &ClientStatistics>],
) {
    let version = |row: &Row<'_, &ClientStatistics>, out: &mut dyn Samples| {
        let version = ("version", Cow::Borrowed(&*row.subject.library));
        out.sample(&with(version, &row.labels), 1.0);
    };

    match names {
        Names::Strimzi => {
            let name = format!("kafka_{domain}_version_info");
            out.family(&name, Kind::Untyped, "1 for the version of the client");
            clients.iter().for_each(|row| version(row, out));

            let name = format!("kafka_{domain}_start_time_seconds");
            out.family(
                &name,
                Kind::Gauge,
                "Start time of the client, since the Unix epoch",
            );
            for row in clients {
                out.sample(&row.labels, row.subject.started_at_s);
            }
        }
        Names::Confluent => {
            let name = format!("kafka_{domain}_app_info");
            out.family(&name, Kind::Untyped, "Always 1; the labels describe the client");
            for row in clients {
                version(row, out);
                let began = format!("{:.0}", row.subject.started_at_s * 1_000.0);
                out.sample(&with(("start_time_ms", began.into()), &row.labels), 1.0);
            }
        }
    }
}

fn with<'a>(first: Label<'a>, labels: &[Label<'a>]) -> Vec<Label<'a>> {
    std::iter::once(first).chain(labels.iter().cloned()).collect()
}

fn write_producers(
    out: &mut dyn Samples,
    names: Names,
    producers: &[(&ClientStatistics, &ProducerStatistics)],
) {
    let rows: Vec<_> = producers
        .iter()
        .map(|&(client, role)| Row {
            labels: labels(names, PRODUCERS.domain, client, Vec::new()),
            subject: (client, *role, Totals::for_client(client)),
        })
        .collect();
    write(out, names, PRODUCERS.client, &producer(), &rows);
    let topics = producers.iter().flat_map(|(client, _)| {
        client.topics.iter().map(|topic| Row {
            labels: labels(names, PRODUCERS.domain, client, vec![(TOPIC, jmx(&topic.topic))]),
            subject: topic,
        })
    });
    let topics: Vec<_> = topics.collect();
    write(out, names, PRODUCER_TOPIC, &producer_topic(), &topics);
}

fn write_consumers(
    out: &mut dyn Samples,
    names: Names,
    consumers: &[(&ClientStatistics, &ConsumerStatistics)],
) {
    let members: Vec<_> = consumers
        .iter()
        .map(|(client, role)| Row {
            labels: labels(names, CONSUMERS.domain, client, Vec::new()),
            subject: *role,
        })
        .collect();
    write(out, names, COORDINATOR, &coordinator(), &members);

    let mut fetches = Vec::new();
    for (client, role) in consumers {
        fetches.push(Row {
            labels: labels(names, CONSUMERS.domain, client, Vec::new()),
            subject: Fetched::All(client, role, Totals::for_client(client)),
        });
        for topic in &client.topics {
            fetches.push(Row {
                labels: topic_labels(names, client, topic),
                subject: Fetched::Topic(topic),
            });
            fetches.extend(topic.partitions.iter().map(|partition| Row {
                labels: labels(
                    names,
                    CONSUMERS.domain,
                    client,
                    vec![
                        (TOPIC, jmx(&topic.topic)),
                        (PARTITION, Cow::Owned(partition.partition.to_string())),
                    ],
                ),
                subject: Fetched::Partition(partition),
            }));
        }
    }
    write(out, names, FETCHES, &fetched(), &fetches);
}

/// Returns the client's labels combined with `rest`.
fn labels<'a>(
    names: Names,
    domain: &'static str,
    client: &'a ClientStatistics,
    rest: Vec<Label<'a>>,
) -> Vec<Label<'a>> {
    let mut labels = with((names.client_keys().0, jmx(&client.client_id)), &rest);
    if names == Names::Confluent {
        labels.push((CLIENT_TYPE, Cow::Borrowed(domain)));
    }
    labels
}

/// Returns the labels of a per-topic metric. For consumers, Strimzi's rules put the topic in the client id label.
fn topic_labels<'a>(
    names: Names,
    client: &'a ClientStatistics,
    topic: &'a TopicStatistics,
) -> Vec<Label<'a>> {
    let name = jmx(&topic.topic);
    match names {
        Names::Strimzi => {
            let both = format!("{}, topic={name}", jmx(&client.client_id));
            vec![(names.client_keys().0, Cow::Owned(both))]
        }
        Names::Confluent => labels(names, CONSUMERS.domain, client, vec![(TOPIC, name)]),
    }
}

impl Totals {
    fn for_client(client: &ClientStatistics) -> Self {
        let add = |sum: Count, count: Count| Count {
            total: sum.total + count.total,
            recent: sum.recent + count.recent,
            per_second: sum.per_second + count.per_second,
        };
        client.topics.iter().fold(Self::default(), |sum, topic| Self {
            records: add(sum.records, topic.records),
            bytes: add(sum.bytes, topic.bytes),
            failures: add(sum.failures, topic.failures),
        })
    }
}

/// Returns `part / of`, using the increase of each counter since the previous statistics report.
fn each(part: Count, of: Count) -> Option<f64> {
    measured((of.recent > 0.0).then(|| part.recent / of.recent))
}

fn average(summary: Summary) -> Option<f64> {
    measured(summary.average)
}

fn max(summary: Summary) -> Option<f64> {
    measured(summary.max)
}

/// Attributes common to producers and consumers.
fn connections<'a>() -> Vec<Attribute<&'a ClientStatistics>> {
    vec![
        both("connection-count", |c| Some(c.connections)),
        both("connection-creation-total", |c| Some(c.connections_opened.total)),
        full("connection-creation-rate", |c| {
            Some(c.connections_opened.per_second)
        }),
        both("connection-close-total", |c| Some(c.connections_closed.total)),
        full("connection-close-rate", |c| Some(c.connections_closed.per_second)),
        both("request-total", |c| Some(c.traffic.requests.total)),
        full("request-rate", |c| Some(c.traffic.requests.per_second)),
        both("request-size-avg", |c| {
            each(c.traffic.bytes_sent, c.traffic.requests)
        }),
        both("response-total", |c| Some(c.traffic.responses.total)),
        full("response-rate", |c| Some(c.traffic.responses.per_second)),
        both("outgoing-byte-total", |c| Some(c.traffic.bytes_sent.total)),
        full("outgoing-byte-rate", |c| Some(c.traffic.bytes_sent.per_second)),
        both("incoming-byte-total", |c| Some(c.traffic.bytes_received.total)),
        full("incoming-byte-rate", |c| {
            Some(c.traffic.bytes_received.per_second)
        }),
        both("network-io-total", |c| {
            Some(c.traffic.requests.total + c.traffic.responses.total)
        }),
        full("network-io-rate", |c| {
            Some(c.traffic.requests.per_second + c.traffic.responses.per_second)
        }),
        both("select-total", |c| Some(c.io_polls.total)),
        full("select-rate", |c| Some(c.io_polls.per_second)),
    ]
}

/// Attributes of one broker connection.
fn traffic<'a>() -> Vec<Attribute<&'a Traffic>> {
    vec![
        both("request-total", |t| Some(t.requests.total)),
        both("request-rate", |t| Some(t.requests.per_second)),
        both("request-size-avg", |t| each(t.bytes_sent, t.requests)),
        both("request-latency-avg", |t| average(t.latency)),
        full("request-latency-max", |t| max(t.latency)),
        both("response-total", |t| Some(t.responses.total)),
        both("response-rate", |t| Some(t.responses.per_second)),
        both("outgoing-byte-total", |t| Some(t.bytes_sent.total)),
        both("outgoing-byte-rate", |t| Some(t.bytes_sent.per_second)),
        both("incoming-byte-total", |t| Some(t.bytes_received.total)),
        both("incoming-byte-rate", |t| Some(t.bytes_received.per_second)),
    ]
}

type Producer<'a> = (&'a ClientStatistics, ProducerStatistics, Totals);

fn producer<'a>() -> Vec<Attribute<Producer<'a>>> {
    vec![
        both("record-send-total", |(_, _, all)| Some(all.records.total)),
        full("record-send-rate", |(_, _, all)| Some(all.records.per_second)),
        both("record-error-total", |(_, _, all)| Some(all.failures.total)),
        full("record-error-rate", |(_, _, all)| Some(all.failures.per_second)),
        both("record-size-avg", |(_, _, all)| each(all.bytes, all.records)),
        both("records-per-request-avg", |(_, own, all)| {
            each(all.records, own.produce_requests)
        }),
        both("record-queue-time-avg", |(_, own, _)| average(own.queue_time)),
        full("record-queue-time-max", |(_, own, _)| max(own.queue_time)),
        both("batch-size-avg", |(client, ..)| average(client.batches.bytes)),
        full("batch-size-max", |(client, ..)| max(client.batches.bytes)),
        both("buffer-total-bytes", |(_, own, _)| Some(own.buffer_bytes)),
        both("buffer-available-bytes", |(_, own, _)| {
            Some(own.buffer_bytes - own.buffered_bytes)
        }),
        both("request-latency-avg", |(client, ..)| {
            average(client.traffic.latency)
        }),
        full("request-latency-max", |(client, ..)| max(client.traffic.latency)),
        both("requests-in-flight", |(client, ..)| Some(client.in_flight)),
        both("produce-throttle-time-avg", |(_, own, _)| {
            average(own.throttle_time)
        }),
        full("produce-throttle-time-max", |(_, own, _)| max(own.throttle_time)),
        both("metadata-age", |(_, own, _)| own.metadata_age),
        // Always zero: tasks wait for buffer space without blocking a thread, and no record is dropped for lack of it.
        both("buffer-exhausted-total", |_| Some(0.0)),
        full("buffer-exhausted-rate", |_| Some(0.0)),
        both("waiting-threads", |_| Some(0.0)),
        // Always zero: oversized batches are avoided, not split.
        both("batch-split-total", |_| Some(0.0)),
        full("batch-split-rate", |_| Some(0.0)),
    ]
}

fn producer_topic<'a>() -> Vec<Attribute<&'a TopicStatistics>> {
    vec![
        both("byte-total", |t| Some(t.bytes.total)),
        both("byte-rate", |t| Some(t.bytes.per_second)),
        both("record-send-total", |t| Some(t.records.total)),
        both("record-send-rate", |t| Some(t.records.per_second)),
        both("record-error-total", |t| Some(t.failures.total)),
        both("record-error-rate", |t| Some(t.failures.per_second)),
    ]
}

fn coordinator<'a>() -> Vec<Attribute<&'a ConsumerStatistics>> {
    vec![
        full("assigned-partitions", |c| Some(c.assigned_partitions)),
        both("commit-total", |c| Some(c.commits.total)),
        full("commit-rate", |c| Some(c.commits.per_second)),
        both("heartbeat-total", |c| Some(c.heartbeats.total)),
        full("heartbeat-rate", |c| Some(c.heartbeats.per_second)),
        both("join-total", |c| Some(c.joins.total)),
        full("join-rate", |c| Some(c.joins.per_second)),
        both("sync-total", |c| Some(c.syncs.total)),
        full("sync-rate", |c| Some(c.syncs.per_second)),
        both("rebalance-total", |c| Some(c.rebalances.total)),
        full("rebalance-rate-per-hour", |c| {
            Some(c.rebalances.per_second * SECONDS_IN_HOUR)
        }),
        both("last-rebalance-seconds-ago", |c| c.rebalance_age),
    ]
}

impl Fetched<'_> {
    fn own(&self) -> Option<&ConsumerStatistics> {
        match self {
            Self::All(_, consumer, _) => Some(consumer),
            Self::Topic(_) | Self::Partition(_) => None,
        }
    }

    fn records(&self) -> Option<Count> {
        match self {
            Self::All(.., all) => Some(all.records),
            Self::Topic(topic) => Some(topic.records),
            Self::Partition(_) => None,
        }
    }

    fn bytes(&self) -> Option<Count> {
        match self {
            Self::All(.., all) => Some(all.bytes),
            Self::Topic(topic) => Some(topic.bytes),
            Self::Partition(_) => None,
        }
    }

    fn partition(&self) -> Option<&PartitionStatistics> {
        match self {
            Self::Partition(partition) => Some(partition),
            Self::All(..) | Self::Topic(_) => None,
        }
    }

    /// Returns the partitions over which a minimum or maximum is computed, or `None` for a topic.
    fn partitions(&self) -> Option<Vec<&PartitionStatistics>> {
        match self {
            Self::All(client, ..) => Some(client.topics.iter().flat_map(|topic| &topic.partitions).collect()),
            Self::Topic(_) => None,
            Self::Partition(partition) => Some(vec![partition]),
        }
    }

    fn batches(&self) -> Option<&Batches> {
        match self {
            Self::All(client, ..) => Some(&client.batches),
            Self::Topic(topic) => Some(&topic.batches),
            Self::Partition(_) => None,
        }
    }
}

/// Yields the known values from the last two statistics reports.
fn both_times(now: Option<u64>, before: Option<u64>) -> impl Iterator<Item = f64> {
    now.into_iter().chain(before).map(number)
}

fn mean(now: Option<u64>, before: Option<u64>) -> Option<f64> {
    let (count, sum) = both_times(now, before).fold((0.0, 0.0), |(count, sum), n| (count + 1.0, sum + n));
    measured((count > 0.0).then(|| sum / count))
}

fn fetched<'a>() -> Vec<Attribute<Fetched<'a>>> {
    vec![
        both("records-lag", |f| measured(f.partition()?.lag.map(number))),
        both("records-lag-avg", |f| {
            f.partition().and_then(|p| mean(p.lag, p.previous_lag))
        }),
        full("records-lag-max", |f| {
            let partitions = f.partitions()?.into_iter();
            let values = partitions.flat_map(|p| both_times(p.lag, p.previous_lag));
            measured(values.reduce(f64::max))
        }),
        both("records-lead", |f| measured(f.partition()?.lead.map(number))),
        both("records-lead-avg", |f| {
            f.partition().and_then(|p| mean(p.lead, p.previous_lead))
        }),
        full("records-lead-min", |f| {
            let partitions = f.partitions()?.into_iter();
            let values = partitions.flat_map(|p| both_times(p.lead, p.previous_lead));
            measured(values.reduce(f64::min))
        }),
        both("preferred-read-replica", |f| {
            Some(f.partition()?.read_replica.map_or(-1.0, f64::from))
        }),
        both("records-consumed-total", |f| Some(f.records()?.total)),
        full("records-consumed-rate", |f| Some(f.records()?.per_second)),
        both("bytes-consumed-total", |f| Some(f.bytes()?.total)),
        full("bytes-consumed-rate", |f| Some(f.bytes()?.per_second)),
        both("fetch-size-avg", |f| average(f.batches()?.bytes)),
        full("fetch-size-max", |f| max(f.batches()?.bytes)),
        both("records-per-request-avg", |f| average(f.batches()?.records)),
        both("fetch-total", |f| Some(f.own()?.fetches.total)),
        full("fetch-rate", |f| Some(f.own()?.fetches.per_second)),
        both("fetch-latency-avg", |f| average(f.own()?.fetch_latency)),
        full("fetch-latency-max", |f| max(f.own()?.fetch_latency)),
        both("fetch-throttle-time-avg", |f| average(f.own()?.throttle_time)),
        full("fetch-throttle-time-max", |f| max(f.own()?.throttle_time)),
    ]
}
