//! The resources that the connector cannot share with others: its server ID and its schema history topic.

use towpath_cdc::claims::{database_servers, reads_log, value};
use towpath_connect::{Claim, ConfigMap};

use crate::keys::DEFAULT_PORT;

const SERVER_ID: &str = "database.server.id";

pub(crate) fn claims(config: &ConfigMap) -> Vec<Claim> {
    let mut claims = Vec::new();
    let id = value(config, SERVER_ID).and_then(|id| id.parse::<u32>().ok());
    if let Some(id) = id.filter(|_| reads_log(config)) {
        claims.extend(database_servers(config, DEFAULT_PORT).into_iter().map(|server| {
            Claim::exclusive(
                "server ID",
                vec![server, id.to_string()],
                SERVER_ID,
                "the server disconnects one connector whenever the other connects",
            )
        }));
    }
    claims.extend(towpath_mysql_history::claims(config));
    claims
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "schema.history.internal.kafka.topic";

    #[test]
    fn claims_cover_an_id_per_server_and_a_history_topic_per_cluster() {
        let base = ConfigMap::from_iter([
            ("database.hostname", "db"),
            (SERVER_ID, "7"),
            (towpath_mysql_history::BROKERS, "a:9092,b:9092"),
            (TOPIC, "history"),
        ]);
        let memory = "io.debezium.relational.history.MemorySchemaHistory";
        for (key, value, expected) in [
            (
                towpath_mysql_history::BROKERS,
                "B:9092,c:9092",
                &[SERVER_ID, TOPIC][..],
            ),
            (towpath_mysql_history::BROKERS, "c:9092", &[SERVER_ID]),
            ("schema.history.internal", memory, &[SERVER_ID]),
            ("topic.prefix", "other", &[SERVER_ID]),
            ("database.port", "3307", &[TOPIC]),
            ("snapshot.mode", "initial_only", &[TOPIC]),
        ] {
            let mut other = base.clone();
            other.insert(key, value);
            let mut common = claims(&other);
            common.retain(|claim| claims(&base).contains(claim));
            let mut keys: Vec<_> = common.iter().map(|claim| claim.key.as_str()).collect();
            keys.dedup();
            assert_eq!(keys, expected, "{key}={value}");
        }
    }
}
