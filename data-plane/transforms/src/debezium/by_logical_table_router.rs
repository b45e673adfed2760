//! ByLogicalTableRouter: routes the change events of several tables, typically shards of one logical table, to a single
//! topic. It adds a key field that identifies the source table.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_builtins::transforms::{SchemaCache, require_struct};
use towpath_connect::config_def::Validator;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, ParsedConfig, Pattern, Result, Schema,
    SchemaBuilder, SchemaRef, Struct, Topic, Type, Value,
};
use towpath_connector_kit::key::{DefineAll, flag, int, optional, text};
use towpath_connector_kit::schema_names::{Adjustment, CHOICES};

use super::choice;
use super::envelope::{self, AFTER, BEFORE};

const TOPIC_REGEX: &str = "topic.regex";
const TOPIC_REPLACEMENT: &str = "topic.replacement";
const KEY_ENFORCE_UNIQUENESS: &str = "key.enforce.uniqueness";
const KEY_FIELD_NAME: &str = "key.field.name";
const KEY_FIELD_REGEX: &str = "key.field.regex";
const KEY_FIELD_REPLACEMENT: &str = "key.field.replacement";
const SCHEMA_NAME_ADJUSTMENT: &str = "schema.name.adjustment.mode";
const CACHE_SIZE: &str = "logical.table.cache.size";
const NEW_CACHE_SIZE: &str = "logical.destination.cache.size";
const PURPOSE: &str = "Updating schema";
/// The minimum size of the route cache. If the cache held fewer routes than there are interleaved tables, nearly every
/// record would get a new schema.
const LEAST_ROUTES: usize = 2048;

#[derive(Debug)]
pub(super) struct ByLogicalTableRouter {
    topics: Replacement,
    /// The key field to add. If `None`, only the name of the key schema changes.
    table_field: Option<TableField>,
    adjustment: Adjustment,
    /// The maximum number of cached routes.
    limit: usize,
    routes: HashMap<Topic, Route>,
}

/// A regex and the replacement for names that match it.
#[derive(Debug)]
struct Replacement {
    pattern: Pattern,
    replacement: String,
}

/// The key field that identifies the source table.
#[derive(Debug)]
struct TableField {
    name: Arc<str>,
    /// Derives the table identifier from the original topic. If `None`, the topic name is used as is.
    tables: Option<Replacement>,
}

/// The cached routing for one original topic.
#[derive(Debug)]
struct Route {
    /// The new topic, or `None` if records pass through unchanged.
    topic: Option<Topic>,
    /// The value of the added key field.
    table: Value,
    keys: SchemaCache<SchemaRef>,
    envelopes: SchemaCache<SchemaRef>,
}

pub(super) fn config_def() -> ConfigDef {
    keys("__dbz__physicalTableIdentifier").define(cache_size(CACHE_SIZE))
}

/// The config definition of ToLogicalTopicRouter, the newer name of this transform.
pub(super) fn topic_router_config_def() -> ConfigDef {
    keys("__dbz__sourceIdentifier")
}

fn cache_size(key: &str) -> ConfigKey {
    int(key, 16)
        .valid(Validator::AtLeast(1))
        .low()
        .doc("How many topics have their route cached. Towpath caches at least 2,048.")
}

fn keys(default_field_name: &str) -> ConfigDef {
    ConfigDef::new().define_all([
        ConfigKey::string(TOPIC_REGEX)
            .valid(Validator::Regex)
            .low()
            .doc("The pattern that the whole name of a topic has to match for its records to be routed."),
        ConfigKey::string(TOPIC_REPLACEMENT)
            .valid(Validator::NonEmptyString)
            .low()
            .doc("The new topic name; `$1` or `${name}` is the text that a group matched."),
        flag(KEY_ENFORCE_UNIQUENESS, true)
            .low()
            .doc("Whether the key gets a field that names the table, since tables may have equal keys."),
        text(KEY_FIELD_NAME, default_field_name)
            .low()
            .doc("The name of the key field that identifies the table."),
        optional(KEY_FIELD_REGEX)
            .valid(Validator::Regex)
            .low()
            .doc("The regex that derives the table name from the original topic. Default: the topic name."),
        optional(KEY_FIELD_REPLACEMENT)
            .low()
            .doc("The table name, which may refer to groups of `key.field.regex`."),
        text(SCHEMA_NAME_ADJUSTMENT, "none")
            .valid(Validator::Custom(|key, value| {
                choice::check(&CHOICES, key, value)
            }))
            .low()
            .doc("How schema names derived from the topic are adjusted: `none`, `avro`, `avro_unicode`."),
        cache_size(NEW_CACHE_SIZE),
    ])
}

impl Replacement {
    fn new(regex: &str, replacement: &str) -> Result<Self> {
        let pattern = Pattern::compile(regex).map_err(|cause| {
            ConnectorError::config(format!("`{regex}` is not a valid regular expression")).with_source(cause)
        })?;
        Ok(Self {
            pattern,
            replacement: replacement.to_owned(),
        })
    }

    /// Returns the replaced name, or `None` if `name` does not match.
    fn apply(&self, name: &str) -> Result<Option<String>> {
        self.pattern
            .replace_full_match(name, &self.replacement)
            .map_err(|cause| {
                ConnectorError::data(format!("could not replace \"{name}\" by `{}`", self.replacement))
                    .with_source(cause)
            })
    }
}

