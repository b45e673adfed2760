//! Shared helpers for the resource claims of CDC connectors: comparable server addresses, and whether the log is read
//! at all.
//! The configuration may be invalid, or valid only for Debezium's Java class, so nothing here fails.

use towpath_connect::ConfigMap;

/// The maximum number of entries of an address list that are used.
const MAX_ADDRESSES: usize = 16;
const LOOPBACK_HOSTS: [&str; 2] = ["127.0.0.1", "::1"];

/// Returns the trimmed value of a key, unless it is empty.
pub fn value<'a>(config: &'a ConfigMap, key: &str) -> Option<&'a str> {
    config.get(key).map(str::trim).filter(|value| !value.is_empty())
}

/// Whether a key has the value `word`, in any case.
pub fn is_set_to(config: &ConfigMap, key: &str, word: &str) -> bool {
    value(config, key).is_some_and(|value| value.eq_ignore_ascii_case(word))
}

/// Whether the connector reads the database's log. A connector that only takes a snapshot uses no slot, publication
/// or server ID.
pub fn reads_log(config: &ConfigMap) -> bool {
    if is_set_to(config, "snapshot.mode", "configuration_based") {
        return is_set_to(config, "snapshot.mode.configuration.based.start.stream", "true");
    }
    !is_set_to(config, "snapshot.mode", "initial_only")
}

/// Whether to query the server's identity. It is not queried if `worker.selector` is set, because the same address can
/// then lead to different servers from this worker and from the one that runs the connector.
pub fn needs_identity(config: &ConfigMap) -> bool {
    reads_log(config) && value(config, "worker.selector").is_none()
}

/// Returns each server in `database.hostname` as a normalized `host:port`. As in a JDBC URL, `database.port` applies to
/// the last host of a list. `localhost` counts as a different server for each `worker.selector`.
pub fn database_servers(config: &ConfigMap, default_port: u16) -> Vec<String> {
    let mut hosts = addresses(value(config, "database.hostname").unwrap_or_default());
    if let Some((_, last @ None)) = hosts.last_mut() {
        // Return no servers if the port does not parse, because an unresolved reference must not count as the default
        // port.
        let Ok(port) = value(config, "database.port").map(str::parse::<u16>).transpose() else {
            return Vec::new();
        };
        *last = port;
    }
    let qualify = |server: String| match value(config, "worker.selector") {
        Some(selector) if server.starts_with("localhost:") => format!("{server} on {selector}"),
        _ => server,
    };
    normalized(hosts, default_port).into_iter().map(qualify).collect()
}

/// Returns each broker of a `bootstrap.servers` list as a normalized `host:port`.
pub fn brokers(list: &str) -> Vec<String> {
    normalized(addresses(list), DEFAULT_BROKER_PORT)
}

/// The port that librdkafka uses for a broker without one.
pub const DEFAULT_BROKER_PORT: u16 = 9092;

/// Splits a list such as `a:1,[::1],SSL://b:2` into hosts and ports.
pub fn addresses(list: &str) -> Vec<(&str, Option<u16>)> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.take(MAX_ADDRESSES).map(address).collect()
}

fn address(entry: &str) -> (&str, Option<u16>) {
    let entry = entry.split_once("://").map_or(entry, |(_, rest)| rest);
    let (host, port) = match entry.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, port.parse().ok()),
        _ => (entry, None),
    };
    (host.trim_matches(['[', ']']), port)
}

fn normalized(addresses: Vec<(&str, Option<u16>)>, default_port: u16) -> Vec<String> {
    let normalize = |(host, port): (&str, Option<u16>)| {
        let is_loopback = LOOPBACK_HOSTS.contains(&host);
        let host = if is_loopback { "localhost" } else { host };
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        format!("{host}:{}", port.unwrap_or(default_port))
    };
    addresses.into_iter().map(normalize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claimed_addresses_ignore_case_loopback_names_and_default_ports() {
        for (hosts, port, expected) in [
            (" DB.example.com. ", "", &["db.example.com:5432"][..]),
            ("127.0.0.1", "5433", &["localhost:5433"]),
            ("::1", "5432", &["localhost:5432"]),
            ("a,[::1]:7,b", "9", &["a:5432", "localhost:7", "b:9"]),
            ("", "5432", &[]),
            ("db", "$(env:PORT}", &[]),
        ] {
            let config = ConfigMap::from_iter([("database.hostname", hosts), ("database.port", port)]);
            assert_eq!(database_servers(&config, 5432), expected);
        }
        assert_eq!(brokers("SSL://A:9093, b"), ["a:9093", "b:9092"]);
    }

    #[test]
    fn claimed_addresses_depend_on_the_worker_selector_only_for_localhost() {
        let servers = |host, selector| {
            let config = ConfigMap::from_iter([("database.hostname", host), ("worker.selector", selector)]);
            database_servers(&config, 5432)
        };
        assert_ne!(servers("localhost", "site=a"), servers("localhost", "site=b"));
        assert_eq!(servers("localhost", "site=a"), servers("127.0.0.1", "site=a"));
        assert_eq!(servers("db", "site=a"), servers("db", "site=b"));
    }
}
