//! Parses and validates the registration with which a worker opens a session.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use towpath_state::{HeldUnit, Plugin, Registration, Replaces, Reporter};
use towpath_types::copy::ORDERED;
use towpath_types::missing_class::LoadFailures;
use towpath_types::target::TargetDeclaration;
use towpath_types::{Epoch, Implementation, PluginKind, ProcessId, Protocol, SessionId, UnitId, WorkerId};
use towpath_wire::convert::{WireError, required_unit};
use towpath_wire::{previous_release, v1};

/// Maximum number of ports to probe per worker.
const MAX_PORTS: usize = 4;

/// An address at which a worker claims to listen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkerPort {
    /// The remote address of the worker's session.
    pub host: Option<IpAddr>,
    pub port: u16,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistrationError {
    #[error("a session begins with `register`, but the worker sent something else")]
    NotFirst,
    #[error("a session has one `register`, but the worker sent a second one: open a new session instead")]
    Twice,
    #[error(
        "a worker that was asked to `confirm` its registration has to answer `confirmed` before anything else, but this one \
         sent something else"
    )]
    NotConfirmed,
    #[error("a worker cannot register without a `worker_id`: it is the host:port that statuses show")]
    NoWorkerId,
    #[error("the configuration keys of plugin `{class}` are not JSON")]
    Keys {
        class: String,
        source: serde_json::Error,
    },
    #[error("a unit that the worker runs cannot be read")]
    Unit(#[from] WireError),
}

/// The parts of a registration that are kept in memory and not replicated.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) plugins: Vec<OfferedPlugin>,
    pub(crate) load_failures: LoadFailures,
    pub(crate) protocol: Protocol,
    /// The ports at which the worker claims to listen.
    pub(super) ports: Vec<WorkerPort>,
    /// The worker's `group.id`. Empty for a standalone worker.
    pub(super) group_id: String,
    /// How the worker marks its members of consumer groups. Empty for release 0.1.7.
    pub(super) member_tag: String,
    /// The worker's `status.failed.after.ms`, if it is enabled.
    pub(crate) failed_after: Option<Duration>,
}

#[derive(Debug)]
pub(crate) struct OfferedPlugin {
    pub(crate) class: String,
    pub(crate) kind: PluginKind,
    /// The plugin's version. `None` if the worker does not know it.
    pub(crate) version: Option<String>,
    pub(crate) implementation: Option<Implementation>,
    /// Whether connectors of this class can have claims.
    pub(crate) has_claims: bool,
    pub(crate) target: Option<TargetDeclaration>,
    names: Vec<String>,
    /// The plugin's configuration keys, as the JSON that the REST API returns.
    pub(crate) keys: Arc<RawValue>,
}

impl OfferedPlugin {
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.class == name || self.names.iter().any(|own| own == name)
    }
}

#[derive(Debug)]
pub(crate) struct Registered {
    pub(crate) registration: Registration,
    pub(crate) offer: Offer,
    /// The worker's Kafka cluster ID. Empty if the worker does not know it yet.
    pub(crate) kafka_cluster_id: String,
}

impl Registered {
    pub(crate) fn reporter(&self) -> Reporter {
        Reporter {
            worker: self.registration.worker.clone(),
            session: self.registration.session.clone(),
        }
    }
}

/// Parses the first message of a session. `host` is the worker's remote address.
pub(crate) fn read(
    message: v1::WorkerMessage,
    session: SessionId,
    host: Option<IpAddr>,
) -> Result<Registered, RegistrationError> {
    let Some(v1::worker_message::Message::Register(register)) = message.message else {
        return Err(RegistrationError::NotFirst);
    };
    if register.worker_id.is_empty() {
        return Err(RegistrationError::NoWorkerId);
    }

    let protocol = previous_release::worker_protocol(&register);
    let plugins = register
        .plugins
        .into_iter()
        .filter_map(offered)
        .collect::<Result<Vec<_>, _>>()?;
    let registration = Registration {
        worker: WorkerId::new(&register.worker_id),
        session,
        resumes: None,
        process: Some(register.process_id)
            .filter(|id| !id.is_empty())
            .map(ProcessId::from),
        replaces: Replaces::Nobody,
        address: register.worker_id,
        version: register.version,
        labels: register.labels.into_iter().collect(),
        plugins: plugins.iter().map(replicated).collect(),
        held: register.running.into_iter().map(held).collect::<Result<_, _>>()?,
    };

    Ok(Registered {
        registration,
        offer: Offer {
            plugins,
            load_failures: register.load_failures.into_iter().collect(),
            protocol,
            group_id: register.group_id,
            member_tag: register.member_tag,
            failed_after: register.failed_after_ms.map(Duration::from_millis),
            ports: register
                .ports
                .into_iter()
                .filter_map(|port| u16::try_from(port).ok())
                .take(MAX_PORTS)
                .map(|port| WorkerPort { host, port })
                .collect(),
        },
        kafka_cluster_id: register.kafka_cluster_id,
    })
}

