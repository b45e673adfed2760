//! Metric names and labels. Kafka Connect exposes metrics as attributes of JMX groups, and dashboards query the
//! Prometheus names that one of two common rule sets derives from them: Strimzi's or Confluent's. Both naming schemes
//! are generated here from the same tables.

use std::borrow::Cow;

use towpath_telemetry::metrics::{Kind, Label, Samples};

/// Label keys common to both naming schemes.
pub(super) const CONNECTOR: &str = "connector";
pub(super) const TASK: &str = "task";
pub(super) const STATUS: &str = "status";
pub(super) const TOPIC: &str = "topic";
pub(super) const PARTITION: &str = "partition";

/// The naming scheme for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Names {
    #[default]
    Strimzi,
    Confluent,
}

/// A JMX metric group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    /// The JMX domain: Kafka Connect itself or a Kafka client type.
    pub(super) domain: &'static str,
    /// The group name without its `-metrics` suffix.
    pub(super) name: &'static str,
}

/// A JMX attribute, and the function that computes it for an `S` such as a task. If the function returns `None`, the
/// sample is omitted.
pub(super) struct Attribute<S> {
    pub(super) name: &'static str,
    value: fn(&S) -> Option<f64>,
    families: Families,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Families {
    Both,
    /// The attribute exists only in Confluent's naming scheme.
    Confluent,
}

/// One object to measure, such as a task or client, with its labels.
pub(super) struct Row<'a, S> {
    pub(super) labels: Vec<Label<'a>>,
    pub(super) subject: S,
}

/// An attribute in both naming schemes.
pub(super) const fn both<S>(name: &'static str, value: fn(&S) -> Option<f64>) -> Attribute<S> {
    Attribute {
        name,
        value,
        families: Families::Both,
    }
}

/// An attribute that only Confluent's scheme has.
pub(super) const fn full<S>(name: &'static str, value: fn(&S) -> Option<f64>) -> Attribute<S> {
    Attribute {
        name,
        value,
        families: Families::Confluent,
    }
}

impl Names {
    /// Parses a scheme name. Returns `None` if it is unknown.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name {
            "strimzi" => Some(Self::Strimzi),
            "confluent" => Some(Self::Confluent),
            _ => None,
        }
    }

    /// Returns the Prometheus metric name of an attribute.
    pub(super) fn name(self, group: Group, attribute: &str) -> String {
        let Group { domain, name } = group;
        let name = match self {
            Self::Confluent => format!("kafka_{domain}_{name}-metrics_{attribute}"),
            Self::Strimzi => {
                // Strimzi's rule for counters drops everything after `total` in this name.
                let attribute = if attribute == "buffer-total-bytes" {
                    "buffer-total"
                } else {
                    attribute
                };
                // Add the domain only if the group name does not start with it as a word, as `connect-worker` does.
                let rest = name.strip_prefix(domain);
                if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-')) {
                    format!("kafka_{name}_{attribute}")
                } else {
                    format!("kafka_{domain}_{name}_{attribute}")
                }
            }
        };
        name.replace('-', "_")
    }

    /// Returns the Prometheus type of a metric in this naming scheme.
    pub(super) fn kind(self, group: Group, name: &str) -> Kind {
        match self {
            Self::Strimzi if name.ends_with("_total") => Kind::Counter,
            Self::Confluent if group.domain == "connect" => Kind::Untyped,
            Self::Strimzi | Self::Confluent => Kind::Gauge,
        }
    }

    /// Returns the label keys for the client id and the node id.
    pub(super) fn client_keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Strimzi => ("clientid", "nodeid"),
            Self::Confluent => ("client_id", "node_id"),
        }
    }
}

/// Writes the metric families of a group.
pub(super) fn write<S>(
    out: &mut dyn Samples,
    names: Names,
    group: Group,
    attributes: &[Attribute<S>],
    rows: &[Row<'_, S>],
) {
    for attribute in attributes {
        if names == Names::Strimzi && attribute.families == Families::Confluent {
            continue;
        }
        let name = names.name(group, attribute.name);
        let help = format!("Kafka's {} of {}-metrics", attribute.name, group.name);
        out.family(&name, names.kind(group, &name), &help);
        for row in rows {
            if let Some(value) = (attribute.value)(&row.subject) {
                out.sample(&row.labels, value);
            }
        }
    }
}

/// Maps a missing measurement to NaN, so that the series is always present.
pub(super) fn measured(value: Option<f64>) -> Option<f64> {
    Some(value.unwrap_or(f64::NAN))
}

/// Quotes a name that has special characters as JMX does, because dashboards expect that form.
pub(super) fn jmx(name: &str) -> Cow<'_, str> {
    let is_usual = |c: char| c.is_ascii_alphanumeric() || "_-%. \t".contains(c);
    if name.chars().all(is_usual) {
        return Cow::Borrowed(name);
    }
    let mut quoted = String::with_capacity(name.len() + 2);
    quoted.push('"');
    for c in name.chars() {
        match c {
            '\n' => quoted.push_str("\\n"),
            '"' | '\\' | '*' | '?' => quoted.extend(['\\', c]),
            _ => quoted.push(c),
        }
    }
    quoted.push('"');
    Cow::Owned(quoted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jmx_name_with_special_characters_is_quoted_as_in_java() {
        assert_eq!(jmx("orders-1 %.a"), "orders-1 %.a");
        assert_eq!(jmx("worker-1:8083"), "\"worker-1:8083\"");
        assert_eq!(jmx("a\"b\\c*?\nü"), "\"a\\\"b\\\\c\\*\\?\\nü\"");
    }
}
