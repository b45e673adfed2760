//! Recognizes the differences that come from a default in which Towpath differs on purpose.

use serde_json::Value as Json;
use towpath_connect::ConfigMap;
use towpath_types::ConnectorConfig;
use towpath_types::defaults::{self, ChangedDefault};
use towpath_wire::v1;

use crate::differences::Mismatch;

/// The days from 1970 back to the year 100.
const FIRST_CENTURY_DAYS: i64 = -683_003;

/// The way in which a changed default shows in a field.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Sign {
    /// Towpath has a null where Kafka Connect has this value. A default value is the same in every record.
    NullInsteadOf(Json),
    /// Only Towpath has the column.
    AddedColumn,
    /// Towpath has a date in the first century, and Kafka Connect a later one.
    EarlyYear,
}

impl Sign {
    pub(crate) fn of(mismatch: &Mismatch) -> Option<Self> {
        let is_column = || mismatch.field.starts_with("value") && !mismatch.field.contains(".source.");
        match (&mismatch.connect, &mismatch.towpath) {
            (Some(connect), Some(Json::Null)) => Some(Self::NullInsteadOf(connect.clone())),
            (None, Some(_)) if is_column() => Some(Self::AddedColumn),
            (Some(connect), Some(towpath)) => {
                let is_early = towpath.as_i64()? < FIRST_CENTURY_DAYS && connect.as_i64()? >= 0;
                is_early.then_some(Self::EarlyYear)
            }
            _ => None,
        }
    }

    fn keys(&self) -> &'static [&'static str] {
        match self {
            Self::NullInsteadOf(_) => &[
                "replace.null.with.default",
                "json.replace.null.with.default",
                "ignore.default.for.nullables",
            ],
            Self::AddedColumn => &["include.unknown.datatypes"],
            Self::EarlyYear => &["enable.time.adjuster"],
        }
    }
}

/// The changed defaults that a connector depends on.
#[derive(Default)]
pub(crate) struct SaferDefaults(Vec<Affecting>);

struct Affecting {
    /// The key with its prefix.
    key: String,
    changed: &'static ChangedDefault,
    is_inherited: bool,
}

impl SaferDefaults {
    pub(crate) fn new(config: &ConfigMap, worker: &ConfigMap) -> Self {
        let inherited =
            ["key.converter", "value.converter"].map(|key| (!config.contains_key(key)).then_some(key));
        let is_inherited = |key: &str| inherited.iter().flatten().any(|prefix| key.starts_with(prefix));

        let own = config.iter().filter(|(key, _)| !is_inherited(key));
        let whole = own.chain(worker.iter().filter(|(key, _)| is_inherited(key)));
        let whole: ConnectorConfig = whole.filter_map(|(key, value)| Some((key, value?))).collect();

        let affecting = defaults::affecting(&whole)
            .into_iter()
            .map(|(key, changed)| Affecting {
                is_inherited: is_inherited(&key),
                key,
                changed,
            });
        Self(affecting.collect())
    }

    pub(crate) fn explain(&self, field: &str, sign: &Sign) -> Option<v1::ShadowDefault> {
        let converter = match field.split('.').next()? {
            "key" => "key.converter.",
            "header" => "header.converter.",
            _ => "value.converter.",
        };
        let is_cause = |default: &&Affecting| {
            let is_other_converter =
                default.key.contains(".converter.") && !default.key.starts_with(converter);
            sign.keys().contains(&default.changed.key) && !is_other_converter
        };

        let causes: Vec<&Affecting> = self.0.iter().filter(is_cause).collect();
        let setting = |default: &&Affecting| format!("{}={}", default.key, default.changed.original);
        Some(v1::ShadowDefault {
            behavior: causes.first()?.changed.behavior.to_owned(),
            restore: causes.iter().map(setting).collect(),
            on_workers: causes
                .iter()
                .filter(|default| default.is_inherited)
                .map(setting)
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::differences::{Differences, Origin};

    /// Returns the settings that are advised when Kafka Connect has these values, and Towpath has nulls.
    fn advice(config: &[(&str, &str)], values: &[Json]) -> Option<(Vec<String>, Vec<String>)> {
        let worker = [
            ("key.converter", "JsonConverter"),
            ("value.converter", "JsonConverter"),
        ];
        let defaults = SaferDefaults::new(&config.iter().copied().collect(), &worker.into_iter().collect());
        let origin = Origin {
            place: "orders",
            position: None,
            key: None,
        };

        let mut differences = Differences::new(&[]);
        for value in values {
            differences.add(
                &origin,
                vec![Mismatch::new("value.paid", Some(value.clone()), Some(Json::Null))],
            );
        }
        let found = differences.to_wire(&defaults).remove(0).safer_default?;
        Some((found.restore, found.on_workers))
    }

    #[test]
    fn null_for_a_constant_names_the_key_and_where_to_set_it() {
        let inherited = vec!["value.converter.replace.null.with.default=true".to_owned()];
        assert_eq!(
            advice(&[], &[json!(true), json!(true)]),
            Some((inherited.clone(), inherited))
        );

        let own = vec!["value.converter.ignore.default.for.nullables=false".to_owned()];
        assert_eq!(
            advice(&[("value.converter", "AvroConverter")], &[json!(1)]),
            Some((own, Vec::new()))
        );
    }

    #[test]
    fn null_is_not_blamed_on_a_default_if_the_values_vary_or_the_key_is_set() {
        assert_eq!(advice(&[], &[json!(1), json!(2)]), None);

        let restored = [
            ("value.converter", "JsonConverter"),
            ("value.converter.replace.null.with.default", "true"),
        ];
        assert_eq!(advice(&restored, &[json!(1)]), None);
    }
}
