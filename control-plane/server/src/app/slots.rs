//! Describes the replication slot of a stopped or deleted PostgreSQL source. It reads only the configuration, so it
//! needs no worker and reveals no secret. The slot is never dropped, because a recreated connector resumes from it.

use towpath_rest::backfill::drops_slot_on_stop;
use towpath_rest::shell_word;
use towpath_state::ClusterState;
use towpath_types::debezium::native_connector;
use towpath_types::{ConnectorConfig, TargetState};
use towpath_wire::v1::{HealthReason, Severity};

#[derive(PartialEq)]
struct Slot<'a> {
    host: &'a str,
    port: &'a str,
    name: &'a str,
}

/// Returns the warning for a connector that is being deleted.
pub(super) fn retained_slot(state: &ClusterState, name: &str) -> Option<String> {
    Some(format!(
        "the replication slot of the deleted connector was not dropped, and retains WAL; {}",
        own_slot(state, name)?.advice()
    ))
}

/// Reports the slot of a stopped connector. It is only a notice, because no task measures the retained WAL.
pub(crate) fn stopped_slot(state: &ClusterState, name: &str) -> Option<HealthReason> {
    let connector = state.connector(name)?;
    // Runs and backfill requests stop and start a connector temporarily.
    if [connector.target, connector.user_state()] != [TargetState::Stopped; 2] || connector.backfill.is_some()
    {
        return None;
    }
    let advice = own_slot(state, name)?.advice();
    let message =
        "the stopped connector's replication slot retains all new WAL, which can fill the source's disk";
    Some(HealthReason {
        code: "retained-log".to_owned(),
        severity: Severity::Notice.into(),
        message: message.to_owned(),
        fix: format!("run `kcctl resume connector {}`; or, {advice}", shell_word(name)),
        ..HealthReason::default()
    })
}

/// Returns the connector's slot, or `None` if the connector has never started or another connector has taken over the
/// slot.
fn own_slot<'a>(state: &'a ClusterState, name: &str) -> Option<Slot<'a>> {
    let connector = state.connector(name)?;
    let slot = Slot::from_config(&connector.config)?;
    let has_started = connector.tasks_made_from.is_some() || state.offsets(name).next().is_some();
    let others = state.list().filter(|other| other.as_str() != name);
    let mut slots = others.filter_map(|other| Slot::from_config(&state.connector(other.as_str())?.config));
    (has_started && !slots.any(|other| other == slot)).then_some(slot)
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
            "unless a connector will resume from the slot, run `SELECT pg_drop_replication_slot('{name}');`{note} in the \
             source database"
        )
    }
}