/// Converts a registered plugin. Returns `None` for an unknown plugin kind, which a newer worker may send.
fn offered(plugin: v1::RegisteredPlugin) -> Option<Result<OfferedPlugin, RegistrationError>> {
    let Ok(kind) = plugin.r#type.parse() else {
        tracing::warn!(
            class = plugin.class,
            kind = plugin.r#type,
            "plugin of an unknown kind ignored"
        );
        return None;
    };

    let keys = match RawValue::from_string(plugin.keys_json) {
        Ok(keys) => keys.into(),
        Err(source) => {
            return Some(Err(RegistrationError::Keys {
                class: plugin.class,
                source,
            }));
        }
    };

    Some(Ok(OfferedPlugin {
        class: plugin.class,
        kind,
        version: Some(plugin.version).filter(|version| !version.is_empty() && version != "undefined"),
        implementation: plugin.implementation.parse().ok(),
        has_claims: plugin.has_claims,
        // Ignore an unreadable declaration, because a newer worker must still be able to register.
        target: plugin
            .target_json
            .and_then(|json| serde_json::from_str(&json).ok()),
        names: plugin.names,
        keys,
    }))
}

fn replicated(plugin: &OfferedPlugin) -> Plugin {
    // A text search suffices for the compact JSON of a worker, and parsing all keys would slow every registration.
    let has_ordered_key = plugin.keys.get().contains(&format!(r#""name":"{ORDERED}""#));

    Plugin {
        class: plugin.class.clone(),
        aliases: plugin
            .names
            .iter()
            .filter(|name| **name != plugin.class)
            .cloned()
            .collect(),
        kind: plugin.kind,
        version: plugin.version.clone().unwrap_or_default(),
        implementation: plugin.implementation,
        has_ordered_copies: plugin.implementation == Some(Implementation::Native) && has_ordered_key,
    }
}

fn held(running: v1::RunningUnit) -> Result<HeldUnit, WireError> {
    let unit: UnitId = required_unit(running.unit)?;
    Ok(HeldUnit {
        unit,
        epoch: Epoch(running.epoch),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(plugins: Vec<v1::RegisteredPlugin>) -> v1::WorkerMessage {
        v1::WorkerMessage {
            message: Some(v1::worker_message::Message::Register(v1::Register {
                worker_id: "w1:8083".into(),
                plugins,
                running: vec![v1::RunningUnit {
                    unit: Some(v1::UnitId {
                        connector: "orders".into(),
                        task: Some(0),
                    }),
                    epoch: 7,
                }],
                ..Default::default()
            })),
        }
    }

    fn plugin(kind: &str, keys: &str) -> v1::RegisteredPlugin {
        v1::RegisteredPlugin {
            class: "a.b.C".into(),
            r#type: kind.into(),
            version: "undefined".into(),
            names: vec!["a.b.C".into(), "C".into()],
            keys_json: keys.into(),
            implementation: "native".into(),
            has_claims: false,
            target_json: None,
        }
    }

    #[test]
    fn registration_parses_plugins_and_units_and_skips_unknown_plugin_kinds() {
        let message = register(vec![plugin("source", "[]"), plugin("teleporter", "[]")]);
        let Registered {
            registration, offer, ..
        } = read(message, "s1".into(), None).unwrap();
        assert_eq!(registration.plugins.len(), 1);
        assert_eq!(registration.plugins[0].aliases, ["C"]);
        assert_eq!(registration.held[0].epoch, Epoch(7));
        assert!(offer.plugins[0].is_called("C") && offer.plugins[0].version.is_none());
    }

    #[test]
    fn registration_with_non_json_plugin_keys_is_rejected() {
        let error = read(register(vec![plugin("sink", "[")]), "s1".into(), None).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the configuration keys of plugin `a.b.C` are not JSON"
        );
    }

    #[test]
    fn first_session_message_must_be_a_registration() {
        let heartbeat = v1::worker_message::Message::Heartbeat(v1::Heartbeat {
            sequence: 1,
            ..v1::Heartbeat::default()
        });
        let message = v1::WorkerMessage {
            message: Some(heartbeat),
        };
        assert!(matches!(
            read(message, "s1".into(), None),
            Err(RegistrationError::NotFirst)
        ));
    }
}