impl ByLogicalTableRouter {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let cache_key = if config.contains_key(CACHE_SIZE) {
            CACHE_SIZE
        } else {
            NEW_CACHE_SIZE
        };
        Self::from_parsed(&config_def().parse(config)?, cache_key)
    }

    pub(super) fn topic_router(config: &ConfigMap) -> Result<Self> {
        Self::from_parsed(&topic_router_config_def().parse(config)?, NEW_CACHE_SIZE)
    }

    fn from_parsed(parsed: &ParsedConfig, cache_key: &str) -> Result<Self> {
        let regex = parsed.string(KEY_FIELD_REGEX);
        let replacement = parsed.string(KEY_FIELD_REPLACEMENT);
        if !regex.is_empty() && replacement.is_empty() {
            return Err(ConnectorError::config(format!(
                "{KEY_FIELD_REPLACEMENT} must be non-empty if {KEY_FIELD_REGEX} is set."
            )));
        }

        let tables = (!regex.is_empty())
            .then(|| Replacement::new(regex, replacement))
            .transpose()?;
        let table_field = parsed.boolean(KEY_ENFORCE_UNIQUENESS).then(|| TableField {
            name: parsed.string(KEY_FIELD_NAME).into(),
            tables,
        });

        Ok(Self {
            topics: Replacement::new(parsed.string(TOPIC_REGEX), parsed.string(TOPIC_REPLACEMENT))?,
            table_field,
            adjustment: choice::parse(&CHOICES, parsed.string(SCHEMA_NAME_ADJUSTMENT))
                .unwrap_or(Adjustment::None),
            limit: parsed.count(cache_key).max(LEAST_ROUTES),
            routes: HashMap::new(),
        })
    }

    fn new_route(&self, old: &Topic) -> Result<Route> {
        let topic = self.topics.apply(old)?.filter(|topic| !topic.is_empty());
        let tables = self.table_field.as_ref().and_then(|field| field.tables.as_ref());
        let table = match (&topic, tables) {
            (Some(_), Some(tables)) => tables.apply(old)?,
            _ => None,
        };
        Ok(Route {
            topic: topic.map(Topic::from),
            table: table.map_or_else(|| old.as_ref().into(), Value::string),
            keys: SchemaCache::new(),
            envelopes: SchemaCache::new(),
        })
    }
}

impl Transform for ByLogicalTableRouter {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if !self.routes.contains_key(&record.topic) {
            let route = self.new_route(&record.topic)?;
            if self.routes.len() >= self.limit {
                self.routes.clear();
            }
            self.routes.insert(Arc::clone(&record.topic), route);
        }

        let Some(route) = self.routes.get_mut(&record.topic) else {
            return Err(ConnectorError::bug("a route that was just made is not there"));
        };
        let Some(topic) = route.topic.clone() else {
            return Ok(Some(record));
        };

        let name = |suffix: &str| self.adjustment.adjust(&format!("{topic}{suffix}"));
        // Events from a table without a primary key have a null key.
        if record.key.is_null() {
            record.key_schema = None;
        } else {
            let key = require_struct(std::mem::take(&mut record.key), PURPOSE)?;
            let field = self.table_field.as_ref().map(|field| &field.name);
            let make = |old: &SchemaRef| key_schema(old, name(".Key"), field);
            let schema = Arc::clone(route.keys.get_or_make(key.schema(), make)?);
            let mut values = key.into_values();
            values.extend(field.map(|_| route.table.clone()));
            record.key = Value::Struct(Struct::of(Arc::clone(&schema), values)?);
            record.key_schema = Some(schema);
        }

        if !record.value.is_null() && envelope::is_change_event(&record) {
            let event = require_struct(std::mem::take(&mut record.value), PURPOSE)?;
            let make = |old: &SchemaRef| envelope_schema(old, name(".Value"), name(envelope::SUFFIX));
            let schema = Arc::clone(route.envelopes.get_or_make(event.schema(), make)?);
            record.value = Value::Struct(rebuilt(event, &schema)?);
            record.value_schema = Some(schema);
        }

        record.topic = topic;
        Ok(Some(record))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// Starts a copy of a struct schema with a new name, and without its default and fields.
fn renamed(old: &Schema, name: String) -> SchemaBuilder {
    let builder = SchemaBuilder::copy_basics(old, SchemaBuilder::new_struct());
    builder.name(name).with_optional(old.is_optional())
}

fn key_schema(old: &Schema, name: String, table_field: Option<&Arc<str>>) -> Result<SchemaRef> {
    let mut builder = renamed(old, name);
    for field in old.fields() {
        builder = builder.field(Arc::clone(&field.name), Arc::clone(&field.schema));
    }
    if let Some(field) = table_field {
        builder = builder.field(Arc::clone(field), Schema::required(Type::String));
    }
    builder.build()
}

/// Builds the renamed envelope schema. Its `before` and `after` fields share one renamed copy of the row schema.
fn envelope_schema(old: &Schema, row_name: String, name: String) -> Result<SchemaRef> {
    let before = old
        .field(BEFORE)
        .ok_or_else(|| ConnectorError::data(format!("the change event has no field `{BEFORE}`")))?;
    let row = key_schema(&before.schema, row_name, None)?;
    let mut builder = renamed(old, name);
    for field in old.fields() {
        let schema = if is_row(&field.name) { &row } else { &field.schema };
        builder = builder.field(Arc::clone(&field.name), Arc::clone(schema));
    }
    builder.build()
}

fn is_row(field: &str) -> bool {
    field == BEFORE || field == AFTER
}

/// Rebuilds a change event with its renamed schema.
fn rebuilt(event: Struct, schema: &SchemaRef) -> Result<Struct> {
    let values = event.into_values().into_iter().zip(schema.fields());
    let values = values.map(|(value, field)| match value {
        Value::Struct(row) if is_row(&field.name) => {
            Struct::of(Arc::clone(&field.schema), row.into_values()).map(Value::Struct)
        }
        Value::Null => Ok(field.schema.default_value().cloned().unwrap_or_default()),
        other => Ok(other),
    });
    Struct::of(Arc::clone(schema), values.collect::<Result<_>>()?)
}
