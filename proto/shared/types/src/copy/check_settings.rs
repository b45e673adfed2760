//! Encodes the types of [`check`](super::check) as settings, recommended values and warnings. No other module knows this
//! encoding, which `docs/reference/copy-stream.md` documents, and which must not change. It serves:
//!
//! - clients of the validation API;
//! - the stable plugin API. A sink's validation takes only a configuration and returns only warnings, and a connector
//!   that wraps a source forwards only its recommended values.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::check::{PostgresSchema, SetupScript, SourcePreparation, SourceSchema, TargetCheck};

/// The key for which a source recommends the result of [`encode_preparation`].
pub const PREPARATION: &str = super::ORDERED;

pub const COLLATION: &str = "copy.check.collation";
pub const DEFINITIONS: &str = "copy.check.definitions";
pub const DEPENDENCIES: &str = "copy.check.dependencies";
pub const EXISTING: &str = "copy.check.existing";
pub const EXTENSIONS: &str = "copy.check.extensions";
/// The key of the check's fingerprint. It is also the key of the warning that a sink can adopt an earlier copy.
pub const FINGERPRINT: &str = "copy.check.fingerprint";
/// The key of the warning that the pipeline of an adoptable copy was removed, so that applications may write to the copy.
pub const RELEASED: &str = "copy.check.released";
/// The key of the check's tables. It is also the key of the warnings about names that are taken in the target.
pub const TABLES: &str = "copy.check.tables";
pub const TARGETS: &str = "copy.check.targets";

/// The placeholder for the user's name in the script.
const USER: &str = "\0";

/// What a warning of a sink means, if its configuration had the result of [`encode_check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkWarning {
    /// The sink can adopt an earlier copy.
    Adoption,
    /// That copy's pipeline was removed.
    Released,
    /// A name is taken in the target.
    TakenName,
    /// The warning is about the encoding, for example a key that only a PostgreSQL target reads. Users must not see it.
    Irrelevant,
    /// The warning is for the user.
    Ordinary,
}

#[derive(Deserialize)]
struct Preparation {
    script: String,
    target: BTreeMap<String, String>,
    fingerprint: Option<u32>,
    #[serde(default)]
    is_slot_idle: bool,
    #[serde(default)]
    secret_columns: Vec<String>,
    #[serde(default)]
    unmatched_column_rules: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Dependencies {
    extensions: Vec<String>,
    collations: Vec<String>,
}

pub fn encode_preparation(preparation: &SourcePreparation) -> String {
    let target: Value = encode_schema(&preparation.schema).into_iter().collect();
    let mut encoded = json!({
        "script": preparation.script.render(USER),
        "target": target,
        "fingerprint": preparation.fingerprint,
    });

    // Only PostgreSQL has slots.
    if preparation.schema.postgres.is_some() {
        encoded["is_slot_idle"] = preparation.is_slot_idle.into();
    }
    for (key, names) in [
        ("secret_columns", &preparation.secret_columns),
        ("unmatched_column_rules", &preparation.unmatched_column_rules),
    ] {
        if !names.is_empty() {
            encoded[key] = json!(names);
        }
    }
    encoded.to_string()
}

pub fn decode_preparation(text: &str) -> Option<SourcePreparation> {
    let decoded: Preparation = serde_json::from_str(text).ok()?;
    Some(SourcePreparation {
        script: SetupScript::from_template(&decoded.script),
        schema: decode_schema(|key| decoded.target.get(key).map(String::as_str)),
        fingerprint: decoded.fingerprint,
        is_slot_idle: decoded.is_slot_idle,
        secret_columns: decoded.secret_columns,
        unmatched_column_rules: decoded.unmatched_column_rules,
    })
}

/// Returns the settings to add to the sink's configuration.
pub fn encode_check(check: &TargetCheck) -> Vec<(&'static str, String)> {
    let mut settings = encode_schema(&check.schema);
    if !check.target_names.is_empty() {
        settings.push((TARGETS, check.target_names.join(",")));
    }
    if check.accepts_own_tables {
        settings.push((EXISTING, "true".to_owned()));
    }
    if let Some(fingerprint) = check.adoptable_source {
        settings.push((FINGERPRINT, fingerprint.to_string()));
    }
    settings
}

/// Reads a check from a sink's configuration. A malformed value counts as empty.
pub fn decode_check<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> TargetCheck {
    TargetCheck {
        schema: decode_schema(&setting),
        adoptable_source: setting(FINGERPRINT).and_then(|text| text.parse().ok()),
        accepts_own_tables: super::is_enabled(setting(EXISTING)),
        target_names: decode_list(setting(TARGETS)),
    }
}

/// Reads the value of [`TABLES`], for a sink that reports a malformed one.
///
/// # Errors
/// Returns a message for the user.
pub fn decode_tables(text: Option<&str>) -> Result<Vec<(String, String)>, String> {
    serde_json::from_str(text.unwrap_or("[]"))
        .map_err(|_| format!("`{TABLES}` must be a JSON array of `[schema, name]`"))
}

/// Checks the value of [`DEPENDENCIES`], for a sink that reports a malformed one.
///
/// # Errors
/// Returns a message for the user.
pub fn check_dependencies(text: Option<&str>) -> Result<(), String> {
    decode_dependencies(text).map(drop)
}

fn decode_dependencies(text: Option<&str>) -> Result<Dependencies, String> {
    let text = text.filter(|text| !text.trim().is_empty());
    serde_json::from_str(text.unwrap_or("{}")).map_err(|_| {
        format!(
            "`{DEPENDENCIES}` must be a JSON object with the arrays of names `extensions` and `collations`"
        )
    })
}

impl SinkWarning {
    /// Classifies a warning that the sink does not know `key`.
    pub fn for_unknown_key(key: &str) -> Self {
        match key {
            COLLATION | DEFINITIONS | DEPENDENCIES | EXTENSIONS | FINGERPRINT | TABLES => Self::Irrelevant,
            _ => Self::Ordinary,
        }
    }

