//! Describes the replication slot that a deleted PostgreSQL source leaves behind. It reads only the configuration, so it
//! needs no worker and reveals no secret. The slot is never dropped, because a recreated connector resumes from it.

use towpath_rest::backfill::drops_slot_on_stop;
use towpath_state::ClusterState;
use towpath_types::ConnectorConfig;
use towpath_types::debezium::native_connector;

#[derive(PartialEq)]
struct Slot<'a> {
    host: &'a str,
    port: &'a str,
    name: &'a str,
}

/// Returns `None` if the connector has never started, or if another one has taken over its slot.
pub(super) fn retained_slot(state: &ClusterState, name: &str) -> Option<String> {
    let connector = state.connector(name)?;
    let slot = Slot::from_config(&connector.config)?;
    let has_started = connector.tasks_made_from.is_some() || state.offsets(name).next().is_some();
    let others = state.list().filter(|other| other.as_str() != name);
    let mut slots = others.filter_map(|other| Slot::from_config(&state.connector(other.as_str())?.config));
    (has_started && !slots.any(|other| other == slot)).then(|| slot.advice())
}

impl<'a> Slot<'a> {
    fn from_config(config: &'a ConnectorConfig) -> Option<Self> {
        let value = |key: &str| config.get(key).map(str::trim).filter(|value| !value.is_empty());
        let is_postgres = native_connector(value("connector.class")?)?.ends_with("PostgresConnector");
        let streams = value("snapshot.mode").is_none_or(|mode| !mode.eq_ignore_ascii_case("initial_only"));
        (is_postgres && streams && !drops_slot_on_stop(config)).then(|| Self {
            host: value("database.hostname").unwrap_or_default(),
            port: value("database.port").unwrap_or("5432"),
            name: value("slot.name").unwrap_or("debezium"),
        })
    }

    fn advice(&self) -> String {
        // PostgreSQL allows no other characters, so any other value is a config provider reference.
        let is_literal = self
            .name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let (name, note) = if is_literal {
            (self.name, "")
        } else {
            ("NAME", " with the value of `slot.name`")
        };
        format!(
            "the replication slot of the deleted connector was not dropped, and retains WAL; unless a connector will \
             resume from it, run `SELECT pg_drop_replication_slot('{name}');`{note} in the source database"
        )
    }
}
