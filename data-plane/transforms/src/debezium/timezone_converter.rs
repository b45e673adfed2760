//! TimezoneConverter: converts the timestamps in a change event to one time zone. Schemas do not change.

mod iso;
mod rules;
mod temporal;

use std::sync::Arc;

use towpath_builtins::transforms::require_struct;
use towpath_connect::config_def::{ConfigValue, ConfigWarning, Validator, invalid};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Result, Struct, Value,
};
use towpath_connector_kit::key::DefineAll;
use towpath_java_time::zone::Zone;

use self::rules::{Rules, Selection};
use super::envelope::{self, SOURCE};

const TIMEZONE: &str = "converted.timezone";
const INCLUDE: &str = "include.list";
const EXCLUDE: &str = "exclude.list";
const ZONE_ADVICE: &str = "use a region such as `Europe/Berlin`, or an offset from `-18:00` to `+18:00`";

#[derive(Debug)]
pub(super) struct TimezoneConverter {
    zone: Zone,
    rules: Rules,
}

pub(super) fn config_def() -> ConfigDef {
    let rule_list = |key| {
        ConfigKey::list(key)
            .default_null()
            .valid(Validator::Custom(rules::check))
            .high()
    };

    let keys = [
        ConfigKey::string(TIMEZONE)
            .valid(Validator::Custom(check_zone))
            .high()
            .doc(
                "A region such as `Europe/Berlin`, or an offset such as `+02:00`. Zoned timestamps and times get this \
                 zone's offset. Other timestamps are read as local times in this zone and become UTC. Dates and \
                 local times of day do not change.",
            ),
        rule_list(INCLUDE).doc(
            "What to convert: `source:TABLE`, `topic:TOPIC` or a name that matches either, each with an optional \
             `:FIELD`. A rule without a prefix inherits the previous one. A field can start with `before.`, `after.` \
             or `source.`; `source.ts_ms` is shifted from UTC to local time. Default: all columns.",
        ),
        rule_list(EXCLUDE).doc("What not to convert, in the format of `include.list`. Set only one of the two."),
    ];
    ConfigDef::new().define_all(keys).warn_with(warnings)
}

fn parse_zone(id: &str) -> Option<Zone> {
    Zone::parse(id).filter(|zone| !matches!(zone, Zone::Fixed(seconds) if seconds.abs() > iso::MAX_OFFSET))
}

fn check_zone(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(id) if parse_zone(id).is_some() => Ok(()),
        _ => Err(invalid(key, value, &format!("not a time zone; {ZONE_ADVICE}"))),
    }
}

fn conflict(config: &ConfigMap) -> Option<String> {
    let is_set = |key| config.get(key).is_some_and(|list| !list.trim().is_empty());
    (is_set(INCLUDE) && is_set(EXCLUDE))
        .then(|| format!("`{INCLUDE}` and `{EXCLUDE}` are both set; remove one of them"))
}

fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let conflict = conflict(config).map(|message| ConfigWarning::blocking(EXCLUDE, message));
    let ignored = [INCLUDE, EXCLUDE].into_iter().filter_map(|key| {
        let rule = config
            .get(key)?
            .split(',')
            .find(|rule| rules::has_ignored_part(rule))?;
        let message = format!(
            "the third part of `{}` has no effect, because the first is not `source` or `topic`",
            rule.trim()
        );
        Some(ConfigWarning::new(key, message))
    });
    conflict.into_iter().chain(ignored).collect()
}

impl TimezoneConverter {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        if let Some(message) = conflict(config) {
            return Err(ConnectorError::config(message));
        }
        let zone = parse_zone(parsed.string(TIMEZONE)).ok_or_else(|| {
            ConnectorError::config(format!("`{TIMEZONE}` is not a time zone; {ZONE_ADVICE}"))
        })?;
        Ok(Self {
            zone,
            rules: Rules::new(parsed.list(INCLUDE), parsed.list(EXCLUDE), config),
        })
    }
}

/// Converts the selected fields of `before`, `after` or `source`.
fn convert(part: Struct, selection: &mut Selection, zone: Zone) -> Result<Struct> {
    let fields = selection.fields(part.schema())?;
    if fields.is_empty() {
        return Ok(part);
    }

    let schema = Arc::clone(part.schema());
    let mut values = part.into_values();
    for &(index, temporal) in fields {
        let field = &schema.fields()[index];
        let old = &values[index];
        if old.is_null() {
            continue;
        }
        values[index] = temporal.convert(old, zone).ok_or_else(|| {
            ConnectorError::data(format!(
                "cannot convert the time zone of field `{}`: its value is malformed or out of range; omit the field \
                 with `{INCLUDE}` or `{EXCLUDE}`",
                field.name
            ))
        })?;
    }
    Struct::of(schema, values)
}

fn table(event: &Struct) -> Option<&str> {
    let field = event.schema().field(SOURCE)?;
    let source = event.get_at(field.index).as_struct()?;
    source.get_at(source.schema().field("table")?.index).as_str()
}

impl Transform for TimezoneConverter {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value.is_null() || !envelope::is_change_event(&record) {
            return Ok(Some(record));
        }
        let event = require_struct(std::mem::take(&mut record.value), "Converting the time zone")?;
        let selections = self.rules.select(&record.topic, table(&event));
        let schema = Arc::clone(event.schema());
        let mut values = event.into_values();
        for selection in selections {
            let Some(field) = schema.field(selection.part) else {
                continue;
            };
            values[field.index] = match std::mem::take(&mut values[field.index]) {
                Value::Struct(part) => Value::Struct(convert(part, selection, self.zone)?),
                other => other,
            };
        }
        record.value = Value::Struct(Struct::of(schema, values)?);
        Ok(Some(record))
    }
}
