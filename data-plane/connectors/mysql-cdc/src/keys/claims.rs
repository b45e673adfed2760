//! The resources that the connector cannot share with others: its server ID and its schema history topic.

use towpath_cdc::claims::{database_servers, needs_identity, reads_log, value};
use towpath_connect::{Claim, ConfigMap};
use towpath_mysql_wire::{Connection, Settings};

use super::DEFAULT_PORT;

const SERVER_ID: &str = "database.server.id";
/// The query that identifies a server process. It needs no privilege. MariaDB has no `server_uuid`, and MySQL's clones
/// can share one.
/// `uuid_short` begins with the start time in seconds, and `uuid` ends with bits that each process chooses at random.
pub(crate) const IDENTITY: &str =
    "SELECT concat_ws(' ', hex(@@hostname), @@port, uuid_short() >> 24, right(uuid(), 17))";

pub(crate) fn claims(config: &ConfigMap) -> Vec<Claim> {
    let servers = database_servers(config, DEFAULT_PORT).into_iter();
    let mut claims: Vec<_> = servers.filter_map(|server| server_id(config, server)).collect();
    claims.extend(towpath_mysql_history::claims(config));
    claims
}

/// Returns the claim on the server ID, scoped to the server's identity instead of its address.
pub(crate) async fn probe(mut config: ConfigMap) -> Vec<Claim> {
    if !needs_identity(&config) {
        return Vec::new();
    }
    // Do not run the initial statements, because they can write, and the probe is repeated.
    config.remove("database.initial.statements");
    let server = identify(&config).await;
    server.map_or_else(Vec::new, |server| by_identity(&config, server))
}

/// Returns what [`probe`] would, for the server with this [`IDENTITY`].
pub(crate) fn by_identity(config: &ConfigMap, server: String) -> Vec<Claim> {
    Vec::from_iter(server_id(config, server).filter(|_| needs_identity(config)))
}

async fn identify(config: &ConfigMap) -> Option<String> {
    let settings = Settings::from_config(config).ok()?;
    let mut connection = Connection::open(&settings).await.ok()?;
    let identity = connection.query_value(IDENTITY).await;
    connection.close().await;
    identity.ok().flatten()
}

fn server_id(config: &ConfigMap, server: String) -> Option<Claim> {
    let id: u32 = value(config, SERVER_ID)
        .filter(|_| reads_log(config))?
        .parse()
        .ok()?;
    Some(Claim::exclusive(
        "server ID",
        vec![server, id.to_string()],
        SERVER_ID,
        "the server disconnects one connector whenever the other connects",
    ))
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
