//! IDs of workers, sessions, control plane nodes and units, and the counters that order changes.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ConnectorName;

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub struct $name(Arc<str>);

        impl $name {
            pub fn new(id: impl AsRef<str>) -> Self {
                Self(id.as_ref().into())
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<String> for $name {
            fn from(id: String) -> Self {
                Self(id.into())
            }
        }

        impl From<&str> for $name {
            fn from(id: &str) -> Self {
                Self(id.into())
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.0.as_ref().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    };
}

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $int);

        impl $name {
            pub const fn get(self) -> $int {
                self.0
            }
        }

        impl From<$int> for $name {
            fn from(id: $int) -> Self {
                Self(id)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

text_id! {
    /// Identifies a worker. Stable across restarts of its process.
    WorkerId
}

text_id! {
    /// Identifies a worker session. Each registration starts a new one, and messages from earlier sessions are
    /// rejected.
    SessionId
}

text_id! {
    /// Identifies a worker process. Stable across reconnections, but changes on restart.
    ProcessId
}

number_id! {
    /// Identifies a control plane node.
    NodeId(u64)
}

number_id! {
    /// The number of a task within its connector, from 0.
    TaskNumber(u32)
}

number_id! {
    /// Identifies a run of a unit. It is the revision of the change that started the run, so it always increases, even
    /// for a connector that was deleted and recreated.
    Epoch(u64)
}

number_id! {
    /// Counts the changes of the replicated state.
    Revision(u64)
}

/// The unit of assignment to a worker: one connector instance or one task.
///
/// Units sort by connector, then the instance before its tasks, then by task number. So a connector's units are
/// adjacent in an ordered map.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnitId {
    Connector(ConnectorName),
    Task(ConnectorName, TaskNumber),
}

impl UnitId {
    pub fn task(connector: &ConnectorName, number: u32) -> Self {
        Self::Task(connector.clone(), TaskNumber(number))
    }

    pub fn connector_name(&self) -> &ConnectorName {
        match self {
            Self::Connector(name) | Self::Task(name, _) => name,
        }
    }

    pub fn task_number(&self) -> Option<TaskNumber> {
        match self {
            Self::Connector(_) => None,
            Self::Task(_, number) => Some(*number),
        }
    }

    fn key(&self) -> (&ConnectorName, Option<TaskNumber>) {
        (self.connector_name(), self.task_number())
    }
}

impl Ord for UnitId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for UnitId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// `orders` for the connector instance, `orders-0` for its first task.
impl fmt::Display for UnitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connector(name) => name.fmt(f),
            Self::Task(name, number) => write!(f, "{name}-{number}"),
        }
    }
}

impl fmt::Debug for UnitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connector(_) => write!(f, "connector({self})"),
            Self::Task(..) => write!(f, "task({self})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> ConnectorName {
        ConnectorName::new(text).unwrap()
    }

    #[test]
    fn connector_and_task_ids_display_as_in_kafka_connect() {
        assert_eq!(UnitId::Connector(name("orders")).to_string(), "orders");
        assert_eq!(UnitId::task(&name("orders"), 0).to_string(), "orders-0");
    }

    #[test]
    fn unit_ids_sort_by_connector_then_task_number() {
        let a = name("a");
        let b = name("b");
        let sorted = [
            UnitId::Connector(a.clone()),
            UnitId::task(&a, 0),
            UnitId::task(&a, 2),
            UnitId::task(&a, 10),
            UnitId::Connector(b.clone()),
            UnitId::task(&b, 0),
        ];

        let mut shuffled = sorted.clone();
        shuffled.reverse();
        shuffled.sort();
        assert_eq!(shuffled, sorted);
    }

    #[test]
    fn ids_serialize_as_plain_json_strings_and_numbers() {
        assert_eq!(
            serde_json::to_string(&WorkerId::new("w1:8083")).unwrap(),
            r#""w1:8083""#
        );
        assert_eq!(serde_json::to_string(&Epoch(7)).unwrap(), "7");
        let unit = UnitId::task(&name("orders"), 3);
        let json = serde_json::to_string(&unit).unwrap();
        assert_eq!(json, r#"{"task":["orders",3]}"#);
        assert_eq!(serde_json::from_str::<UnitId>(&json).unwrap(), unit);
    }
}
