//! The configuration of EventRouter.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectorError, ParsedConfig, Result};
use towpath_connector_kit::key::{DefineAll, flag, optional, text};

use crate::debezium::{choice, json_payload, release};

const EVENT_ID: &str = "table.field.event.id";
const EVENT_KEY: &str = "table.field.event.key";
const EVENT_TYPE: &str = "table.field.event.type";
const EVENT_PAYLOAD: &str = "table.field.event.payload";
const EVENT_TIMESTAMP: &str = "table.field.event.timestamp";
const SCHEMA_VERSION: &str = "table.field.event.schema.version";
const ADDITIONAL_PLACEMENT: &str = "table.fields.additional.placement";
const ADDITIONAL_MISSING: &str = "table.field.additional.missing";
/// The predecessor of `table.field.additional.missing`, up to Debezium 3.5.
const ERROR_ON_MISSING: &str = "table.fields.additional.error.on.missing";
const INVALID_OPERATION: &str = "table.op.invalid.behavior";
const EXPAND_JSON: &str = "table.expand.json.payload";
const JSON_NULLS: &str = "table.json.payload.null.behavior";
const JSON_EMPTY_ARRAYS: &str = "table.json.payload.empty.array.behavior";
const ROUTE_BY_FIELD: &str = "route.by.field";
const ROUTE_REGEX: &str = "route.topic.regex";
const ROUTE_REPLACEMENT: &str = "route.topic.replacement";
const TOMBSTONES: &str = "route.tombstone.on.empty.payload";
pub(super) const SPAN_CONTEXT: &str = "tracing.span.context.field";

/// How to handle an UPDATE of a row in the outbox table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnUpdate {
    Warn,
    Error,
    Fail,
}

/// Where an additional column is placed in the output record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Header,
    Envelope,
    Partition,
}

/// An additional outbox column that is copied to the output record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdditionalField {
    pub(super) column: String,
    pub(super) placement: Placement,
    pub(super) new_name: String,
}

/// The configured column names of the outbox table.
#[derive(Clone, Debug)]
pub(super) struct Columns {
    pub(super) id: String,
    pub(super) key: String,
    pub(super) payload: String,
    pub(super) route: String,
    pub(super) timestamp: Option<String>,
    pub(super) schema_version: Option<String>,
    pub(super) span_context: Option<String>,
}

/// How the payload becomes the value of the record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Payload {
    /// Whether a string payload is parsed as JSON.
    pub(super) is_expanded: bool,
    pub(super) inference: json_payload::Options,
    /// Whether an empty payload produces a tombstone.
    pub(super) makes_tombstones: bool,
}

const ON_UPDATE: [(&str, OnUpdate); 3] = [
    ("warn", OnUpdate::Warn),
    ("error", OnUpdate::Error),
    ("fatal", OnUpdate::Fail),
];
const PLACEMENTS: [(&str, Placement); 3] = [
    ("header", Placement::Header),
    ("envelope", Placement::Envelope),
    ("partition", Placement::Partition),
];
/// Values of `table.field.additional.missing`, and whether each makes a missing column an error.
const MISSING: [(&str, bool); 2] = [("error", true), ("ignore", false)];
/// Values of `table.json.payload.null.behavior`, and whether each keeps nulls.
const NULLS: [(&str, bool); 2] = [("ignore", false), ("optional_bytes", true)];
/// Values of `table.json.payload.empty.array.behavior`, and whether each keeps empty arrays.
const EMPTY_ARRAYS: [(&str, bool); 2] = [("ignore", false), ("optional_string", true)];

pub(in crate::debezium) fn config_def() -> ConfigDef {
    tracing_keys(routing_keys(payload_keys(column_keys())))
}

fn column_keys() -> ConfigDef {
    let column = |key, default: &str, what: &str| {
        text(key, default)
            .low()
            .doc(format!("The outbox table column that contains {what}."))
    };
    ConfigDef::new().define_all([
        column(
            EVENT_ID,
            "id",
            "the event ID, which is written to the `id` header",
        ),
        column(EVENT_KEY, "aggregateid", "the record key"),
        text(EVENT_TYPE, "type").low().without_effect(
            "the event type is copied only if `table.fields.additional.placement` lists its column",
            &["type"],
        ),
        column(EVENT_PAYLOAD, "payload", "the value of the record"),
        optional(EVENT_TIMESTAMP)
            .doc(
                "The outbox table column that contains the record timestamp. Defaults to the time at which \
                 Debezium processed the change.",
            ),
        ConfigKey::list(ADDITIONAL_PLACEMENT)
            .default_null()
            .valid(Validator::Custom(check_additional))
            .high()
            .doc(
                "Additional columns, each as `column:place` or `column:place:new-name`. The place is `header`, \
                 `envelope` (the value is then a struct of `payload` and these) or `partition`.",
            ),
        text(ADDITIONAL_MISSING, "error")
            .valid(Validator::Custom(|key, value| {
                choice::check(&MISSING, key, value)
            }))
            .doc("How to handle a missing additional column: `error` or `ignore`."),
        flag(ERROR_ON_MISSING, true)
            .internal()
            .doc("Whether a missing additional column is an error. Read only if `debezium.version` is 3.5 or earlier."),
        optional(SCHEMA_VERSION)
            .low()
            .doc(
                "The outbox table column that contains the value's schema version. Applies only if the \
                 value is a struct with an envelope.",
            ),
    ])
}

