//! The parsed `spec` of a Cast.

use indexmap::IndexMap;
use towpath_connect::Type;
use towpath_connect::config_def::{ConfigValue, invalid};

const TARGETS: [Type; 8] = [
    Type::Int8,
    Type::Int16,
    Type::Int32,
    Type::Int64,
    Type::Float32,
    Type::Float64,
    Type::Boolean,
    Type::String,
];

/// Either one target type for the whole value, or a target type per field.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Spec {
    Whole(Type),
    Fields(IndexMap<String, Type>),
}

impl Spec {
    /// Parses the list of casts. Errors are worded as in Kafka Connect.
    pub(super) fn parse(key: &str, value: &ConfigValue) -> Result<Self, String> {
        let ConfigValue::List(mappings) = value else {
            return Err(nothing());
        };
        let mut whole = None;
        let mut fields = IndexMap::new();
        for mapping in mappings {
            // Trailing colons are ignored.
            let parts: Vec<&str> = mapping.trim_end_matches(':').split(':').collect();
            match parts[..] {
                [kind] => whole = Some(target(kind.trim())?),
                [field, kind] => {
                    fields.insert(field.trim().to_owned(), target(kind.trim())?);
                }
                // Kafka Connect's message wrongly names `renames`, a key of ReplaceField. Keep the same wording.
                _ => {
                    let problem = format!("Invalid rename mapping: {mapping}");
                    return Err(invalid("renames", value, &problem));
                }
            }
        }

        match whole {
            Some(_) if mappings.len() > 1 => Err(format!(
                "Cast transformations that specify a type to cast the entire value to may only specify a single cast in \
                 their {key}"
            )),
            Some(target) => Ok(Self::Whole(target)),
            None if fields.is_empty() => Err(nothing()),
            None => Ok(Self::Fields(fields)),
        }
    }
}

pub(super) fn check(key: &str, value: &ConfigValue) -> Result<(), String> {
    Spec::parse(key, value).map(|_| ())
}

fn nothing() -> String {
    "Must specify at least one field to cast.".to_owned()
}

fn target(name: &str) -> Result<Type, String> {
    let upper = name.to_uppercase();
    if let Some(target) = TARGETS.into_iter().find(|target| target.name() == upper) {
        return Ok(target);
    }
    if matches!(upper.as_str(), "BYTES" | "ARRAY" | "MAP" | "STRUCT") {
        let targets: Vec<&str> = TARGETS.iter().map(|target| target.name()).collect();
        return Err(format!(
            "Cast transformation does not support casting to {upper}; supported types are [{}]",
            targets.join(", ")
        ));
    }
    // This odd message is copied from Kafka Connect, because users search for it.
    Err(format!(
        "Invalid value java.lang.IllegalArgumentException: No enum constant \
         org.apache.kafka.connect.data.Schema.Type.{upper} for configuration Invalid type found in casting spec: {name}"
    ))
}
