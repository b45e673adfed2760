//! Subject name strategies.

use towpath_connect::ConverterRole;

const PACKAGE: &str = "io.confluent.kafka.serializers.subject.";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    Plain(Naming),
    /// Uses the subject that the registry associates with the topic.
    Associated {
        /// The strategy for topics without an association. With `None`, such topics have no subject.
        fallback: Option<Naming>,
        /// The Kafka cluster that the topic is in, or `-` for any.
        cluster: String,
    },
}

/// A strategy that derives the subject without a registry request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    Topic,
    Record,
    TopicRecord,
}

/// Returns `key` or `value`, as used in subjects and configuration keys.
pub(crate) fn side(role: ConverterRole) -> &'static str {
    match role {
        ConverterRole::Key => "key",
        ConverterRole::Value | ConverterRole::Header => "value",
    }
}

impl Strategy {
    /// Parses a strategy from its class name. `fallback` is the value of `subject.name.strategy.fallback.type`.
    ///
    /// # Errors
    /// A description of the problem, to which the caller adds the configuration key.
    pub(crate) fn from_class(
        class: &str,
        fallback: Option<&str>,
        cluster: Option<&str>,
    ) -> Result<Self, String> {
        Ok(match class.strip_prefix(PACKAGE).unwrap_or(class) {
            "TopicNameStrategy" => Self::Plain(Naming::Topic),
            "RecordNameStrategy" => Self::Plain(Naming::Record),
            "TopicRecordNameStrategy" => Self::Plain(Naming::TopicRecord),
            "AssociatedNameStrategy" => Self::Associated {
                fallback: match fallback.unwrap_or("TOPIC").to_ascii_uppercase().as_str() {
                    "TOPIC" => Some(Naming::Topic),
                    "RECORD" => Some(Naming::Record),
                    "TOPIC_RECORD" => Some(Naming::TopicRecord),
                    "NONE" => None,
                    _ => {
                        return Err(
                            "`subject.name.strategy.fallback.type` must be TOPIC, RECORD, TOPIC_RECORD or NONE"
                                .to_owned(),
                        );
                    }
                },
                cluster: cluster.unwrap_or("-").to_owned(),
            },
            _ => {
                return Err(format!(
                    "the strategy `{class}` is not supported; the supported strategies are \
                     {PACKAGE}TopicNameStrategy, RecordNameStrategy, TopicRecordNameStrategy and \
                     AssociatedNameStrategy"
                ));
            }
        })
    }

    /// Whether the subject depends on the schema's record name.
    pub(crate) fn uses_record(&self) -> bool {
        let naming = match self {
            Self::Plain(naming) => Some(naming),
            Self::Associated { fallback, .. } => fallback.as_ref(),
        };
        matches!(naming, Some(Naming::Record | Naming::TopicRecord))
    }
}

impl Naming {
    /// # Errors
    /// Confluent's message, if the strategy needs a record name and the schema is not a record.
    pub(crate) fn subject(
        self,
        topic: &str,
        role: ConverterRole,
        record_name: Option<&str>,
    ) -> Result<String, String> {
        let side = side(role);
        let class = match self {
            Self::Topic => return Ok(format!("{topic}-{side}")),
            Self::Record => "RecordNameStrategy",
            Self::TopicRecord => "TopicRecordNameStrategy",
        };
        let record = record_name.ok_or_else(|| {
            format!(
                "In configuration {side}.subject.name.strategy = {PACKAGE}{class}, the message {side} must only be a \
                 record schema"
            )
        })?;
        Ok(match self {
            Self::TopicRecord => format!("{topic}-{record}"),
            Self::Topic | Self::Record => record.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_names_match_confluent_naming_strategies() {
        let subject = |class: &str, role, record| match Strategy::from_class(class, None, None).unwrap() {
            Strategy::Plain(naming) => naming.subject("orders", role, record),
            Strategy::Associated { fallback, .. } => fallback.unwrap().subject("orders", role, record),
        };

        let key = ConverterRole::Key;
        let value = ConverterRole::Value;
        let record = Some("com.shop.Order");
        for (class, role, expected) in [
            ("TopicNameStrategy", value, "orders-value"),
            ("AssociatedNameStrategy", key, "orders-key"),
            ("RecordNameStrategy", value, "com.shop.Order"),
            ("TopicRecordNameStrategy", key, "orders-com.shop.Order"),
        ] {
            assert_eq!(
                subject(&format!("{PACKAGE}{class}"), role, record).unwrap(),
                expected
            );
        }

        assert_eq!(
            subject("RecordNameStrategy", key, None).unwrap_err(),
            "In configuration key.subject.name.strategy = io.confluent.kafka.serializers.subject.RecordNameStrategy, \
             the message key must only be a record schema"
        );
        assert!(Strategy::from_class("com.acme.TopicNameStrategy", None, None).is_err());
    }
}
