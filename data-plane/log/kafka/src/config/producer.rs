//! Producer settings: ordering, delivery timeouts, compression and partitioning.

use towpath_librdkafka::ROUND_ROBIN;

use super::draft::Draft;
use super::rules::{clamped, flag, number};

/// librdkafka's idempotent producer preserves order with up to this many requests in flight.
const MAX_IDEMPOTENT_IN_FLIGHT: i64 = 5;
/// Java's default `max.request.size`. librdkafka's default is 1,000,000.
const MAX_REQUEST_SIZE: &str = "1048576";
/// librdkafka's upper limits for requests in flight and for the compression level.
const MAX_IN_FLIGHT: i64 = 1_000_000;
const MAX_COMPRESSION_LEVEL: i64 = 12;

pub(super) fn apply(draft: &mut Draft<'_>) {
    if draft.get("max.request.size").is_none() {
        draft.set("message.max.bytes", MAX_REQUEST_SIZE);
    }
    order(draft);
    delivery(draft);
    compression(draft);
    partitioner(draft);
}

/// Enables idempotence unless the user's settings conflict with it. Kafka Connect preserves order with one request in
/// flight and no idempotence. An idempotent producer also preserves order, and writes no duplicate when a response is
/// lost.
///
/// Without idempotence, librdkafka 2.12 prepares a second request while one is in flight, and the second overtakes the
/// first if that is retried.
fn order(draft: &mut Draft<'_>) {
    let acks = acks(draft);
    let wanted = draft
        .chosen("enable.idempotence")
        .and_then(|_| flag(draft, "enable.idempotence"));
    let in_flight = clamped(draft, "max.in.flight.requests.per.connection", 1, MAX_IN_FLIGHT);
    let retries = clamped(draft, "retries", 0, i32::MAX.into());

    let against = [
        (
            acks.is_some_and(|acks| acks != -1),
            "acks",
            "must be `all` with `enable.idempotence=true`",
        ),
        (
            in_flight.is_some_and(|count| count > MAX_IDEMPOTENT_IN_FLIGHT),
            "max.in.flight.requests.per.connection",
            "must be at most 5 with `enable.idempotence=true`",
        ),
        (
            retries == Some(0),
            "retries",
            "must be at least 1 with `enable.idempotence=true`",
        ),
    ];
    let possible = against.iter().all(|(is_against, ..)| !is_against);

    if wanted == Some(true) {
        for (_, key, message) in against.iter().filter(|(is_against, ..)| *is_against) {
            draft.problem(key, *message);
        }
    }
    if wanted.is_none() && in_flight.is_some_and(|count| count > MAX_IDEMPOTENT_IN_FLIGHT) {
        draft.warn(
            "max.in.flight.requests.per.connection",
            "disables idempotence because it is above 5, so a retry can duplicate and reorder records",
        );
    }

    let idempotent = wanted.unwrap_or(possible);
    let default_in_flight = if idempotent { MAX_IDEMPOTENT_IN_FLIGHT } else { 1 };
    draft.set("enable.idempotence", idempotent.to_string());
    draft.set(
        "max.in.flight.requests.per.connection",
        in_flight.unwrap_or(default_in_flight).to_string(),
    );
    if let Some(retries) = retries {
        draft.set("message.send.max.retries", retries.to_string());
    }
}

/// Translates `acks` into librdkafka's numeric value.
fn acks(draft: &mut Draft<'_>) -> Option<i64> {
    let acks = match draft.get("acks")? {
        "all" | "-1" => -1,
        "0" => 0,
        "1" => 1,
        _ => {
            draft.problem("acks", "must be `all`, `-1`, `0` or `1`");
            return None;
        }
    };
    draft.set("acks", acks.to_string());
    Some(acks)
}

fn delivery(draft: &mut Draft<'_>) {
    if let Some(timeout) = number(draft, "delivery.timeout.ms") {
        // "No timeout" is `Integer.MAX_VALUE` in Java and 0 in librdkafka.
        let timeout = if timeout >= i32::MAX.into() {
            0
        } else {
            timeout.max(1)
        };
        draft.set("message.timeout.ms", timeout.to_string());
    }
    if let Some(block) = number(draft, "max.block.ms") {
        draft.local.max_block = (block < i64::MAX).then(|| super::rules::millis(block.max(0).unsigned_abs()));
    }
}

fn compression(draft: &mut Draft<'_>) {
    let used = draft
        .get("compression.type")
        .unwrap_or("none")
        .to_ascii_lowercase();
    for (codec, key) in [
        ("gzip", "compression.gzip.level"),
        ("lz4", "compression.lz4.level"),
        ("zstd", "compression.zstd.level"),
    ] {
        if codec == used
            && let Some(level) = clamped(draft, key, -1, MAX_COMPRESSION_LEVEL)
        {
            draft.set("compression.level", level.to_string());
        }
    }
}

fn partitioner(draft: &mut Draft<'_>) {
    // Hashes the key as Java does. Records without a key go to one partition per batch.
    const BY_KEY: &str = "murmur2_random";
    const IGNORE_KEYS: &str = "random";
    let default = match flag(draft, "partitioner.ignore.keys") {
        Some(true) => IGNORE_KEYS,
        Some(false) | None => BY_KEY,
    };
    let partitioner = match draft.filled("partitioner.class").map(without_kafka_package) {
        None | Some("BuiltInPartitioner") => default,
        Some("DefaultPartitioner") => BY_KEY,
        Some("UniformStickyPartitioner") => IGNORE_KEYS,
        Some("RoundRobinPartitioner") => ROUND_ROBIN,
        Some(_) => {
            draft.warn(
                "partitioner.class",
                "is a Java class and is not loaded: records are partitioned by key hash, which is Kafka's default",
            );
            default
        }
    };
    draft.set("partitioner", partitioner);
}

/// Removes Kafka's package from a class name. A class of another package keeps its full name, so that
/// `com.example.DefaultPartitioner` is not mistaken for Kafka's.
fn without_kafka_package(class: &str) -> &str {
    let name = class.strip_prefix("org.apache.kafka.clients.producer.");
    name.map_or(class, |name| name.trim_start_matches("internals."))
}
