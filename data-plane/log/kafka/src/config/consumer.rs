//! Consumer settings: group membership, offset reset and prefetch limits.

use towpath_librdkafka::RECORD_OVERHEAD_BYTES;

use super::Translated;
use super::draft::Draft;
use super::duration;
use super::rules::{clamped, flag};

/// librdkafka prefetches up to this many records or kilobytes, with an overhead of about 500 bytes per record. Twice a
/// large `max.poll.records` is enough; more only costs memory.
const QUEUED_MIN_MESSAGES: usize = 20_000;
const QUEUED_MAX_KBYTES: usize = 8192;
/// How soon fetching resumes after the prefetch limit was reached. librdkafka's default of 1 s would stall a fast
/// consumer.
const FETCH_QUEUE_BACKOFF_MS: &str = "5";
/// The maximum size of a fetch response if the user tunes fetching. The whole response is held in memory.
const FETCH_MAX_BYTES: i64 = 8 << 20;
/// The maximum fetch size per partition if the user tunes fetching. A fetch is decompressed as a whole on arrival, so
/// Java's default of 1 MB can expand to hundreds of MB.
const MAX_PARTITION_FETCH_BYTES: &str = "262144";
/// librdkafka's default `message.max.bytes`, which it requires to be at most `fetch.max.bytes`.
const MESSAGE_MAX_BYTES: i64 = 1_000_000;
/// librdkafka's size limit for a response, and for a zstd batch after decompression. With the default of 100 MB,
/// librdkafka rejects valid batches as corrupt. This value is below the number that a TLS alert yields when it is read
/// as a response length, so that such alerts are still detected.
const RECEIVE_MAX_BYTES: i64 = 300 << 20;
const FETCH_LIMITS: (i64, i64) = (1000, 2_147_483_135);
/// The smallest and largest fetch size for a sink whose records have not been sampled. The largest is what Java fetches
/// from one partition.
const SINK_FETCH_BYTES: (usize, usize) = (32 << 10, 1 << 20);
/// The factor by which a fetch response may expand when it is decompressed, without exceeding the memory allotted to
/// it.
const ASSUMED_EXPANSION: usize = 32;
/// The prefetch queue and a fetch response each get a task's initial memory share divided by this value. The margin is
/// needed because neither can shrink when more tasks start: the initial shares of 100 tasks that start one after
/// another add up to five times the total memory budget.
const SHARE_DIVISOR: usize = 8;

/// Defaults of both the Java client and librdkafka.
const SESSION_TIMEOUT_MS: i64 = 45_000;
const POLL_INTERVAL_MS: i64 = 300_000;
/// The broker's default `group.min.session.timeout.ms`.
const LEAST_SESSION_MS: i64 = 6_000;

pub(super) fn apply(draft: &mut Draft<'_>) {
    for (name, value) in [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("fetch.queue.backoff.ms", FETCH_QUEUE_BACKOFF_MS),
    ] {
        draft.set(name, value);
    }
    draft.set("queued.min.messages", QUEUED_MIN_MESSAGES.to_string());
    draft.set("queued.max.messages.kbytes", QUEUED_MAX_KBYTES.to_string());

    for (key, value) in [
        // With Java's default, a sink would write the records of aborted transactions.
        ("isolation.level", "read_committed"),
        // These are Java's defaults, where librdkafka's differ.
        ("check.crcs", "true"),
        ("allow.auto.create.topics", "true"),
    ] {
        if draft.filled(key).is_none() {
            draft.set(key, value);
        }
    }

    if draft.get("enable.auto.commit").is_some() && flag(draft, "enable.auto.commit") == Some(true) {
        draft.warn(
            "enable.auto.commit",
            "does nothing: the task commits what it has delivered",
        );
    }

    reset(draft);
    fetch_size(draft);
    group(draft);
}

impl Translated {
    /// Sizes a sink's prefetching for its memory share. librdkafka cannot change these settings later.
    pub(crate) fn limit_prefetch(&mut self, share_bytes: usize) {
        let bytes = share_bytes / SHARE_DIVISOR;
        let mut set = |name: &'static str, value: usize| self.librdkafka.set(name, value.to_string());
        // Half of the queue's memory is for values, and half for the overhead of its records.
        set(
            "queued.max.messages.kbytes",
            (bytes / 2 / 1024).clamp(1, QUEUED_MAX_KBYTES),
        );
        set(
            "queued.min.messages",
            (bytes / 2 / RECORD_OVERHEAD_BYTES).clamp(1, QUEUED_MIN_MESSAGES),
        );
        if self.local.chooses_fetch_size {
            let fetch = (bytes / ASSUMED_EXPANSION).clamp(SINK_FETCH_BYTES.0, SINK_FETCH_BYTES.1);
            self.set_fetch_bytes(fetch);
        }
    }

    pub(crate) fn set_fetch_bytes(&mut self, bytes: usize) {
        for name in [
            "fetch.max.bytes",
            "max.partition.fetch.bytes",
            "message.max.bytes",
        ] {
            self.librdkafka.set(name, bytes.to_string());
        }
    }
}

