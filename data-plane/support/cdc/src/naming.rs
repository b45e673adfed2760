//! The names of topics, schemas and fields.

use towpath_connect::Topic;
pub use towpath_connector_kit::schema_names::Adjustment;
use towpath_connector_kit::{SettingError, Values};

use crate::TableId;

const MAX_TOPIC_LENGTH: usize = 249;

#[derive(Clone, Debug)]
pub struct Naming {
    /// The value of `topic.prefix`, which also identifies the source partition.
    pub prefix: String,
    delimiter: String,
    pub heartbeat_topic: Topic,
    pub transaction_topic: Topic,
    pub schemas: Adjustment,
    pub fields: Adjustment,
}

impl Naming {
    pub(crate) fn read<F>(values: &Values<'_, F>) -> Result<Self, SettingError> {
        let part = |key| {
            let text = values.text(key);
            if text.chars().all(is_valid_in_topic) {
                return Ok(text);
            }
            Err(SettingError::new(
                key,
                "may contain only ASCII letters, digits, `.`, `_` and `-`",
            ))
        };
        let (prefix, delimiter) = (part("topic.prefix")?, part("topic.delimiter")?);
        let heartbeat_topic = match part("topic.heartbeat.name")? {
            "" => [part("topic.heartbeat.prefix")?, prefix].join(delimiter),
            name => name.to_owned(),
        };
        let adjustment = |key| Adjustment::named(&values.word(key));
        Ok(Self {
            prefix: prefix.to_owned(),
            delimiter: delimiter.to_owned(),
            heartbeat_topic: heartbeat_topic.into(),
            transaction_topic: [prefix, part("topic.transaction")?].join(delimiter).into(),
            schemas: adjustment("schema.name.adjustment.mode"),
            fields: adjustment("field.name.adjustment.mode"),
        })
    }

    /// The topic of a table. Each UTF-16 code unit that Kafka does not allow becomes an underscore.
    pub fn topic(&self, id: &TableId) -> String {
        let name = [self.prefix.as_str(), &id.namespace, &id.name].join(&self.delimiter);
        let valid = |unit| char::from_u32(u32::from(unit)).filter(|&c| is_valid_in_topic(c));
        let units = name.encode_utf16().take(MAX_TOPIC_LENGTH);
        units.map(|unit| valid(unit).unwrap_or('_')).collect()
    }
}

fn is_valid_in_topic(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}
