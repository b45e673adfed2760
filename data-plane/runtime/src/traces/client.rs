//! The attributes that describe a task's Kafka client on its `send` and `process` spans.

use towpath_config::secrets::masked;
use towpath_kafka_api::ClientIdentity;
use towpath_telemetry::spans::{Attribute, CommonAttributes};

/// Returns the attributes in `task`, extended with the messaging attributes of `operation`.
pub(super) fn message_attributes(
    task: &CommonAttributes,
    operation: &str,
    client: &ClientIdentity,
) -> CommonAttributes {
    let servers = masked(&client.bootstrap_servers);
    let (host, port) = first_server(&servers);
    let client_id = masked(&client.client_id);
    let group_id = masked(&client.group_id);
    let texts = [
        ("messaging.system", "kafka"),
        ("messaging.operation.name", operation),
        ("messaging.operation.type", operation),
        ("messaging.client.id", &client_id),
        ("messaging.consumer.group.name", &group_id),
        ("server.address", host),
    ];

    let known = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let mut attributes: Vec<_> = known.map(|(name, text)| (name, Attribute::Text(text))).collect();
    attributes.extend(port.map(|port| ("server.port", Attribute::Number(port.into()))));
    task.with(&attributes)
}

/// Returns the host and port of the first entry of `bootstrap.servers`.
fn first_server(servers: &str) -> (&str, Option<u16>) {
    let first = servers.split(',').next().unwrap_or_default().trim();
    let address = first.split_once("://").map_or(first, |(_, address)| address);
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port.parse().ok()),
        Some(_) | None => (address, None),
    };
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_address_is_the_first_bootstrap_server() {
        assert_eq!(first_server("a:9092, b:9093"), ("a", Some(9092)));
        assert_eq!(first_server("SASL_SSL://[::1]:9094"), ("::1", Some(9094)));
        assert_eq!(first_server("[::1]"), ("::1", None));
        assert_eq!(first_server("kafka"), ("kafka", None));
    }
}
