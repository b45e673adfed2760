//! Connection settings common to all clients, where librdkafka's defaults or limits differ from Java's.

use super::draft::Draft;
use super::rules::{clamped, number};

/// Java's default reconnect backoff. librdkafka's default grows to 10 s.
const RECONNECT_BACKOFF_MS: i64 = 50;
const RECONNECT_BACKOFF_MAX_MS: i64 = 1000;
/// The limits that librdkafka puts on the metadata refresh interval, socket timeout and socket buffers.
const HOUR_MS: i64 = 3_600_000;
const SOCKET_TIMEOUT_MS: (i64, i64) = (10, 300_000);
const SOCKET_BUFFER_BYTES: i64 = 100_000_000;

pub(super) fn apply(draft: &mut Draft<'_>) {
    draft.set("client.software.name", "towpath");
    draft.set("client.software.version", env!("CARGO_PKG_VERSION"));
    // The Java client enables TCP keepalive too.
    draft.set("socket.keepalive.enable", "true");
    // Brokers routinely close idle connections, so do not log it.
    draft.set("log.connection.close", "false");

    servers(draft);
    backoff(draft);
    request_timeout(draft);

    if let Some(age) = clamped(draft, "metadata.max.age.ms", 1, HOUR_MS) {
        draft.set("topic.metadata.refresh.interval.ms", age.to_string());
        draft.local.metadata_max_age = super::rules::millis(age.unsigned_abs());
    }

    // "Never close" is -1 in Java and 0 in librdkafka.
    if let Some(idle) = number(draft, "connections.max.idle.ms") {
        draft.set(
            "connections.max.idle.ms",
            idle.clamp(0, i32::MAX.into()).to_string(),
        );
    }

    // The OS default is -1 in Java and 0 in librdkafka.
    for (key, name) in [
        ("receive.buffer.bytes", "socket.receive.buffer.bytes"),
        ("send.buffer.bytes", "socket.send.buffer.bytes"),
    ] {
        if let Some(bytes) = number(draft, key) {
            draft.set(name, bytes.clamp(0, SOCKET_BUFFER_BYTES).to_string());
        }
    }
}

/// Checks that a connector's `bootstrap.servers` override has the form `host:port`, because librdkafka would default a
/// missing port and skip invalid addresses. The worker's own value is not checked, as it may rely on the default port.
fn servers(draft: &mut Draft<'_>) {
    const KEY: &str = "bootstrap.servers";
    if !draft.is_override(KEY) {
        return;
    }
    let has_port = |address: &str| {
        let address = address.rsplit_once(':');
        address.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    let servers = draft.get(KEY).unwrap_or_default();
    let wrong = servers
        .split(',')
        .map(str::trim)
        .find(|address| !has_port(address));
    if let Some(wrong) = wrong {
        draft.problem(KEY, format!("must be a list of `host:port`, but has `{wrong}`"));
    }
}

fn backoff(draft: &mut Draft<'_>) {
    let first = clamped(draft, "reconnect.backoff.ms", 0, HOUR_MS).unwrap_or(RECONNECT_BACKOFF_MS);
    let most = clamped(draft, "reconnect.backoff.max.ms", 0, HOUR_MS).unwrap_or(RECONNECT_BACKOFF_MAX_MS);
    draft.set("reconnect.backoff.ms", first.to_string());
    // As in Java, an initial backoff above the maximum is used for every attempt.
    draft.set("reconnect.backoff.max.ms", most.max(first).to_string());
}

fn request_timeout(draft: &mut Draft<'_>) {
    let (least, most) = SOCKET_TIMEOUT_MS;
    if let Some(timeout) = clamped(draft, "request.timeout.ms", least, most) {
        draft.set("socket.timeout.ms", timeout.to_string());
        if draft.client == towpath_kafka_api::Client::Producer {
            // Set this key in addition to the socket timeout, because librdkafka's `request.timeout.ms` only limits how
            // long the partition leader waits for its followers.
            draft.set("request.timeout.ms", timeout.to_string());
        }
    }
}
