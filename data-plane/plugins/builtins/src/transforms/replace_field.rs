//! ReplaceField: drops and renames the fields of a struct or map.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, Map, NullDefaults, Result, SchemaBuilder, SchemaRef, Struct, Value,
};
use towpath_connector_kit::key::{DefineAll, list};

use super::schema_cache::SchemaCache;
use super::side::{Side, require_map, require_name, require_struct};

const EXCLUDE: &str = "exclude";
const INCLUDE: &str = "include";
/// Deprecated key names and their replacements. Kafka Connect 3 still accepts the old names, and Kafka Connect 4
/// ignores them.
const OLD_NAMES: [(&str, &str); 2] = [("blacklist", EXCLUDE), ("whitelist", INCLUDE)];
const RENAMES: &str = "renames";
const PURPOSE: &str = "field replacement";

/// Drops and renames fields.
#[derive(Debug)]
pub struct ReplaceField {
    side: Side,
    fields: Fields,
    null_defaults: NullDefaults,
    plans: SchemaCache<Arc<Plan>>,
}

/// The include, exclude and rename rules, all keyed by the original field names.
#[derive(Debug)]
struct Fields {
    exclude: HashSet<String>,
    include: HashSet<String>,
    renames: HashMap<String, Arc<str>>,
}

/// The precomputed changes for structs of one schema.
#[derive(Debug)]
struct Plan {
    schema: SchemaRef,
    /// The original index of each remaining field.
    kept: Vec<usize>,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define_all([
        list(EXCLUDE, "")
            .valid(Validator::UniqueItems)
            .doc("Fields to drop. A field that is also in `include` is dropped."),
        list(INCLUDE, "")
            .valid(Validator::UniqueItems)
            .doc("Fields to keep. When empty, every field is kept that is not in `exclude`."),
        list(RENAMES, "").valid(Validator::Custom(check_renames)).doc(
            "Fields to rename, each as `old:new`. `exclude` and `include` name fields by their old names.",
        ),
        NullDefaults::replace_key(),
    ])
}

impl ReplaceField {
    /// Creates the transform from its configuration.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub fn new(side: Side, config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(&with_new_names(config))?;
        let set = |key| parsed.list(key).iter().cloned().collect();
        let renames = parsed
            .list(RENAMES)
            .iter()
            .filter_map(|mapping| rename(mapping))
            .map(|(old, new)| (old.to_owned(), Arc::from(new)))
            .collect();
        Ok(Self {
            side,
            fields: Fields {
                exclude: set(EXCLUDE),
                include: set(INCLUDE),
                renames,
            },
            null_defaults: NullDefaults::from_replace_key(&parsed),
            plans: SchemaCache::new(),
        })
    }

    fn replace_struct(&mut self, schema: &SchemaRef, value: Struct) -> Result<(SchemaRef, Struct)> {
        let fields = &self.fields;
        let plan = self.plans.get_or_make(schema, |schema| fields.plan(schema))?;
        let mut values = value.into_values();
        // `plan.kept` is in ascending order, so a swap never displaces a value that is still needed.
        for (index, &old) in plan.kept.iter().enumerate() {
            if index != old {
                values.swap(index, old);
            }
        }
        values.truncate(plan.kept.len());
        super::resolve_nulls(plan.schema.fields(), &mut values, self.null_defaults)?;
        Ok((
            SchemaRef::clone(&plan.schema),
            Struct::of(SchemaRef::clone(&plan.schema), values)?,
        ))
    }
}

impl Transform for ReplaceField {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let is_kept = self.apply_in_place(&mut record, origin)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, _origin: RecordOrigin) -> Result<bool> {
        if self.side.is_null(record) {
            return Ok(true);
        }
        let (schema, value) = self.side.take(record);
        let (schema, value) = match schema {
            None => (
                None,
                Value::Map(self.fields.replace(require_map(value, PURPOSE)?)?),
            ),
            Some(schema) => {
                let (schema, value) = self.replace_struct(&schema, require_struct(value, PURPOSE)?)?;
                (Some(schema), Value::Struct(value))
            }
        };
        self.side.put(record, schema, value);
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

impl Fields {
    fn keeps(&self, name: &str) -> bool {
        !self.exclude.contains(name) && (self.include.is_empty() || self.include.contains(name))
    }

    fn plan(&self, schema: &SchemaRef) -> Result<Arc<Plan>> {
        let mut builder = SchemaBuilder::copy_basics(schema, SchemaBuilder::new_struct());
        let mut kept = Vec::new();
        for field in schema.fields().iter().filter(|field| self.keeps(&field.name)) {
            let name = self.renames.get(field.name.as_ref()).unwrap_or(&field.name);
            builder = builder.field(Arc::clone(name), SchemaRef::clone(&field.schema));
            kept.push(field.index);
        }
        Ok(Arc::new(Plan {
            schema: builder.build()?,
            kept,
        }))
    }

    fn replace(&self, map: Map) -> Result<Map> {
        map.into_iter()
            .filter_map(|(key, value)| match require_name(&key, PURPOSE) {
                Err(error) => Some(Err(error)),
                Ok(name) if !self.keeps(name) => None,
                Ok(name) => match self.renames.get(name) {
                    Some(new) => Some(Ok((Value::from(new.as_ref()), value))),
                    None => Some(Ok((key, value))),
                },
            })
            .collect()
    }
}

/// Renames `blacklist` to `exclude` and `whitelist` to `include`. Ignoring the deprecated keys would leak fields that
/// the user meant to exclude.
fn with_new_names(config: &ConfigMap) -> ConfigMap {
    let mut renamed = config.clone();
    for (old, new) in OLD_NAMES {
        let Some(value) = config.get(old) else { continue };
        if config.contains_key(new) {
            tracing::warn!(
                "ReplaceField ignores `{old}`, the old name of `{new}`, since `{new}` is set too; remove `{old}`"
            );
        } else {
            tracing::warn!("ReplaceField: `{old}` is deprecated; rename it to `{new}`");
            renamed.insert(new, value);
        }
    }
    renamed
}

/// Splits `old:new` into its two names. Trailing colons are ignored.
fn rename(mapping: &str) -> Option<(&str, &str)> {
    let parts: Vec<&str> = mapping.trim_end_matches(':').split(':').collect();
    match parts[..] {
        [old, new] => Some((old, new)),
        _ => None,
    }
}

fn check_renames(key: &str, value: &ConfigValue) -> std::result::Result<(), String> {
    let ConfigValue::List(mappings) = value else {
        return Err(format!("Configuration '{key}' values must not be null."));
    };
    match mappings.iter().find(|mapping| rename(mapping).is_none()) {
        Some(bad) => Err(invalid(key, value, &format!("Invalid rename mapping: {bad}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