    /// Classifies any other warning.
    pub fn for_known_key(key: &str) -> Self {
        match key {
            FINGERPRINT => Self::Adoption,
            RELEASED => Self::Released,
            TABLES => Self::TakenName,
            TARGETS => Self::Irrelevant,
            _ => Self::Ordinary,
        }
    }
}

fn encode_schema(schema: &SourceSchema) -> Vec<(&'static str, String)> {
    let definitions = schema.definitions.clone().map(|text| (DEFINITIONS, text));
    let Some(postgres) = &schema.postgres else {
        return Vec::from_iter(definitions);
    };

    let dependencies = json!({"extensions": postgres.index_extensions, "collations": postgres.collations});
    let mut settings = vec![(TABLES, without_references(&json!(postgres.tables)))];
    settings.extend(definitions);
    settings.extend([
        (EXTENSIONS, postgres.type_extensions.join(",")),
        (DEPENDENCIES, without_references(&dependencies)),
        (COLLATION, postgres.default_collation.clone()),
    ]);
    settings
}

fn decode_schema<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> SourceSchema {
    let is_postgres = [TABLES, EXTENSIONS, DEPENDENCIES, COLLATION]
        .into_iter()
        .any(|key| setting(key).is_some());
    let dependencies = decode_dependencies(setting(DEPENDENCIES)).unwrap_or_default();

    SourceSchema {
        definitions: setting(DEFINITIONS).map(str::to_owned),
        postgres: is_postgres.then(|| PostgresSchema {
            tables: decode_tables(setting(TABLES)).unwrap_or_default(),
            type_extensions: decode_list(setting(EXTENSIONS)),
            index_extensions: dependencies.extensions,
            collations: dependencies.collations,
            default_collation: setting(COLLATION).unwrap_or_default().to_owned(),
        }),
    }
}

fn decode_list(text: Option<&str>) -> Vec<String> {
    let items = text.unwrap_or_default().split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Escapes `$`, so that no name in the JSON can be taken for a config provider reference.
fn without_references(value: &Value) -> String {
    value.to_string().replace('$', r"\u0024")
}
