//! The names of topics, schemas and fields.

pub(crate) mod strategy;

use std::collections::BTreeMap;

use towpath_connect::Topic;
use towpath_connect::pattern::PatternError;
pub use towpath_connector_kit::schema_names::Adjustment;
use towpath_connector_kit::{SettingError, Values};
use towpath_types::debezium::topics::{self, NAMESPACES, UNIQUE};

use self::strategy::{STRATEGY, Strategy};
use crate::validation::{Findings, listed};
use crate::{CommonSettings, TableId};

#[derive(Clone, Debug)]
pub struct Naming {
    /// The value of `topic.prefix`, which also identifies the source partition.
    pub prefix: String,
    delimiter: String,
    strategy: Strategy,
    /// The value of [`NAMESPACES`], if [`UNIQUE`] is set.
    unique: Option<Vec<String>>,
    pub heartbeat_topic: Topic,
    pub transaction_topic: Topic,
    pub schemas: Adjustment,
    pub fields: Adjustment,
}

impl Naming {
    pub(crate) fn read<F>(values: &Values<'_, F>, namespace: &str) -> Result<Self, SettingError> {
        let part = |key| check_topic_part(key, values.text(key));
        let prefix = part("topic.prefix")?;
        let delimiter = part("topic.delimiter")?;
        let heartbeat_topic = match part("topic.heartbeat.name")? {
            "" => [part("topic.heartbeat.prefix")?, prefix].join(delimiter),
            name => name.to_owned(),
        };
        let adjustment = |key| Adjustment::named(&values.word(key));

        let strategy = Strategy::read(values, namespace)?;
        let namespaces = values.list(NAMESPACES);
        let is_default =
            strategy.has_namespace && !strategy.escapes && strategy.route.is_none() && delimiter == ".";
        if values.flag(UNIQUE) && !is_default {
            return Err(SettingError::new(
                UNIQUE,
                format!("needs the default `{STRATEGY}` and `topic.delimiter`; remove either setting"),
            ));
        }
        if !values.flag(UNIQUE) && !namespaces.is_empty() {
            return Err(SettingError::new(NAMESPACES, format!("needs `{UNIQUE}=true`")));
        }

        Ok(Self {
            prefix: prefix.to_owned(),
            delimiter: delimiter.to_owned(),
            strategy,
            unique: values.flag(UNIQUE).then(|| namespaces.to_vec()),
            heartbeat_topic: heartbeat_topic.into(),
            transaction_topic: [prefix, part("topic.transaction")?].join(delimiter).into(),
            schemas: adjustment("schema.name.adjustment.mode"),
            fields: adjustment("field.name.adjustment.mode"),
        })
    }

    /// The topic of a table, which is also the prefix of its schemas' names. If `topic.regex` takes too long to match,
    /// the table gets no [`Layout`](crate::Layout), and this is the name before the replacement.
    pub fn topic(&self, id: &TableId) -> String {
        self.try_topic(id).unwrap_or_else(|_| self.own_topic(id))
    }

    pub(crate) fn try_topic(&self, id: &TableId) -> Result<String, PatternError> {
        let own = self.own_topic(id);
        let routed = match &self.strategy.route {
            Some(route) => route.apply(&own)?,
            None => None,
        };
        Ok(routed.filter(|topic| !topic.is_empty()).unwrap_or(own))
    }

    /// The name and the value of the field that a regex strategy adds to the keys of a table.
    ///
    /// # Errors
    /// If `topic.key.field.regex` takes too long to match.
    pub fn key_field(&self, id: &TableId) -> Result<Option<(&str, String)>, PatternError> {
        let Some((name, rewrite)) = &self.strategy.key_field else {
            return Ok(None);
        };
        let identifier = self.joined(id);
        let rewritten = match rewrite {
            Some(rewrite) => rewrite.apply(&identifier)?,
            None => None,
        };
        Ok(Some((name, rewritten.unwrap_or(identifier))))
    }

    fn joined(&self, id: &TableId) -> String {
        if self.strategy.has_namespace {
            [self.prefix.as_str(), &id.namespace, &id.name].join(&self.delimiter)
        } else {
            [self.prefix.as_str(), &id.name].join(&self.delimiter)
        }
    }

    /// The topic before `topic.regex` applies. Each UTF-16 code unit that Kafka does not allow is replaced.
    fn own_topic(&self, id: &TableId) -> String {
        if let Some(namespaces) = &self.unique {
            return topics::unique_name(&self.prefix, [&id.namespace, &id.name], namespaces);
        }
        let escapes = self.strategy.escapes;
        let mut topic = String::new();
        for unit in self.joined(id).encode_utf16() {
            match char::from_u32(u32::from(unit)) {
                Some(kept) if topics::is_valid(kept) && kept != '_' => topic.push(kept),
                // Debezium prefixes `00` to codes of up to two digits, and does not pad longer ones.
                _ if escapes && unit <= 0xff => topic.extend(["_u00".to_owned(), format!("{unit:x}")]),
                _ if escapes => topic.extend(["_u".to_owned(), format!("{unit:x}")]),
                _ => topic.push('_'),
            }
        }
        topic.truncate(topics::MAX_LENGTH);
        topic
    }
}

/// Warns if `topic.naming.strategy` sends several tables to one topic, in which their rows can replace each other.
pub fn check_shared_topics<'a>(
    settings: &CommonSettings,
    tables: impl IntoIterator<Item = &'a TableId>,
    findings: &mut Findings,
) {
    let naming = &settings.naming;
    let strategy = &settings.naming.strategy;
    let (effect, fix) = match &strategy.route {
        _ if strategy.has_namespace && strategy.route.is_none() => return,
        _ if settings.auto_backfill.is_some() => (
            "the truncation before an automatic backfill of one table removes the rows of all",
            "remove this key, or turn off `auto.backfill`",
        ),
        // Do not warn if the key field is disabled, because the user has thereby declared that keys are unique across
        // the tables.
        Some(_) => return,
        None => (
            "rows with equal keys replace each other",
            "remove this key to include the schema or database in topic names",
        ),
    };

    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for id in tables {
        by_topic.entry(naming.topic(id)).or_default().push(id.to_string());
    }
    let shared = by_topic.into_values().filter(|names| names.len() > 1);
    let names: Vec<String> = shared.flatten().collect();

    if !names.is_empty() {
        let names = listed(&names);
        findings.warning(
            STRATEGY,
            format!("these tables share their topic with another, so {effect}: {names}; {fix}"),
        );
    }
}

pub(crate) fn check_topic_part<'t>(key: &str, text: &'t str) -> Result<&'t str, SettingError> {
    if text.chars().all(topics::is_valid) {
        return Ok(text);
    }
    Err(SettingError::new(
        key,
        "may contain only ASCII letters, digits, `.`, `_` and `-`",
    ))
}