fn payload_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([
        text(INVALID_OPERATION, "warn")
            .valid(Validator::Custom(|key, value| {
                choice::check(&ON_UPDATE, key, value)
            }))
            .doc(
                "How to handle an unexpected update to an outbox table row: `warn` and `error` log it and \
                 drop the event, and `fatal` raises an error.",
            ),
        flag(EXPAND_JSON, false)
            .doc("Whether a JSON string payload is expanded to a struct. Invalid JSON stays a string."),
        text(JSON_NULLS, "ignore")
            .valid(Validator::Custom(|key, value| choice::check(&NULLS, key, value)))
            .doc("How to handle nulls in a JSON payload: `ignore` omits the fields, `optional_bytes` keeps them."),
        text(JSON_EMPTY_ARRAYS, "ignore")
            .valid(Validator::Custom(|key, value| {
                choice::check(&EMPTY_ARRAYS, key, value)
            }))
            .doc(
                "How to handle empty arrays in a JSON payload: `ignore` omits the fields, `optional_string` keeps them \
                 as arrays of strings.",
            ),
        json_payload::optional_elements_key(),
    ])
}

fn routing_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([
        text(ROUTE_BY_FIELD, "aggregatetype")
            .high()
            .doc("The column from which the topic name is derived."),
        text(ROUTE_REGEX, "(?<routedByValue>.*)")
            .valid(Validator::Regex)
            .low()
            .doc("The regex that the whole value of the `route.by.field` column must match."),
        text(ROUTE_REPLACEMENT, "outbox.event.${routedByValue}")
            .high()
            .doc("The topic name, which may refer to groups of `route.topic.regex`."),
        flag(TOMBSTONES, false)
            .high()
            .doc("Whether an empty payload produces a tombstone."),
    ])
}

fn tracing_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([
        text(SPAN_CONTEXT, "tracingspancontext").high().doc(
            "The outbox table column that contains the application's trace context, as Java properties. Its \
             `traceparent`, `tracestate` and `baggage` become headers. Empty for none.",
        ),
        text("tracing.operation.name", "debezium-read")
            .high()
            .without_effect("spans have fixed names, such as `poll` and the connector's name", &[]),
        // The runtime reads this key, because the runtime decides which records are traced.
        flag("tracing.with.context.field.only", false)
            .high()
            .doc("Whether only rows with a trace context are traced. Otherwise, the others are sampled like any record."),
    ])
}

fn check_additional(key: &str, value: &ConfigValue) -> std::result::Result<(), String> {
    let ConfigValue::List(items) = value else {
        return Ok(());
    };
    match items.iter().find(|item| additional_field(item).is_none()) {
        Some(item) => Err(invalid(
            key,
            value,
            &format!(
                "`{item}` is neither `column:place` nor `column:place:new-name`; places are header, envelope, partition"
            ),
        )),
        None => Ok(()),
    }
}

fn additional_field(item: &str) -> Option<AdditionalField> {
    let parts: Vec<&str> = item.split(':').map(str::trim).collect();
    let (column, placement, new_name) = match parts[..] {
        [column, placement] => (column, placement, column),
        [column, placement, new_name] => (column, placement, new_name),
        _ => return None,
    };
    Some(AdditionalField {
        column: column.to_owned(),
        placement: choice::parse(&PLACEMENTS, placement)?,
        new_name: new_name.to_owned(),
    })
}

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) columns: Columns,
    pub(super) additional_fields: Vec<AdditionalField>,
    pub(super) ignores_missing: bool,
    pub(super) on_update: OnUpdate,
    pub(super) payload: Payload,
    /// The configuration of the RegexRouter that computes the topic.
    pub(super) routing: ConfigMap,
}

impl Settings {
    pub(super) fn parse(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        let additional_fields = parsed.list(ADDITIONAL_PLACEMENT).iter();
        let routing = [
            ("regex", parsed.string(ROUTE_REGEX)),
            ("replacement", parsed.string(ROUTE_REPLACEMENT)),
        ];
        let on_update = choice::parse(&ON_UPDATE, parsed.string(INVALID_OPERATION));

        Ok(Self {
            columns: columns(&parsed),
            additional_fields: additional_fields
                .filter_map(|item| additional_field(item))
                .collect(),
            ignores_missing: choice::parse(&MISSING, parsed.string(ADDITIONAL_MISSING)) == Some(false)
                || (release::is_before(config, 3, 6) == Some(true) && !parsed.boolean(ERROR_ON_MISSING)),
            on_update: on_update
                .ok_or_else(|| ConnectorError::config(format!("`{INVALID_OPERATION}` is not set")))?,
            payload: Payload {
                is_expanded: parsed.boolean(EXPAND_JSON),
                inference: json_payload::Options {
                    keeps_nulls: choice::parse(&NULLS, parsed.string(JSON_NULLS)) == Some(true),
                    keeps_empty_arrays: choice::parse(&EMPTY_ARRAYS, parsed.string(JSON_EMPTY_ARRAYS))
                        == Some(true),
                    has_optional_elements: parsed.boolean(json_payload::OPTIONAL_ELEMENTS),
                },
                makes_tombstones: parsed.boolean(TOMBSTONES),
            },
            routing: routing.into_iter().collect(),
        })
    }
}

fn columns(parsed: &ParsedConfig) -> Columns {
    let column = |key| parsed.string(key).to_owned();
    let optional = |key| Some(column(key)).filter(|column| !column.is_empty());
    Columns {
        id: column(EVENT_ID),
        key: column(EVENT_KEY),
        payload: column(EVENT_PAYLOAD),
        route: column(ROUTE_BY_FIELD),
        timestamp: optional(EVENT_TIMESTAMP),
        schema_version: optional(SCHEMA_VERSION),
        span_context: optional(SPAN_CONTEXT),
    }
}