fn reset(draft: &mut Draft<'_>) {
    let Some(reset) = draft.filled("auto.offset.reset") else {
        return;
    };
    let reset = reset.to_ascii_lowercase();
    match reset.as_str() {
        known @ ("earliest" | "latest") => return draft.set("auto.offset.reset", known),
        "none" => return draft.set("auto.offset.reset", "error"),
        _ => {}
    }
    draft.local.reset_by = reset.strip_prefix("by_duration:").and_then(duration::parse);
    if draft.local.reset_by.is_none() {
        let wanted = "must be `earliest`, `latest`, `none` or `by_duration:` with a duration such as `PT12H`";
        draft.problem("auto.offset.reset", wanted);
    }
    // If retention has deleted the committed offset, restart at the earliest record so that none is skipped.
    draft.set("auto.offset.reset", "earliest");
}

fn fetch_size(draft: &mut Draft<'_>) {
    let (least, most) = FETCH_LIMITS;
    let configured = clamped(draft, "fetch.max.bytes", least, most);
    let bytes = configured.unwrap_or(FETCH_MAX_BYTES);
    draft.set("fetch.max.bytes", bytes.to_string());
    if draft.filled("max.partition.fetch.bytes").is_none() {
        // Let the sink choose its fetch size only if `fetch.min.bytes` is small, because brokers cap `fetch.min.bytes`
        // at the fetch size.
        let wanted = draft
            .filled("fetch.min.bytes")
            .and_then(|bytes| bytes.parse().ok());
        draft.local.chooses_fetch_size =
            configured.is_none() && wanted.unwrap_or(1) <= SINK_FETCH_BYTES.1 / 2;
        draft.set("max.partition.fetch.bytes", MAX_PARTITION_FETCH_BYTES);
    }
    // Set the response limit only if the fetch size is below it. For a larger fetch size, librdkafka raises the limit
    // itself.
    if bytes < RECEIVE_MAX_BYTES - MESSAGE_MAX_BYTES {
        draft.set("receive.message.max.bytes", RECEIVE_MAX_BYTES.to_string());
    }
    if bytes < MESSAGE_MAX_BYTES {
        draft.set("message.max.bytes", bytes.to_string());
    }
}

fn group(draft: &mut Draft<'_>) {
    let protocol = draft
        .filled("group.protocol")
        .unwrap_or("classic")
        .to_ascii_lowercase();
    draft.set("group.protocol", protocol.as_str());

    if protocol == "consumer" {
        for key in [
            "session.timeout.ms",
            "heartbeat.interval.ms",
            "partition.assignment.strategy",
        ] {
            draft.warn(
                key,
                "does nothing with `group.protocol=consumer`: the broker decides",
            );
        }
        if let Some(assignor) = draft.filled("group.remote.assignor") {
            draft.set("group.remote.assignor", assignor);
        }
        return;
    }

    draft.warn(
        "group.remote.assignor",
        "does nothing without `group.protocol=consumer`",
    );
    for key in ["session.timeout.ms", "heartbeat.interval.ms"] {
        if let Some(millis) = clamped(draft, key, 1, 3_600_000) {
            draft.set(key, millis.to_string());
        }
    }

    session(draft);
    assignment(draft);
}

/// Caps `session.timeout.ms` at `max.poll.interval.ms`. librdkafka requires this; the Java client does not.
fn session(draft: &mut Draft<'_>) {
    const SESSION: &str = "session.timeout.ms";
    const POLL: &str = "max.poll.interval.ms";
    let number = |draft: &Draft<'_>, key: &str, default: i64| {
        let number = draft.settings.get(key).and_then(|millis| millis.parse().ok());
        number.unwrap_or(default)
    };

    let session = number(draft, SESSION, SESSION_TIMEOUT_MS);
    let poll = number(draft, POLL, POLL_INTERVAL_MS);
    if session <= poll {
        return;
    }

    let both = poll.max(LEAST_SESSION_MS);
    draft.set(SESSION, both.to_string());
    draft.set(POLL, both.to_string());
    if both != poll {
        draft.warn(POLL, format!("{both} is used: brokers refuse shorter sessions"));
    }
    let why = "it cannot be longer than `max.poll.interval.ms`";
    draft.warn(SESSION, format!("{both} is used: {why}"));
}

/// Translates `partition.assignment.strategy`. Unlike Java, librdkafka cannot mix eager and cooperative assignors, so
/// the first assignor in the list decides which kind is used.
fn assignment(draft: &mut Draft<'_>) {
    const KEY: &str = "partition.assignment.strategy";

    let mut chosen: Vec<&str> = Vec::new();
    let classes = draft
        .filled(KEY)
        .unwrap_or("org.apache.kafka.clients.consumer.RangeAssignor");
    for class in classes
        .split(',')
        .map(|class| class.trim().trim_start_matches("class "))
    {
        let strategy = match class.rsplit('.').next().unwrap_or(class) {
            "RangeAssignor" | "range" => "range",
            "RoundRobinAssignor" | "roundrobin" => "roundrobin",
            "CooperativeStickyAssignor" | "cooperative-sticky" => "cooperative-sticky",
            other => {
                draft.warn(
                    KEY,
                    format!("`{other}` is ignored: only the range, round robin and cooperative sticky assignors are supported"),
                );
                continue;
            }
        };

        let mixed = chosen
            .iter()
            .any(|known| (*known == "cooperative-sticky") != (strategy == "cooperative-sticky"));
        if mixed {
            draft.warn(
                KEY,
                format!(
                    "`{strategy}` is ignored: it cannot be combined with `{}`",
                    chosen.join(",")
                ),
            );
        } else {
            chosen.push(strategy);
        }
    }

    if chosen.is_empty() {
        chosen.push("range");
    }
    draft.set(KEY, chosen.join(","));
}
