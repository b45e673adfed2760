//! The configuration of ExtractNewRecordState, including keys from older Debezium releases.

use towpath_builtins::transforms::SchemaCache;
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, NullDefaults, Result};
use towpath_connector_kit::key::{DefineAll, flag, list, optional, text};

use super::deletes::{Deletes, MODES, OLD_MODES};
use super::dropped_fields::DroppedFields;
use super::reference::Reference;
use super::{Additions, ExtractNewRecordState};
use crate::debezium::{choice, release};

pub(super) const DELETE_TOMBSTONE_HANDLING: &str = "delete.tombstone.handling.mode";
pub(super) const DROP_FIELDS_HEADER: &str = "drop.fields.header.name";
pub(super) const DROP_FIELDS_FROM_KEY: &str = "drop.fields.from.key";
pub(super) const DROP_FIELDS_KEEP_SCHEMA: &str = "drop.fields.keep.schema.compatible";
const ROUTE_BY_FIELD: &str = "route.by.field";
const ADD_FIELDS: &str = "add.fields";
const ADD_FIELDS_PREFIX: &str = "add.fields.prefix";
const ADD_HEADERS: &str = "add.headers";
const ADD_HEADERS_PREFIX: &str = "add.headers.prefix";
/// Legacy keys that Debezium supported up to version 2.
pub(super) const DELETE_HANDLING: &str = "delete.handling.mode";
pub(super) const DROP_TOMBSTONES: &str = "drop.tombstones";
/// Legacy keys that Debezium supported up to version 1.
pub(super) const DROP_DELETES: &str = "drop.deletes";
const ADD_SOURCE_FIELDS: &str = "add.source.fields";
const OPERATION_HEADER: &str = "operation.header";

const PREFIX: &str = "__";

pub(in crate::debezium) fn config_def() -> ConfigDef {
    old_keys(current_keys()).warn_with(unset_mode_warning)
}

/// Warns if neither a delete handling key nor `debezium.version` is set, because an upgrade of the source then changes
/// what happens to deletes. Also warns of keys that the release in `debezium.version` ignores.
fn unset_mode_warning(config: &ConfigMap) -> Vec<ConfigWarning> {
    let keys = [
        DELETE_TOMBSTONE_HANDLING,
        DELETE_HANDLING,
        DROP_TOMBSTONES,
        DROP_DELETES,
    ];
    let is_old = release::is_before(config, 3, 2);
    if is_old == Some(false) {
        let message = "has no effect, as in the release that `debezium.version` names; use `delete.tombstone.handling.mode`";
        let set = keys[1..].iter().filter(|key| config.get(key).is_some());
        return set.map(|key| ConfigWarning::new(*key, message)).collect();
    }
    if is_old.is_some() || keys.iter().any(|key| config.get(key).is_some()) {
        return Vec::new();
    }
    let message = "this key is not set, so deletes become tombstones, unless their `source.version` is Debezium 3.1 or \
                   earlier, which drops them. Set it to `drop` or `tombstone`";
    vec![ConfigWarning::new(DELETE_TOMBSTONE_HANDLING, message)]
}

fn current_keys() -> ConfigDef {
    ConfigDef::new().define_all([
        // This key has no default, so that the legacy keys apply when only they are set.
        optional(DELETE_TOMBSTONE_HANDLING)
            .valid(Validator::Custom(|key, value| choice::check(&MODES, key, value)))
            .doc(
                "How to handle a delete event and the tombstone that follows it. `tombstone` (the default) emits one \
                 record with a null value. `drop` (the default for events of Debezium 3.1 and earlier) emits nothing. \
                 `rewrite` emits the row's previous state and adds a \
                 `__deleted` field to every record. `rewrite-with-tombstone` also keeps the tombstone. \
                 `delete-to-tombstone` emits one record with a null value and no schema.",
            ),
        text(ROUTE_BY_FIELD, "")
            .low()
            .doc("A field of the row whose text becomes the topic."),
        prefix(ADD_FIELDS_PREFIX, "fields"),
        added(ADD_FIELDS, "fields"),
        prefix(ADD_HEADERS_PREFIX, "headers"),
        added(ADD_HEADERS, "headers"),
        optional(DROP_FIELDS_HEADER)
            .low()
            .doc("The name of a header that lists fields to drop from the record."),
        flag(DROP_FIELDS_FROM_KEY, false)
            .low()
            .doc("Whether the listed fields are also dropped from the key."),
        flag(DROP_FIELDS_KEEP_SCHEMA, true)
            .low()
            .doc("Whether only the optional fields among those listed are dropped."),
        NullDefaults::replace_key()
            .low()
            ,
    ])
}

fn prefix(key: &str, what: &str) -> ConfigKey {
    text(key, PREFIX)
        .low()
        .doc(format!("The prefix for the names of added {what}."))
}

fn added(key: &str, what: &str) -> ConfigKey {
    list(key, "").low().doc(format!(
        "Fields of the change event that become {what} of the new record: `op`, `table`, `source.ts_ms`; with a new name \
         as `source.ts_ms:time`."
    ))
}

fn old_keys(def: ConfigDef) -> ConfigDef {
    def.define_all([
        optional(DELETE_HANDLING)
            .valid(Validator::Custom(|key, value| {
                choice::check(&OLD_MODES, key, value)
            }))
            .low()
            .doc("Debezium 2 key: `drop`, `rewrite` or `none`. Overridden by `delete.tombstone.handling.mode`."),
        ConfigKey::boolean(DROP_TOMBSTONES)
            .default_null()
            .low()
            .doc("Debezium 2 key. Overridden by `delete.tombstone.handling.mode`."),
        ConfigKey::boolean(DROP_DELETES)
            .default_null()
            .low()
            .doc("Debezium 0.x key: `false` means `delete.handling.mode=none`."),
        list(ADD_SOURCE_FIELDS, "")
            .low()
            .doc("Debezium 1 key: fields of `source` to add to the row, prefixed with `__`."),
        flag(OPERATION_HEADER, false)
            .low()
            .doc("Debezium 1 key: whether `op` becomes the header `__op`."),
    ])
}

pub(super) fn parse(config: &ConfigMap) -> Result<ExtractNewRecordState> {
    let parsed = config_def().parse(config)?;
    let mut fields = Reference::list(
        ADD_FIELDS,
        parsed.list(ADD_FIELDS),
        parsed.string(ADD_FIELDS_PREFIX),
    )?;
    let of_source = parsed.list(ADD_SOURCE_FIELDS).iter();
    let of_source: Vec<String> = of_source.map(|field| format!("source.{field}:{field}")).collect();
    fields.extend(Reference::list(ADD_SOURCE_FIELDS, &of_source, PREFIX)?);

    let mut headers = Reference::list(
        ADD_HEADERS,
        parsed.list(ADD_HEADERS),
        parsed.string(ADD_HEADERS_PREFIX),
    )?;
    if parsed.boolean(OPERATION_HEADER) {
        headers.extend(Reference::list(OPERATION_HEADER, &["op".to_owned()], PREFIX)?);
    }

    let route_by_field = parsed.string(ROUTE_BY_FIELD);
    Ok(ExtractNewRecordState {
        deletes: Deletes::from_config(&parsed, release::is_before(config, 3, 2)),
        null_defaults: NullDefaults::from_replace_key(&parsed),
        route_by_field: Some(route_by_field.to_owned()).filter(|field| !field.is_empty()),
        additions: Additions { fields, headers },
        dropped_fields: DroppedFields::from_config(&parsed),
        plans: SchemaCache::new(),
        last_delete: None,
        has_warned: false,
        has_dropped_delete: false,
    })
}
